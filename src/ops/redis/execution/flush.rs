//! Deletes all keys. The sharded port deletes those that a scan finds, so its flush is not atomic.

use super::database::Database;
use super::failures::Failures;
use super::quorums::Quorums;
use crate::auth::{BucketKey, Role};
use crate::base::concurrent::for_each_concurrent;
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::DatabaseId;
use crate::ops::buckets::ExistingBuckets;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::unsupported::FLUSHALL_IN_BLOCK;
use crate::ops::s3::{CACHE_WAIT, UploadId, is_written_by_s3};
use crate::ops::{Backend, Page, Runtime, Scan};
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
    let reader = db.with_quorums(if db.writes_to_minority().await { db.listener.policy.quorums } else { Quorums::default() });
    let first = if scope == FlushScope::Everything { DatabaseId::DEFAULT } else { db.selected };
    let mut scan = Scan::of(first.key(b""));
    let mut failures = Failures::default();
    loop {
        let page = match page_to_delete(&reader, &scan, scope).await {
            Err(Response::Error(error)) if !scan.after.is_empty() || DatabaseId::of(&scan.prefix) != first => {
                return Err(ErrorCode::Unknown.reply(format!("the flush stopped halfway, so repeat it: {error}")));
            }
            page => page?,
        };

        let deletes = page.keys.iter().map(|key| delete(db, key, scope));
        for_each_concurrent(RESP_CONCURRENT_KEYS, deletes, |_, done| failures.record(done)).await;

        // A peer that still has a deleted bucket in its cache would accept objects for it.
        if page.keys.iter().filter_map(|key| BucketKey::of(key)).any(|key| key.role == Role::Configuration) {
            db.runtime().sleep(CACHE_WAIT).await;
        }

        let Some(next) = page.next.filter(|_| failures.is_empty()) else { return failures.outcome(Response::OK) };
        scan = next;
    }
}

async fn page_to_delete(db: &Database<impl RedisBackend>, scan: &Scan, scope: FlushScope) -> Result<Page, Response> {
    let page = db.fetch_page(scan).await?;
    if scope == FlushScope::Everything {
        return Ok(page.or_next_database(scan));
    }

    // Reading the buckets after each page also finds one that was created during the flush.
    Ok(ExistingBuckets::of(&*db.backend, &page.keys, scan.deadline_ms).await?.remove_from(page))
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
    use crate::message::{
        ETag, Failure, FailureKind, KeyResult, Listed, Quorum, Reply, Request, TransactionOutcome, TransactionResult,
    };
    use crate::ops::redis::Policy;
    use crate::ops::testing::{MockBackend, backend, run};

    fn database(backend: &MockBackend) -> Database<MockBackend> {
        Database::with_policy(backend.clone(), Policy::default())
    }

    /// A page that is not the last.
    fn listed(keys: &[&'static [u8]]) -> Reply {
        let keys: Vec<Bytes> = keys.iter().copied().map(Bytes::from).collect();
        Reply::Listed(Listed { resume_after: keys.last().unwrap().clone(), keys, more: true })
    }

    fn bucket(exists: bool) -> TransactionResult {
        let result = KeyResult { previous_etag: exists.then(|| ETag::of(&[], false)), ..KeyResult::default() };
        Ok(TransactionOutcome { results: vec![result], failed_condition: None, fencing_token: 0, is_abridged: false })
    }

    #[test]
    fn a_bucket_is_spared_and_skipped_from_the_page_at_which_it_exists() {
        let pages = [listed(&[b"a/1", b"new/1"]), listed(&[b"new/2", b"new/3"]), listed(&[b"new/\xff1"])];
        let db = database(&backend(pages, [false, true, true].map(bucket)));

        let mut scan = Scan::of(Bytes::new());
        for (deleted, after) in [(2, &b"new/1"[..]), (0, b"new/\xff"), (0, b"new/\xff1")] {
            let page = run(page_to_delete(&db, &scan, FlushScope::OutsideBuckets)).unwrap();
            scan = page.next.unwrap();
            assert_eq!((page.keys.len(), &scan.after[..]), (deleted, after));
        }
    }

    #[test]
    fn nothing_is_deleted_if_a_bucket_cannot_be_read() {
        let backend = backend([listed(&[b"a", b"files/a"])], [Err(Failure::new(FailureKind::Unavailable, "no majority"))]);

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
