//! Truncated exponential backoff: the pause after a failure doubles with each further one, up to a limit.

use crate::limits::{REDIAL_MS_MAX, REDIAL_MS_MIN};
use std::time::Duration;

/// Between the dials of a peer, by a client or by another peer.
pub(crate) const REDIAL: Backoff = Backoff::from_millis(REDIAL_MS_MIN, REDIAL_MS_MAX);

/// The caller counts the failures, and adds any jitter from its own source of randomness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub first: Duration,
    pub max: Duration,
}

impl Backoff {
    pub const fn from_millis(first_ms: u64, max_ms: u64) -> Backoff {
        Backoff { first: Duration::from_millis(first_ms), max: Duration::from_millis(max_ms) }
    }

    /// The pause that follows this many earlier ones.
    pub fn pause(self, earlier_pauses: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(earlier_pauses)).min(self.max)
    }

    pub fn pause_ms(self, earlier_pauses: u32) -> u64 {
        self.pause(earlier_pauses).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_limit_however_long_the_failures_last() {
        let pauses = [0, 1, 4, 5, 32, u32::MAX].map(|earlier| Backoff::from_millis(50, 1_000).pause_ms(earlier));
        assert_eq!(pauses, [50, 100, 800, 1_000, 1_000, 1_000]);
    }
}
