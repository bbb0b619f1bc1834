//! Rate limit for anti-entropy while the peer is busy with client requests.

use crate::limits::{PULL_BYTES_PER_SECOND, PULL_PAUSE_US_PER_ITEM, TRANSFER_PAUSE_US_PER_ITEM_MAX};
use std::num::NonZeroU64;

/// Turns finished work into a delay before the next request. Only work done while busy is charged, so a repair that ran at full
/// speed on an idle peer does not stall when clients arrive.
#[derive(Default, Debug)]
pub(crate) struct Throttle {
    is_busy: bool,
    /// Replaces `PULL_BYTES_PER_SECOND`.
    bytes_per_second: Option<NonZeroU64>,
    /// Monotonic microseconds.
    resume_us: u64,
}

impl Throttle {
    pub fn set_busy(&mut self, is_busy: bool) {
        self.is_busy = is_busy;
        if !is_busy {
            self.resume_us = 0;
        }
    }

    /// A new rate also ends the current pause, which may be minutes long at the old one.
    pub fn set_rate(&mut self, bytes_per_second: Option<NonZeroU64>) {
        if std::mem::replace(&mut self.bytes_per_second, bytes_per_second) != bytes_per_second {
            self.resume_us = 0;
        }
    }

    /// Charges for `items` keys or prefixes requested and `bytes` received.
    pub fn charge(&mut self, now_ms: u64, items: u64, bytes: u64) {
        if self.is_busy {
            // An item counts as a fixed number of bytes, so that the rate also applies to small values.
            let rate = self.bytes_per_second.map_or(PULL_BYTES_PER_SECOND, NonZeroU64::get);
            let cost_us = (items * PULL_PAUSE_US_PER_ITEM * PULL_BYTES_PER_SECOND + bytes * 1_000_000) / rate;
            self.resume_us = self.resume_us.max(now_ms * 1_000) + cost_us;
        }
    }

    /// Charges for a response that was `excess_ms` slower than its link's best. As in LEDBAT (RFC 6817), delay shows that the
    /// source, the link or this peer is contended. The cap keeps a minimum rate.
    pub fn charge_delay(&mut self, now_ms: u64, items: u64, excess_ms: u64) {
        let cost_us = (excess_ms * 2_000).min(items * TRANSFER_PAUSE_US_PER_ITEM_MAX);
        self.resume_us = self.resume_us.max(now_ms * 1_000) + cost_us;
    }

    /// The earliest time for the next request (monotonic milliseconds).
    pub fn resume_ms(&self) -> u64 {
        self.resume_us / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_slows_a_transfer_down_to_a_minimum_rate() {
        let pause_ms = |excess_ms| {
            let mut throttle = Throttle::default();
            throttle.charge_delay(0, 100, excess_ms);
            throttle.resume_ms()
        };
        assert_eq!([0, 3, 60_000].map(pause_ms), [0, 6, TRANSFER_PAUSE_US_PER_ITEM_MAX / 10]);
    }

    #[test]
    fn a_changed_rate_takes_effect_at_once() {
        let mut throttle = Throttle { bytes_per_second: NonZeroU64::new(1_000), is_busy: true, resume_us: 0 };
        throttle.charge(0, 0, 1_000_000);
        let resume_ms = [1_000, 2_000].map(|rate| {
            throttle.set_rate(NonZeroU64::new(rate));
            throttle.resume_ms()
        });
        assert_eq!(resume_ms, [1_000_000, 0]);
    }

    #[test]
    fn a_higher_rate_shortens_the_pause_for_bytes_and_for_items() {
        let pause_ms = |factor| {
            let mut throttle =
                Throttle { bytes_per_second: NonZeroU64::new(factor * PULL_BYTES_PER_SECOND), is_busy: true, resume_us: 0 };
            throttle.charge(0, 40_000, PULL_BYTES_PER_SECOND);
            throttle.resume_ms()
        };
        assert_eq!([1, 4].map(pause_ms), [2_000, 500]);
    }

    #[test]
    fn work_done_while_idle_causes_no_delay() {
        let mut throttle = Throttle::default();
        throttle.charge(1_000, 150_000, 1 << 30);
        throttle.set_busy(true);
        assert!(throttle.resume_ms() <= 1_000);
    }

    #[test]
    fn a_busy_peer_repairs_at_its_share_whatever_the_response_size() {
        for response_bytes in [4 << 10, 100_000, 1 << 20] {
            let (mut throttle, mut received) = (Throttle::default(), 0);
            throttle.set_busy(true);
            for now_ms in 0..10_000 {
                while throttle.resume_ms() <= now_ms {
                    throttle.charge(now_ms, 0, response_bytes);
                    received += response_bytes;
                }
            }
            assert!((received / 10).abs_diff(PULL_BYTES_PER_SECOND) < PULL_BYTES_PER_SECOND / 100, "{response_bytes}: {received}");
        }
    }
}
