//! Tells the keys of S3 buckets from others, so that a delete or a listing of many keys can spare them.

use super::{Backend, Page, unexpected_reply};
use crate::base::concurrent::for_each_concurrent;
use crate::limits::BATCH_IN_FLIGHT_MAX;
use crate::message::bucket_key::{BUCKETS_ROOT, BucketKey, Role};
use crate::message::{Failure, KeyStep, TransactionRequest};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The names of some buckets that exist.
pub(crate) struct ExistingBuckets(BTreeSet<String>);

impl ExistingBuckets {
    /// Finds the buckets that these keys belong to, with one read for each name.
    pub async fn of(backend: &impl Backend, keys: &[Bytes], deadline_ms: u32) -> Result<ExistingBuckets, Failure> {
        ExistingBuckets::tested_by(keys, |name| bucket_exists(backend, name, deadline_ms)).await
    }

    /// Like [`ExistingBuckets::of`], with another test of a bucket's name.
    pub async fn tested_by<'a, F: Future<Output = Result<bool, Failure>>>(
        keys: &'a [Bytes],
        exists: impl Fn(&'a str) -> F,
    ) -> Result<ExistingBuckets, Failure> {
        let names = Vec::from_iter(BTreeSet::from_iter(keys.iter().filter_map(|key| Some(BucketKey::of(key)?.bucket))));
        let reads = (0..names.len()).map(|index| exists(names[index]));

        let mut buckets = BTreeSet::new();
        let mut failed = None;
        for_each_concurrent(BATCH_IN_FLIGHT_MAX, reads, |index, exists| {
            match exists {
                Ok(exists) => buckets.extend(exists.then(|| names[index].to_string())),
                Err(failure) => {
                    let message =
                        format!("cannot tell whether the keys under {}/ are S3 objects: {}", names[index], failure.message);
                    failed = Some(Failure { message, ..failure });
                }
            }
            failed.is_none()
        })
        .await;

        failed.map_or(Ok(ExistingBuckets(buckets)), Err)
    }

    /// `None` unless the key belongs to one of these buckets.
    pub fn member<'a>(&self, key: &'a [u8]) -> Option<BucketKey<'a>> {
        BucketKey::of(key).filter(|key| self.0.contains(key.bucket))
    }

    /// Removes all keys of these buckets from a page. If it ends inside one, the next page begins behind that.
    pub fn remove_from(&self, mut page: Page) -> Page {
        // The size of a bucket then costs nothing. The cursor is text for HTTP's sake, and any names behind it are merely listed.
        if let Some(next) = &mut page.next
            && let Some(BucketKey { bucket, role: Role::Object }) = page.keys.last().and_then(|key| self.member(key))
        {
            next.after = Bytes::from(format!("{bucket}/{}", char::MAX)).max(next.after.clone());
        }

        page.spared += page.keys.extract_if(.., |key| self.member(key).is_some()).count();
        page
    }

    /// True for an object in one of these buckets, and for any key that describes a bucket or an upload.
    pub fn own(&self, key: &[u8]) -> bool {
        BucketKey::of(key).is_some_and(|key| key.role != Role::Object || self.0.contains(key.bucket))
    }
}

/// True if the bucket's key has any value. A damaged configuration can be replaced, so its objects still count as such.
///
/// This reads only the key's tag, which any token with rights inside the bucket may do.
pub(crate) async fn bucket_exists(backend: &impl Backend, name: &str, deadline_ms: u32) -> Result<bool, Failure> {
    // A quorum can miss a bucket whose creation is still being applied, and which already has objects.
    let step = KeyStep::new(format!("{BUCKETS_ROOT}{name}"));
    let outcome = backend.transact(TransactionRequest { deadline_ms, ..TransactionRequest::new([step]) }).await?;
    Ok(outcome.results.first().ok_or_else(unexpected_reply)?.previous_etag.is_some())
}
