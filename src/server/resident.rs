//! Measures the resident size of the process, for the driver and for the threads that are about to take much memory.

use super::metrics;
use crate::limits::purge_delay_ms;
use crate::ops::redis::MemoryGauge;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// The allocator takes a few times its purge delay to return many pages.
const PURGE_DELAYS_MAX: u32 = 4;
/// The core's thread must wake to empty the record cache, and the allocator of a large peer then keeps its pages for a second.
const CACHE_RELEASE_TIME: Duration = Duration::from_millis(1_500);
/// How long the record cache stays empty for scripts, so that those of a steady workload rarely wait for it.
const CACHE_CLAIM_TIME: Duration = Duration::from_secs(30);
/// A record cache below 1/n of `--memory` is not worth waiting for.
const CACHE_SHARE_MIN: usize = 64;
/// A peer has no memory to spare below this headroom (bytes). The record cache leaves more.
const SPARE_BYTES_MIN: usize = 40 << 20;

/// All sizes are in bytes.
#[derive(Debug)]
pub(super) struct ResidentGauge {
    memory_bytes: usize,
    resident: AtomicUsize,
    cached: AtomicUsize,
    cache_claim: Mutex<Option<CacheClaim>>,
}

#[derive(Clone, Copy, Debug)]
struct CacheClaim {
    made_at: Instant,
    /// The headroom once the cache's pages have been returned.
    expected_headroom: usize,
}

impl ResidentGauge {
    pub fn new(memory_bytes: usize) -> ResidentGauge {
        ResidentGauge { memory_bytes, resident: 0.into(), cached: 0.into(), cache_claim: Mutex::new(None) }
    }

    pub fn set_cached(&self, bytes: usize) {
        self.cached.store(bytes, Relaxed);
    }

    /// True while the record cache must leave all its memory to scripts.
    pub fn is_cache_claimed(&self) -> bool {
        self.cache_claim().is_some_and(|claim| claim.made_at.elapsed() < CACHE_CLAIM_TIME)
    }

    fn cache_claim(&self) -> MutexGuard<'_, Option<CacheClaim>> {
        self.cache_claim.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` on a system that does not report the resident size.
    pub fn sample(&self) -> Option<usize> {
        release_free_pages();
        metrics::resident_bytes().inspect(|bytes| self.resident.store(*bytes, Relaxed))
    }

    fn poll_headroom(&self, bytes: usize, deadline: Instant) {
        while self.headroom() < bytes && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
            self.sample();
        }
    }
}

impl MemoryGauge for ResidentGauge {
    fn headroom(&self) -> usize {
        self.memory_bytes.saturating_sub(self.resident.load(Relaxed))
    }

    fn measure(&self) {
        self.sample();
    }

    fn has_spare_memory(&self) -> bool {
        let pinned = self.resident.load(Relaxed).saturating_sub(self.cached.load(Relaxed));
        // The guard acts from 7/8 on.
        self.headroom() >= SPARE_BYTES_MIN && pinned <= self.memory_bytes / 4 * 3
    }

    /// mimalloc keeps a thread's last empty page of each size until that thread has taken four new pages, which an idle one never
    /// does. These blocks fill more than that, and are never touched. The huge pages of a larger peer would make them resident.
    fn release_thread_pages(&self) {
        const BLOCK_BYTES: usize = 500 << 10;
        if self.purge_delay().is_some() {
            drop(std::hint::black_box([(); 48].map(|()| Vec::<u8>::with_capacity(BLOCK_BYTES))));
        }
    }

    fn purge_delay(&self) -> Option<Duration> {
        purge_delay_ms(self.memory_bytes as u64).map(Duration::from_millis)
    }

    fn await_headroom(&self, bytes: usize) {
        if let Some(delay) = self.purge_delay() {
            self.poll_headroom(bytes, Instant::now() + PURGE_DELAYS_MAX * delay);
        }
    }

    fn claim_cache(&self, headroom: usize) -> bool {
        let cached = self.cached.load(Relaxed);
        let mut latest = self.cache_claim();
        if cached >= self.memory_bytes / CACHE_SHARE_MIN {
            // Other allocations keep some of the cache's pages resident.
            *latest = Some(CacheClaim { made_at: Instant::now(), expected_headroom: headroom + cached / 4 * 3 });
        }

        // The cache may just have been emptied for another script.
        let Some(claim) = latest.filter(|claim| claim.made_at.elapsed() < CACHE_RELEASE_TIME) else { return false };
        drop(latest);
        self.sample();
        self.poll_headroom(claim.expected_headroom, claim.made_at + CACHE_RELEASE_TIME);
        true
    }
}

/// Makes the allocator return the pages that have been free for its purge delay. It does so only when it takes or frees a page,
/// which a peer that is idle or refuses writes may not do for minutes.
fn release_free_pages() {
    const OWN_PAGE_BYTES: usize = 1 << 20;
    drop(std::hint::black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
}
