//! Deletes all keys. The sharded port deletes those that a scan finds, so its flush is not atomic.

use super::database::Database;
use super::failures::Failures;
use super::quorums::Quorums;
use crate::auth::{BucketKey, Role};
use crate::base::concurrent::for_each_concurrent;
use crate::limits::{RESP_CONCURRENT_KEYS, SCAN_PAGE_KEYS_MAX, scan_working_bytes};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::reply_budget::cover;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::unsupported::FLUSHALL_IN_BLOCK;
use crate::ops::s3::{CACHE_WAIT, UploadId, is_written_by_s3};
use crate::ops::{Backend, Runtime, Scan, Walk};
use bytes::Bytes;

/// The keys that a flush deletes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FlushScope {
    /// The keys of the selected database, except for those of S3 buckets.
    OutsideBuckets,
    Everything,
}

impl<B: RedisBackend> Database<B> {
    /// Deletes the keys of a scope, and replies when all are gone.
    pub(crate) async fn flush(&self, scope: FlushScope) -> CommandResult {
        // On its own, a FLUSHALL reaches each serial database as a FLUSHDB.
        if self.is_serial() && scope == FlushScope::Everything {
            return Err(Response::error(FLUSHALL_IN_BLOCK));
        }

        tracing::info!(by = self.backend.user(), ?scope, db = %self.selected, "deleting all keys for a Redis client");
        if let Some(mut workspace) = self.workspace() {
            workspace.flush();
            return Ok(Response::OK);
        }
        scan_and_delete(self, scope).await
    }
}

async fn scan_and_delete(db: &Database<impl RedisBackend>, scope: FlushScope) -> CommandResult {
    // Like the read inside any other write, the scan ignores READONLY.
    let Quorums { r, .. } = if db.writes_to_minority().await { db.listener.policy.quorums } else { Quorums::default() };
    let mut walk = Walk::of(match scope {
        FlushScope::OutsideBuckets => Scan { r, spares_buckets: true, ..Scan::of(db.selected.key(b"")) },
        FlushScope::Everything => Scan { r, spans_databases: true, ..Scan::of(Bytes::new()) },
    });

    cover(&*db.backend, scan_working_bytes(SCAN_PAGE_KEYS_MAX)).await;
    let mut failures = Failures::default();
    let mut has_begun = false;
    while failures.is_empty() {
        let keys = match walk.keys(&*db.backend).await.map_err(Response::from) {
            Err(Response::Error(error)) if has_begun => {
                return Err(ErrorCode::Unknown.reply(format!("the flush stopped halfway, so repeat it: {error}")));
            }
            page => page?,
        };
        let Some(keys) = keys else { break };
        has_begun = true;

        let deletes = keys.iter().map(|key| delete(db, key, scope));
        for_each_concurrent(RESP_CONCURRENT_KEYS, deletes, |_, done| failures.record(done)).await;

        // A peer that still has a deleted bucket in its cache would accept objects for it.
        if keys.iter().filter_map(|key| BucketKey::of(key)).any(|key| key.role == Role::Configuration) {
            db.runtime().sleep(CACHE_WAIT).await;
        }
    }
    failures.outcome(Response::OK)
}

async fn delete(db: &Database<impl RedisBackend>, key: &Bytes, scope: FlushScope) -> Result<(), Response> {
    let role = BucketKey::of(key).map(|key| key.role);

    // A restore can write an object before its bucket.
    if scope == FlushScope::OutsideBuckets && role == Some(Role::Object) && Box::pin(is_written_by_s3(&*db.backend, key)).await? {
        return Ok(());
    }

    // Without this key nobody could find the upload, whose parts would take space for days.
    if let Some(Role::Upload(entry)) = role
        && let Some((object, id)) = UploadId::split(&key.slice_ref(entry))
    {
        Box::pin(db.backend.abort_upload(object, id)).await?;
    }

    db.remove(key).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Failure, FailureKind, Quorum, Reply, Request};
    use crate::ops::redis::Policy;
    use crate::ops::testing::{MockBackend, backend, listed, run};

    fn database(backend: &MockBackend) -> Database<MockBackend> {
        Database::with_policy(backend.clone(), Policy::default())
    }

    #[test]
    fn nothing_is_deleted_if_a_bucket_cannot_be_read() {
        let backend = backend([listed(&["a", "files/a"])], [Err(Failure::new(FailureKind::Unavailable, "no majority"))]);

        let Err(Response::Error(error)) = run(database(&backend).flush(FlushScope::OutsideBuckets)) else { panic!("no error") };
        assert!(error.code == ErrorCode::Unavailable && error.message.contains("files/"), "{error}");
        assert!(matches!(&backend.requests.borrow()[..], [Request::Scan { .. }]));
    }

    #[test]
    fn flush_scans_one_replica_only_if_it_also_writes_to_one() {
        for w in [Quorum::Default, Quorum::Exactly(1)] {
            let backend = backend([Reply::Failed(Failure::new(FailureKind::BadRequest, "refused"))], []);
            let policy = Policy { quorums: Quorums { r: Quorum::Exactly(1), w }, ..Policy::default() };
            assert!(run(Database::with_policy(backend.clone(), policy).flush(FlushScope::OutsideBuckets)).is_err());
            assert!(matches!(&backend.requests.borrow()[..], [Request::Scan { list, .. }] if list.r == w));
        }
    }
}
