//! Internal keys: the chunks and control records of large objects. They are ordinary entries, hidden from scans and counts.

use super::Store;
use crate::message::INTERNAL_PREFIX;
use crate::ring::PartitionId;
use crate::storage::index::location_of;
use bytes::Bytes;

impl Store {
    /// The number of a partition's internal keys, available even while it is unloaded.
    pub fn internal_keys(&self, partition: PartitionId) -> u64 {
        self.index.partition(partition).internal_keys()
    }

    /// Up to `limit` internal keys after `after`, in order, each with the size of its record rounded up by at most an eighth. The
    /// partition must be loaded.
    pub fn list_internal(&self, partition: PartitionId, after: &[u8], limit: usize) -> Vec<(Bytes, u64)> {
        let scan = self.index.partition(partition).trie().scan(INTERNAL_PREFIX, Some(after));
        scan.take(limit).map(|(key, slot)| (key.into(), location_of(slot).bytes_max() as u64)).collect()
    }
}

#[cfg(test)]
mod tests;
