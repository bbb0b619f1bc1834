//! Commands for keys of any type, such as DEL, EXISTS and TYPE.

use super::framing::Args;
use super::frontend::Frontend;
use super::hashes::is_hash;
use super::queue::CommandFuture;
use super::request::{for_each_concurrent, get, read_request, sample, write};
use super::response::Response;
use super::strings::Failures;
use crate::limits::KEY_BYTES_MAX;
use crate::message::{Quorum, Remove, Reply, Request, Value};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Refuses an invalid key, so that a write of several keys can fail before it has changed any.
pub(super) fn check_key(key: &[u8]) -> Result<(), Response> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        length => Err(Response::error(format!("ERR a key must be 1 to {KEY_BYTES_MAX} bytes, got {length}"))),
    }
}

/// `DEL key …` and `UNLINK key …`: returns the number of keys that existed.
pub(super) fn del(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        args[1..].iter().try_for_each(|key| check_key(key))?;
        let keys: BTreeSet<&Bytes> = args[1..].iter().collect();
        let (mut removed, mut failures) = (0, Failures::default());
        for_each_concurrent(keys.into_iter().map(|key| remove(&frontend, key)), |_, done| {
            failures.record(done.map(|existed| removed += usize::from(existed)))
        })
        .await;
        failures.outcome(Response::count(removed))
    })
}

/// Deletes a key. Returns true if it existed.
pub(super) async fn remove(frontend: &Frontend, key: &Bytes) -> Result<bool, Response> {
    // Read first, because the receipt also lists expired versions that are not yet reclaimed. A failed read must not prevent the
    // delete.
    let was_missing = matches!(frontend.call(read_request(key)).await, Reply::Missing(_));
    let remove = Remove {
        key: key.clone(),
        path: String::new(),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
    };
    Ok(!write(frontend, Request::Remove(remove)).await?.covered.is_empty() && !was_missing)
}

/// `EXISTS key …` and `TOUCH key …`: counts the existing keys, including duplicates.
pub(super) fn exists(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let (mut existing, mut failure) = (0, None);
        for_each_concurrent(args[1..].iter().map(|key| sample(&frontend, key, &[])), |_, found| {
            match found {
                Ok(found) => existing += usize::from(found.is_some()),
                Err(error) => failure = Some(error),
            }
            failure.is_none()
        })
        .await;
        failure.map_or(Ok(Response::count(existing)), Err)
    })
}

/// `TYPE key`.
pub(super) fn kind(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { Ok(Response::Simple(type_name(&frontend, &args[1]).await?)) })
}

/// The Redis type name of a key's value.
pub(super) async fn type_name(frontend: &Frontend, key: &Bytes) -> Result<&'static str, Response> {
    Ok(match get(frontend, key).await?.map(|found| found.value) {
        None => "none",
        Some(Some(Value::Set(_))) => "set",
        Some(Some(value)) if is_hash(&value) => "hash",
        Some(_) => "string",
    })
}
