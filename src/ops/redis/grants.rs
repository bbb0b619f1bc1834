//! Divides a peer's free memory between the Lua interpreters of all its threads.
//!
//! A script can fill its whole limit between two checks, so the limit is set aside before it starts. The pages that it frees stay
//! resident for a while and serve no other thread, so the next script measures the memory again, and reclaims them if it must.
//!
//! The record cache cannot shrink that fast, so its memory is not free. A script that runs out claims it, and starts over.

use crate::limits::RESP_LIGHT_SCRIPT_MEMORY_MAX;
use std::cell::Cell;
use std::fmt::Debug;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

/// A script at the serial port may take this much of the reserve, so that a worker can take a job from a full peer.
const WORKER_BYTES: usize = 7 << 20;
/// The headroom that a script leaves for the allocator's overhead, and for the least grant of another script.
const RESERVE_BYTES: usize = 12 << 20;
/// A script is large if its interpreter grows by this much. Less hardly changes the resident size.
pub(super) const LARGE_BYTES: usize = 512 << 10;

/// Measures the process.
pub(crate) trait MemoryGauge: Debug + Send + Sync {
    /// The bytes by which the process could grow at the latest measurement.
    fn headroom(&self) -> usize;

    /// The size of the record cache at its latest report, in bytes.
    fn cached(&self) -> usize;

    fn measure(&self);

    /// Makes the allocator give up the empty pages that it keeps for the calling thread.
    fn release_thread_pages(&self);

    /// Makes the allocator return all free pages, and measures.
    fn reclaim(&self);

    /// Empties the record cache for a while, and blocks the thread until the `cached` bytes have been added to `headroom`. False if
    /// they are hardly any.
    fn claim_cache(&self, headroom: usize, cached: usize) -> bool;
}

#[derive(Default, Debug)]
pub(crate) struct Grants {
    /// Unset if the process is an application's.
    gauge: OnceLock<Arc<dyn MemoryGauge>>,
    /// The sum of the grants of the running scripts.
    granted_bytes: AtomicUsize,
    /// True from the end of a large script until the next script has measured.
    has_large_ended: AtomicBool,
    /// The memory in use by the running script of the serial port.
    serial_bytes: AtomicUsize,
    /// That of the large scripts of the sharded port.
    sharded_bytes: AtomicUsize,
}

/// The memory of one script's interpreter, which is set aside until this is dropped.
pub(super) struct Grant {
    grants: Arc<Grants>,
    pub bytes: usize,
    wanted_bytes: usize,
    headroom: usize,
    /// The size of the record cache beside that headroom. The cache gives way to a running script, and may be empty by its end.
    cached: usize,
    is_serial: bool,
    /// The interpreter's memory at the first report.
    initial_bytes: Cell<Option<usize>>,
    is_large: Cell<bool>,
    /// Its part of the port's memory in use.
    reported_bytes: Cell<usize>,
}

impl Grants {
    pub fn set_gauge(&self, gauge: Arc<dyn MemoryGauge>) {
        self.gauge.get_or_init(|| gauge);
    }

    pub fn gauge(&self) -> Option<&dyn MemoryGauge> {
        self.gauge.get().map(Arc::as_ref)
    }

    /// The room that the record cache must leave to scripts. One at the serial port also keeps its result and its changes.
    pub fn needed_bytes(&self) -> usize {
        3 * self.serial_bytes.load(Relaxed) + self.sharded_bytes.load(Relaxed)
    }

    fn used_bytes(&self) -> usize {
        self.serial_bytes.load(Relaxed) + self.sharded_bytes.load(Relaxed)
    }

    /// Sets aside at most `wanted` bytes. `accounted_free` stands in for the headroom of a process without a gauge.
    pub(super) fn grant(self: &Arc<Grants>, wanted: usize, accounted_free: usize, is_serial: bool) -> Grant {
        let headroom = match self.gauge.get() {
            None => accounted_free,
            // A light script gets its memory in any case, and is often the first attempt of a heavy one.
            Some(gauge) if wanted <= RESP_LIGHT_SCRIPT_MEMORY_MAX => gauge.headroom(),
            Some(gauge) => self.current_headroom(gauge.as_ref(), wanted),
        };

        // The rest is for the allocator's overhead, and for the scripts of the other port.
        let for_worker = if is_serial { headroom.saturating_sub(WORKER_BYTES).min(WORKER_BYTES) } else { 0 };
        let least = for_worker.max(RESP_LIGHT_SCRIPT_MEMORY_MAX);

        let mut bytes = 0;
        self.granted_bytes.update(Relaxed, Relaxed, |granted| {
            // What the other scripts use is missing from the headroom already.
            let unused = granted.saturating_sub(self.used_bytes());
            bytes = share_of(headroom.saturating_sub(unused)).max(least).min(wanted);
            granted + bytes
        });
        Grant {
            grants: self.clone(),
            bytes,
            wanted_bytes: wanted,
            headroom,
            cached: self.gauge().map_or(0, MemoryGauge::cached),
            is_serial,
            initial_bytes: Cell::new(None),
            is_large: Cell::new(false),
            reported_bytes: Cell::new(0),
        }
    }

    fn current_headroom(&self, gauge: &dyn MemoryGauge, wanted: usize) -> usize {
        let follows_large = self.has_large_ended.swap(false, Relaxed);
        if follows_large || self.used_bytes() > LARGE_BYTES {
            gauge.measure();
        }
        if follows_large && share_of(gauge.headroom()) < wanted {
            gauge.reclaim();
        }
        gauge.headroom()
    }
}

fn share_of(headroom: usize) -> usize {
    headroom.saturating_sub(RESERVE_BYTES) / 8 * 7
}

impl Grant {
    /// Call this once the script has run out of memory, and has freed it. True if another grant would now be larger.
    pub fn claim_cache(&self) -> bool {
        let Some(gauge) = self.grants.gauge() else { return false };
        gauge.release_thread_pages();
        self.bytes < self.wanted_bytes && gauge.claim_cache(self.headroom, self.cached)
    }

    pub fn report_use(&self, bytes: usize) {
        let initial_bytes = self.initial_bytes.get().unwrap_or(bytes);
        self.initial_bytes.set(Some(initial_bytes));
        if bytes > initial_bytes + LARGE_BYTES {
            self.is_large.set(true);
        }
        if self.is_serial || self.is_large.get() {
            let total = if self.is_serial { &self.grants.serial_bytes } else { &self.grants.sharded_bytes };
            total.fetch_add(bytes.wrapping_sub(self.reported_bytes.replace(bytes)), Relaxed);
        }
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.report_use(0);
        if let Some(gauge) = self.grants.gauge.get()
            && self.is_large.get()
        {
            gauge.release_thread_pages();
            self.grants.has_large_ended.store(true, Relaxed);
        }
        self.grants.granted_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// A process with 100 MiB of headroom, less its free pages.
    #[derive(Default, Debug)]
    struct Process {
        cached: AtomicUsize,
        free_pages: AtomicUsize,
        measured: AtomicUsize,
        reclaims: AtomicUsize,
    }

    impl MemoryGauge for Process {
        fn headroom(&self) -> usize {
            100 * MIB - self.measured.load(Relaxed)
        }

        fn cached(&self) -> usize {
            self.cached.load(Relaxed)
        }

        fn measure(&self) {
            self.measured.store(self.free_pages.load(Relaxed), Relaxed);
        }

        fn release_thread_pages(&self) {}

        fn reclaim(&self) {
            self.reclaims.fetch_add(1, Relaxed);
            self.free_pages.store(0, Relaxed);
            self.measure();
        }

        fn claim_cache(&self, _: usize, cached: usize) -> bool {
            cached > 0
        }
    }

    #[test]
    fn only_a_script_that_has_got_less_than_its_limit_claims_the_cache() {
        let grants = Arc::new(Grants::default());
        grants.set_gauge(Arc::new(Process { cached: MIB.into(), ..Process::default() }));
        assert_eq!([MIB, 77 * MIB, 78 * MIB].map(|wanted| grants.grant(wanted, 0, false).claim_cache()), [false, false, true]);
    }

    #[test]
    fn a_script_gets_the_memory_of_a_cache_that_has_given_way_while_it_ran() {
        let process = Arc::new(Process { cached: (90 * MIB).into(), ..Process::default() });
        let grants = Arc::new(Grants::default());
        grants.set_gauge(process.clone());
        let grant = grants.grant(usize::MAX, 0, true);
        process.cached.store(0, Relaxed);
        assert!(grant.claim_cache());
    }

    #[test]
    fn scripts_that_run_at_once_share_the_headroom() {
        let grants = Arc::new(Grants::default());
        let running = [(); 3].map(|()| grants.grant(64 * MIB, 100 * MIB, false));
        assert_eq!(running.each_ref().map(|grant| grant.bytes / MIB), [64, 21, 2]);
        assert_eq!([100, 10, 0].map(|free| grants.grant(64 * MIB, free * MIB, true).bytes / MIB), [7, 3, 1]);

        drop(running);
        assert_eq!(grants.grant(usize::MAX, 100 * MIB, true).bytes, 77 * MIB);
    }

    #[test]
    fn the_memory_that_a_running_script_uses_counts_once() {
        let process = Arc::new(Process::default());
        let grants = Arc::new(Grants::default());
        grants.set_gauge(process.clone());
        let running = grants.grant(40 * MIB, 0, false);
        running.report_use(MIB);
        running.report_use(40 * MIB);
        process.free_pages.store(40 * MIB, Relaxed);

        assert_eq!(grants.grant(usize::MAX, 0, true).bytes, 42 * MIB);
        assert_eq!(grants.needed_bytes(), 40 * MIB);
        drop(running);
        assert_eq!(grants.needed_bytes(), 0);
    }

    #[test]
    fn a_script_reclaims_the_pages_of_a_large_one_only_if_it_may_need_them() {
        for (used_mib, reclaims) in [(1, 0), (40, 0), (60, 1)] {
            let process = Arc::new(Process::default());
            let grants = Arc::new(Grants::default());
            grants.set_gauge(process.clone());
            let grant = grants.grant(60 * MIB, 0, false);
            grant.report_use(MIB);
            grant.report_use(used_mib * MIB);
            drop(grant);
            process.free_pages.store(used_mib * MIB, Relaxed);

            for _ in 0..2 {
                assert_eq!(grants.grant(32 * MIB, 0, true).bytes, 32 * MIB);
            }
            assert_eq!(process.reclaims.load(Relaxed), reclaims);
        }
    }
}
