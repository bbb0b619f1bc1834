//! How far ahead a key of the ring may expire. Serial databases have no such limit.

use super::Expiry;
use crate::limits::{LONG_TTL_MS_MAX, TTL_MS_MAX};

/// The protocol that introduced [`ExpiryLimit::Millennia`].
const PROTOCOL_LONG_TTLS: u16 = 8;

const START_OF_2120_MS: u64 = 4_733_510_400_000;
/// The last second of the year 9999, which is the latest date of many programming languages.
const END_OF_9999_MS: u64 = 253_402_300_799_000;

/// The range of expiries that all members of a cluster accept.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ExpiryLimit {
    /// Release 0.5.0 refuses to coordinate a write with a longer TTL, and to restore such a key from a backup.
    Century,
    Millennia,
}

impl ExpiryLimit {
    /// The limit of a cluster that requires this protocol of its members. An unknown protocol counts as the newest.
    #[inline]
    pub fn of_protocol(protocol: Option<u16>) -> ExpiryLimit {
        if protocol.is_some_and(|protocol| protocol < PROTOCOL_LONG_TTLS) { ExpiryLimit::Century } else { ExpiryLimit::Millennia }
    }

    /// The longest TTL that a coordinator accepts.
    #[inline]
    pub fn ttl_ms_max(self) -> u64 {
        match self {
            ExpiryLimit::Century => TTL_MS_MAX,
            ExpiryLimit::Millennia => LONG_TTL_MS_MAX,
        }
    }

    /// False for an expiry that no limit shortens. This test needs no clock.
    #[inline]
    pub fn may_shorten(expiry: Expiry) -> bool {
        match expiry {
            Expiry::After(ttl_ms) => ttl_ms > TTL_MS_MAX,
            Expiry::At(at_ms) => at_ms > START_OF_2120_MS,
            Expiry::Never | Expiry::Keep => false,
        }
    }

    /// Brings an expiry of Redis, which accepts millions of years, within the limit.
    pub fn shorten(self, expiry: Expiry, wall_ms: u64) -> Expiry {
        let Some(at_ms) = expiry.resolve(None, wall_ms).unix_ms() else { return expiry };
        let shortened_ms = self.shorten_time(at_ms, wall_ms);
        if shortened_ms < at_ms { Expiry::At(shortened_ms) } else { expiry }
    }

    /// Replaces too distant a time with a fixed one, years within the limit. A coordinator with a slower clock accepts that too,
    /// and `henge load --verify` finds it again.
    pub fn shorten_time(self, at_ms: u64, wall_ms: u64) -> u64 {
        match self {
            ExpiryLimit::Century if at_ms.saturating_sub(wall_ms) > TTL_MS_MAX => START_OF_2120_MS,
            _ => at_ms.min(END_OF_9999_MS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn a_ttl_of_centuries_is_shortened_only_before_protocol_8() {
        let ttl = Expiry::After(9_999_999_999_000);
        assert_eq!(ExpiryLimit::of_protocol(Some(7)).shorten(ttl, NOW_MS), Expiry::At(START_OF_2120_MS));
        assert_eq!(ExpiryLimit::of_protocol(Some(8)).shorten(ttl, NOW_MS), ttl);
    }

    #[test]
    fn a_shortened_expiry_is_within_the_limit_and_never_later() {
        let times = (0..u64::BITS).map(|shift| u64::MAX >> shift).chain([TTL_MS_MAX, TTL_MS_MAX + 1, LONG_TTL_MS_MAX]);
        for expiry in times.flat_map(|ms| [Expiry::After(ms), Expiry::At(ms)]).chain([Expiry::Never, Expiry::Keep]) {
            for limit in [ExpiryLimit::Century, ExpiryLimit::Millennia] {
                let shortened = limit.shorten(expiry, NOW_MS);
                let expires_at = shortened.resolve(None, NOW_MS);

                assert!(!expires_at.exceeds_ttl(limit.ttl_ms_max(), NOW_MS), "{expiry:?}");
                assert!(expires_at <= expiry.resolve(None, NOW_MS), "{expiry:?}");
                assert!(shortened == expiry || ExpiryLimit::may_shorten(expiry), "{expiry:?}");
            }
        }
    }
}
