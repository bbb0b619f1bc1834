//! The time at which something expires.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A time in Unix milliseconds, or never. Never is the greatest, so `min` picks the first to expire and `max` the last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExpiresAt {
    last_live_ms: u64,
}

impl ExpiresAt {
    /// Later than every time.
    pub const NEVER: ExpiresAt = ExpiresAt { last_live_ms: u64::MAX };
    /// Has passed by any real clock.
    pub const EARLIEST: ExpiresAt = ExpiresAt { last_live_ms: 0 };

    /// The time 0 cannot be stored, and becomes [`ExpiresAt::EARLIEST`].
    #[inline]
    pub const fn at(unix_ms: u64) -> ExpiresAt {
        ExpiresAt { last_live_ms: unix_ms.saturating_sub(1) }
    }

    /// Decodes the form that files and messages use: Unix milliseconds, or 0 for never.
    #[inline]
    pub const fn from_stored(expiry_ms: u64) -> ExpiresAt {
        ExpiresAt { last_live_ms: expiry_ms.wrapping_sub(1) }
    }

    /// The inverse of [`ExpiresAt::from_stored`].
    #[inline]
    pub const fn to_stored(self) -> u64 {
        self.last_live_ms.wrapping_add(1)
    }

    /// True for [`ExpiresAt::NEVER`].
    #[inline]
    pub fn is_never(self) -> bool {
        self == ExpiresAt::NEVER
    }

    /// True from the millisecond of the expiry on.
    #[inline]
    pub fn has_passed(self, wall_ms: u64) -> bool {
        self.last_live_ms < wall_ms
    }

    /// `None` for never.
    #[inline]
    pub fn unix_ms(self) -> Option<u64> {
        self.last_live_ms.checked_add(1)
    }

    /// Unix milliseconds for arithmetic, in which never is the greatest number.
    #[inline]
    pub fn saturating_ms(self) -> u64 {
        self.last_live_ms.saturating_add(1)
    }

    /// The latest time at which it has not passed.
    #[inline]
    pub fn last_live_ms(self) -> u64 {
        self.last_live_ms
    }

    /// True if it is more than `ttl_ms` after `wall_ms`. False for never, which is not a TTL.
    #[inline]
    pub fn exceeds_ttl(self, ttl_ms: u64, wall_ms: u64) -> bool {
        self.unix_ms().is_some_and(|unix_ms| unix_ms > wall_ms.saturating_add(ttl_ms))
    }
}

impl Default for ExpiresAt {
    fn default() -> ExpiresAt {
        ExpiresAt::NEVER
    }
}

impl fmt::Debug for ExpiresAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unix_ms() {
            Some(unix_ms) => write!(f, "{unix_ms}"),
            None => f.write_str("never"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_times_round_trip_and_never_is_last() {
        let stored = [1, 2, u64::MAX, 0];
        let times = stored.map(ExpiresAt::from_stored);
        assert!(times.is_sorted_by(|a, b| a < b));
        assert_eq!(times.map(ExpiresAt::to_stored), stored);
        assert_eq!(times.map(ExpiresAt::unix_ms), [Some(1), Some(2), Some(u64::MAX), None]);
    }

    #[test]
    fn a_time_has_passed_from_its_own_millisecond_on() {
        assert!(!ExpiresAt::at(5).has_passed(4));
        assert!(ExpiresAt::at(5).has_passed(5));
        assert!(ExpiresAt::at(0).has_passed(1));
        assert!(!ExpiresAt::NEVER.has_passed(u64::MAX));
    }
}
