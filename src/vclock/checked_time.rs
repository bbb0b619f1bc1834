//! The only kind of time by which data may be deleted.
//!
//! A read at a peer with a fast clock hides a live key for a moment. A delete at that peer removes the key everywhere, for good. So
//! the functions that expire, reclaim or evict take a [`CheckedTime`] instead of a number. It comes from a [`CheckedClock`],
//! which only the comparison with the other members' clocks makes.

use crate::limits::CLOCK_AHEAD_MS_MAX;

/// A reading of the wall clock that the other members' clocks have confirmed. Only the peer and its driver hold one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedClock {
    wall_ms: u64,
}

impl CheckedClock {
    /// Accepts a reading of the wall clock if the other members' clocks, which are `offset_ms` ahead of it, are close enough.
    pub(crate) fn check(wall_ms: u64, offset_ms: i64) -> Option<CheckedClock> {
        (offset_ms.unsigned_abs() <= CLOCK_AHEAD_MS_MAX).then_some(CheckedClock { wall_ms })
    }

    /// The time of the reading.
    pub(crate) fn time(self) -> CheckedTime {
        CheckedTime { unix_ms: self.wall_ms }
    }

    /// The time after the monotonic clock has advanced by `elapsed`. A jump of the wall clock meanwhile has no effect on it.
    #[cfg(feature = "server")]
    pub(crate) fn time_after(self, elapsed: std::time::Duration) -> CheckedTime {
        CheckedTime { unix_ms: self.wall_ms.saturating_add(elapsed.as_millis() as u64) }
    }
}

/// A Unix time that has been reached according to the cluster's clocks, within their tolerated skew.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CheckedTime {
    unix_ms: u64,
}

impl CheckedTime {
    /// A time by which nothing has expired, and which therefore needs no check.
    pub(crate) const EPOCH: CheckedTime = CheckedTime { unix_ms: 0 };

    /// Skips the check, for unit tests and for the simulator's mutants. The product is built without it.
    #[cfg(any(test, henge_broken))]
    pub(crate) fn of_only_clock(wall_ms: u64) -> CheckedTime {
        CheckedTime { unix_ms: wall_ms }
    }

    pub(crate) fn unix_ms(self) -> u64 {
        self.unix_ms
    }

    /// Goes back to `unix_ms` if that is earlier, which never deletes more.
    pub(crate) fn at_most(self, unix_ms: u64) -> CheckedTime {
        CheckedTime { unix_ms: self.unix_ms.min(unix_ms) }
    }

    /// Advances to the latest of some unchecked times, in Unix milliseconds. Those beyond the tolerated skew are ignored.
    pub(crate) fn follow(self, times_ms: impl IntoIterator<Item = u64>) -> CheckedTime {
        let limit_ms = self.unix_ms.saturating_add(CLOCK_AHEAD_MS_MAX);
        CheckedTime { unix_ms: times_ms.into_iter().filter(|ms| *ms <= limit_ms).fold(self.unix_ms, u64::max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_passes_only_within_a_minute_of_the_other_clocks() {
        let passes = |offset_ms| CheckedClock::check(1_000, offset_ms).is_some();
        assert_eq!([i64::MIN, -60_001, -60_000, 60_000, 60_001].map(passes), [false, false, true, true, false]);
    }

    #[test]
    fn unchecked_times_do_not_add_up_their_skews() {
        let time = CheckedTime::of_only_clock(1_000);
        assert_eq!(time.follow([50_000, 100_000, u64::MAX]).unix_ms(), 50_000);
        assert_eq!(time.follow([0]), time);
    }
}
