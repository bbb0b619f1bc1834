//! Tracks which objects may have become garbage, so that the collector need not examine the others.
//!
//! A write replaces a manifest without reading it. The collector therefore registers the key of each object that it has found.

use crate::broken::mutant;
use crate::message::ObjectId;
use crate::message::key_group::{KeyGroup, ObjectChanges};
use crate::ring::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use twox_hash::XxHash3_64;

/// With more changes between two passes, the collector examines all objects.
const CHANGES_MAX: usize = 1 << 18;
/// The memory of a change, or of a watch.
const ENTRY_BYTES: usize = 40;
/// The memory that the collector itself needs for each watched object.
const LEDGER_BYTES: usize = 64;

#[derive(Default, Debug)]
pub(in crate::storage) struct ObjectTracker {
    changes: ObjectChanges,
    /// The groups of records, by the hash of their manifest's key. A collision only costs an examination.
    watches: BTreeMap<PartitionId, BTreeSet<(u32, KeyGroup)>>,
}

impl ObjectTracker {
    /// The next write of the key ends the watch.
    pub fn watch(&mut self, partition: PartitionId, key: &[u8], id: ObjectId) {
        mutant!(ManifestUnwatched, return);
        self.watches.entry(partition).or_default().insert((hash_of(key), id.home()));
    }

    #[inline]
    pub fn on_write(&mut self, partition: PartitionId, key: &[u8]) {
        if let Some(group) = KeyGroup::of(key) {
            self.note_change(partition, group);
        } else if !self.watches.is_empty() {
            while let Some(group) = self.end_watch(partition, hash_of(key)) {
                self.note_change(partition, group);
            }
        }
    }

    pub fn on_retired(&mut self, ids: &[ObjectId]) {
        if self.has_room() {
            self.changes.retired.extend(ids);
        }
    }

    /// Also ends the watches of partitions that have no objects left.
    pub fn take_changes(&mut self, has_objects: impl Fn(PartitionId) -> bool) -> ObjectChanges {
        self.watches.retain(|partition, _| has_objects(*partition));
        std::mem::take(&mut self.changes)
    }

    pub fn memory_bytes(&self) -> usize {
        let watches: usize = self.watches.values().map(BTreeSet::len).sum();
        watches * (ENTRY_BYTES + LEDGER_BYTES) + self.change_count() * ENTRY_BYTES
    }

    fn end_watch(&mut self, partition: PartitionId, hash: u32) -> Option<KeyGroup> {
        let watches = self.watches.get_mut(&partition)?;
        let watch = *watches.range((hash, KeyGroup::MIN)..).next().filter(|(found, _)| *found == hash)?;
        watches.remove(&watch);
        Some(watch.1)
    }

    fn note_change(&mut self, partition: PartitionId, group: KeyGroup) {
        if self.has_room() {
            self.changes.groups.insert((partition, group));
        }
    }

    fn has_room(&mut self) -> bool {
        self.changes.is_incomplete |= self.change_count() >= CHANGES_MAX;
        !self.changes.is_incomplete
    }

    fn change_count(&self) -> usize {
        self.changes.groups.len() + self.changes.retired.len()
    }
}

fn hash_of(key: &[u8]) -> u32 {
    XxHash3_64::oneshot(key) as u32
}
