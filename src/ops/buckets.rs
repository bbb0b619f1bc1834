//! Tells the keys of S3 buckets from others, so that a delete of many keys can spare them.

use super::{Backend, unexpected_reply};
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
        let names = Vec::from_iter(BTreeSet::from_iter(keys.iter().filter_map(|key| Some(BucketKey::of(key)?.bucket))));
        let reads = (0..names.len()).map(|index| bucket_exists(backend, names[index], deadline_ms));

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

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// True for an object in one of these buckets, and for any key that describes a bucket or an upload.
    pub fn own(&self, key: &[u8]) -> bool {
        BucketKey::of(key).is_some_and(|key| key.role != Role::Object || self.contains(key.bucket))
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
