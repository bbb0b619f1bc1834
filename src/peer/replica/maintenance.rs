//! Periodic store maintenance and memory accounting.

use super::Replica;
use crate::peer::Now;

/// Minimum interval between passes that shrink explicit contexts by removing dots the partition clock now contains.
const STRIP_MS: u64 = 1_000;

/// Memory is recounted immediately when the driver's overhead changes by more than `1 / OVERHEAD_SHARE` of the memory limit.
const OVERHEAD_SHARE: usize = 64;

#[derive(Debug)]
pub(super) struct Maintenance {
    stripped_ms: u64,
    /// Process memory used outside this peer (bytes), as reported by the driver.
    overhead: usize,
    /// Further such memory, for data in transit.
    buffers: usize,
    /// The values of `overhead` and `buffers` at the last memory accounting.
    overhead_accounted: usize,
    buffers_accounted: usize,
    /// The part of `overhead` that is set aside, but holds nothing.
    unused: usize,
    /// The value of `unused` at the last memory accounting.
    unused_accounted: usize,
}

impl Maintenance {
    pub fn new(now: Now) -> Maintenance {
        Maintenance {
            stripped_ms: now.monotonic_ms,
            overhead: 0,
            buffers: 0,
            overhead_accounted: 0,
            buffers_accounted: 0,
            unused: 0,
            unused_accounted: 0,
        }
    }
}

impl Replica {
    /// Runs the maintenance that is due. `is_repairing` is true while a corrupt record awaits repair.
    pub fn on_wake(&mut self, now: Now, dedup_bytes: usize, is_repairing: bool) {
        self.store.on_wake();

        if now.monotonic_ms >= self.maintenance.stripped_ms + STRIP_MS {
            self.maintenance.stripped_ms = now.monotonic_ms;
            self.store.strip_contexts();
            // A hint in a corrupt range may have been delivered in the meantime.
            self.store.log_repaired_ranges();
            self.account_memory(dedup_bytes);
            self.expiry.lagging.extend(self.store.partitions_with_costly_contexts());
        }

        let is_idle = !self.has_waiting() && !is_repairing;
        self.store.unload_unused(now.monotonic_ms, is_idle);
        self.expiry.on_wake(now);
    }

    /// Records the process memory used outside this peer (bytes).
    pub fn set_overhead(&mut self, bytes: usize, buffer_bytes: usize, unused_bytes: usize, dedup_bytes: usize) {
        self.maintenance.overhead = bytes;
        self.maintenance.buffers = buffer_bytes;
        self.maintenance.unused = unused_bytes;
        let accounted = self.maintenance.overhead_accounted + self.maintenance.buffers_accounted;
        if (bytes + buffer_bytes).abs_diff(accounted) > self.store.memory().bytes_max / OVERHEAD_SHARE {
            self.account_memory(dedup_bytes);
        }
    }

    /// The memory outside this peer at which it would refuse new keys (bytes).
    pub fn overhead_max(&self) -> usize {
        self.store.memory_available_to(self.maintenance.overhead_accounted)
    }

    /// The memory that the store counts as held, without the part that is only set aside (bytes).
    pub fn held_memory_in_use(&self) -> usize {
        self.store.memory().held.saturating_sub(self.maintenance.unused_accounted)
    }

    /// Recounts memory use, including the dedup table's, and assigns the rest of the budget to the cache.
    pub fn account_memory(&mut self, dedup_bytes: usize) {
        let Maintenance { overhead, buffers, unused, .. } = self.maintenance;
        self.maintenance.overhead_accounted = overhead;
        self.maintenance.buffers_accounted = buffers;
        self.maintenance.unused_accounted = unused;
        self.store.account_memory_with_buffers(overhead + dedup_bytes, buffers);
    }
}
