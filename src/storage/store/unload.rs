//! Unloading idle partitions and reloading them on demand.

use super::Store;
use crate::ring::PartitionId;

impl Store {
    /// Returns true if the partition is loaded, which any key access requires. Otherwise schedules a load, whose completion is
    /// reported by [`DiskEvent::Loaded`](crate::storage::DiskEvent::Loaded).
    #[inline]
    pub fn ensure_loaded(&mut self, partition: PartitionId) -> bool {
        let state = self.index.partition_mut(partition);
        state.mark_used();
        state.is_loaded() || self.request_load(partition)
    }

    /// Like `ensure_loaded` for several partitions, ignoring those that do not exist.
    pub fn ensure_some_loaded(&mut self, partitions: impl Iterator<Item = PartitionId>) -> bool {
        // No short-circuiting: every unloaded partition must be scheduled.
        partitions.filter(|partition| self.index.has(*partition) && !self.ensure_loaded(*partition)).count() == 0
    }

    pub(in crate::storage) fn ensure_all_loaded(&mut self) -> bool {
        self.ensure_some_loaded((0..self.index.partitions().len()).map(|index| PartitionId(index as u16)))
    }

    #[cold]
    fn request_load(&mut self, partition: PartitionId) -> bool {
        self.unloader.request_load(partition);
        self.is_idle = false;
        false
    }

    /// True if the keys of a partition are in memory. Unlike [`Store::ensure_loaded`] this changes nothing.
    pub fn is_loaded(&self, partition: PartitionId) -> bool {
        self.index.partition(partition).is_loaded()
    }

    /// Number of unloaded partitions.
    pub fn unloaded(&self) -> usize {
        self.index.partitions().iter().filter(|partition| !partition.is_loaded()).count()
    }

    /// When [`Store::unload_unused`] is next due, in monotonic milliseconds.
    pub fn next_unload(&self) -> Option<u64> {
        self.unloader.next_ms()
    }

    /// If due, checks the next partition and unloads it if it has been idle since its last check. `may_unload` must be false while
    /// an operation depends on keys it has already looked up. The caller loads a partition again when one of its keys is due.
    pub(crate) fn unload_unused(&mut self, monotonic_ms: u64, may_unload: bool) {
        let may_unload = || may_unload && self.compaction.is_idle() && self.repair.is_idle() && !self.steps.is_searching();
        let Some(index) = self.unloader.next_idle(self.index.partitions_mut(), monotonic_ms, may_unload) else { return };

        if self.checkpoints.is_clean(index + 1) {
            self.index.unload(PartitionId(index as u16));
            self.is_idle = false;
            self.index.release_detached(&mut { self.steps.keys }, |location| drop(self.cache.remove(location)));
            return;
        }

        // The checkpoint this needs costs I/O, so force it only once writes have stopped, or within a quiet store's maintenance
        // budget.
        let has_ended = monotonic_ms >= self.flush.active_ms() + self.unloader.after_ms();
        if (has_ended || self.compaction.has_spare_io(&self.log, &self.checkpoints)) && !self.checkpoints.is_due() {
            self.checkpoints.expedite();
            self.is_idle = false;
        }
    }
}
