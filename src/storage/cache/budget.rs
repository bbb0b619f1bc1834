//! Memory accounting and cache sizing.
//!
//! Large, long-lived allocations are tracked: keys with their versions and expiries, hints, the dedup table, and data queued for
//! the disk or a socket. A share of the budget is reserved for untracked memory: checkpoint files and responses under construction,
//! and allocator fragmentation. The cache gets the rest, and shrinks as keys are added or when resident memory exceeds the
//! estimate. When almost nothing is left for it, client writes that would permanently add memory are rejected; repair has some
//! further headroom.

use crate::limits::{LOG_PENDING_BYTES_MAX, PARTITION_BYTES_MAX};
use crate::ring::PartitionId;
use crate::storage::index::partition::Partition;
use crate::storage::store::Store;

/// Memory limits and the usage at the last accounting pass, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::storage) struct Budget {
    /// Limit for the whole process.
    bytes_max: usize,
    /// Cache limit, regardless of free memory.
    cache_bytes_max: usize,
    /// Non-evictable memory.
    held: usize,
    /// Cache limit that keeps the process's resident size within the budget.
    cache_bytes_fit: usize,
    /// The value of `Log::appended_bytes` at which the next accounting pass is due.
    accounting_at: u64,
    /// Memory of the largest partition.
    largest_partition: usize,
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

impl Budget {
    pub fn unbounded(cache_bytes_max: usize) -> Budget {
        Budget {
            bytes_max: usize::MAX,
            cache_bytes_max,
            held: 0,
            cache_bytes_fit: usize::MAX,
            accounting_at: 0,
            largest_partition: 0,
        }
    }

    /// Limit for non-evictable and cached memory combined.
    fn usable_bytes(&self) -> usize {
        self.bytes_max - self.bytes_max / UNCOUNTED_SHARE
    }

    fn cache_bytes(&self) -> usize {
        self.usable_bytes().saturating_sub(self.held).min(self.cache_bytes_max).min(self.cache_bytes_fit)
    }

    fn is_short(&self) -> bool {
        self.held > self.usable_bytes() - self.bytes_max / REPAIR_SHARE || self.largest_partition > PARTITION_BYTES_MAX
    }

    fn is_exhausted(&self) -> bool {
        self.held > self.usable_bytes()
            || self.largest_partition > PARTITION_BYTES_MAX.saturating_add(PARTITION_BYTES_MAX / REPAIR_SHARE)
    }
}

/// 1/n of the budget is reserved for untracked memory.
const UNCOUNTED_SHARE: usize = 8;
/// Resident size is kept 1/n below the budget, because it is sampled only once a second.
const FREE_SHARE: usize = 16;
/// 1/n of the cache memory goes to the log tail cache.
const TAIL_SHARE: usize = 4;
/// Limit for the log tail cache. All writes cycle through its buffers, so a smaller one stays in the CPU cache better.
const TAIL_BYTES_MAX: usize = 64 << 20;
/// Up to 1/n of the budget may be queued for the disk.
const PENDING_SHARE: usize = 8;
/// 1/n of the budget is headroom for data from other peers once clients' new keys are rejected.
const REPAIR_SHARE: usize = 16;
/// Accounting reruns at the latest when the log has grown by 1/n of the budget; a key takes about as much memory as its record.
const ACCOUNTING_SHARE: usize = 512;

impl Store {
    /// Sets the memory limit for the whole process.
    pub(in crate::storage) fn set_memory(&mut self, bytes_max: usize) {
        self.budget.bytes_max = bytes_max;
        self.budget.accounting_at = 0;
    }

    /// True if the log has grown enough that another memory accounting pass is due.
    pub fn is_to_be_weighed(&self) -> bool {
        self.log.appended_bytes() >= self.budget.accounting_at
    }

    /// Recomputes memory usage and gives the remainder to the cache. `beside` is the process's usage outside the store, in bytes.
    pub fn weigh(&mut self, beside: usize) {
        let sizes = self.index.partitions.iter().map(Partition::bytes);
        let (partitions, largest) = sizes.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
        self.budget.largest_partition = largest;
        let index = partitions + self.index.expiry_bytes() + self.index.hints.memory_bytes();
        let waiting = self.log.buffer_bytes() + self.unsynced_bytes();
        self.budget.held = index + waiting + self.checkpoints.retries.bytes() + beside;
        self.budget.accounting_at = self.log.appended_bytes() + (self.budget.bytes_max / ACCOUNTING_SHARE) as u64;
        self.resize_caches();
    }

    /// Divides the available memory between the record cache and the log tail cache.
    pub(in crate::storage) fn resize_caches(&mut self) {
        let bytes = self.budget.cache_bytes();
        let tail = (bytes / TAIL_SHARE).min(TAIL_BYTES_MAX);
        self.log.tail.set_bytes_max(tail);
        self.cache.set_bytes_max(bytes - tail);
    }

    fn cached_bytes(&self) -> usize {
        self.cache.bytes() + self.log.tail.bytes()
    }

    /// Resizes the cache given the process's resident size in bytes. Any excess over tracked usage is allocator fragmentation,
    /// which can reach a quarter of the cache after value sizes change. The cache shrinks to compensate. New keys are not rejected
    /// because of it, since they fill the holes.
    pub fn fit_cache(&mut self, resident: usize) {
        let most = self.budget.bytes_max - self.budget.bytes_max / FREE_SHARE;
        self.budget.cache_bytes_fit = self.cached_bytes().saturating_add(most).saturating_sub(resident);
        self.resize_caches();
    }

    /// Memory usage at the last accounting pass.
    pub fn memory(&self) -> Memory {
        Memory { bytes_max: self.budget.bytes_max, held: self.budget.held, cached: self.cached_bytes() }
    }

    /// True if the log's write backlog is too large to admit more work.
    pub fn has_much_to_write(&self) -> bool {
        self.pending_bytes() >= LOG_PENDING_BYTES_MAX.min(self.budget.bytes_max / PENDING_SHARE)
    }

    /// True if clients' new keys must be rejected; the remaining memory is reserved for repair.
    pub fn is_short_of_memory(&self) -> bool {
        self.budget.is_short()
    }

    /// True if new keys are refused because one partition has reached [`PARTITION_BYTES_MAX`], which more memory does not cure.
    pub(crate) fn has_oversized_partition(&self) -> bool {
        self.budget.largest_partition > PARTITION_BYTES_MAX
    }

    /// True if new keys must be rejected from every source.
    pub fn is_out_of_memory(&self) -> bool {
        self.budget.is_exhausted()
    }

    /// True if the key has a value or a hint here, so that overwriting it needs no more memory. Also true if its partition is
    /// unloaded.
    pub fn knows(&self, partition: PartitionId, key: &bytes::Bytes) -> bool {
        self.index.partition(partition).loaded().is_none_or(|trie| trie.get(key).is_some())
            || self.index.hints.get(&(partition, key.clone())).is_some()
    }

    /// True if any version of the key has an expiry time.
    pub fn expires(&self, partition: PartitionId, key: &[u8]) -> bool {
        self.index.partition(partition).expiries.contains_key(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_partition_stops_new_keys_before_its_trie_overflows() {
        let with = |largest_partition| Budget { largest_partition, ..Budget::unbounded(0) };
        assert!(!with(PARTITION_BYTES_MAX).is_short());
        assert!(with(PARTITION_BYTES_MAX + 1).is_short() && !with(PARTITION_BYTES_MAX + 1).is_exhausted());
        assert!(with(7 << 30).is_exhausted());
    }

    #[test]
    fn the_cache_shrinks_as_keys_grow_and_repair_keeps_headroom() {
        let held = |held| Budget { bytes_max: 1_600, cache_bytes_max: 500, held, ..Budget::unbounded(0) };
        assert_eq!([0, 900, 1_000, 1_400, 1_500].map(|bytes| held(bytes).cache_bytes()), [500, 500, 400, 0, 0]);
        assert_eq!([1_300, 1_301, 1_400, 1_401].map(|bytes| held(bytes).is_short()), [false, true, true, true]);
        assert_eq!([1_300, 1_301, 1_400, 1_401].map(|bytes| held(bytes).is_exhausted()), [false, false, false, true]);
        assert!(!Budget { held: 1 << 40, ..Budget::unbounded(500) }.is_short());
    }
}
