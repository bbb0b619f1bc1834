//! Keeps a sample of a peer's recent requests, at a cost and in a space that do not grow with the load.
//!
//! One small request in `period` is sampled, and then stands for that many. A larger one is sampled proportionally more often, so
//! rare large values are not missed (threshold sampling). The period follows the load, and is 1 on a quiet peer.

use super::ranking::busiest;
use super::{KeyName, ROWS_MAX, Report, SPAN_MS_MAX, Traffic};
use std::collections::{BTreeMap, VecDeque};

/// Every this many bytes make a request as likely to be sampled as one more small one.
const BYTES_PER_UNIT: u64 = 1_024;
/// The period is recomputed after this long, so that an interval has about `SAMPLES_PER_INTERVAL`.
const INTERVAL_MS: u64 = 250;
const SAMPLES_PER_INTERVAL: u64 = 256;
/// Only a load that keeps jumping reaches this. Reports then cover less time.
const SAMPLES_MAX: usize = 8_192;
/// Among many keys, some are sampled once or twice by chance. Multiplied by the period, they would look busy.
const KEY_SAMPLES_MIN: u32 = 3;

/// One key's part of a request or of its bytes.
#[derive(Debug)]
pub(crate) struct Sample {
    pub host: String,
    pub token: String,
    pub key: Option<KeyName>,
    /// The number of keys that the request has; `None` if only bytes are counted.
    pub request_keys: Option<u32>,
    pub bytes: u64,
    /// See [`sample_weight`].
    pub weight: f64,
}

/// Times are milliseconds since it was created.
#[derive(Debug)]
pub(crate) struct Sampler {
    /// With their times, oldest first.
    samples: VecDeque<(u64, Sample)>,
    /// No sample has been dropped since then.
    complete_from_ms: u64,
    period: u32,
    interval: Interval,
}

#[derive(Default, Debug)]
struct Interval {
    start_ms: u64,
    samples: u64,
    /// The sum of the periods at which they were taken, which estimates the load.
    load: u64,
}

#[derive(Default)]
struct Estimate {
    requests: f64,
    bytes: f64,
    samples: u32,
    /// True if one of them was certain to be taken.
    is_certain: bool,
}

/// Decides whether to sample something of this size, given a uniform random number. Returns how many like it the sample stands for.
#[inline]
pub(crate) fn sample_weight(period: u32, bytes: u64, random: u32) -> Option<f64> {
    let units = 1 + bytes / BYTES_PER_UNIT;
    let draw = (u64::from(random) * u64::from(period)) >> u32::BITS;
    (draw < units).then(|| (f64::from(period) / units as f64).max(1.0))
}

impl Default for Sampler {
    fn default() -> Sampler {
        Sampler { samples: VecDeque::new(), complete_from_ms: 0, period: 1, interval: Interval::default() }
    }
}

impl Sampler {
    /// The argument for [`sample_weight`].
    pub fn period(&self) -> u32 {
        self.period
    }

    pub fn add(&mut self, now_ms: u64, sample: Sample) {
        self.samples.push_back((now_ms, sample));
        self.interval.samples += 1;
        self.interval.load += u64::from(self.period);

        // A sudden load cannot wait for the end of the interval.
        if self.interval.samples > SAMPLES_PER_INTERVAL && self.interval.samples.is_multiple_of(SAMPLES_PER_INTERVAL / 2) {
            self.period = self.period.saturating_mul(2);
        }
        self.advance(now_ms);
    }

    /// The traffic of the last `span_ms`, as far as it is known.
    pub fn report(&mut self, now_ms: u64, span_ms: u64) -> Report {
        self.advance(now_ms);
        let from_ms = now_ms.saturating_sub(span_ms.min(SPAN_MS_MAX)).max(self.complete_from_ms);

        let mut total = Estimate::default();
        let mut keys = BTreeMap::<&KeyName, Estimate>::new();
        let mut tokens = BTreeMap::<&String, Estimate>::new();
        let mut clients = BTreeMap::<&String, Estimate>::new();
        for (_, sample) in self.samples.iter().filter(|(time_ms, _)| (from_ms..now_ms).contains(time_ms)) {
            // A request counts once for each of its keys, and once in all for its sender.
            let share = sample.request_keys.map_or(0.0, |keys| 1.0 / f64::from(keys.max(1)));
            if let Some(key) = &sample.key {
                keys.entry(key).or_default().add(sample, share.ceil());
            }
            tokens.entry(&sample.token).or_default().add(sample, share);
            clients.entry(&sample.host).or_default().add(sample, share);
            total.add(sample, share);
        }

        keys.retain(|_, estimate| estimate.is_certain || estimate.samples >= KEY_SAMPLES_MIN);
        Report {
            elapsed_ms: now_ms.saturating_sub(from_ms),
            total: total.rounded(),
            keys: rows(keys),
            tokens: rows(tokens),
            clients: rows(clients),
            ..Report::default()
        }
    }

    /// Drops old samples, and ends the interval if that is due.
    fn advance(&mut self, now_ms: u64) {
        while let Some((time_ms, _)) = self.samples.front()
            && (time_ms + SPAN_MS_MAX < now_ms || self.samples.len() > SAMPLES_MAX)
        {
            self.complete_from_ms = time_ms + 1;
            self.samples.pop_front();
        }

        let elapsed_ms = now_ms.saturating_sub(self.interval.start_ms);
        if elapsed_ms >= INTERVAL_MS {
            let period = self.interval.load * INTERVAL_MS / elapsed_ms / SAMPLES_PER_INTERVAL;
            self.period = period.clamp(1, u32::MAX.into()) as u32;
            self.interval = Interval { start_ms: now_ms, ..Interval::default() };
        }
    }
}

impl Estimate {
    fn add(&mut self, sample: &Sample, requests: f64) {
        self.requests += sample.weight * requests;
        self.bytes += sample.weight * sample.bytes as f64;
        self.samples += 1;
        self.is_certain |= sample.weight <= 1.0;
    }

    fn rounded(&self) -> Traffic {
        Traffic { requests: self.requests.round() as u64, bytes: self.bytes.round() as u64 }
    }
}

fn rows<T: Clone>(estimates: BTreeMap<&T, Estimate>) -> Vec<(T, Traffic)> {
    let first = busiest(estimates.into_iter().collect(), ROWS_MAX, |(_, estimate)| (estimate.requests, estimate.bytes));
    first.into_iter().map(|(subject, estimate)| (subject.clone(), estimate.rounded())).collect()
}
