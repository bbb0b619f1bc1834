//! How much memory a peer may take, what holds it, and what that leaves for records that are read again.
//!
//! Counted is what is large and stays: keys with their versions and expiries, what is kept for others and for retries, what waits for the disk or a
//! socket. A share of the whole is for what nobody counts: images and answers in the making, and what the allocator loses between its blocks.
//! The cache has the rest, and gives way as keys come, and when the system counts more than we do. When next to nothing is left for it, clients' writes that would take memory for good are
//! refused; repair goes on for a while longer.

use super::store::Store;
use crate::limits::{LOG_PENDING_BYTES_MAX, PARTITION_BYTES_MAX};
use crate::ring::PartitionId;

/// What a store may take, and what it held when it was weighed last. All in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Budget {
    /// All that the process may take.
    bytes_max: usize,
    /// What the cache may take however much is left.
    cache_bytes_max: usize,
    /// What is held and cannot be let go.
    held: usize,
    /// What the cache may take so that the process as the system sees it stays within its bounds.
    cache_bytes_fit: usize,
    /// When the log has had so many bytes since its start, it is time to weigh again.
    weigh_at: u64,
    /// Memory of the largest partition.
    largest_partition: usize,
}

/// Memory of a peer as it was weighed last. All in bytes, about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Memory {
    /// What the process may take; `usize::MAX`: whatever it wants.
    pub bytes_max: usize,
    /// What it holds and cannot let go: mostly keys with their versions.
    pub held: usize,
    /// Records that are kept for reads, as long as there is room.
    pub cached: usize,
}

impl Budget {
    pub fn unbounded(cache_bytes_max: usize) -> Budget {
        Budget { bytes_max: usize::MAX, cache_bytes_max, held: 0, cache_bytes_fit: usize::MAX, weigh_at: 0, largest_partition: 0 }
    }

    /// What may be held and cached together.
    fn room(&self) -> usize {
        self.bytes_max - self.bytes_max / UNCOUNTED_SHARE
    }

    /// What is left for the cache.
    fn cache_bytes(&self) -> usize {
        self.room().saturating_sub(self.held).min(self.cache_bytes_max).min(self.cache_bytes_fit)
    }

    fn is_short(&self) -> bool {
        self.held > self.room() - self.bytes_max / REPAIR_SHARE || self.largest_partition > PARTITION_BYTES_MAX
    }

    fn is_used_up(&self) -> bool {
        self.held > self.room() || self.largest_partition > PARTITION_BYTES_MAX.saturating_add(PARTITION_BYTES_MAX / REPAIR_SHARE)
    }
}

/// One in so many bytes is for what is not counted.
const UNCOUNTED_SHARE: usize = 8;
/// One in so many bytes is left free of what the system counts, too: it is looked at once a second only.
const FREE_SHARE: usize = 16;
/// Of what is kept for reads one in so many bytes is for what was written last, read or not.
const RECENT_SHARE: usize = 4;
/// But at most so many bytes: what is written again and again passes through them, and the less there are, the more of it stays in the processor's
/// caches.
const RECENT_BYTES_MAX: usize = 64 << 20;
/// One in so many bytes may wait for the disk.
const PENDING_SHARE: usize = 8;
/// One in so many bytes is for what other peers bring when clients may bring nothing new any more.
const REPAIR_SHARE: usize = 16;
/// It is weighed again when the log has grown by one in so many bytes of the budget, or sooner: a key takes about as much memory as its record does.
const WEIGHED_SHARE: usize = 512;

impl Store {
    /// From now on the whole process may take so many bytes.
    pub(super) fn set_memory(&mut self, bytes_max: usize) {
        self.budget.bytes_max = bytes_max;
        self.budget.weigh_at = 0;
    }

    /// True if so much has come since it was weighed that it is to be weighed again.
    pub fn is_to_be_weighed(&self) -> bool {
        self.log.appended_bytes() >= self.budget.weigh_at
    }

    /// Counts what is held, and gives the cache the rest. `beside`: what the process holds beside the store (bytes).
    pub fn weigh(&mut self, beside: usize) {
        let sizes = self.tables.partitions.iter().map(super::partition::Partition::bytes);
        let (partitions, largest) = sizes.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
        self.budget.largest_partition = largest;
        let tables = partitions + self.tables.expiry_bytes() + self.tables.hints.memory_bytes();
        let waiting = self.log.buffer_bytes() + self.unsettled_bytes();
        self.budget.held = tables + waiting + self.checkpoints.retries.bytes() + beside;
        self.budget.weigh_at = self.log.appended_bytes() + (self.budget.bytes_max / WEIGHED_SHARE) as u64;
        self.share_out();
    }

    /// Gives what is left for records to the cache, and a part of it to what was written last.
    pub(super) fn share_out(&mut self) {
        let bytes = self.budget.cache_bytes();
        let recent = (bytes / RECENT_SHARE).min(RECENT_BYTES_MAX);
        self.log.recent.set_bytes_max(recent);
        self.cache.set_bytes_max(bytes - recent);
    }

    fn cached_bytes(&self) -> usize {
        self.cache.bytes() + self.log.recent.bytes()
    }

    /// The system says that the whole process takes so much (bytes). What is beyond all that is counted, the allocator has between its blocks: after
    /// values of other sizes that can be a quarter of the cache, and the cache makes up for it. Keys are not refused for it: they fill such gaps.
    pub fn fit_cache(&mut self, resident: usize) {
        let most = self.budget.bytes_max - self.budget.bytes_max / FREE_SHARE;
        self.budget.cache_bytes_fit = self.cached_bytes().saturating_add(most).saturating_sub(resident);
        self.share_out();
    }

    /// Memory as it was weighed last.
    pub fn memory(&self) -> Memory {
        Memory { bytes_max: self.budget.bytes_max, held: self.budget.held, cached: self.cached_bytes() }
    }

    /// True if so much waits for the disk that no more is to be begun.
    pub fn has_much_to_write(&self) -> bool {
        self.pending_bytes() >= LOG_PENDING_BYTES_MAX.min(self.budget.bytes_max / PENDING_SHARE)
    }

    /// True if clients may bring nothing new: what is left is for repair.
    pub fn is_short_of_memory(&self) -> bool {
        self.budget.is_short()
    }

    /// True if new keys are refused because one partition has reached [`PARTITION_BYTES_MAX`], which more memory does not cure.
    pub(crate) fn has_oversized_partition(&self) -> bool {
        self.budget.largest_partition > PARTITION_BYTES_MAX
    }

    /// True if nobody may bring anything new.
    pub fn is_out_of_memory(&self) -> bool {
        self.budget.is_used_up()
    }

    /// True if there is something of this key, a value or what is kept of it for others: to write it again takes no more memory. True, too, if that
    /// cannot be told before its partition is loaded.
    pub fn knows(&self, partition: PartitionId, key: &bytes::Bytes) -> bool {
        self.tables.partition(partition).loaded().is_none_or(|trie| trie.get(key).is_some())
            || self.tables.hints.get(&(partition, key.clone())).is_some()
    }

    /// True if something of this key expires.
    pub fn expires(&self, partition: PartitionId, key: &[u8]) -> bool {
        self.tables.partition(partition).expiries.contains_key(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_partition_stops_new_keys_before_its_trie_overflows() {
        let with = |largest_partition| Budget { largest_partition, ..Budget::unbounded(0) };
        assert!(!with(PARTITION_BYTES_MAX).is_short());
        assert!(with(PARTITION_BYTES_MAX + 1).is_short() && !with(PARTITION_BYTES_MAX + 1).is_used_up());
        assert!(with(7 << 30).is_used_up());
    }

    #[test]
    fn the_cache_gives_way_to_keys_and_repair_has_the_last_word() {
        let held = |held| Budget { bytes_max: 1_600, cache_bytes_max: 500, held, ..Budget::unbounded(0) };
        assert_eq!([0, 900, 1_000, 1_400, 1_500].map(|bytes| held(bytes).cache_bytes()), [500, 500, 400, 0, 0]);
        assert_eq!([1_300, 1_301, 1_400, 1_401].map(|bytes| held(bytes).is_short()), [false, true, true, true]);
        assert_eq!([1_300, 1_301, 1_400, 1_401].map(|bytes| held(bytes).is_used_up()), [false, false, false, true]);
        assert!(!Budget { held: 1 << 40, ..Budget::unbounded(500) }.is_short());
    }
}
