//! Measures the resident size of the process, for the driver and for the threads that are about to take much memory.

use crate::ops::redis::MemoryGauge;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// The core's thread must wake to empty the record cache.
const CACHE_RELEASE_TIME: Duration = Duration::from_millis(1_500);
/// How long the record cache stays empty for scripts, so that those of a steady workload rarely wait for it.
const CACHE_CLAIM_TIME: Duration = Duration::from_secs(30);
/// A record cache below 1/n of `--memory` is not worth waiting for.
const CACHE_SHARE_MIN: usize = 64;

/// Makes the allocator give up the empty pages of the calling thread, and return to the system those that have been free for its
/// usual delay. With `true` it returns all free pages.
pub(crate) type CollectFreePages = fn(bool);

/// All sizes are in bytes.
#[derive(Debug)]
pub(super) struct ResidentGauge {
    memory_bytes: usize,
    collect: CollectFreePages,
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
    pub fn new(memory_bytes: usize, collect: CollectFreePages) -> ResidentGauge {
        ResidentGauge { memory_bytes, collect, resident: 0.into(), cached: 0.into(), cache_claim: Mutex::new(None) }
    }

    /// The latest sample.
    pub fn resident(&self) -> usize {
        self.resident.load(Relaxed)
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
        let resident = resident_bytes()?;
        self.resident.store(resident, Relaxed);
        if resident > self.memory_bytes / 2 {
            disable_huge_pages();
        }
        Some(resident)
    }
}

impl MemoryGauge for ResidentGauge {
    fn headroom(&self) -> usize {
        self.memory_bytes.saturating_sub(self.resident())
    }

    fn cached(&self) -> usize {
        self.cached.load(Relaxed)
    }

    fn measure(&self) {
        self.sample();
    }

    fn release_thread_pages(&self) {
        (self.collect)(false);
    }

    fn reclaim(&self) {
        (self.collect)(true);
        self.sample();
    }

    fn claim_cache(&self, headroom: usize, cached: usize) -> bool {
        let mut latest = self.cache_claim();
        if cached >= self.memory_bytes / CACHE_SHARE_MIN {
            // Other allocations keep some of the cache's pages resident.
            *latest = Some(CacheClaim { made_at: Instant::now(), expected_headroom: headroom + cached / 4 * 3 });
        }

        // The cache may just have been emptied for another script.
        let Some(claim) = latest.filter(|claim| claim.made_at.elapsed() < CACHE_RELEASE_TIME) else { return false };
        drop(latest);
        self.reclaim();
        while self.headroom() < claim.expected_headroom && claim.made_at.elapsed() < CACHE_RELEASE_TIME {
            std::thread::sleep(POLL_INTERVAL);
            self.reclaim();
        }
        true
    }
}

/// Resident set size in bytes; `None` on systems without `/proc`.
pub(super) fn resident_bytes() -> Option<usize> {
    let text = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<usize>().ok()? * 1024)
}

/// Stops the kernel from making further transparent huge pages for this process. It fills the gaps that freed memory has left in
/// them, also while the process is idle, and no account shows that.
pub(crate) fn disable_huge_pages() {
    static DONE: Once = Once::new();
    DONE.call_once(|| {
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
            tracing::debug!(%error, "cannot turn huge pages off");
        }
    });
}
