//! Wall clock skew between peers, measured by probes.

use super::swim::ClockReading;
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::ring::MemberId;
use crate::vclock::CheckedClock;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Samples with a longer round trip (milliseconds) are discarded, since the error is up to half of it.
const ROUND_TRIP_MS_MAX: u64 = 2_000;

/// Remote wall clocks, stored relative to the local monotonic clock so that a jump of the local wall clock shows immediately.
#[derive(Clone, Default, Debug)]
pub(super) struct ClockSkew {
    remote: BTreeMap<MemberId, i64>,
}

impl ClockSkew {
    pub(super) fn remove(&mut self, member: MemberId) {
        self.remote.remove(&member);
    }

    /// Records the remote wall clock from the ack of a probe sent at `sent_ms` (monotonic).
    pub(super) fn record(&mut self, member: MemberId, now: ClockReading, sent_ms: u64, wall_ms: u64) {
        let round_trip_ms = now.monotonic_ms.saturating_sub(sent_ms);
        if round_trip_ms <= ROUND_TRIP_MS_MAX {
            self.remote.insert(member, difference(wall_ms, now.monotonic_ms - round_trip_ms / 2));
        }
    }

    /// How far a member's wall clock is ahead of this machine's (milliseconds).
    pub(super) fn offset_ms(&self, member: MemberId, now: ClockReading) -> Option<i64> {
        self.remote.get(&member).map(|other| other.saturating_sub(local_offset(now)))
    }

    /// The median offset (milliseconds; positive if the others are ahead). Of two middle values, takes the one closer to zero.
    fn median(&self, now: ClockReading, include: impl Fn(MemberId) -> bool) -> Option<i64> {
        let mut offsets: SmallVec<i64, 8> = self
            .remote
            .iter()
            .filter(|(member, _)| include(**member))
            .map(|(_, other)| other.saturating_sub(local_offset(now)))
            .collect();
        offsets.sort_unstable();

        let upper = *offsets.get(offsets.len() / 2)?;
        let lower = offsets[(offsets.len() - 1) / 2];
        Some(if lower.unsigned_abs() <= upper.unsigned_abs() { lower } else { upper })
    }

    /// The reading's wall time, if it is close to the median of all measured clocks. `None` if none has been measured.
    pub(super) fn check(&self, now: ClockReading) -> Option<CheckedClock> {
        CheckedClock::check(now.wall_ms, self.median(now, |_| true)?)
    }

    /// A warning if the local wall clock is too far from the median.
    pub(super) fn warning(&self, now: ClockReading, include: impl Fn(MemberId) -> bool) -> Option<String> {
        // Every write with an expiry asks, and the median takes a sort.
        if self.remote.values().all(|other| other.abs_diff(local_offset(now)) <= CLOCK_AHEAD_MS_MAX) {
            return None;
        }

        let median = self.median(now, include)?;
        if median.unsigned_abs() <= CLOCK_AHEAD_MS_MAX {
            return None;
        }

        let seconds = median.unsigned_abs() / 1_000;
        let direction = if median > 0 { "behind" } else { "ahead of" };
        Some(format!(
            "the clock of this machine is {seconds} s {direction} those of the other peers; correct it, preferably with NTP"
        ))
    }
}

fn local_offset(now: ClockReading) -> i64 {
    difference(now.wall_ms, now.monotonic_ms)
}

/// Saturating `a - b`, since a clock may report any value.
fn difference(a: u64, b: u64) -> i64 {
    i64::try_from(i128::from(a) - i128::from(b)).unwrap_or(if a > b { i64::MAX } else { i64::MIN })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_compensates_for_the_round_trip_and_ignores_slow_acks() {
        let mut offsets = ClockSkew::default();
        let now = ClockReading { monotonic_ms: 10_000, wall_ms: 1_000_000 };
        offsets.record(MemberId(1), now, 9_000, 1_000_000);
        assert_eq!(offsets.offset_ms(MemberId(1), now), Some(500), "the sample is half a round trip old");
        offsets.record(MemberId(1), now, 1_000, 5);
        assert_eq!(offsets.offset_ms(MemberId(1), now), Some(500));
        let jumped = ClockReading { monotonic_ms: 10_001, wall_ms: 1_100_001 };
        assert_eq!(offsets.offset_ms(MemberId(1), jumped), Some(-99_500), "a local clock jump shows immediately");
    }

    #[test]
    fn warns_when_over_a_minute_from_the_median() {
        let now = ClockReading { monotonic_ms: 10_000, wall_ms: 10_000_000 };
        let warning_for = |clocks: &[u64]| {
            let mut offsets = ClockSkew::default();
            clocks.iter().zip(0..).for_each(|(wall_ms, id)| offsets.record(MemberId(id), now, 10_000, *wall_ms));
            offsets.warning(now, |_| true)
        };
        assert_eq!(warning_for(&[]), None);
        assert_eq!(warning_for(&[10_060_000]), None, "exactly one minute is tolerated");
        assert!(warning_for(&[10_060_001]).is_some_and(|warning| warning.contains("is 60 s behind")));
        assert!(warning_for(&[9_000_000, 9_000_000, 10_000_000]).is_some_and(|warning| warning.contains("is 1000 s ahead of")));
        assert_eq!(warning_for(&[0, 10_000_000, 10_000_000]), None, "one remote outlier causes no warning");
        assert_eq!(warning_for(&[u64::MAX, 10_000_000]), None, "the smaller of two offsets is used");
        assert!(warning_for(&[u64::MAX]).is_some());
    }
}
