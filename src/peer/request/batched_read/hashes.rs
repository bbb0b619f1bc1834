//! The Merkle hashes of the partitions as of their last reads, and how long each has been unchanged.

use crate::limits::DIGEST_READ_IDLE_MS;
use crate::message::Lsn;
use crate::peer::Now;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::PartitionId;

#[derive(Default, Debug)]
pub(in crate::peer) struct PartitionHashes(Vec<CachedHash>);

/// A partition's cached Merkle hash. Every read needs it, and getting it from the trie would cost CPU cache misses.
#[derive(Clone, Copy, Debug)]
struct CachedHash {
    /// The LSN of the partition's last record when the hash was cached.
    changed_at: Lsn,
    hash: u64,
    /// When this hash was first observed, or the fast path last failed (monotonic milliseconds).
    since_ms: u64,
}

/// No record has this LSN, so a hash that is marked with it is looked up again.
const OUTDATED: Lsn = Lsn(u64::MAX);

impl PartitionHashes {
    /// True if a partition was idle at its last read, and has not changed since.
    pub fn is_idle(&self, now: Now, replica: &Replica, partition: PartitionId) -> bool {
        let Some(cached) = self.0.get(usize::from(partition.0)) else { return false };
        cached.changed_at == replica.store().changed_at(partition) && now.monotonic_ms >= cached.since_ms + DIGEST_READ_IDLE_MS
    }

    /// Discards a hash that has changed without a log record.
    pub fn forget(&mut self, partition: PartitionId) {
        if let Some(cached) = self.0.get_mut(usize::from(partition.0)) {
            cached.changed_at = OUTDATED;
        }
    }

    /// A partition's hash, unless it has changed recently. Requires: the partition exists.
    #[inline]
    pub(super) fn if_idle(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> Option<u64> {
        let CachedHash { hash, since_ms, .. } = self.refresh(cx, replica, partition);
        (cx.now.monotonic_ms >= since_ms + DIGEST_READ_IDLE_MS).then_some(hash)
    }

    /// A partition's hash, if this peer has a complete copy whose last change is durable.
    #[inline]
    pub(super) fn if_durable(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> Option<u64> {
        if !cx.cluster.is_writer(partition) || !replica.counts_as_complete(partition) {
            return None;
        }
        let cached = self.refresh(cx, replica, partition);
        (replica.read_barrier(cached.changed_at) <= replica.store().durable()).then_some(cached.hash)
    }

    /// Treats a partition as if it had just changed.
    pub(super) fn back_off(&mut self, partition: PartitionId, now_ms: u64) {
        if let Some(cached) = self.0.get_mut(usize::from(partition.0)) {
            cached.since_ms = now_ms;
        }
    }

    #[inline]
    fn refresh(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> CachedHash {
        let now_ms = cx.now.monotonic_ms;
        if self.0.is_empty() {
            self.0.resize(cx.cluster.partition_count(), CachedHash { changed_at: OUTDATED, hash: 0, since_ms: now_ms });
        }

        let cached = &mut self.0[usize::from(partition.0)];
        let changed_at = replica.store().changed_at(partition);
        if cached.changed_at != changed_at {
            let hash = replica.store().summary(partition).1;
            // Not every record changes the partition's contents.
            let since_ms = if cached.hash == hash { cached.since_ms } else { now_ms };
            *cached = CachedHash { changed_at, hash, since_ms };
        }
        *cached
    }
}
