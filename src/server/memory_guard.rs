//! Judges a peer's memory by its resident size, since no account includes everything.
//!
//! The guard makes the peer free what it can, and then refuse the growth of data at all ports. Cached records do not count, since
//! they give way. Nor do bursts: they have their own limits, and refusing a write would not shorten one.

use crate::ops::redis::MeasuredMemory;
use crate::storage::Memory;

/// Memory counts once it has been resident for a whole period, and so after at most two.
const PERIOD_MS: u64 = 400;
/// The budget leaves 1/n for memory that no account explains. More is waste.
const UNTRACKED_SHARE: usize = 8;
/// A running command stays 1/n below the budget.
const WORKING_MARGIN_SHARE: usize = 16;
/// Heavy writes take this much without being in an account, however small the peer (bytes).
const UNTRACKED_BYTES_MIN: usize = 32 << 20;

/// All sizes are in bytes.
pub(super) struct MemoryGuard {
    bytes_max: usize,
    sample: Sample,
    /// The memory besides the keys.
    others: RecentMinimum,
    buffers: RecentMinimum,
    /// An estimate of `others` without the buffers.
    unbuffered: usize,
    period_end_ms: u64,
}

/// The least value of the current period and of the one before it.
#[derive(Default)]
struct RecentMinimum {
    current: usize,
    previous: usize,
}

/// The memory of the process at one time, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// The resident size, less the cached records.
    pub pinned: usize,
    /// The part of that which the accounts explain.
    pub accounted: usize,
    /// The parts of that which the keys of the store, with the indexes of their fields, and those of the serial databases take.
    pub index: usize,
    pub serial_keys: usize,
    /// The buffers of connections, including reservations that are not resident yet.
    pub buffers: usize,
}

impl RecentMinimum {
    fn begin_period(&mut self) {
        self.previous = std::mem::replace(&mut self.current, usize::MAX);
    }

    fn observe(&mut self, value: usize) {
        self.current = self.current.min(value);
    }

    fn get(&self) -> usize {
        self.current.min(self.previous)
    }
}

impl MemoryGuard {
    pub fn new(bytes_max: usize) -> MemoryGuard {
        MemoryGuard {
            bytes_max,
            sample: Sample::default(),
            others: RecentMinimum::default(),
            buffers: RecentMinimum::default(),
            unbuffered: 0,
            period_end_ms: 0,
        }
    }

    pub fn observe(&mut self, sample: Sample, now_ms: u64) {
        if now_ms >= self.period_end_ms {
            self.others.begin_period();
            self.buffers.begin_period();
            self.period_end_ms = now_ms + PERIOD_MS;
        }
        self.others.observe(sample.pinned.saturating_sub(sample.index + sample.serial_keys));
        self.buffers.observe(sample.buffers);
        self.sample = sample;

        // Any part of a reservation may be resident, so the estimate moves only as far as it must.
        let others = self.others.get();
        self.unbuffered = self.unbuffered.clamp(others.saturating_sub(self.buffers.get()), others);
    }

    /// The resident size without cached records and bursts.
    ///
    /// Keys are no burst, so they count at once. Deleted ones also count as free at once: the allocator takes up to a second to
    /// return their pages, during which a cache would otherwise go on evicting.
    pub fn measured_bytes(&self) -> usize {
        self.others.get() + self.sample.index + self.sample.serial_keys
    }

    pub fn for_serial_databases(&self) -> MeasuredMemory {
        let waste = self.sample.pinned.saturating_sub(self.sample.accounted);
        let is_tolerable = waste <= UNTRACKED_BYTES_MIN.max(self.bytes_max / UNTRACKED_SHARE);
        let excess = self.measured_bytes().saturating_sub(Memory::measured_max(self.bytes_max));
        let key_bytes_max = (excess > 0).then_some(self.sample.serial_keys.saturating_sub(excess));
        MeasuredMemory { waste: if is_tolerable { 0 } else { waste }, key_bytes_max }
    }

    /// The memory that one command or script may use while it runs. `free_bytes` is what the accounts leave for new data.
    pub fn working_bytes(&self, free_bytes: usize) -> usize {
        let margin = self.bytes_max / WORKING_MARGIN_SHARE;
        let by_accounts = free_bytes.saturating_add(margin);

        // The replies of slow clients are no reason to refuse a request, which waits for them.
        let used = self.unbuffered + self.sample.index + self.sample.serial_keys;
        let by_measure = self.bytes_max.saturating_sub(used + 2 * margin);

        // A burst takes memory too, such as the replaced values that a snapshot has yet to write.
        let headroom = self.bytes_max.saturating_sub(self.sample.pinned);
        let by_sample = (headroom + self.sample.buffers).saturating_sub(margin);

        // The accounts of a full peer leave nothing, but it must still serve reads and workers.
        let when_full = (headroom / 4 * 3).clamp(margin / 4, 3 * margin);
        by_accounts.min(by_measure).min(by_sample).max(when_full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    struct Watched {
        guard: MemoryGuard,
        now_ms: u64,
        buffers: usize,
    }

    impl Watched {
        fn new() -> Watched {
            Watched { guard: MemoryGuard::new(256 * MIB), now_ms: 0, buffers: 0 }
        }

        /// Returns the limit of the serial keys after this long, in MiB.
        fn hold(&mut self, ms: u64, pinned_mib: usize, keys_mib: usize) -> Option<usize> {
            let sample = Sample {
                pinned: pinned_mib * MIB,
                accounted: (24 + keys_mib) * MIB,
                index: 0,
                serial_keys: keys_mib * MIB,
                buffers: self.buffers,
            };
            for _ in 0..ms / 20 {
                self.now_ms += 20;
                self.guard.observe(sample, self.now_ms);
            }
            self.guard.for_serial_databases().key_bytes_max.map(|bytes| bytes / MIB)
        }
    }

    #[test]
    fn a_burst_refuses_nothing_whenever_it_begins() {
        for calm_ms in (1_000..1_000 + PERIOD_MS).step_by(20) {
            let mut peer = Watched::new();
            peer.hold(calm_ms, 150, 100);
            assert_eq!(peer.hold(PERIOD_MS, 255, 100), None);
            assert_eq!(peer.hold(PERIOD_MS, 255, 100), Some(85));
            assert_eq!(peer.hold(20, 240, 100), None);
        }
    }

    #[test]
    fn deleted_keys_count_as_free_only_until_their_pages_should_have_returned() {
        let mut peer = Watched::new();
        assert_eq!(peer.hold(1_000, 250, 100), Some(90));
        assert_eq!(peer.hold(PERIOD_MS, 250, 80), None);
        assert_eq!(peer.hold(PERIOD_MS, 250, 80), Some(70));
    }

    #[test]
    fn waste_is_reported_at_once_and_long_before_any_refusal() {
        let mut peer = Watched::new();
        for (pinned_mib, waste_mib) in [(106, 0), (107, 33)] {
            assert_eq!(peer.hold(20, pinned_mib, 50), None);
            assert_eq!(peer.guard.for_serial_databases().waste, waste_mib * MIB);
        }
    }

    #[test]
    fn a_request_gets_the_memory_that_is_free_by_both_the_accounts_and_the_measure() {
        let mut peer = Watched::new();
        for (pinned_mib, buffers_mib, working_mib) in [(74, 0, 150), (140, 60, 144), (140, 0, 84), (200, 0, 42), (254, 0, 4)] {
            peer.buffers = buffers_mib * MIB;
            peer.hold(1_000, pinned_mib, 50);
            assert_eq!(peer.guard.working_bytes(134 * MIB), working_mib * MIB);
        }
    }

    #[test]
    fn a_request_does_not_get_the_memory_of_a_burst() {
        let mut peer = Watched::new();
        peer.hold(1_000, 74, 50);
        peer.hold(20, 180, 50);
        assert_eq!(peer.guard.working_bytes(134 * MIB), 60 * MIB);
    }

    #[test]
    fn the_reservation_of_a_request_does_not_pass_for_free_memory() {
        let mut peer = Watched::new();
        peer.hold(1_000, 140, 50);
        peer.buffers = 60 * MIB;
        for ms in [100, 1_000] {
            peer.hold(ms, 140, 50);
            assert_eq!(peer.guard.working_bytes(134 * MIB), 84 * MIB);
        }
    }
}
