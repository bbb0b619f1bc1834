//! Tells how much a cache should shrink, and finds its keys.

use super::Store;
use crate::membership::Resources;
use crate::message::DatabaseId;
use crate::ring::PartitionId;
use crate::storage::index::partition::Partition;
use crate::storage::index::walk::KeyWalk;
use crate::vclock::ExpiresAt;
use bytes::Bytes;

/// The segments that hold no live data yet: the active one, the next, and two spares.
const SPARE_SEGMENTS: u64 = 4;
/// Eviction leaves 1/n of the remaining space to garbage. With less, compaction would copy much to gain little.
const GARBAGE_SHARE: u64 = 4;
/// Each round frees 1/n of the keys or bytes beyond the excess, so that its transactions are large.
const ROUND_SHARE: u64 = 64;
/// A round copies its keys, so they take at most 1/n of the memory.
const ROUND_MEMORY_SHARE: u64 = 32;
/// The memory of such a copy, apart from the key itself.
const COPY_OVERHEAD_BYTES: u64 = 128;

/// The amount that one round of eviction should free.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Excess {
    /// An estimate from the average key.
    pub keys: u64,
    /// If only the disk is short: the size of records that suffices even with fewer keys.
    pub record_bytes: Option<u64>,
}

impl Store {
    /// `None` while memory and disk have enough room. `pending_bytes` of the live records are about to be deleted.
    #[inline]
    pub(crate) fn excess(&self, pending_bytes: u64) -> Option<Excess> {
        let live_bytes = self.index.live_bytes().saturating_sub(pending_bytes);
        let disk_bytes = live_bytes.saturating_sub(self.cache_disk_bytes());
        let memory_bytes = self.budget.excess_bytes() as u64;
        if disk_bytes == 0 && memory_bytes == 0 {
            return None;
        }

        let keys = self.keys().max(1);
        let index_bytes = self.index.partitions().iter().map(Partition::bytes).sum::<usize>() as u64;
        let keys_for = |excess: u64, total: u64| excess.div_ceil((total / keys).max(1));
        let wanted = keys_for(memory_bytes, index_bytes).max(keys_for(disk_bytes, live_bytes)) + self.expiring_keys() / ROUND_SHARE;

        let key_bytes = self.index.partitions().iter().map(Partition::expiring_key_bytes).sum::<usize>() as u64;
        let copy_bytes = key_bytes / self.expiring_keys().max(1) + COPY_OVERHEAD_BYTES;
        Some(Excess {
            keys: wanted.min((self.memory().bytes_max as u64 / ROUND_MEMORY_SHARE).div_ceil(copy_bytes)),
            record_bytes: (memory_bytes == 0).then_some(disk_bytes + live_bytes / ROUND_SHARE),
        })
    }

    pub(crate) fn is_excess_large(&self) -> bool {
        self.budget.is_excess_large()
    }

    /// True if half of the room for garbage is taken, and deleting `pending_bytes` of the live records and compacting will end that.
    #[inline]
    pub(crate) fn needs_chunk_deletes(&self, pending_bytes: u64) -> bool {
        let Some(available) = self.space.available(&self.log) else { return false };
        let level = self.cache_disk_bytes();
        let half_room = level / (GARBAGE_SHARE - 1) / 2;
        let excess = self.index.live_bytes().saturating_sub(level);

        let waits_for_leases = (1..=pending_bytes).contains(&excess.saturating_sub(half_room));
        let waits_for_compaction = available < half_room && excess <= pending_bytes.saturating_add(half_room / 4);
        waits_for_leases || waits_for_compaction
    }

    /// Like [`Store::resources`], with the estimated room of a cache that has these prefixes.
    pub(crate) fn resources_with_cache(&self, prefixes: &[Bytes]) -> Resources {
        let mut resources = self.resources();
        for (state, id) in self.index.partitions().iter().zip(0..) {
            let count = |prefix: &Bytes| {
                let expiring = u64::from(state.expiring_keys_by_database()[DatabaseId::of(prefix).index()]);
                state.loaded().map_or(expiring, |trie| trie.summary(prefix).count.min(expiring))
            };
            let cached = prefixes.iter().map(count).sum::<u64>().min(state.expiring_keys());
            if cached > 0 {
                let usage = self.partition_usage(PartitionId(id));
                let share = |bytes: u64| bytes / state.user_keys().max(cached) * cached;
                resources.memory_free += share(usage.memory_bytes);
                resources.disk_free = resources.disk_free.map(|free| free + share(usage.disk_bytes));
            }
        }
        resources
    }

    /// The size of the live records above which keys are evicted.
    #[inline]
    fn cache_disk_bytes(&self) -> u64 {
        let Some(capacity) = self.space.capacity() else { return u64::MAX };
        let usable = capacity - (SPARE_SEGMENTS * self.log.segment_bytes_max()).min(capacity / 2);
        usable - usable / GARBAGE_SHARE
    }

    /// Visits the next keys of a loaded partition that expire whole by `by_ms`, with that time. Returns true after the last.
    /// `is_wanted` gets prefixes of keys, and can rule out all keys that have one.
    pub(crate) fn walk_expiring(
        &mut self,
        partition: PartitionId,
        walk: &mut KeyWalk,
        by_ms: u64,
        is_wanted: impl Fn(&[u8]) -> bool,
        budget: &mut usize,
        mut visit: impl FnMut(&[u8], ExpiresAt),
    ) -> bool {
        walk.advance_expiring(self.index.partition_mut(partition).trie_mut(), by_ms, is_wanted, budget, |key, expiry| {
            // A deadline without values has the earliest time.
            if expiry.hidden_at() > ExpiresAt::EARLIEST && expiry.hidden_at().has_passed(by_ms) {
                visit(key, expiry.hidden_at());
            }
        })
    }

    /// The approximate size of a key's record, if the key still expires at this time.
    pub(crate) fn size_if_expiring(&self, partition: PartitionId, key: &[u8], expires_at: ExpiresAt) -> Option<u64> {
        self.index.expiry(partition, key).filter(|expiry| expiry.hidden_at() == expires_at)?;
        Some(self.index.location(partition, key)?.bytes_max() as u64)
    }
}
