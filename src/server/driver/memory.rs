//! Keeps the peer's accounts of its memory current, and applies the verdict of its guard.

use super::Driver;
use crate::limits;
use crate::ops::redis::MemoryGauge;
use crate::server::ledger::{Class, Headroom};
use crate::server::memory_guard::Sample;
use crate::server::resident::{CollectFreePages, ResidentGauge, resident_bytes};
use std::sync::Arc;

/// Serial values can change completely within a second, so the guard needs many samples in that time.
const SAMPLE_INTERVAL_MS: u64 = 20;
/// The allocator returns free pages only while it is in use, so a peer that is idle or refuses writes asks it at this interval.
const COLLECT_INTERVAL_MS: u64 = 200;
/// The allocator takes about this long to return freed memory. A record cache that was fitted more often would shrink to nothing.
const CACHE_FIT_INTERVAL_MS: u64 = 1_000;
/// With less headroom than 1/n of `--memory`, or than these bytes, each sample first reclaims all free pages, and fits the cache.
const URGENT_SHARE: usize = 32;
const URGENT_BYTES_MIN: usize = 24 << 20;
/// Likewise, the headroom counts as exhausted.
const EXHAUSTED_SHARE: usize = 64;
const EXHAUSTED_BYTES_MIN: usize = 12 << 20;
/// Approximate upper bound on the memory of an idle client connection.
const CONNECTION_BYTES: usize = 24 << 10;

impl Driver {
    /// Call this only if the process holds no application, whose memory would count as the peer's.
    pub(in crate::server) fn guard_resident_size(&mut self, collect: CollectFreePages) {
        let gauge = Arc::new(ResidentGauge::new(self.peer.store().memory().bytes_max, collect));
        if gauge.sample().is_some() {
            self.frontends.monitor().scripts.grants.set_gauge(gauge.clone());
            self.resident = Some(gauge);
        }
    }

    pub(super) fn review_memory(&mut self, now_ms: u64) {
        let links: usize = self.links.values().map(|link| link.connection.queued_bytes()).sum();
        self.internal.set(links + self.peer.feed_bytes() + self.frontends.monitor().scripts.grants.needed_bytes());
        let buffers = self.ledger.total();
        let connections = self.clients.len() * CONNECTION_BYTES + self.peer.channel_stats().memory_bytes;
        let eviction = if self.peer.has_cache() { limits::MEMORY_BYTES_FOR_EVICTION } else { 0 };
        let overhead = limits::MEMORY_BYTES_BASELINE + eviction + connections;

        let room = self.peer.memory_overhead_max().saturating_sub(overhead);
        let serial = self.frontends.serial_usage().map(|usage| usage.reserve(room, buffers)).unwrap_or_default();
        self.peer.set_memory_overhead_with_buffers(overhead + serial.lasting, buffers + serial.overflow, eviction + serial.unused);

        if now_ms >= self.sampled_ms + SAMPLE_INTERVAL_MS {
            self.sampled_ms = now_ms;
            self.orphans.sweep(now_ms);
            if let Some(usage) = self.frontends.serial_usage() {
                usage.expect_reports(self.linked_serial_members().count());
            }
            self.sample_memory(now_ms, buffers);
        }

        let free_bytes = self.peer.store().memory_for_new_keys() + serial.unused;
        let working_bytes = self.memory_guard.working_bytes(free_bytes);
        self.frontends.monitor().scripts.set_working_bytes(working_bytes);
        self.ledger.fit_pool(working_bytes, self.headroom());
        self.peer.set_crowded_replies(self.ledger.is_crowded(Class::Redis));
        self.frontends.objects().fit_budget();
    }

    fn headroom(&self) -> Headroom {
        let margin = |share: usize, bytes_min: usize| (self.ledger.memory_bytes() / share).max(bytes_min);
        match self.resident.as_ref().map(|gauge| gauge.headroom()) {
            Some(bytes) if bytes < margin(EXHAUSTED_SHARE, EXHAUSTED_BYTES_MIN) => Headroom::Exhausted,
            Some(bytes) if bytes < margin(URGENT_SHARE, URGENT_BYTES_MIN) => Headroom::Low,
            _ => Headroom::Ample,
        }
    }

    fn sample_memory(&mut self, now_ms: u64, buffers: usize) {
        let Some(gauge) = self.resident.clone() else { return self.fit_cache(now_ms, buffers, resident_bytes) };
        let cached = self.peer.store().memory().cached;
        gauge.set_cached(cached);
        let Some(mut resident) = gauge.sample() else { return };

        if self.headroom() != Headroom::Ample {
            gauge.reclaim();
            resident = gauge.resident();
            self.cache_fit_due_ms = now_ms;
        } else if now_ms >= self.collected_ms + COLLECT_INTERVAL_MS {
            self.collected_ms = now_ms;
            gauge.release_thread_pages();
        }
        if gauge.is_cache_claimed() {
            self.peer.set_resident_memory(usize::MAX);
        } else {
            self.fit_cache(now_ms, buffers, || Some(resident));
        }

        let serial = self.frontends.serial_usage();
        let sample = Sample {
            pinned: resident.saturating_sub(cached),
            accounted: self.peer.held_memory_in_use(),
            index: self.peer.store().trie_bytes() + self.peer.store().field_indexes().bytes(),
            serial_keys: serial.map_or(0, |usage| usage.key_bytes()),
            buffers,
        };

        self.memory_guard.observe(sample, now_ms);
        if let Some(usage) = serial {
            usage.set_measured(self.memory_guard.for_serial_databases());
        }
        self.peer.set_measured_memory(self.memory_guard.measured_bytes());
    }

    fn fit_cache(&mut self, now_ms: u64, buffers: usize, measure: impl FnOnce() -> Option<usize>) {
        if now_ms >= self.cache_fit_due_ms
            && let Some(resident) = measure()
        {
            self.cache_fit_due_ms = now_ms + CACHE_FIT_INTERVAL_MS;
            let burst = burst_margin(self.peer.store().memory().bytes_max).saturating_sub(buffers);
            self.peer.set_resident_memory(resident + burst);
        }
    }
}

/// The memory that the record cache leaves to a burst of buffers, beyond its usual sixteenth of `--memory` (bytes). The cache shrinks
/// as buffers grow, but the allocator returns that memory only after a burst has filled a small budget.
fn burst_margin(memory_bytes: usize) -> usize {
    const BURST_BYTES: usize = 48 << 20;
    BURST_BYTES.saturating_sub(memory_bytes / 16)
}
