//! Reading and restoring keys in their lossless form.

use super::conditional::invalid;
use super::{Client, Read};
use crate::message::{
    Condition, ETag, Failure, FailureKind, Found, Get, KeyOperation, KeySnapshot, Mutation, Quorum, RestoreMode, Restored,
    Transaction, Value,
};
use bytes::Bytes;

/// The result of [`Client::read_snapshot`].
#[allow(clippy::large_enum_variant, reason = "nearly all are the large one")]
pub(crate) enum SnapshotRead {
    /// The snapshot, and its encoding.
    Found(KeySnapshot, Bytes),
    TooLarge,
    Missing,
}

impl Client {
    /// Reads a key's snapshot from `r` complete owners, unless it has more than `bytes_max` bytes.
    pub(crate) async fn read_snapshot(&self, key: Bytes, r: Quorum, bytes_max: u32) -> Result<SnapshotRead, Failure> {
        match self.look_up(Get::snapshot(key, r, bytes_max), false).await.and_then(|read| read.require_owners_if(true)) {
            Ok(Read::Missing(_)) => Ok(SnapshotRead::Missing),
            Ok(Read::Found(Found { value: None, .. })) => Ok(SnapshotRead::TooLarge),
            Ok(Read::Found(Found { value: Some(Value::Bytes(packed)), .. })) => {
                Ok(SnapshotRead::Found(KeySnapshot::decode(&packed).map_err(|_| invalid_response())?, packed))
            }
            Ok(Read::Found(_)) => Err(invalid_response()),
            // The caller has listed the key with this quorum, so only the path can be at fault.
            Err(failure) if failure.kind == FailureKind::BadRequest && !failure.is_permission_denied() => {
                Err(invalid("an owner of the key runs a release without online backups: upgrade every peer first"))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Restores encoded snapshots under keys of one partition. Returns one result for each.
    pub(crate) async fn restore(
        &self,
        keys: &[(Bytes, Bytes)],
        mode: RestoreMode,
        deadline_ms: u32,
    ) -> Result<Vec<Restored>, Failure> {
        let operation =
            |(key, packed): &(Bytes, Bytes)| KeyOperation::new(key.clone()).then(Mutation::Restore(packed.clone(), mode));
        let outcome =
            self.transact_with_manifests(Transaction { deadline_ms, ..Transaction::new(keys.iter().map(operation)) }).await?;
        let results: Option<Vec<Restored>> = outcome.results.iter().map(|result| Restored::from_number(result.number?)).collect();
        results.filter(|_| outcome.succeeded()).ok_or_else(invalid_response)
    }

    /// The index of the first of `digests` that is the key's [`KeySnapshot::digest`], and the key's tag.
    pub(crate) async fn find_digest(&self, key: Bytes, digests: &[u128]) -> Result<(Option<usize>, Option<ETag>), Failure> {
        let operation = digests.iter().copied().map(Condition::DigestDiffers).fold(KeyOperation::new(key), KeyOperation::when);
        let outcome = self.transact_with_manifests(Transaction::new([operation])).await?;
        let index = outcome.failed_condition.map(|index| index as usize).filter(|index| *index < digests.len());
        Ok((index, outcome.results[0].previous_etag))
    }
}

fn invalid_response() -> Failure {
    invalid("a peer sent an invalid response; check that all peers run the same release")
}
