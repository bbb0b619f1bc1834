//! Which keys may be evicted.

use super::buckets::KnownBuckets;
use crate::message::bucket_key::{BucketKey, Role};
use crate::message::{is_internal_key, key_name, prefix_covers};
use crate::ring::database::DATABASES_PREFIX;
use bytes::Bytes;

/// The keys that are a cache if they have a TTL. The default has none.
#[derive(Clone, Default, Debug)]
pub struct EvictionPolicy {
    /// The prefixes of cache keys, each in one database.
    pub prefixes: Vec<Bytes>,
    /// The prefixes of exceptions, in every database.
    pub exempt: Vec<Bytes>,
    /// The lease of large objects in milliseconds, for which their chunks outlive them.
    pub lease_ms: u64,
}

impl EvictionPolicy {
    pub(in crate::peer) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| prefix_covers(prefix, key))
    }

    /// False if no key that starts with these bytes may be evicted.
    pub(super) fn may_allow(&self, start: &[u8], buckets: &KnownBuckets) -> bool {
        let is_in_bucket = |key: BucketKey<'_>| key.role != Role::Object || buckets.contains_key(key.bucket);

        let leads_to_cache = self.prefixes.iter().any(|prefix| prefix.starts_with(start));

        (leads_to_cache || self.covers(start))
            && !self.exempt.iter().any(|prefix| key_name(start).starts_with(prefix))
            && (!is_internal_key(start) || DATABASES_PREFIX.starts_with(start))
            && !BucketKey::of(start).is_some_and(is_in_bucket)
    }
}
