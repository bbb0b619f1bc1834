//! Memory accounting and cache sizing.
//!
//! Large, long-lived allocations are tracked: keys with their versions and expiries, hints, the dedup table, and data queued for
//! the disk or a socket. A share of the budget is reserved for untracked memory: checkpoint files and responses under construction,
//! and allocator fragmentation. The cache gets the rest, and shrinks as keys are added or when resident memory exceeds the
//! estimate. When almost nothing is left for it, client writes that would permanently add memory are rejected; repair has some
//! further headroom. Those writes are also rejected while the measured size of the process is near the budget, whatever its cause.

use crate::limits::{LOG_PENDING_BYTES_MAX, MEMORY_BYTES_MIN, PARTITION_BYTES_MAX};

/// Memory limits and the usage at the last accounting pass, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::storage) struct Budget {
    /// Limit for the whole process.
    bytes_max: usize,
    /// Cache limit, regardless of free memory.
    cache_bytes_max: usize,
    usage: Usage,
    /// Cache limit that keeps the process's resident size within the budget.
    cache_bytes_fit: usize,
    /// The resident size without cached records and bursts, or zero if nobody measures it.
    measured: usize,
    /// The value of `Log::appended_bytes` at which the next accounting pass is due.
    accounting_at: u64,
}

/// The result of an accounting pass, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::storage) struct Usage {
    /// Non-evictable memory that stays in use.
    pub lasting: usize,
    /// The part of that which explicit contexts and partition clocks take.
    pub contexts: usize,
    /// The part that is free slots of the tries.
    pub gaps: usize,
    /// Data on its way to the disk or a socket, and the indexes of fields. Both have their own limits and can leave, so they
    /// neither refuse nor evict keys.
    pub buffers: usize,
    /// Memory of the largest partition.
    pub largest_partition: usize,
}

/// A peer's approximate memory usage at the last accounting pass, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Memory {
    /// Limit for the whole process; `usize::MAX` means unlimited.
    pub bytes_max: usize,
    /// Non-evictable memory, mostly keys and their versions.
    pub held: usize,
    /// Cached records, which are evicted under memory pressure.
    pub cached: usize,
}

impl Memory {
    /// The limit of a process that begins to reject new keys when it holds this many bytes. The inverse of `Budget::pinned_max`.
    pub(crate) fn bytes_max_to_hold(held: u64) -> u64 {
        let whole = UNTRACKED_SHARE * REPAIR_SHARE;
        let pinned = whole - whole / UNTRACKED_SHARE - whole / REPAIR_SHARE;
        held.saturating_mul(whole as u64).div_ceil(pinned as u64)
    }

    /// The resident size, without cached records, above which a process with this limit rejects new data.
    pub(crate) fn measured_max(bytes_max: usize) -> usize {
        // Only tests have a smaller limit than the minimum.
        let least_margin = if bytes_max as u64 >= MEMORY_BYTES_MIN { FREE_BYTES_MIN } else { 0 };
        bytes_max - (bytes_max / FREE_SHARE).max(least_margin)
    }
}

impl Budget {
    pub fn unbounded(cache_bytes_max: usize) -> Budget {
        Budget {
            bytes_max: usize::MAX,
            cache_bytes_max,
            usage: Usage::default(),
            cache_bytes_fit: usize::MAX,
            measured: 0,
            accounting_at: 0,
        }
    }

    /// Limit for non-evictable and cached memory combined.
    fn usable_bytes(&self) -> usize {
        self.bytes_max - self.bytes_max / UNTRACKED_SHARE
    }

    /// All non-evictable memory.
    fn pinned(&self) -> usize {
        self.usage.lasting + self.usage.buffers
    }

    fn cache_bytes(&self) -> usize {
        self.usable_bytes().saturating_sub(self.pinned()).min(self.cache_bytes_max).min(self.cache_bytes_fit)
    }

    /// Non-evictable memory above which clients' new keys are rejected.
    fn pinned_max(&self) -> usize {
        self.usable_bytes() - self.bytes_max / REPAIR_SHARE
    }

    /// Memory left for new keys.
    pub fn free_bytes(&self) -> usize {
        self.pinned_max().saturating_sub(self.usage.lasting)
    }

    /// How far the lasting memory is beyond the point at which new keys are refused.
    pub fn deficit_bytes(&self) -> usize {
        self.usage.lasting.saturating_sub(self.pinned_max())
    }

    /// The part of the free memory that buffers do not take.
    pub fn spare_bytes(&self) -> usize {
        self.pinned_max().saturating_sub(self.pinned()).min(self.measured_max().saturating_sub(self.measured))
    }

    fn measured_max(&self) -> usize {
        Memory::measured_max(self.bytes_max)
    }

    /// How far the measured size is above the level from which the store frees what it can.
    fn measured_excess(&self) -> usize {
        self.measured.saturating_sub(self.usable_bytes())
    }

    /// True if the measured size is a reason to refuse new keys.
    pub fn is_over_measure(&self) -> bool {
        self.measured > self.measured_max()
    }

    /// The memory that hints may take, given that they now take `held`. They stop well before clients' new keys are rejected.
    pub fn hint_bytes_max(&self, held: usize) -> usize {
        let available = self.spare_bytes().saturating_add(held).saturating_sub(self.bytes_max / HINT_MARGIN_SHARE);
        available.min(self.bytes_max / HINT_SHARE)
    }

    /// The memory that the indexes of fields may take. They give way before any key is refused.
    pub fn field_index_bytes_max(&self) -> usize {
        if self.is_nearly_short() { 0 } else { self.usable_bytes().saturating_sub(self.usage.lasting) / FIELD_INDEX_SHARE }
    }

    /// The memory that eviction should free. Gaps and contexts are what deletes leave behind for a while, so they do not count.
    pub fn excess_bytes(&self) -> usize {
        let keys = self.usage.lasting - self.usage.contexts - self.usage.gaps;
        let excess = keys.saturating_sub(self.pinned_max() - self.bytes_max / EVICTION_SHARE);
        excess.max(self.measured_excess().saturating_sub(self.usage.contexts + self.usage.gaps))
    }

    /// True if keys take a third of the headroom that eviction keeps.
    pub fn is_excess_large(&self) -> bool {
        self.excess_bytes() > self.bytes_max / EVICTION_SHARE / 3
    }

    /// True if half of the headroom that eviction keeps is in use.
    pub fn is_nearly_short(&self) -> bool {
        self.is_short()
            || self.measured_excess() > 0
            || self.usage.lasting > self.pinned_max() - self.bytes_max / EVICTION_SHARE / 2
    }

    pub fn is_half_full(&self) -> bool {
        self.pinned() > self.pinned_max() / 2
    }

    pub fn is_short(&self) -> bool {
        self.usage.lasting > self.pinned_max() || self.is_over_measure() || self.usage.largest_partition > PARTITION_BYTES_MAX
    }

    /// True if memory is scarce, and contexts take more than their share of it.
    pub fn has_costly_contexts(&self) -> bool {
        self.usage.contexts > self.context_bytes_max() && self.is_nearly_short()
    }

    /// The share of the contexts, which they may exceed while memory is plentiful.
    pub fn context_bytes_max(&self) -> usize {
        self.bytes_max / CONTEXT_SHARE
    }

    /// True if repair could add keys of this size, and stay well clear of [`Budget::is_exhausted`].
    pub fn has_room_for_repair(&self, bytes: usize) -> bool {
        let level = self.usable_bytes() - self.bytes_max / REPAIR_SHARE / 4;
        (self.usage.lasting - self.usage.contexts).saturating_add(bytes) <= level
    }

    /// Contexts do not count, since they would keep out the pulls that free them.
    pub fn is_exhausted(&self) -> bool {
        self.usage.lasting - self.usage.contexts > self.usable_bytes()
            || self.usage.largest_partition > PARTITION_BYTES_MAX.saturating_add(PARTITION_BYTES_MAX / REPAIR_SHARE)
    }

    pub fn has_oversized_partition(&self) -> bool {
        self.usage.largest_partition > PARTITION_BYTES_MAX
    }

    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.invalidate();
    }

    pub fn set_measured(&mut self, bytes: usize) {
        self.measured = bytes;
    }

    pub fn invalidate(&mut self) {
        self.accounting_at = 0;
    }

    pub fn is_accounting_due(&self, appended_bytes: u64) -> bool {
        appended_bytes >= self.accounting_at
    }

    /// Records the result of an accounting pass and schedules the next.
    pub fn account(&mut self, usage: Usage, appended_bytes: u64) {
        self.usage = usage;
        self.accounting_at = appended_bytes + (self.bytes_max / ACCOUNTING_SHARE) as u64;
    }

    /// The limits of the record cache and the log tail cache.
    pub fn cache_limits(&self) -> (usize, usize) {
        let bytes = self.cache_bytes();
        let tail = (bytes / TAIL_SHARE).min(TAIL_BYTES_MAX);
        (bytes - tail, tail)
    }

    /// Limits the caches so that the process's resident size stays within the budget.
    pub fn fit_cache(&mut self, cached: usize, resident: usize) {
        let fitting = cached.saturating_add(self.measured_max()).saturating_sub(resident);
        self.cache_bytes_fit = fitting.max(self.bytes_max / CACHE_FLOOR_SHARE);
    }

    pub fn memory(&self, cached: usize) -> Memory {
        Memory { bytes_max: self.bytes_max, held: self.pinned(), cached }
    }

    /// The limit of the log's write backlog.
    pub fn pending_bytes_max(&self) -> usize {
        LOG_PENDING_BYTES_MAX.min(self.bytes_max / PENDING_SHARE)
    }

    /// The backlog up to which repair may add to it.
    pub fn repair_pending_bytes_max(&self) -> usize {
        (self.spare_bytes() / BACKLOG_COPIES).min(self.pending_bytes_max()).max(REPAIR_PENDING_BYTES_MIN)
    }
}

/// 1/n of the budget is reserved for untracked memory.
const UNTRACKED_SHARE: usize = 8;
/// Resident size is kept 1/n below the budget, because the peer takes up to a second to react to it.
const FREE_SHARE: usize = 16;
/// Even a full peer runs scripts at both Redis ports, which can take nearly this much together (bytes).
const FREE_BYTES_MIN: usize = 12 << 20;
/// The resident size leaves the caches at least 1/n of the budget. In an empty one, each insert would sweep the whole table.
const CACHE_FLOOR_SHARE: usize = 256;
/// 1/n of the cache memory goes to the log tail cache.
const TAIL_SHARE: usize = 4;
/// Limit for the log tail cache. All writes cycle through its buffers, so a smaller one stays in the CPU cache better.
const TAIL_BYTES_MAX: usize = 64 << 20;
/// Up to 1/n of the budget may be queued for the disk.
const PENDING_SHARE: usize = 8;
/// A backlog takes up to this multiple of its size, since its buffer grows by doubling.
const BACKLOG_COPIES: usize = 4;
/// Repair may always queue this much for the disk, or a full peer could never catch up.
const REPAIR_PENDING_BYTES_MIN: usize = 1 << 20;
/// 1/n of the budget is headroom for data from other peers once clients' new keys are rejected.
const REPAIR_SHARE: usize = 16;
/// Eviction keeps 1/n of the budget for new keys. That also leaves some for hints.
const EVICTION_SHARE: usize = 8;
/// A peer that is short of memory leaves 1/n of the budget to contexts.
const CONTEXT_SHARE: usize = 32;
/// The indexes of fields take at most 1/n of the memory that keys leave.
const FIELD_INDEX_SHARE: usize = 2;
/// Hints take at most 1/n of the budget.
const HINT_SHARE: usize = 8;
/// Hints leave 1/n of the budget for new keys.
const HINT_MARGIN_SHARE: usize = 16;
/// Accounting reruns at the latest when the log has grown by 1/n of the budget; a key takes about as much memory as its record.
const ACCOUNTING_SHARE: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_partition_stops_new_keys_before_its_trie_overflows() {
        let with = |largest_partition| Budget { usage: Usage { largest_partition, ..Usage::default() }, ..Budget::unbounded(0) };
        assert!(!with(PARTITION_BYTES_MAX).is_short());
        assert!(with(PARTITION_BYTES_MAX + 1).is_short() && !with(PARTITION_BYTES_MAX + 1).is_exhausted());
        assert!(with(7 << 30).is_exhausted());
    }

    #[test]
    fn the_cache_shrinks_as_keys_grow_and_repair_keeps_headroom() {
        let pinned = |lasting| using(lasting, 0);
        assert_eq!([0, 900, 1_000, 1_400, 1_500].map(|bytes| pinned(bytes).cache_bytes()), [500, 500, 400, 0, 0]);
        assert_eq!([1_300, 1_301, 1_400, 1_401].map(|bytes| pinned(bytes).is_short()), [false, true, true, true]);
        assert_eq!([1_300, 1_301, 1_400, 1_401].map(|bytes| pinned(bytes).is_exhausted()), [false, false, false, true]);
        assert!(!Budget { bytes_max: usize::MAX, ..pinned(1 << 40) }.is_short());
    }

    #[test]
    fn a_burst_of_buffers_shrinks_the_cache_but_costs_no_key() {
        let budget = using(1_100, 400);
        assert_eq!((budget.cache_bytes(), budget.excess_bytes()), (0, 0));
        assert!(!budget.is_short() && !budget.is_exhausted());
        assert_eq!(using(1_150, 0).excess_bytes(), 50);
    }

    #[test]
    fn the_measured_size_evicts_and_then_refuses_new_keys_but_no_repair() {
        let measuring = |measured| Budget { measured, ..using(100, 0) };
        assert_eq!([1_400, 1_450].map(|bytes| measuring(bytes).excess_bytes()), [0, 50]);
        assert_eq!([1_500, 1_501].map(|bytes| measuring(bytes).is_short()), [false, true]);
        assert_eq!([1_000, 1_501].map(|bytes| measuring(bytes).spare_bytes()), [500, 0]);
        assert!(!measuring(2_000).is_exhausted() && measuring(2_000).has_room_for_repair(100));
    }

    fn using(lasting: usize, buffers: usize) -> Budget {
        Budget { bytes_max: 1_600, usage: Usage { lasting, buffers, ..Usage::default() }, ..Budget::unbounded(500) }
    }
}
