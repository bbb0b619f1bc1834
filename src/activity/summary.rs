//! Combines reports: those of one peer over time, and those of all peers.

use super::ranking::{Largest, busiest};
use super::{Counters, KeyName, ROWS_MAX, Report, SlowCommand, Traffic};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Traffic per second.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub(crate) struct Rates {
    pub requests: f64,
    pub bytes: f64,
}

/// The activity of a cluster.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The longest time that a peer's report covers.
    pub elapsed_ms: u64,
    pub total: Rates,
    /// By name, with the reason for each that has given no report.
    pub peers: Vec<(String, Result<Rates, String>)>,
    pub keys: Vec<(KeyName, Rates)>,
    pub tokens: Vec<(String, Rates)>,
    pub clients: Vec<(String, Rates)>,
    pub largest: Vec<(KeyName, u64)>,
    pub is_largest_complete: bool,
    /// With the names of their peers, newest first. Of the same command and key by one token at one peer, only the last.
    pub slow: Vec<(String, SlowCommand)>,
}

impl Summary {
    /// Combines the peers' reports into rankings of `limit` rows. A key's requests are spread over the peers, so they are added up
    /// before a ranking is cut.
    pub fn of(peers: &[(String, Result<&Report, String>)], limit: usize) -> Summary {
        let reports = || peers.iter().filter_map(|(name, report)| Some((name, *report.as_ref().ok()?)));

        let mut total = Rates::default();
        let mut largest = Largest::new(limit);
        let mut slow = Vec::new();
        for (name, report) in reports() {
            total.add(report.rates(report.total));
            for (key, bytes) in &report.largest {
                largest.offer(key.clone(), *bytes);
            }
            slow.extend(report.slow.iter().map(|entry| (name.clone(), entry.clone())));
        }
        slow.sort_by_key(|(_, entry)| Reverse(entry.time_ms));
        // One cause tends to fill a log with its repeats, which would hide all others.
        let mut seen = BTreeSet::new();
        slow.retain(|(peer, entry)| seen.insert((peer.clone(), entry.token.clone(), entry.command.clone(), entry.key.clone())));
        slow.truncate(limit);

        let reports = || reports().map(|(_, report)| report);
        let total_of = |report: &Report| report.rates(report.total);
        Summary {
            elapsed_ms: reports().map(|report| report.elapsed_ms).max().unwrap_or(0),
            total,
            peers: peers.iter().map(|(name, report)| (name.clone(), report.clone().map(total_of))).collect(),
            keys: rank(reports(), |report| &report.keys, limit),
            tokens: rank(reports(), |report| &report.tokens, limit),
            clients: rank(reports(), |report| &report.clients, limit),
            largest: largest.into_rows(),
            is_largest_complete: reports().all(|report| report.is_largest_complete),
            slow,
        }
    }
}

fn rank<'a, T: Ord + Clone + 'a>(
    reports: impl Iterator<Item = &'a Report>,
    rows_of: fn(&Report) -> &[(T, Traffic)],
    limit: usize,
) -> Vec<(T, Rates)> {
    let mut sums = BTreeMap::<T, Rates>::new();
    for report in reports {
        for (subject, traffic) in rows_of(report) {
            sums.entry(subject.clone()).or_default().add(report.rates(*traffic));
        }
    }
    busiest(sums.into_iter().collect(), limit, |(_, rates)| (rates.requests, rates.bytes))
}

impl Report {
    /// The report of both spans, given that of the same peer's next one.
    pub(crate) fn followed_by(self, next: Report) -> Report {
        Report {
            elapsed_ms: self.elapsed_ms.saturating_add(next.elapsed_ms),
            total: self.total.plus(next.total),
            keys: add_rows(self.keys, next.keys),
            tokens: add_rows(self.tokens, next.tokens),
            clients: add_rows(self.clients, next.clients),
            ..next
        }
    }

    fn rates(&self, traffic: Traffic) -> Rates {
        let per_second = |amount: u64| amount as f64 * 1_000.0 / self.elapsed_ms.max(1) as f64;
        Rates { requests: per_second(traffic.requests), bytes: per_second(traffic.bytes) }
    }
}

fn add_rows<T: Ord>(earlier: Vec<(T, Traffic)>, later: Vec<(T, Traffic)>) -> Vec<(T, Traffic)> {
    let mut sums = BTreeMap::from_iter(earlier);
    for (subject, traffic) in later {
        sums.entry(subject).and_modify(|sum| *sum = sum.plus(traffic)).or_insert(traffic);
    }
    // The spare rows let a key that is steadily busy catch up with earlier bursts.
    busiest(sums.into_iter().collect(), 4 * ROWS_MAX, |(_, sum)| (sum.requests as f64, sum.bytes as f64))
}

impl Traffic {
    fn plus(self, other: Traffic) -> Traffic {
        Traffic { requests: self.requests.saturating_add(other.requests), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

impl Rates {
    fn add(&mut self, other: Rates) {
        self.requests += other.requests;
        self.bytes += other.bytes;
    }
}

impl Counters {
    /// The mean duration of the log writes since an earlier reading, in milliseconds. `None` if there was none.
    pub(crate) fn sync_ms_since(&self, earlier: &Counters) -> Option<f64> {
        let syncs = self.syncs.checked_sub(earlier.syncs).filter(|syncs| *syncs > 0)?;
        Some(self.sync_microseconds.checked_sub(earlier.sync_microseconds)? as f64 / 1_000.0 / syncs as f64)
    }

    /// A quantile of the latencies since an earlier reading, in milliseconds, interpolated within its bucket. `None` if there was no
    /// request.
    pub(crate) fn latency_ms_since(&self, earlier: &Counters, quantile: f64) -> Option<f64> {
        let buckets = self.latency.iter().zip(&earlier.latency);
        let counts: Vec<u64> = buckets.map(|((_, count), (_, before))| count.checked_sub(*before)).collect::<Option<_>>()?;
        let mut rank = Some(quantile * counts.iter().map(|count| *count as f64).sum::<f64>()).filter(|rank| *rank > 0.0)?;

        let mut lower = 0.0;
        for ((bound, _), count) in self.latency.iter().zip(counts) {
            let Some(upper) = bound.map(|microseconds| microseconds as f64 / 1_000.0) else { break };
            if rank <= count as f64 {
                return Some(lower + (upper - lower) * rank / count as f64);
            }
            rank -= count as f64;
            lower = upper;
        }
        Some(lower)
    }
}
