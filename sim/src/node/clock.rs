//! A machine's clocks: a monotonic clock for timers, and a wall clock that may jump or freeze.

use crate::plan::EPOCH_MS;
use henge::unstable::peer::Now;

/// The rate of an accurate clock, in thousandths.
pub const TRUE_RATE: u64 = 1_000;

/// A machine's clocks, as a function of the true time.
#[derive(Clone, Debug)]
pub struct MachineClock {
    /// True time of the last adjustment. The next two fields are the clock readings at that time (all in microseconds).
    since: u64,
    monotonic: u64,
    wall: u64,
    /// Rate of both clocks, in thousandths of true time.
    rate: u64,
    /// Applies to the wall clock only.
    is_frozen: bool,
}

impl Default for MachineClock {
    fn default() -> MachineClock {
        MachineClock { since: 0, monotonic: 0, wall: EPOCH_MS * 1_000, rate: TRUE_RATE, is_frozen: false }
    }
}

impl MachineClock {
    /// The clock readings at true time `time` (microseconds).
    pub fn now(&self, time: u64) -> Now {
        Now { monotonic_ms: self.monotonic_at(time) / 1_000, wall_ms: self.wall_at(time) / 1_000 }
    }

    /// The earliest true time (microseconds) at which the monotonic clock reads `monotonic_ms`.
    pub fn when(&self, monotonic_ms: u64) -> u64 {
        let ahead = (monotonic_ms * 1_000).saturating_sub(self.monotonic);
        self.since + (ahead * TRUE_RATE).div_ceil(self.rate)
    }

    /// Sets the rate of both clocks, in thousandths.
    pub fn set_rate(&mut self, time: u64, rate: u64) {
        self.rebase(time);
        self.rate = rate;
    }

    /// Freezes or resumes the wall clock.
    pub fn freeze(&mut self, time: u64, is_frozen: bool) {
        self.rebase(time);
        self.is_frozen = is_frozen;
    }

    /// Sets the wall clock to true time plus `by_ms` milliseconds.
    pub fn set_wall_offset(&mut self, time: u64, by_ms: i64) {
        self.rebase(time);
        self.wall = (EPOCH_MS + time / 1_000).saturating_add_signed(by_ms) * 1_000;
    }

    fn rebase(&mut self, time: u64) {
        (self.monotonic, self.wall, self.since) = (self.monotonic_at(time), self.wall_at(time), time);
    }

    fn monotonic_at(&self, time: u64) -> u64 {
        self.monotonic + self.elapsed(time)
    }

    fn wall_at(&self, time: u64) -> u64 {
        if self.is_frozen { self.wall } else { self.wall + self.elapsed(time) }
    }

    fn elapsed(&self, time: u64) -> u64 {
        time.saturating_sub(self.since) * self.rate / TRUE_RATE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_drift_and_freeze_but_timers_never_fire_early() {
        let mut clock = MachineClock::default();
        let at = |clock: &MachineClock, time| (clock.now(time).monotonic_ms, clock.now(time).wall_ms - EPOCH_MS);
        assert_eq!(at(&clock, 2_000_000), (2_000, 2_000));
        clock.set_rate(2_000_000, 500);
        assert_eq!(at(&clock, 4_000_000), (3_000, 3_000));
        clock.freeze(4_000_000, true);
        assert_eq!(at(&clock, 6_000_000), (4_000, 3_000));
        clock.set_rate(6_000_000, 1_999);
        for ms in 4_000..4_100 {
            assert!(clock.now(clock.when(ms)).monotonic_ms >= ms && clock.now(clock.when(ms) - 1).monotonic_ms < ms.max(4_001));
        }
        clock.freeze(7_000_000, false);
        clock.set_wall_offset(7_000_000, -5_000);
        assert_eq!(clock.now(7_000_000).wall_ms, EPOCH_MS + 2_000);
    }
}
