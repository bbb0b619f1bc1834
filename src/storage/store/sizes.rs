//! The sizes of keys, from the index alone.

use super::Store;
use crate::ring::PartitionId;
use crate::storage::index::location_of;
use crate::storage::index::walk::KeyWalk;

impl Store {
    /// Visits the next keys of a loaded partition, each with the size of its record rounded up by at most an eighth, and subtracts
    /// their number from `budget`. Returns true after the last.
    pub(crate) fn walk_sizes(
        &self,
        partition: PartitionId,
        walk: &mut KeyWalk,
        budget: &mut usize,
        mut visit: impl FnMut(&[u8], u64),
    ) -> bool {
        walk.advance(self.index.partition(partition).trie(), budget, |key, slot| {
            let mut bytes = location_of(slot).bytes_max();
            // A collection in use may have changed since its last whole record.
            if bytes >= self.collections.record_bytes_min
                && let Some(collection) = self.collections.get(partition, key).filter(|collection| collection.is_dirty())
            {
                bytes = collection.versions.totals().size().bytes;
            }
            visit(key, bytes as u64);
        })
    }

    /// True if a key of a loaded partition has expired as a whole.
    pub(crate) fn is_hidden(&self, partition: PartitionId, key: &[u8], wall_ms: u64) -> bool {
        self.index.expiry(partition, key).is_some_and(|expiry| expiry.hidden_at().has_passed(wall_ms))
    }
}
