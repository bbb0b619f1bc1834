//! Request metrics by kind, frontend and outcome, and the slow request log.

use crate::message::{Expire, Get, List, OperationId, Put, Remove, Reply, Request, Update, Why};
use crate::peer::Origin;
use crate::ring::MemberId;
use bytes::Bytes;
use prometheus_client::encoding::{EncodeLabelSet, MetricEncoder};
use prometheus_client::metrics::histogram::Histogram;
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use std::time::{Duration, Instant};
use std::{fmt, ptr};

/// Labels of the latency histograms: request kind and frontend.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(super) struct Labels {
    kind: &'static str,
    door: &'static str,
}

impl Labels {
    /// Equality, with a pointer comparison as the fast path.
    fn is(&self, other: Labels) -> bool {
        (ptr::eq(self.kind, other.kind) && ptr::eq(self.door, other.door)) || *self == other
    }
}

/// Labels of the request counter, which add the outcome.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(super) struct Ended {
    kind: &'static str,
    door: &'static str,
    outcome: &'static str,
}

/// Metrics of the completed requests of one kind and frontend.
pub(super) struct Series {
    pub labels: Labels,
    /// Time from when the peer handles a request until its response is sent.
    pub latency: Durations,
    /// Time until the quorum is reached. The rest of the latency is the wait for local durability.
    pub quorum: Durations,
    /// Request counts, indexed like [`OUTCOMES`].
    requests: [u64; OUTCOMES.len()],
}

/// A single-threaded latency histogram. Those of `prometheus_client` take a lock per observation.
#[derive(Clone, Default, Debug)]
pub(super) struct Durations {
    /// One count per entry of `BUCKETS`, then an overflow bucket.
    counts: [u64; BUCKETS.len() + 1],
    /// The sum. 64 bits would overflow within a year at a thousand concurrent requests.
    nanoseconds: u128,
}

/// Tracks in-flight requests and the metrics of completed ones.
pub(in crate::server) struct Timing {
    /// Requests that reached the slow threshold.
    pub slow: u64,
    /// Reads that returned siblings.
    pub siblings: u64,
    /// Siblings that last-writer-wins has hidden.
    pub hidden: u64,
    /// One per label combination seen so far; a few dozen at most.
    pub(super) series: Vec<Series>,
    /// In-flight requests, keyed by slot rather than by client-chosen IDs.
    under_way: SlotMap<DefaultKey, Begun>,
    started: Instant,
    /// The cached clock reading. Times here are nanoseconds since `started`, which are cheap to subtract.
    now: u64,
    /// Threshold for the slow request log.
    slow_bound: Duration,
    told: Told,
}

/// An in-flight request.
struct Begun {
    /// The client and its own request ID.
    from: Origin,
    /// Index into `Timing::series`.
    series: usize,
    key: Bytes,
    id: RequestId,
    at: u64,
    /// When the response became ready, if it was then held for durability.
    answered: Option<u64>,
}

/// A cluster-wide unique request ID: the receiving peer and its operation ID. Other peers log the request's messages under the same
/// ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server) struct RequestId {
    pub member: MemberId,
    pub operation: OperationId,
}

/// Rate limiter for the slow request log.
struct Told {
    since: Instant,
    count: u32,
}

/// Upper bounds of the histogram buckets, in seconds, from an in-memory request to beyond the default timeout.
const BUCKETS: [f64; 16] =
    [0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// `BUCKETS` in nanoseconds.
const BUCKETS_NS: [u64; BUCKETS.len()] = {
    let (mut ends, mut at) = ([0; BUCKETS.len()], 0);
    while at < ends.len() {
        ends[at] = (BUCKETS[at] * 1e9) as u64;
        at += 1;
    }
    ends
};

/// Values of the `outcome` label.
const OUTCOMES: [&str; 13] = [
    "done",
    "siblings",
    "missing",
    "bad_request",
    "too_large",
    "bad_context",
    "too_many_siblings",
    "unavailable",
    "unknown",
    "overloaded",
    "not_formed",
    "storage",
    "out_of_memory",
];

/// Maximum slow requests logged per second. The rest are only counted.
const TOLD_PER_SECOND: u32 = 10;
/// Keys are truncated to this length in logs.
const KEY_BYTES_TOLD: usize = 64;

/// A histogram of seconds.
pub(in crate::server) fn histogram() -> Histogram {
    Histogram::new(BUCKETS)
}

impl Series {
    /// The non-zero request counts, by outcome.
    pub(super) fn ended(&self) -> impl Iterator<Item = (Ended, u64)> {
        let Labels { kind, door } = self.labels;
        let by_outcome = OUTCOMES.iter().zip(self.requests).filter(|(_, count)| *count > 0);
        by_outcome.map(move |(outcome, count)| (Ended { kind, door, outcome }, count))
    }
}

impl Durations {
    fn note(&mut self, took: u64) {
        self.counts[BUCKETS_NS.iter().take_while(|end| **end < took).count()] += 1;
        self.nanoseconds += u128::from(took);
    }

    /// Encodes the histogram in seconds.
    pub(super) fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let ends = BUCKETS.into_iter().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = ends.zip(self.counts).collect();
        encoder.encode_histogram::<[(&str, &str); 0]>(self.nanoseconds as f64 / 1e9, self.counts.iter().sum(), &buckets, None)
    }
}

impl Timing {
    pub(in crate::server) fn new(slow_bound: Duration) -> Timing {
        Timing {
            slow: 0,
            siblings: 0,
            hidden: 0,
            series: Vec::new(),
            under_way: SlotMap::new(),
            started: Instant::now(),
            now: 0,
            slow_bound,
            told: Told { since: Instant::now(), count: 0 },
        }
    }

    /// Refreshes the cached time, which all events use until the next call.
    pub(in crate::server) fn look(&mut self) {
        self.now = self.started.elapsed().as_nanos() as u64;
    }

    /// Starts tracking a request. Returns a unique origin to which the peer addresses its response.
    pub(in crate::server) fn begin(&mut self, from: Origin, door: &'static str, request: &Request, id: RequestId) -> Origin {
        let (kind, key) = kind_and_key(request);
        tracing::debug!(request = %id, door, kind, key = %shown(&key), "request started");
        let series = self.series_of(Labels { kind, door });
        let begun = Begun { from, series, key, id, at: self.now, answered: None };
        Origin { request: self.under_way.insert(begun).data().as_ffi(), ..from }
    }

    /// Records that the response is ready but may have to wait for local durability.
    pub(in crate::server) fn answered(&mut self, origin: Origin) {
        if let Some(begun) = self.under_way.get_mut(place_of(origin.request)) {
            begun.answered = Some(self.now);
        }
    }

    /// Records a completed request. Returns the client's own origin, or `None` if it has disconnected.
    pub(in crate::server) fn end(&mut self, origin: Origin, reply: &Reply) -> Option<Origin> {
        let Begun { from, series, key, id, at, answered } = self.under_way.remove(place_of(origin.request))?;
        let outcome = outcome(reply);
        if let Reply::Found(found) = reply {
            self.siblings += u64::from(!found.conflicts.is_empty());
            self.hidden += u64::from(found.hidden);
        }
        // A response that was never held spent no time waiting for local durability.
        let took = self.now - at;
        let quorum = answered.map_or(took, |answered| answered - at);
        let series = &mut self.series[series];
        series.latency.note(took);
        series.quorum.note(quorum);
        series.requests[outcome] += 1;
        if Duration::from_nanos(took) >= self.slow_bound {
            self.slow += 1;
            let (Labels { kind, door }, outcome) = (series.labels, OUTCOMES[outcome]);
            if self.told.may_tell() {
                let (took_ms, quorum_ms) = (took / 1_000_000, quorum / 1_000_000);
                tracing::warn!(request = %id, door, kind, key = %shown(&key), outcome, took_ms, quorum_ms, "slow request");
            }
        }
        Some(from)
    }

    fn series_of(&mut self, labels: Labels) -> usize {
        let known = self.series.iter().position(|series| series.labels.is(labels));
        known.unwrap_or_else(|| {
            self.series.push(Series {
                labels,
                latency: Durations::default(),
                quorum: Durations::default(),
                requests: Default::default(),
            });
            self.series.len() - 1
        })
    }

    /// Drops the in-flight requests of a disconnected client.
    pub(in crate::server) fn forget(&mut self, client: u64) {
        self.under_way.retain(|_, begun| begun.from.client != client);
    }
}

/// Converts a request or client ID to its slot map key.
pub(in crate::server) fn place_of(number: u64) -> DefaultKey {
    KeyData::from_ffi(number).into()
}

impl Told {
    fn may_tell(&mut self) -> bool {
        if self.since.elapsed() >= Duration::from_secs(1) {
            *self = Told { since: Instant::now(), count: 0 };
        }
        self.count += 1;
        self.count <= TOLD_PER_SECOND
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}-{:x}", self.member, self.operation.0)
    }
}

fn kind_and_key(request: &Request) -> (&'static str, Bytes) {
    match request {
        Request::Put(Put { key, .. }) => ("put", key.clone()),
        Request::Remove(Remove { key, .. }) => ("remove", key.clone()),
        Request::Update(Update { key, .. }) => ("update", key.clone()),
        Request::Expire(Expire { key, .. }) => ("expire", key.clone()),
        Request::Get(Get { key, .. }) => ("get", key.clone()),
        Request::List(List { prefix, .. }) => ("list", prefix.clone()),
        Request::Why(Why { key, .. }) => ("why", key.clone()),
        Request::Ring | Request::Status | Request::Describe | Request::Form(_) => ("other", Bytes::new()),
    }
}

/// The response's index in [`OUTCOMES`].
fn outcome(reply: &Reply) -> usize {
    match reply {
        Reply::Found(found) if !found.conflicts.is_empty() => 1,
        Reply::Missing(_) => 2,
        Reply::Failed(failure) => 2 + failure.kind as usize,
        _ => 0,
    }
}

/// A truncated, escaped key for logs.
fn shown(key: &[u8]) -> impl fmt::Display + '_ {
    key[..key.len().min(KEY_BYTES_TOLD)].escape_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Failure, FailureKind};

    #[test]
    fn the_latency_sum_outlasts_64_bits() {
        let mut durations = Durations { nanoseconds: u64::MAX.into(), ..Durations::default() };
        durations.note(1);
        assert_eq!(durations.nanoseconds, 1 << 64);
    }

    #[test]
    fn each_failure_kind_has_its_own_outcome_label() {
        let mut timing = Timing::new(Duration::MAX);
        let id = RequestId { member: MemberId(1), operation: OperationId(1) };
        for kind in (1..).map_while(|number| FailureKind::try_from(number).ok()) {
            let origin = timing.begin(Origin { client: 1, request: 7 }, "native", &Request::Status, id);
            timing.end(origin, &Reply::Failed(Failure { kind, message: String::new(), retry_after_ms: 0 }));
            let name = format!("{kind:?}").to_lowercase();
            assert!(timing.series[0].ended().any(|(ended, count)| ended.outcome.replace('_', "") == name && count == 1), "{name}");
        }
        assert_eq!(timing.series[0].ended().count(), OUTCOMES.len() - 3);
    }

    #[test]
    fn a_late_response_is_dropped_after_its_slot_is_reused() {
        let mut timing = Timing::new(Duration::MAX);
        let id = RequestId { member: MemberId(1), operation: OperationId(1) };
        let mut begin = |client| timing.begin(Origin { client, request: 7 }, "native", &Request::Status, id);
        let (gone, next) = (begin(1), begin(2));
        timing.forget(1);
        let third = timing.begin(Origin { client: 3, request: 7 }, "native", &Request::Status, id);
        assert_eq!(timing.end(gone, &Reply::Formed), None);
        let answered = [next, third].map(|name| timing.end(name, &Reply::Formed));
        assert_eq!(answered, [2, 3].map(|client| Some(Origin { client, request: 7 })));
        assert_eq!(timing.end(next, &Reply::Formed), None, "it has been answered");
    }
}
