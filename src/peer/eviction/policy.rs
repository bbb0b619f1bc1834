//! Which keys may be evicted.

use super::buckets::KnownBuckets;
use crate::message::bucket_key::{BucketKey, Role};
use crate::message::is_internal_key;
use bytes::Bytes;

/// The keys that are a cache if they have a TTL. The default has none.
#[derive(Clone, Default, Debug)]
pub struct EvictionPolicy {
    /// Their prefixes.
    pub prefixes: Vec<Bytes>,
    /// The prefixes of exceptions.
    pub exempt: Vec<Bytes>,
    /// The lease of large objects in milliseconds, for which their chunks outlive them.
    pub lease_ms: u64,
}

impl EvictionPolicy {
    pub(in crate::peer) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// False if no key that starts with these bytes may be evicted.
    pub(super) fn may_allow(&self, start: &[u8], buckets: &KnownBuckets) -> bool {
        let is_in_bucket = |key: BucketKey<'_>| key.role != Role::Object || buckets.contains_key(key.bucket);

        self.prefixes.iter().any(|prefix| start.starts_with(prefix) || prefix.starts_with(start))
            && !self.exempt.iter().any(|prefix| start.starts_with(prefix))
            && !is_internal_key(start)
            && !BucketKey::of(start).is_some_and(is_in_bucket)
    }
}
