//! Deletes the keys that have a prefix, page by page.
//!
//! There is no range tombstone: replicas share no time that could say which writes one covers. So the delete is not atomic. It
//! removes every key that a majority had acknowledged before it began, unless that is written again meanwhile.

use super::{Backend, Change, Page, Scan, Write, WriteOptions, invalid};
use crate::base::concurrent::for_each_concurrent;
use crate::broken::unless_mutant;
use crate::limits::BATCH_IN_FLIGHT_MAX;
use crate::message::bucket_key::{BucketKey, Role};
use crate::message::{DatabaseId, Failure, FailureKind, is_reserved_name};
use bytes::Bytes;

/// The position of a delete. It never touches the keys of S3 buckets, or of another database.
#[derive(Clone, Debug)]
pub struct PrefixDelete {
    pub scan: Scan,
}

/// The result of one page of a [`PrefixDelete`].
#[derive(Clone, Debug)]
pub struct DeletedPage {
    pub deleted: usize,
    /// The keys of S3 buckets that were listed. The rest of a bucket in which a page ends is passed over, and not counted.
    pub skipped: usize,
    /// The rest of the delete, if any.
    pub next: Option<Scan>,
}

impl PrefixDelete {
    /// An empty prefix selects the whole database.
    pub fn of(database: DatabaseId, prefix: &[u8]) -> Result<PrefixDelete, Failure> {
        if is_reserved_name(prefix) {
            return Err(invalid("the prefix is reserved for henge's own keys"));
        }
        Ok(PrefixDelete { scan: Scan::of(database.key(prefix)) })
    }

    /// Deletes the page at this position. It may be repeated after a failure, which is `Unknown` if any key may be gone.
    pub async fn page(&self, backend: &impl Backend) -> Result<DeletedPage, Failure> {
        let (keys, page) = self.preview(backend).await?;

        // A fallback node may lack the versions that a delete must supersede.
        let options = WriteOptions { strict: true, deadline_ms: self.scan.deadline_ms, ..WriteOptions::default() };
        let deletes = (0..keys.len())
            .map(|index| Write { key: keys[index].clone(), change: Change::DELETE_KEY, options: options.clone() }.send(backend));

        let mut failed = None;
        for_each_concurrent(BATCH_IN_FLIGHT_MAX, deletes, |_, result| {
            failed = result.err();
            failed.is_none()
        })
        .await;

        match failed {
            None => Ok(page),
            // A token has the same rights on all keys that it can list.
            Some(failure) if failure.is_permission_denied() => Err(failure),
            Some(failure) => {
                let message = format!("the delete stopped halfway, so repeat it; one of its keys failed: {}", failure.message);
                Err(Failure::new(FailureKind::Unknown, message))
            }
        }
    }

    /// The keys that [`PrefixDelete::page`] would delete now, and its result.
    pub(crate) async fn preview(&self, backend: &impl Backend) -> Result<(Vec<Bytes>, DeletedPage), Failure> {
        let scan = Scan { spares_buckets: unless_mutant!(PrefixDeleteTakesBuckets, true, false), ..self.scan.clone() };
        let Page { mut keys, spared, next } = scan.page(backend).await?;

        // Only S3 and a flush can abort an upload, so its key stays even if its bucket is gone.
        let left = keys.extract_if(.., |key| BucketKey::of(key).is_some_and(|key| key.role != Role::Object)).count();
        let page = DeletedPage { deleted: keys.len(), skipped: spared + left, next };
        Ok((keys, page))
    }
}
