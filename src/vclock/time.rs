//! Hybrid-logical time (Kulkarni, Demirbas et al. 2014).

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
}

impl HybridClock {
    /// Issues a timestamp greater than all issued or followed so far. The 48 bits of milliseconds last until the year 10889.
    pub fn issue(&mut self, wall_ms: u64) -> Timestamp {
        self.last = self.next(wall_ms);
        self.last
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
