//! Measures the resident size of the process, for the driver and for the threads that run scripts.

use super::metrics;
use crate::limits::SMALL_MEMORY_BYTES;
use crate::ops::redis::MemoryGauge;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The allocator of a small peer keeps free pages for 10 ms, and takes a few more to return many.
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(4);
const PURGE_POLLS_MAX: usize = 10;

/// All sizes are in bytes.
#[derive(Debug)]
pub(super) struct ResidentGauge {
    memory_bytes: usize,
    /// `--memory`, and the cached records, which give way.
    resident_max: AtomicUsize,
    resident: AtomicUsize,
}

impl ResidentGauge {
    pub fn new(memory_bytes: usize) -> ResidentGauge {
        ResidentGauge { memory_bytes, resident_max: memory_bytes.into(), resident: 0.into() }
    }

    pub fn set_cached(&self, bytes: usize) {
        self.resident_max.store(self.memory_bytes.saturating_add(bytes), Relaxed);
    }

    /// `None` on a system that does not report the resident size.
    pub fn sample(&self) -> Option<usize> {
        release_free_pages();
        metrics::resident_bytes().inspect(|bytes| self.resident.store(*bytes, Relaxed))
    }
}

impl MemoryGauge for ResidentGauge {
    fn headroom(&self) -> usize {
        self.resident_max.load(Relaxed).saturating_sub(self.resident.load(Relaxed))
    }

    fn measure(&self) {
        self.sample();
    }

    /// mimalloc keeps a thread's last empty page of each size until that thread has taken four new pages, which an idle one never
    /// does. These blocks fill more than that, and are never touched.
    fn release_thread_pages(&self) {
        const BLOCK_BYTES: usize = 500 << 10;
        drop(std::hint::black_box([(); 48].map(|()| Vec::<u8>::with_capacity(BLOCK_BYTES))));
    }

    fn await_headroom(&self, bytes: usize) {
        // A larger peer keeps free pages for a second, which is too long to wait, and has the headroom for them.
        let polls = if (self.memory_bytes as u64) < SMALL_MEMORY_BYTES { PURGE_POLLS_MAX } else { 0 };
        for _ in (0..polls).take_while(|_| self.headroom() < bytes) {
            std::thread::sleep(PURGE_POLL_INTERVAL);
            self.sample();
        }
    }
}

/// Makes the allocator return the pages that have been free for its purge delay. It does so only when it takes or frees a page,
/// which a peer that is idle or refuses writes may not do for minutes.
fn release_free_pages() {
    const OWN_PAGE_BYTES: usize = 1 << 20;
    drop(std::hint::black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
}
