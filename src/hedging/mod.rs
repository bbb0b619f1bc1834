//! Hedged requests: latency tracking, and a budget for extra requests.
//!
//! Most late responses are caused by one slow peer. Sending a second request after the 95th-percentile latency costs a few percent
//! more requests and removes that peer from the tail (Dean & Barroso, *The Tail at Scale*, 2013). This module reads no clock;
//! callers pass durations in milliseconds.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod round_trip;

use crate::limits::{HEDGE_BURST, HEDGE_MS_MAX, HEDGE_MS_MIN, HEDGE_MS_UNKNOWN, HEDGE_PERCENT, SLOW_MS_MAX, SLOW_MS_MIN};

/// Upper bounds of the buckets (milliseconds). The last bucket also takes all larger samples.
const BOUNDS_MS: [u64; 20] = [0, 1, 2, 3, 4, 6, 8, 11, 16, 23, 32, 45, 64, 90, 128, 181, 256, 512, 1_024, 4_096];

/// All counts are halved at this many samples, so that old samples decay.
const SAMPLES_MAX: u32 = 256;

/// Minimum samples for an estimate.
const SAMPLES_MIN: u32 = 8;

/// A decaying histogram of one peer's response times.
#[derive(Clone, Default, Debug)]
pub struct Latency {
    counts: [u16; BOUNDS_MS.len()],
    samples: u32,
    /// Cached, because it is read more often than samples are added.
    p95_ms: Option<u64>,
}

impl Latency {
    /// Records a response time (milliseconds).
    pub fn record(&mut self, ms: u64) {
        let bucket = BOUNDS_MS.partition_point(|bound| *bound < ms).min(BOUNDS_MS.len() - 1);
        self.counts[bucket] += 1;
        self.samples += 1;
        if self.samples >= SAMPLES_MAX {
            self.counts.iter_mut().for_each(|count| *count /= 2);
            self.samples = self.counts.iter().map(|count| u32::from(*count)).sum();
        }
        self.p95_ms = self.compute_p95();
    }

    /// The 95th percentile (milliseconds, rounded up to a bucket bound), or `None` with too few samples.
    pub fn p95_ms(&self) -> Option<u64> {
        self.p95_ms
    }

    fn compute_p95(&self) -> Option<u64> {
        if self.samples < SAMPLES_MIN {
            return None;
        }
        let mut remaining = self.samples - self.samples / 20;
        for (count, bound) in self.counts.iter().zip(&BOUNDS_MS) {
            remaining = remaining.saturating_sub(u32::from(*count));
            if remaining == 0 {
                return Some(*bound);
            }
        }
        BOUNDS_MS.last().copied()
    }

    /// Delay before sending a hedged request (milliseconds).
    pub fn hedge_ms(&self) -> u64 {
        self.p95_ms().map_or(HEDGE_MS_UNKNOWN, |p95| (p95 + 1).clamp(HEDGE_MS_MIN, HEDGE_MS_MAX))
    }

    /// A peer with outstanding requests and no response for this long (milliseconds) is slow, and is tried last.
    pub fn slow_ms(&self) -> u64 {
        self.p95_ms().map_or(SLOW_MS_MAX, |p95| (p95 * 4).clamp(SLOW_MS_MIN, SLOW_MS_MAX))
    }
}

/// A token bucket that limits extra requests to a percentage of all requests, plus a burst.
#[derive(Clone, Debug)]
pub struct Budget {
    percent: u32,
    burst: u32,
    /// Remaining tokens, in hundredths of a request.
    hundredths: u32,
}

impl Default for Budget {
    /// The budget for hedged requests.
    fn default() -> Budget {
        Budget::new(HEDGE_PERCENT, HEDGE_BURST)
    }
}

impl Budget {
    /// Allows `percent` extra requests per hundred, and up to `burst` at once.
    pub fn new(percent: u32, burst: u32) -> Budget {
        Budget { percent, burst, hundredths: burst * 100 }
    }

    /// Credits the budget for one ordinary request.
    pub fn deposit(&mut self) {
        self.hundredths = (self.hundredths + self.percent).min(self.burst * 100);
    }

    /// Takes one token. Returns false if there is none.
    pub fn take(&mut self) -> bool {
        self.take_all(1)
    }

    /// Takes all `tokens`, or takes none and returns false.
    pub fn take_all(&mut self, tokens: usize) -> bool {
        let remaining = u32::try_from(tokens).ok().and_then(|tokens| self.hundredths.checked_sub(tokens.checked_mul(100)?));
        self.hundredths = remaining.unwrap_or(self.hundredths);
        remaining.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p95_tracks_recent_samples() {
        let mut latency = Latency::default();
        assert_eq!((latency.p95_ms(), latency.hedge_ms()), (None, HEDGE_MS_UNKNOWN));
        (0..1_000).for_each(|n| latency.record(if n % 100 == 0 { 200 } else { 1 }));
        assert_eq!(latency.p95_ms(), Some(1), "1% of outliers do not affect p95");
        assert_eq!(latency.hedge_ms(), 2);
        (0..1_000).for_each(|n| latency.record(if n % 10 == 0 { 200 } else { 1 }));
        assert_eq!((latency.p95_ms(), latency.hedge_ms()), (Some(256), HEDGE_MS_MAX), "10% raise p95; the delay is capped");
        (0..1_000).for_each(|_| latency.record(0));
        assert_eq!((latency.p95_ms(), latency.hedge_ms()), (Some(0), HEDGE_MS_MIN));
        (0..10_000).for_each(|_| latency.record(u64::MAX));
        assert_eq!(latency.hedge_ms(), HEDGE_MS_MAX);
    }

    #[test]
    fn budget_allows_a_percentage_plus_a_burst() {
        let mut budget = Budget::default();
        let mut taken = 0;
        for _ in 0..10_000 {
            budget.deposit();
            taken += u32::from(budget.take());
        }
        assert!((500..=500 + HEDGE_BURST).contains(&taken), "{taken}");
        (0..100_000).for_each(|_| budget.deposit());
        assert_eq!((0..1_000).filter(|_| budget.take()).count() as u32, HEDGE_BURST, "tokens are capped at the burst size");
    }
}
