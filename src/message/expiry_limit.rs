//! How far ahead a key of the ring may expire. Serial databases have no such limit.

use super::Expiry;

/// The last second of the year 9999, which is the latest date of many programming languages.
///
/// It replaces any later expiry. It is years within the longest TTL, so a coordinator with a slower clock accepts it too. It is
/// fixed, so `henge load --verify` finds it again.
pub(crate) const LATEST_EXPIRY_MS: u64 = 253_402_300_799_000;

/// False for an expiry that [`shorten`] leaves alone. This test needs no clock.
#[inline]
pub(crate) fn may_shorten(expiry: Expiry) -> bool {
    match expiry {
        Expiry::After(ttl_ms) => ttl_ms > LATEST_EXPIRY_MS / 2,
        Expiry::At(at_ms) => at_ms > LATEST_EXPIRY_MS,
        Expiry::Never | Expiry::Keep => false,
    }
}

/// Brings an expiry of Redis, which accepts millions of years, within the limit.
pub(crate) fn shorten(expiry: Expiry, wall_ms: u64) -> Expiry {
    match expiry.resolve(None, wall_ms).unix_ms() {
        Some(at_ms) if at_ms > LATEST_EXPIRY_MS => Expiry::At(LATEST_EXPIRY_MS),
        _ => expiry,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TTL_MS_MAX;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn a_ttl_of_centuries_is_kept() {
        let ttl = Expiry::After(9_999_999_999_000);
        assert_eq!(shorten(ttl, NOW_MS), ttl);
    }

    #[test]
    fn a_shortened_expiry_is_within_the_limit_and_never_later() {
        let times = (0..u64::BITS).map(|shift| u64::MAX >> shift).chain([LATEST_EXPIRY_MS, LATEST_EXPIRY_MS + 1, TTL_MS_MAX]);
        for expiry in times.flat_map(|ms| [Expiry::After(ms), Expiry::At(ms)]).chain([Expiry::Never, Expiry::Keep]) {
            let shortened = shorten(expiry, NOW_MS);
            let expires_at = shortened.resolve(None, NOW_MS);

            assert!(!expires_at.exceeds_ttl(TTL_MS_MAX, NOW_MS), "{expiry:?}");
            assert!(expires_at <= expiry.resolve(None, NOW_MS), "{expiry:?}");
            assert!(shortened == expiry || may_shorten(expiry), "{expiry:?}");
        }
    }
}
