//! Internal keys: the chunks and control records of large objects. They are ordinary entries, hidden from scans and counts.

use super::Store;
use crate::message::idempotency::is_idempotency_record;
use crate::message::key_group::{KeyGroup, ObjectChanges};
use crate::message::{INTERNAL_PREFIX, ObjectId, is_internal_key};
use crate::ring::PartitionId;
use crate::storage::index::location_of;
use bytes::Bytes;

impl Store {
    /// The number of a partition's internal keys, available even while it is unloaded.
    pub fn internal_keys(&self, partition: PartitionId) -> u64 {
        self.index.partition(partition).internal_keys()
    }

    /// Up to `limit` internal keys after `after`, in order, each with the size of its record rounded up by at most an eighth. It
    /// omits idempotency records. The partition must be loaded.
    pub fn list_internal(&self, partition: PartitionId, after: &[u8], limit: usize) -> Vec<(Bytes, u64)> {
        let scan = self.index.partition(partition).trie().scan(INTERNAL_PREFIX, Some(after));
        let scan = scan.take_while(|(key, _)| is_internal_key(key) && !is_idempotency_record(key));
        scan.take(limit).map(|(key, slot)| (key.into(), location_of(slot).bytes_max() as u64)).collect()
    }

    /// Like [`Store::list_internal`], for the chunks and table pages of a group.
    pub(crate) fn list_group(&self, partition: PartitionId, group: KeyGroup) -> Vec<(Bytes, u64)> {
        let trie = self.index.partition(partition).trie();
        let scan = group.data_prefixes().into_iter().flat_map(|prefix| trie.scan(&prefix, None));
        scan.map(|(key, slot)| (key.into(), location_of(slot).bytes_max() as u64)).collect()
    }

    /// Reports the next write of the key as a change of this object.
    pub(crate) fn watch_manifest(&mut self, partition: PartitionId, key: &Bytes, id: ObjectId) {
        // Nothing would end the watch of a deleted key.
        if self.may_contain(partition, key) {
            self.objects.watch(partition, key, id);
        }
    }

    pub(crate) fn note_retired(&mut self, ids: &[ObjectId]) {
        self.objects.on_retired(ids);
    }

    pub(crate) fn take_object_changes(&mut self) -> ObjectChanges {
        self.objects.take_changes(|partition| self.index.partition(partition).internal_keys() > 0)
    }

    /// False if no key of the partition holds a large object, whose record would be there too.
    pub(crate) fn may_have_objects(&self, partition: PartitionId) -> bool {
        self.index.partition(partition).internal_keys() > 0
    }
}

#[cfg(test)]
mod tests;
