//! Peers answer a read of a large object with its manifest. This keeps callers from taking that for the value.

use super::handle::unexpected;
use super::{Client, Read};
use crate::message::{Condition, Failure, FailureKind, Found, Get, Manifest, Reply, Request, Transaction, TransactionReply};

impl Client {
    /// Like [`Client::get`], but returns large objects as their manifests.
    pub(crate) async fn look_up(&self, get: Get, is_linearizable: bool) -> Result<Read, Failure> {
        if is_linearizable {
            // Boxed, so that it does not enlarge the future of every plain read.
            return Box::pin(self.get_linearizable(get)).await;
        }
        match self.request_with_manifests(&mut Request::Get(get)).await {
            Reply::Found(found) => Ok(Read::Found(found)),
            Reply::Missing(missing) => Ok(Read::Missing(missing)),
            other => Err(unexpected(other)),
        }
    }

    /// Runs a transaction at the first reachable owner of its keys. A false condition is an outcome, not an error.
    ///
    /// # Errors
    /// `Unknown` if it may still take effect, at most once. After any other failure nothing was written. It is `Unavailable` unless
    /// a majority of the owners are reachable and support transactions, and `TooLarge` if it would return a large object. If that
    /// is only an older sibling, a transaction that writes succeeds and counts it in [`Found::hidden`].
    pub async fn transact(&self, mut transaction: Transaction) -> TransactionReply {
        let is_read_only = transaction.is_read_only();
        // After the write it would be too late to fail.
        for operation in transaction.operations.iter_mut().filter(|operation| operation.wants_value && !is_read_only) {
            operation.conditions.push(Condition::NoObjectAbove(0));
        }
        let mut outcome = self.transact_with_manifests(transaction).await?;
        let has_written = outcome.succeeded() && !is_read_only;
        for found in outcome.results.iter_mut().filter_map(|result| result.previous.as_mut()) {
            if has_written { hide_objects(found) } else { check_no_object(found)? }
        }
        Ok(outcome)
    }
}

impl Read {
    /// If `is_strict`, fails for a value that fallback nodes helped to find.
    pub(crate) fn require_owners_if(self, is_strict: bool) -> Result<Read, Failure> {
        if is_strict && let Read::Found(found) = &self {
            found.require_owners()?;
        }
        Ok(self)
    }

    pub(super) fn without_objects(self) -> Result<Read, Failure> {
        if let Read::Found(found) = &self {
            check_no_object(found)?;
        }
        Ok(self)
    }
}

/// Fails if the value or one of its siblings is a large object.
pub(super) fn check_no_object(found: &Found) -> Result<(), Failure> {
    let Some(Manifest { length, .. }) = found.manifests().next() else { return Ok(()) };
    let (subject, method) = if found.conflicts.is_empty() { ("the value", "") } else { ("a sibling", ".siblings()") };
    let message =
        format!("{subject} is a large object of {length} bytes; read it with `Db::get_stream(key){method}` or `henge get`");
    Err(Failure::new(FailureKind::TooLarge, message))
}

/// Turns a reply that holds a large object into a failure.
pub(super) fn refuse_objects(reply: Reply) -> Reply {
    if let Reply::Found(found) = &reply
        && let Err(failure) = check_no_object(found)
    {
        return Reply::Failed(failure);
    }
    reply
}

fn hide_objects(found: &mut Found) {
    for conflict in &mut found.conflicts {
        found.hidden += conflict.values.extract_if(.., |value| Manifest::of(value).is_some()).count() as u32;
    }
}
