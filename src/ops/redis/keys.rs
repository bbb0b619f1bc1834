//! Commands for keys of any type, such as DEL, EXISTS and TYPE.

use super::atomic;
use super::backend::RedisBackend;
use super::database::Database;
use super::hashes::is_hash;
use super::response::{CommandResult, Response};
use super::strings::Failures;
use super::update::Update;
use crate::broken::mutant;
use crate::concurrent::for_each_concurrent;
use crate::limits::{CONTEXT_BYTES_MAX, KEY_BYTES_MAX, RESP_CONCURRENT_KEYS};
use crate::message::{Expiry, FailureKind, Found, Value};
use crate::ops::{Change, Part};
use crate::vclock::PageRequest;
use bytes::Bytes;
use std::collections::BTreeSet;

/// Refuses an invalid key, so that a write of several keys can fail before it has changed any.
pub(super) fn check_key(key: &[u8]) -> Result<(), Response> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        length => Err(Response::error(format!("ERR a key must be 1 to {KEY_BYTES_MAX} bytes, got {length}"))),
    }
}

/// `DEL key …` and `UNLINK key …`: returns the number of keys that existed.
pub(super) async fn del(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    for key in &args[1..] {
        check_key(key)?;
    }

    let keys: BTreeSet<&Bytes> = args[1..].iter().collect();
    let mut removed = 0;
    let mut failures = Failures::default();
    for_each_concurrent(RESP_CONCURRENT_KEYS, keys.into_iter().map(|key| remove(db, key)), |_, done| {
        removed += usize::from(matches!(done, Ok(true)));
        failures.record(done.map(drop))
    })
    .await;

    failures.outcome(Response::count(removed))
}

/// Deletes a key. Returns true if it existed.
pub(super) async fn remove(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<bool, Response> {
    if db.is_linearizable(key) {
        return Box::pin(atomic::delete(db, key)).await;
    }
    Ok(db.update(key, Update::Delete).await? == Response::Integer(1))
}

/// The write of an [`Update::Delete`].
pub(super) async fn delete(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<bool, Response> {
    // Read first, because the receipt also lists expired versions that are not yet reclaimed.
    let was_missing = match db.peek_before_delete(key).await {
        Ok(Some(found)) if has_all_versions(&found) => {
            let receipt = db.delete_seen(key, found.context).await?.into_receipt()?;
            return Ok(!receipt.covered.is_empty());
        }
        // A key can be too large for a majority read, and must then be deleted all the same.
        Err(failure) if failure.kind == FailureKind::Unavailable => {
            Box::pin(db.peek_one_replica(key, Part::SUMMARY)).await.ok().flatten().ok_or(failure)?;
            false
        }
        read => matches!(read, Ok(None)),
    };

    let receipt = db.write(key, Change::DELETE_KEY, Expiry::Never).await?.into_receipt()?;
    Ok(!receipt.covered.is_empty() && !was_missing)
}

/// True if a delete can take the versions from this read, and save the round trip in which it would collect them. A key with a
/// counter has no context: it needs that round, which also keeps its coordinator from compacting the amounts.
fn has_all_versions(found: &Found) -> bool {
    let mut is_current = found.require_owners().is_ok();
    mutant!(DeleteTrustsSloppyRead, is_current = true);
    is_current && (1..=CONTEXT_BYTES_MAX).contains(&found.context.len())
}

/// `EXISTS key …` and `TOUCH key …`: counts the existing keys, including duplicates.
pub(super) async fn exists(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut existing = 0;
    let mut failure = None;
    for_each_concurrent(RESP_CONCURRENT_KEYS, args[1..].iter().map(|key| db.sample(key, &[])), |_, found| {
        match found {
            Ok(found) => existing += usize::from(found.is_some()),
            Err(error) => failure = Some(error),
        }
        failure.is_none()
    })
    .await;

    failure.map_or(Ok(Response::count(existing)), Err)
}

/// `TYPE key`.
pub(super) async fn kind(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Simple(type_name(db, &args[1]).await?))
}

/// The Redis type name of a key's value.
pub(super) async fn type_name(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<&'static str, Response> {
    let found = db.cardinality(key, PageRequest::default()).await?;
    let may_be_hash = found.as_ref().and_then(Found::cardinality).is_none_or(|cardinality| cardinality.has_only_strings);

    Ok(match found.map(|found| found.value) {
        None => "none",
        Some(Some(Value::Set(_))) => "set",
        Some(Some(value)) if may_be_hash && is_hash(&value) => "hash",
        Some(_) => "string",
    })
}
