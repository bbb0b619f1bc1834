//! Reading and restoring keys in their lossless form.

use super::{Backend, Change, Consistency, Lookup, Part, Read, Verdict, invalid};
use crate::message::operation::Edit;
use crate::message::{
    Condition, ETag, Expiry, Failure, Found, KeySnapshot, KeyStep, Quorum, RestoreMode, Restored, StepWrite, TransactionRequest,
    Value,
};
use bytes::Bytes;

/// The result of [`read`].
#[allow(clippy::large_enum_variant, reason = "nearly all are the large one")]
pub(crate) enum SnapshotRead {
    /// The snapshot, and its encoding.
    Found(KeySnapshot, Bytes),
    TooLarge,
    Missing,
}

/// Reads a key's snapshot from `r` complete owners, unless it has more than `bytes_max` bytes. The flag is true if the
/// coordinator has other clients.
pub(crate) async fn read(backend: &impl Backend, key: Bytes, r: Quorum, bytes_max: u32) -> Result<(SnapshotRead, bool), Failure> {
    let lookup =
        Read { part: Part::Snapshot { bytes_max }, r, consistency: Consistency::Strict, ..Read::of(key) }.send(backend).await;

    let has_clients = matches!(&lookup, Ok(Lookup::Found(found)) if found.reports_clients());
    let read = match lookup {
        Ok(Lookup::Missing(_)) => Ok(SnapshotRead::Missing),
        Ok(Lookup::Found(Found { value: None, .. })) => Ok(SnapshotRead::TooLarge),
        Ok(Lookup::Found(Found { value: Some(Value::Bytes(packed)), .. })) => {
            Ok(SnapshotRead::Found(KeySnapshot::decode(&packed).map_err(|_| invalid_response())?, packed))
        }
        Ok(Lookup::Found(_)) => Err(invalid_response()),
        Err(failure) => Err(failure),
    };
    Ok((read?, has_clients))
}

/// Restores encoded snapshots under keys of one partition. Returns one result for each.
pub(crate) async fn restore(
    backend: &impl Backend,
    keys: &[(Bytes, Bytes)],
    mode: RestoreMode,
    deadline_ms: u32,
) -> Result<Vec<Restored>, Failure> {
    let step = |(key, packed): &(Bytes, Bytes)| KeyStep::new(key.clone()).then(StepWrite::Restore(packed.clone(), mode));
    let outcome = backend.transact(TransactionRequest { deadline_ms, ..TransactionRequest::new(keys.iter().map(step)) }).await?;

    let results: Option<Vec<Restored>> = outcome.results.iter().map(|result| Restored::from_number(result.number?)).collect();
    results.filter(|_| outcome.succeeded()).ok_or_else(invalid_response)
}

/// Makes keys of one partition equal to encoded snapshots, and deletes those that have none. With `is_whole`, the keys must share
/// a hash tag, and a backup sees all or none of the change. Without it, there must be no key to delete.
pub(crate) async fn replace(
    backend: &impl Backend,
    keys: &[(Bytes, Option<Bytes>)],
    is_whole: bool,
    deadline_ms: u32,
) -> Result<(), Failure> {
    let delete = |key: &Bytes| KeyStep::new(key.clone()).then(Edit { change: Change::DELETE_KEY, expiry: Expiry::Never });
    let step = |(key, packed): &(Bytes, Option<Bytes>)| match packed {
        Some(packed) => KeyStep::new(key.clone()).then(StepWrite::Restore(packed.clone(), RestoreMode::Replace)),
        None => delete(key),
    };
    let mut transaction = TransactionRequest { deadline_ms, ..TransactionRequest::new(keys.iter().map(step)) };
    if is_whole {
        // This is always true. Restores without any condition count as independent.
        transaction.steps[0].conditions.push(Condition::NoneMatches(Vec::new()));
    }
    let outcome = backend.transact(transaction).await?;
    if outcome.results.len() != keys.len() {
        return Err(invalid_response());
    }

    // A snapshot that has expired leaves the key's old value.
    for ((key, packed), result) in keys.iter().zip(outcome.results) {
        if packed.is_some() && result.number.and_then(Restored::from_number) == Some(Restored::Expired) {
            backend.transact(TransactionRequest { deadline_ms, ..TransactionRequest::new([delete(key)]) }).await?;
        }
    }
    Ok(())
}

/// Restores one encoded snapshot, if the condition holds for the key.
pub(crate) async fn restore_if(
    backend: &impl Backend,
    key: Bytes,
    condition: Condition,
    packed: Bytes,
    mode: RestoreMode,
) -> Result<Verdict, Failure> {
    let step = KeyStep::new(key).when(condition).then(StepWrite::Restore(packed, mode));
    Verdict::of(backend.transact(TransactionRequest::new([step])).await?)
}

/// The index of the first of `digests` that is the key's [`KeySnapshot::digest`], and the key's tag.
pub(crate) async fn find_digest(
    backend: &impl Backend,
    key: Bytes,
    digests: &[u128],
) -> Result<(Option<usize>, Option<ETag>), Failure> {
    let step = digests.iter().copied().map(Condition::DigestDiffers).fold(KeyStep::new(key), KeyStep::when);
    let outcome = backend.transact(TransactionRequest::new([step])).await?;

    let index = outcome.failed_condition.map(|index| index as usize).filter(|index| *index < digests.len());
    Ok((index, outcome.results.first().ok_or_else(invalid_response)?.previous_etag))
}

fn invalid_response() -> Failure {
    invalid("a peer sent an invalid response; check that all peers run the same release")
}
