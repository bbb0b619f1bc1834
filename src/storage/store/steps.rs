//! Background work that is too long for one step of the core: checkpoint files, dropped partitions, sparse tries and the
//! search for corrupt keys.
//!
//! A step has a budget of keys. Work that has used it up continues a millisecond later, so requests run in between.

use super::Store;
use crate::limits::{COMPACTION_STEP_BYTES, STEP_BYTES_PER_KEY};
use crate::ring::PartitionId;
use crate::storage::index::walk::KeySearch;
use crate::storage::job::DiskJob;
use crate::storage::maintenance::defragment::Defragmenter;
use bytes::Bytes;

#[derive(Debug)]
pub(super) struct Steps {
    /// The budget of one step.
    pub keys: usize,
    /// When unfinished work continues, in monotonic milliseconds.
    pub resume_ms: Option<u64>,
    /// True if the store's owner calls [`Store::take_corrupt_keys`]. Otherwise a search must finish in one step.
    searches_in_steps: bool,
    /// The running search for keys with corrupt records.
    search: Option<KeySearch>,
    /// The result of a search that took several steps.
    corrupt_keys: Vec<(PartitionId, Bytes)>,
    pub defragmenter: Defragmenter,
}

impl Default for Steps {
    fn default() -> Steps {
        Steps {
            keys: COMPACTION_STEP_BYTES / STEP_BYTES_PER_KEY,
            resume_ms: None,
            searches_in_steps: false,
            search: None,
            corrupt_keys: Vec::new(),
            defragmenter: Defragmenter::default(),
        }
    }
}

impl Steps {
    pub fn is_searching(&self) -> bool {
        self.search.is_some()
    }
}

impl Store {
    /// Takes a step, if one is due. Returns the next job of a checkpoint.
    pub(super) fn take_step(&mut self, monotonic_ms: u64) -> Option<DiskJob> {
        if self.steps.resume_ms.is_some_and(|resume_ms| monotonic_ms < resume_ms) {
            return None;
        }

        let mut budget = self.steps.keys;
        self.release_detached(&mut budget);
        let corrupt_keys = self.advance_search(&mut budget);
        let has_found_keys = !corrupt_keys.is_empty();
        self.steps.corrupt_keys.extend(corrupt_keys);
        let job = self.take_checkpoint_job(&mut budget);
        if job.is_none() {
            self.steps.defragmenter.advance(&mut self.index, &mut budget);
        }

        let has_more = (budget == 0 && job.is_none()) || has_found_keys;
        self.steps.resume_ms = (has_more && self.log.is_running()).then_some(monotonic_ms + 1);
        job
    }

    #[cfg(test)]
    pub(crate) fn set_step_budget(&mut self, keys: usize) {
        self.steps.keys = keys;
    }

    #[cfg(test)]
    pub(crate) fn empty_caches(&mut self) {
        self.write_back(|_| true);
        for partition in (0..self.index.partitions().len()).map(|partition| PartitionId(partition as u16)) {
            self.collections.remove_partition(partition);
            let slots = self.index.partition(partition).trie().scan(&[], None);
            slots.for_each(|(_, slot)| drop(self.cache.remove(crate::storage::index::location_of(slot))));
        }
    }

    #[cfg(test)]
    pub(in crate::storage) fn has_unfinished_step(&self) -> bool {
        self.steps.resume_ms.is_some()
    }

    pub(in crate::storage) fn release_detached(&mut self, budget: &mut usize) {
        if self.index.has_detached() {
            self.index.release_detached(budget, |location| drop(self.cache.remove(location)));
            if !self.index.has_detached() {
                self.compaction.note_dropped(&self.index, 0);
            }
        }
    }

    /// Starts over the search for keys with corrupt records, and returns them if one step finds all. All partitions must be loaded.
    pub(super) fn search_corrupt_keys(&mut self) -> Vec<(PartitionId, Bytes)> {
        self.steps.search = Some(KeySearch::default());
        let mut budget = if self.steps.searches_in_steps { self.steps.keys } else { usize::MAX };
        self.advance_search(&mut budget)
    }

    pub(crate) fn search_in_steps(&mut self) {
        self.steps.searches_in_steps = true;
    }

    /// The keys that a longer search has found. A wake-up is due when there are any.
    #[inline]
    pub(crate) fn take_corrupt_keys(&mut self) -> Option<Vec<(PartitionId, Bytes)>> {
        (!self.steps.corrupt_keys.is_empty()).then(|| std::mem::take(&mut self.steps.corrupt_keys))
    }

    fn advance_search(&mut self, budget: &mut usize) -> Vec<(PartitionId, Bytes)> {
        let Some(mut search) = self.steps.search.take() else { return Vec::new() };
        let Some(keys) = search.advance(&self.index, budget, |location| self.is_corrupt(location)) else {
            self.steps.search = Some(search);
            return Vec::new();
        };

        self.repair.set_keys(keys.clone());
        // A dirty collection is repaired from memory.
        for (partition, key) in &keys {
            self.write_back_key(*partition, key);
        }
        keys
    }
}

#[cfg(test)]
mod tests;
