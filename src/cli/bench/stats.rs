//! Benchmark statistics and reports.

use super::transport::Outcome;
use crate::message::FailureKind;
use hdrhistogram::Histogram;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bound of the latency histogram, which starts at 1 ns and keeps three significant digits.
const LATENCY_NS_MAX: u64 = 120_000_000_000;

/// Counts and latencies of one kind of operation.
pub(super) struct OperationStats {
    latency_ns: Histogram<u64>,
    missing: u64,
    /// Operations slower than [`SLOW`].
    slow: u64,
}

/// The latency at which a user may notice a delay.
const SLOW: Duration = Duration::from_millis(100);

/// The statistics of one run.
pub(super) struct Stats {
    pub(super) puts: OperationStats,
    pub(super) gets: OperationStats,
    failed: BTreeMap<String, u64>,
    /// Errors of connections that ended early.
    pub(super) connection_errors: Vec<String>,
}

impl OperationStats {
    fn new() -> OperationStats {
        // Cannot fail with these constant bounds.
        let latency_ns = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("the bounds are well-formed");
        OperationStats { latency_ns, missing: 0, slow: 0 }
    }

    pub(super) fn count(&self) -> u64 {
        self.latency_ns.len()
    }

    fn ms(&self, quantile: f64) -> f64 {
        self.latency_ns.value_at_quantile(quantile) as f64 / 1e6
    }

    fn json(&self, seconds: f64) -> serde_json::Value {
        json!({
            "operations": self.count(),
            "per_second": (self.count() as f64 / seconds).round(),
            "missing": self.missing,
            "over_100_ms": self.slow,
            "p50_ms": self.ms(0.5),
            "p99_ms": self.ms(0.99),
            "p999_ms": self.ms(0.999),
            "max_ms": self.latency_ns.max() as f64 / 1e6,
            "mean_ms": self.latency_ns.mean() / 1e6,
        })
    }

    fn line(&self, name: &str, seconds: f64) -> String {
        let missing = if self.missing > 0 { format!(", {} not found", self.missing) } else { String::new() };
        let slow = if self.slow > 0 { format!(", {} over 100 ms", self.slow) } else { String::new() };
        format!(
            "{name}: {:>9.0}/s   p50 {:.3} ms   p99 {:.3} ms   p99.9 {:.3} ms   max {:.1} ms   ({} operations{missing}{slow})",
            self.count() as f64 / seconds,
            self.ms(0.5),
            self.ms(0.99),
            self.ms(0.999),
            self.latency_ns.max() as f64 / 1e6,
            self.count(),
        )
    }
}

impl Stats {
    pub(super) fn new() -> Stats {
        Stats { puts: OperationStats::new(), gets: OperationStats::new(), failed: BTreeMap::new(), connection_errors: Vec::new() }
    }

    /// Records one operation. Failures are excluded from the latency histogram.
    pub(super) fn add(&mut self, is_put: bool, outcome: Outcome, latency: Duration) {
        let kind = if is_put { &mut self.puts } else { &mut self.gets };
        match outcome {
            Outcome::Failed(reason) => {
                let reason = reason.map_or("error".to_string(), |kind: FailureKind| format!("{kind:?}"));
                *self.failed.entry(reason).or_default() += 1;
                return;
            }
            Outcome::NotRun => return,
            Outcome::Missing => kind.missing += 1,
            Outcome::Done => {}
        }

        let ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).clamp(1, LATENCY_NS_MAX);
        kind.slow += u64::from(latency > SLOW);
        kind.latency_ns.saturating_record(ns);
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed.values().sum()
    }

    pub(super) fn json(&self, seconds: f64) -> serde_json::Value {
        let total = self.puts.count() + self.gets.count();
        json!({
            "seconds": seconds,
            "operations": total,
            "per_second": (total as f64 / seconds).round(),
            "put": (self.puts.count() > 0).then(|| self.puts.json(seconds)),
            "get": (self.gets.count() > 0).then(|| self.gets.json(seconds)),
            "failed": self.failed,
            "lost": self.connection_errors,
        })
    }

    pub(super) fn text(&self, seconds: f64) -> String {
        let mut lines = Vec::new();
        let kinds = [("put", &self.puts), ("get", &self.gets)];
        lines.extend(kinds.iter().filter(|(_, kind)| kind.count() > 0).map(|(name, kind)| kind.line(name, seconds)));
        if lines.len() != 1 {
            lines.push(format!("all: {:>9.0}/s", (self.puts.count() + self.gets.count()) as f64 / seconds));
        }

        lines.extend(self.failed.iter().map(|(reason, count)| format!("failed: {count} ({reason})")));
        lines.extend(self.connection_errors.iter().take(5).map(|reason| format!("connection lost: {reason}")));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_counted_by_kind_and_excluded_from_latencies() {
        let mut stats = Stats::new();
        (1..=100).for_each(|ms| stats.add(true, Outcome::Done, Duration::from_millis(ms)));
        stats.add(true, Outcome::Failed(Some(FailureKind::Overloaded)), Duration::from_secs(100));
        stats.add(false, Outcome::Missing, Duration::from_millis(1));
        let json = stats.json(10.0);
        assert_eq!((json["put"]["per_second"].as_f64(), json["failed"]["Overloaded"].as_u64()), (Some(10.0), Some(1)));
        assert_eq!(json["get"]["missing"], 1);
        let p50 = json["put"]["p50_ms"].as_f64().unwrap();
        assert!((49.9..50.2).contains(&p50), "{p50}");
        assert_eq!(stats.failed(), 1);
    }
}
