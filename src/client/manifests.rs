//! Peers answer a read of a large object with its manifest. This keeps callers from taking that for the value.

use super::Client;
use crate::message::{Condition, Failure, Found, Manifest, Reply, Transaction, TransactionOutcome};
use crate::ops::check_no_object;

impl Client {
    /// Runs a transaction at the first reachable owner of its keys. A false condition is an outcome, not an error.
    ///
    /// # Errors
    /// `Unknown` if it may still take effect, at most once. After any other failure nothing was written. It is `Unavailable` unless
    /// a majority of the owners are reachable and support transactions, and `TooLarge` if it would return a large object. If that
    /// is only an older sibling, a transaction that writes succeeds and counts it in [`Found::hidden`].
    pub async fn transact(&self, mut transaction: Transaction) -> Result<TransactionOutcome, Failure> {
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
