//! Hybrid-logical time (Kulkarni, Demirbas et al. 2014).

use crate::broken::mutant;
use serde::{Deserialize, Serialize};

/// A hybrid logical timestamp: Unix milliseconds in the upper 48 bits, a logical count in the lower 16.
///
/// It orders concurrent writes, as in last-writer-wins reads, and relates increments to counter TTLs. Causality is tracked by dots
/// alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// A timestamp of this wall-clock time, with a logical count of 0.
    pub fn from_wall_ms(wall_ms: u64) -> Timestamp {
        Timestamp(wall_ms.min((1 << 48) - 1) << 16)
    }

    /// Milliseconds since 1970.
    pub fn wall_ms(self) -> u64 {
        self.0 >> 16
    }

    pub(crate) fn successor(self) -> Timestamp {
        Timestamp(self.0.saturating_add(1))
    }

    pub(crate) fn predecessor(self) -> Timestamp {
        Timestamp(self.0.saturating_sub(1))
    }
}

/// A store's hybrid logical clock. It is monotonic, and follows remote timestamps only a bounded distance ahead of the wall clock.
#[derive(Clone, Default, Debug)]
pub struct HybridClock {
    last: Timestamp,
    /// The monotonic time of the latest [`HybridClock::tick`], in milliseconds.
    ticked_ms: u64,
    anchor: Anchor,
}

/// A reading of a hybrid clock, from which it runs on. Times are milliseconds.
#[derive(Clone, Copy, Default, Debug)]
struct Anchor {
    hybrid_ms: u64,
    monotonic_ms: u64,
}

impl Anchor {
    fn reading_at(self, monotonic_ms: u64) -> u64 {
        // Clocks that follow each other would gain a millisecond of rounding with every message.
        let elapsed_ms = monotonic_ms.saturating_sub(self.monotonic_ms + 1);
        self.hybrid_ms + elapsed_ms * 7 / 8
    }
}

impl HybridClock {
    /// Issues a timestamp greater than all issued or followed so far. The 48 bits of milliseconds last until the year 10889.
    pub fn issue(&mut self, wall_ms: u64) -> Timestamp {
        self.last = self.next(wall_ms);
        self.last
    }

    /// Keeps the clock running while it is ahead of the wall clock, because scripts measure time with it. It runs an eighth slower,
    /// so that the wall clock catches up. Call it before each event.
    pub(crate) fn tick(&mut self, monotonic_ms: u64) {
        mutant!(HybridClockStandsStill, return);
        if monotonic_ms == self.ticked_ms {
            return;
        }

        if self.last.wall_ms() > self.anchor.reading_at(self.ticked_ms) {
            self.anchor = Anchor { hybrid_ms: self.last.wall_ms(), monotonic_ms: self.ticked_ms };
        }
        self.ticked_ms = monotonic_ms;
        self.last = self.last.max(Timestamp::from_wall_ms(self.anchor.reading_at(monotonic_ms)));
    }

    /// Falls back to the wall clock, as a restart does.
    pub(crate) fn reset(&mut self) {
        *self = HybridClock { ticked_ms: self.ticked_ms, ..HybridClock::default() };
    }

    /// The timestamp that `issue` would return, without advancing the clock.
    pub fn next(&self, wall_ms: u64) -> Timestamp {
        Timestamp::from_wall_ms(wall_ms).max(self.last.successor())
    }

    /// Advances to a remote timestamp. Ignores it and returns false if it is more than `ahead_ms_max` ahead of `wall_ms`, so that
    /// one faulty clock cannot skew the others.
    pub fn observe(&mut self, other: Timestamp, wall_ms: u64, ahead_ms_max: u64) -> bool {
        if other.wall_ms() > wall_ms.saturating_add(ahead_ms_max) {
            return false;
        }
        self.last = self.last.max(other);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lead_shrinks_however_often_clocks_follow_each_other() {
        const START_MS: u64 = 1_000_000;
        let mut clocks = [(); 4].map(|()| HybridClock::default());
        let mut time = Timestamp::from_wall_ms(START_MS + 1_000);

        // Each clock ticks just after it has followed the one before it.
        for elapsed_ms in 1..=4_000 {
            for clock in &mut clocks {
                clock.observe(time, START_MS + elapsed_ms, 60_000);
                clock.tick(elapsed_ms);
                time = clock.issue(START_MS + elapsed_ms);
            }
        }
        let lead_ms = time.wall_ms() - (START_MS + 4_000);
        assert!((490..=510).contains(&lead_ms), "{lead_ms}");
    }
}
