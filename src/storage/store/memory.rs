//! Applies the memory budget to the store's components.

use super::Store;
use crate::broken::mutant;
use crate::limits::COLLECTION_CACHE_BYTES_MAX;
use crate::message::journal_key::JournalKey;
use crate::ring::PartitionId;
use crate::storage::cache::budget::{Memory, Usage};
use crate::storage::index::partition::Partition;
use crate::storage::trie::Trie;

/// Up to 1/n of the record cache's memory goes to collections.
const COLLECTION_SHARE: usize = 2;
/// The change logs take up to 1/n of the memory.
const CHANGE_LOG_SHARE: usize = 64;
/// Bounds the step of an answer that has to undo all of them (bytes).
const CHANGE_LOG_BYTES_MAX: usize = 64 << 20;

impl Store {
    /// Sets the memory limit for the whole process.
    pub(super) fn set_memory(&mut self, bytes_max: usize) {
        self.budget.set_bytes_max(bytes_max);
        self.compaction.set_memory(bytes_max);
        self.index.changes_mut().set_bytes_max((bytes_max / CHANGE_LOG_SHARE).min(CHANGE_LOG_BYTES_MAX));
        self.index.fields_mut().set_bytes_max(self.budget.field_index_bytes_max());
    }

    /// True if the log has grown enough that another memory accounting pass is due.
    pub fn is_memory_accounting_due(&self) -> bool {
        self.budget.is_accounting_due(self.log.appended_bytes())
    }

    /// Makes an accounting pass due.
    pub(crate) fn request_memory_accounting(&mut self) {
        self.budget.invalidate();
    }

    /// Recomputes memory usage and gives the remainder to the cache. `external_bytes` is the process's usage outside the store, in
    /// bytes.
    pub fn account_memory(&mut self, external_bytes: usize) {
        self.account_memory_with_buffers(external_bytes, 0);
    }

    /// `buffer_bytes` is further usage outside the store, by data in transit.
    pub(crate) fn account_memory_with_buffers(&mut self, external_bytes: usize, buffer_bytes: usize) {
        self.budget.account(self.usage(external_bytes, buffer_bytes), self.log.appended_bytes());
        if self.budget.has_costly_contexts() {
            // Writes that merely overtake each other leave contexts too, which must not count against a replica that is current.
            for partition in self.index.partitions_mut().iter_mut().filter(|partition| partition.contexts().has_grown()) {
                partition.strip_contexts();
            }
            self.budget.account(self.usage(external_bytes, buffer_bytes), self.log.appended_bytes());
        }

        self.index.fields_mut().set_bytes_max(self.budget.field_index_bytes_max());
        if self.steps.defragmenter.plan(&self.index, self.budget.is_nearly_short()) {
            self.is_idle = false;
        }

        let hint_bytes_max = self.budget.hint_bytes_max(self.index.hints().memory_bytes());
        self.index.hints_mut().set_memory_bytes_max(hint_bytes_max);
        self.resize_caches();
    }

    fn usage(&self, external_bytes: usize, buffer_bytes: usize) -> Usage {
        let sizes = self.index.partitions().iter().map(|partition| partition.bytes() + partition.clock_bytes());
        let (partitions, largest) = sizes.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
        let index =
            partitions + self.index.hints().memory_bytes() + self.index.registers().memory_bytes() + self.objects.memory_bytes();

        Usage {
            lasting: index + self.checkpoints.dedup_log().bytes() + external_bytes,
            contexts: self.index.partitions().iter().map(Partition::causal_bytes).sum(),
            gaps: self.index.partitions().iter().filter_map(Partition::loaded).map(Trie::reclaimable_bytes).sum(),
            buffers: self.log.buffer_bytes()
                + self.unsynced.bytes()
                + self.index.changes().bytes()
                + self.index.fields().bytes()
                + buffer_bytes,
            largest_partition: largest,
        }
    }

    /// Divides the available memory between the caches of records, collections and the log tail.
    pub(super) fn resize_caches(&mut self) {
        let (records, tail) = self.budget.cache_limits();
        self.log.set_tail_bytes_max(tail);
        self.collections.bytes_max = (records / COLLECTION_SHARE).min(COLLECTION_CACHE_BYTES_MAX);
        self.shrink_collections();
        self.cache.set_bytes_max(records.saturating_sub(self.collections.bytes()));
    }

    fn cached_bytes(&self) -> usize {
        self.cache.bytes() + self.collections.bytes() + self.log.tail_bytes()
    }

    /// Resizes the cache given the process's resident size in bytes. Any excess over tracked usage is allocator fragmentation,
    /// which can reach a quarter of the cache after value sizes change. The cache shrinks to compensate.
    pub fn fit_cache(&mut self, resident: usize) {
        self.budget.fit_cache(self.cached_bytes(), resident);
        self.resize_caches();
    }

    /// Sets the resident size without cached records and bursts, in bytes. New keys are refused while it is near the limit.
    pub(crate) fn set_measured_memory(&mut self, bytes: usize) {
        let was_nearly_short = self.budget.is_nearly_short();
        self.budget.set_measured(bytes);
        if self.budget.is_nearly_short() != was_nearly_short {
            self.budget.invalidate();
        }
    }

    /// True if new keys are refused for the measured size, although the accounts have room for them.
    pub(crate) fn is_short_only_by_measure(&self) -> bool {
        self.budget.is_over_measure() && self.budget.free_bytes() > 0
    }

    /// The memory that neither keys nor buffers take, in bytes.
    pub(crate) fn spare_memory(&self) -> usize {
        self.budget.spare_bytes()
    }

    /// The memory that is left for new keys, in bytes. Caches and buffers use it meanwhile.
    pub(crate) fn memory_for_new_keys(&self) -> usize {
        self.budget.free_bytes()
    }

    /// The size that something outside the store may have before new keys are refused, given that it now counts with `bytes`.
    pub(crate) fn memory_available_to(&self, bytes: usize) -> usize {
        bytes.saturating_add(self.budget.free_bytes()).saturating_sub(self.budget.deficit_bytes())
    }

    /// Memory usage at the last accounting pass.
    pub fn memory(&self) -> Memory {
        self.budget.memory(self.cached_bytes())
    }

    /// True if the log's write backlog is too large to admit more work.
    pub fn is_write_backlog_full(&self) -> bool {
        self.pending_bytes() >= self.budget.pending_bytes_max()
    }

    /// True if repair must wait for the backlog to shrink.
    pub(crate) fn is_repair_backlog_full(&self) -> bool {
        self.pending_bytes() >= self.budget.repair_pending_bytes_max()
    }

    /// True if the backlog is half way to that point. The other half is for the work that has been admitted meanwhile.
    pub(crate) fn is_write_backlog_high(&self) -> bool {
        self.pending_bytes() >= self.budget.pending_bytes_max() / 2
    }

    /// True if clients' new keys must be rejected; the remaining memory is reserved for repair.
    pub fn is_short_of_memory(&self) -> bool {
        self.budget.is_short()
    }

    /// True if memory is scarce, and pulls would free much of it.
    #[inline]
    pub(crate) fn has_costly_contexts(&self) -> bool {
        self.budget.has_costly_contexts()
    }

    /// True if a replica takes no writes until it has pulled those that it missed. Each would leave an explicit context, which is
    /// several times the size of a key, and which outlasts a delete.
    #[inline]
    pub(crate) fn must_catch_up(&self, partition: PartitionId) -> bool {
        if !self.has_costly_contexts() || !self.is_short_of_memory() {
            return false;
        }

        let share = self.budget.context_bytes_max() / self.index.partitions().len();
        // A write that is refused during a pull would leave the replica behind again when that ends.
        self.index.partition(partition).causal_bytes() > share && !self.watches.has_partition(partition)
    }

    /// True if some partition [takes no writes](Self::must_catch_up).
    pub(crate) fn lacks_memory_to_catch_up(&self) -> bool {
        (0..self.index.partitions().len()).any(|partition| self.must_catch_up(PartitionId(partition as u16)))
    }

    /// False if a pull from a replica with this many keys would only make memory scarcer. It leaves a context for each key that
    /// it changes, and frees them only if it finishes, for which all those keys must fit.
    pub(crate) fn can_afford_pull(&self, partition: PartitionId, remote_keys: u64) -> bool {
        mutant!(UnaffordablePullRuns, return true);
        let missing_keys = remote_keys.saturating_sub(self.root(partition).count);
        if missing_keys == 0 || !self.has_costly_contexts() {
            return true;
        }

        let keys: u64 = self.index.partitions().iter().map(|partition| partition.summary().count).sum();
        let key_bytes = self.trie_bytes() / keys.max(1) as usize;
        self.budget.has_room_for_repair(key_bytes.saturating_mul(missing_keys as usize))
    }

    /// True if a checkpoint file would take scarce memory for contexts that a running pull is about to free. The file is built in
    /// memory, and has their whole keys.
    pub(super) fn should_postpone_checkpoint(&self, partition: PartitionId) -> bool {
        self.has_costly_contexts()
            && self.watches.has_partition(partition)
            && self.index.partition(partition).contexts().key_bytes() > self.budget.context_bytes_max() / 2
    }

    /// While memory is scarce, the partitions in which a pull would free explicit contexts.
    pub(crate) fn partitions_with_costly_contexts(&self) -> impl Iterator<Item = PartitionId> {
        let partitions = if self.budget.is_nearly_short() && !self.budget.is_exhausted() { self.index.partitions() } else { &[] };
        partitions.iter().zip(0..).filter(|(state, _)| !state.contexts().is_empty()).map(|(_, id)| PartitionId(id))
    }

    /// True if less than half of the memory for keys is left.
    pub(crate) fn is_memory_half_full(&self) -> bool {
        self.budget.is_half_full()
    }

    /// True if new keys are refused because one partition has reached `PARTITION_BYTES_MAX`, which more memory does not cure.
    pub(crate) fn has_oversized_partition(&self) -> bool {
        self.budget.has_oversized_partition()
    }

    /// True if new keys must be rejected from every source.
    pub fn is_out_of_memory(&self) -> bool {
        self.budget.is_exhausted()
    }

    /// True if a lack of memory is a reason to refuse a write to this key. Every check of a write's memory asks here.
    ///
    /// A journal's keys are exempt. Even a pop or a flush adds one, and snapshots bound their number.
    pub(crate) fn needs_memory_for(&self, partition: PartitionId, key: &bytes::Bytes) -> bool {
        JournalKey::database(key).is_none() && !self.may_contain(partition, key)
    }

    /// True if the key has a value or a hint here, so that overwriting it needs no more memory. Also true if its partition is
    /// unloaded.
    pub fn may_contain(&self, partition: PartitionId, key: &bytes::Bytes) -> bool {
        self.index.partition(partition).loaded().is_none_or(|trie| trie.get(key).is_some())
            || self.index.hints().get(&(partition, key.clone())).is_some()
    }

    /// True if any version of the key has an expiry time. Also true if its partition is unloaded and has such keys.
    pub fn expires(&self, partition: PartitionId, key: &[u8]) -> bool {
        let state = self.index.partition(partition);
        state.earliest_expiry_ms().is_some() && state.loaded().is_none_or(|trie| trie.expiry(key).is_some())
    }
}
