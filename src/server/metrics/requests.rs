//! Request metrics by kind, frontend and outcome, and the log of those that are slow.
//!
//! These are the coordinator's requests. A client's command may take several, and `server::monitor` times it as a whole.

use crate::base::prefetch::prefetch;
use crate::base::redacted::Redacted;
use crate::message::journal_key::JournalKey;
use crate::message::lock::LockedCall;
use crate::message::operation::{OperationError, Outcome};
use crate::message::update::UpdateReply;
use crate::message::values::BriefReply;
use crate::message::{
    Change, DatabaseId, Failure, Found, OperationId, PlainWrite, Reply, Request, TransactionRequest, TransactionResult, Why,
    key_name,
};
use crate::peer::{Call, Origin, Response};
use crate::ring::MemberId;
use bytes::Bytes;
use prometheus_client::encoding::{EncodeLabelSet, MetricEncoder};
use prometheus_client::metrics::histogram::Histogram;
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};
use std::{fmt, ptr};

/// Labels of the latency histograms: request kind and frontend.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(super) struct Labels {
    kind: &'static str,
    /// The frontend. The field's name is the published label.
    door: &'static str,
}

impl Labels {
    /// Equality, with a pointer comparison as the fast path.
    fn matches(&self, other: Labels) -> bool {
        (ptr::eq(self.kind, other.kind) && ptr::eq(self.door, other.door)) || *self == other
    }
}

/// Labels of the request counter, which add the outcome.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(super) struct OutcomeLabels {
    kind: &'static str,
    /// The frontend. The field's name is the published label.
    door: &'static str,
    outcome: &'static str,
}

/// Metrics of the completed requests of one kind and frontend.
#[derive(Clone)]
pub(super) struct Series {
    pub labels: Labels,
    /// Time from when the peer handles a request until its response is sent.
    pub latency: LatencyHistogram,
    /// Time until the quorum is reached. The rest of the latency is the wait for local durability.
    pub quorum: LatencyHistogram,
    /// Request counts, indexed like [`OUTCOMES`].
    requests: [u64; OUTCOMES.len()],
}

/// A single-threaded latency histogram. Those of `prometheus_client` take a lock per observation.
#[derive(Clone, Default, Debug)]
pub(super) struct LatencyHistogram {
    /// One count per entry of `BUCKETS`, then an overflow bucket.
    counts: [u64; BUCKETS.len() + 1],
    /// The sum. 64 bits would overflow within a year at a thousand concurrent requests.
    nanoseconds: u128,
}

/// Tracks in-flight requests and the metrics of completed ones.
pub(in crate::server) struct RequestMetrics {
    /// Requests that reached the slow threshold.
    pub slow: u64,
    /// Reads that returned siblings.
    pub siblings: u64,
    /// Siblings that last-writer-wins has hidden.
    pub hidden: u64,
    /// A series per label combination seen so far; a few dozen at most.
    series: Vec<Series>,
    /// In-flight requests, keyed by slot rather than by client-chosen IDs.
    in_flight: SlotMap<DefaultKey, InFlight>,
    me: MemberId,
    started: Instant,
    /// The cached clock reading. Times here are nanoseconds since `started`, which are cheap to subtract.
    now: u64,
    /// Threshold for the slow request log.
    pub slow_threshold: Duration,
    log_limiter: LogLimiter,
}

/// An in-flight request.
struct InFlight {
    /// The client and its own request ID.
    from: Origin,
    /// Index into `RequestMetrics::series`.
    series: u32,
    key: Bytes,
    operation: OperationId,
    started_ns: u64,
    /// When the response became ready, if it was then held for durability.
    ready_ns: Option<NonZeroU64>,
}

/// A cluster-wide unique request ID: the receiving peer and its operation ID. Other peers log the request's messages under the same
/// ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server) struct RequestId {
    pub member: MemberId,
    pub operation: OperationId,
}

/// A request that is about to end.
pub(in crate::server) struct Ending {
    pub kind: &'static str,
    /// `None` for a scan.
    pub key: Option<Bytes>,
    pub elapsed: Duration,
}

/// Rate limiter for the log lines about slow requests.
#[derive(Default, Debug)]
pub(in crate::server) struct LogLimiter {
    since: Option<Instant>,
    count: u32,
}

/// Upper bounds of the histogram buckets, in seconds, from an in-memory request to beyond the default timeout.
const BUCKETS: [f64; 16] =
    [0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// `BUCKETS` in nanoseconds.
const BUCKETS_NS: [u64; BUCKETS.len()] = {
    let mut bounds = [0; BUCKETS.len()];
    let mut index = 0;
    while index < bounds.len() {
        bounds[index] = (BUCKETS[index] * 1e9) as u64;
        index += 1;
    }
    bounds
};

/// Values of the `kind` label.
const KINDS: [&str; 9] = ["put", "remove", "update", "expire", "get", "list", "why", "transaction", "other"];

/// Values of the `outcome` label.
const OUTCOMES: [&str; 14] = [
    "done",
    "siblings",
    "missing",
    "condition_failed",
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
const SLOW_LOGS_PER_SECOND: u32 = 10;

/// A histogram of seconds.
pub(in crate::server) fn histogram() -> Histogram {
    Histogram::new(BUCKETS)
}

impl Series {
    fn new(labels: Labels) -> Series {
        Series { labels, latency: LatencyHistogram::default(), quorum: LatencyHistogram::default(), requests: Default::default() }
    }

    /// The request counts, by outcome.
    pub(super) fn outcome_counts(&self) -> impl Iterator<Item = (OutcomeLabels, u64)> {
        let Labels { kind, door } = self.labels;
        let by_outcome = OUTCOMES.iter().zip(self.requests);
        by_outcome.map(move |(outcome, count)| (OutcomeLabels { kind, door, outcome }, count))
    }
}

impl LatencyHistogram {
    pub(super) fn observe(&mut self, elapsed: u64) {
        self.observe_many(elapsed, 1);
    }

    fn observe_many(&mut self, elapsed: u64, count: u64) {
        self.counts[BUCKETS_NS.iter().take_while(|end| **end < elapsed).count()] += count;
        self.nanoseconds += u128::from(elapsed) * u128::from(count);
    }

    /// Encodes the histogram in seconds.
    pub(super) fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let bounds = BUCKETS.into_iter().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(self.counts).collect();
        encoder.encode_histogram::<[(&str, &str); 0]>(self.nanoseconds as f64 / 1e9, self.counts.iter().sum(), &buckets, None)
    }
}

impl RequestMetrics {
    pub(in crate::server) fn new(me: MemberId, slow_threshold: Duration) -> RequestMetrics {
        RequestMetrics {
            me,
            slow: 0,
            siblings: 0,
            hidden: 0,
            series: Vec::new(),
            in_flight: SlotMap::new(),
            started: Instant::now(),
            now: 0,
            slow_threshold,
            log_limiter: LogLimiter::default(),
        }
    }

    /// A series for each kind of request at each of `frontends`. Unused ones are added only here, which keeps the search short that
    /// every request makes.
    pub(super) fn all_series(&self, frontends: impl Iterator<Item = &'static str>) -> Vec<Series> {
        let labels = frontends.flat_map(|door| KINDS.map(|kind| Labels { kind, door }));
        let unused = labels.filter(|labels| self.series.iter().all(|series| series.labels != *labels));
        self.series.iter().cloned().chain(unused.map(Series::new)).collect()
    }

    /// The latencies of all reads, writes and transactions: each bucket's upper bound in seconds, and its count. Diagnostics are left out, since
    /// the console itself causes most of them.
    pub(in crate::server) fn data_latency(&self) -> Vec<(f64, u64)> {
        let series = || self.series.iter().filter(|series| !matches!(series.labels.kind, "why" | "other"));
        let bounds = BUCKETS.into_iter().chain([f64::INFINITY]).enumerate();
        bounds.map(|(bucket, bound)| (bound, series().map(|series| series.latency.counts[bucket]).sum())).collect()
    }

    /// Refreshes the cached time, which all events use until the next call.
    pub(in crate::server) fn refresh_clock(&mut self) {
        self.now = self.started.elapsed().as_nanos() as u64;
    }

    /// Starts tracking a call. Returns a unique origin to which the peer addresses its response.
    pub(in crate::server) fn begin(&mut self, from: Origin, frontend: &'static str, call: &Call, operation: OperationId) -> Origin {
        let (kind, key) = match call {
            _ if !is_tracked(from) => return from,
            Call::Request(request) => kind_and_key(request),
            Call::Transaction(transaction) => ("transaction", first_key(transaction)),
            Call::Locked(call) => match &**call {
                LockedCall::Run(request) => kind_and_key(request),
                LockedCall::Transact(transaction, _) => ("transaction", first_key(transaction)),
                LockedCall::Acquire(_) => ("other", Bytes::new()),
            },
            Call::Reads(keys) => ("get", keys.first().cloned().unwrap_or_default()),
            Call::Updates(call) => {
                call.updates.first().map_or(("other", Bytes::new()), |first| (first.operation.request_kind(), first.key.clone()))
            }
            // The time that a request for changes waits is no latency.
            Call::Admin(_) | Call::Channels(_) | Call::Changes(_) => return from,
        };

        let id = RequestId { member: self.me, operation };
        if !matches!(call, Call::Locked(call) if call.request().is_none()) {
            tracing::debug!(request = %id, door = frontend, kind, db = database_of(&key), key = %display_key(&key), "request started");
        }

        let series = self.series_index(Labels { kind, door: frontend }) as u32;
        let tracked = InFlight { from, series, key, operation, started_ns: self.now, ready_ns: None };
        Origin { request: self.in_flight.insert(tracked).data().as_ffi(), ..from }
    }

    /// Loads the entries of requests that are about to end. They have left the CPU cache, and here their misses overlap.
    #[inline]
    pub(in crate::server) fn prefetch(&self, origins: impl Iterator<Item = Origin>) {
        for tracked in origins.filter_map(|origin| self.in_flight.get(slot_key(origin.request))) {
            prefetch(&tracked.key);
        }
    }

    /// The client's own origin for one that [`RequestMetrics::begin`] has returned, unless it has disconnected.
    pub(in crate::server) fn client_origin(&self, origin: Origin) -> Option<Origin> {
        self.in_flight.get(slot_key(origin.request)).map(|tracked| tracked.from)
    }

    #[inline]
    pub(in crate::server) fn is_due_for_slow_log(&self, origin: Origin) -> bool {
        let tracked = self.in_flight.get(slot_key(origin.request));
        tracked.is_some_and(|tracked| Duration::from_nanos(self.now - tracked.started_ns) >= self.slow_threshold)
    }

    /// `None` for a request that concerns no keys.
    pub(in crate::server) fn describe(&self, origin: Origin) -> Option<Ending> {
        self.ending(self.in_flight.get(slot_key(origin.request))?)
    }

    fn ending(&self, tracked: &InFlight) -> Option<Ending> {
        let kind = Some(self.series[tracked.series as usize].labels.kind).filter(|kind| *kind != "other")?;
        let key = (kind != "list").then(|| tracked.key.clone());
        Some(Ending { kind, key, elapsed: Duration::from_nanos(self.now - tracked.started_ns) })
    }

    /// Records that the response is ready but may have to wait for local durability.
    pub(in crate::server) fn mark_ready(&mut self, origin: Origin) {
        if is_tracked(origin)
            && let Some(tracked) = self.in_flight.get_mut(slot_key(origin.request))
        {
            tracked.ready_ns = NonZeroU64::new(self.now);
        }
    }

    /// Records a completed request. Returns the client's own origin, or `None` if it has disconnected.
    pub(in crate::server) fn end(&mut self, origin: Origin, response: &Response) -> Option<Origin> {
        match response {
            Response::Request(reply) if is_tracked(origin) => {
                let from = self.finish(origin, [outcome(reply)])?;
                match reply {
                    Reply::Found(found) => self.count_siblings(found),
                    Reply::Members(found) => self.count_siblings(&found.sample),
                    _ => {}
                }
                Some(from)
            }
            Response::Transaction(reply) if is_tracked(origin) => {
                let from = self.finish(origin, [transaction_outcome(reply)])?;
                let results = reply.iter().flat_map(|outcome| &outcome.results);
                for found in results.filter_map(|result| result.previous.as_ref()) {
                    self.count_siblings(found);
                }
                Some(from)
            }
            Response::Values(replies) => {
                let from = self.finish(origin, replies.iter().filter_map(brief_outcome))?;
                for reply in replies {
                    if let BriefReply::Other(other) = reply
                        && let Reply::Found(found) = &**other
                    {
                        self.count_siblings(found);
                    }
                }
                Some(from)
            }
            Response::Updates(replies) => {
                // An update that needs a lock is counted when it is sent again.
                let ended = replies.iter().filter(|reply| !matches!(reply.result, Err(OperationError::NeedsTransaction)));
                let from = self.finish(origin, ended.map(update_outcome))?;
                self.hidden += replies.iter().map(|reply| u64::from(reply.hidden)).sum::<u64>();
                Some(from)
            }
            Response::Locked { .. } if is_tracked(origin) => {
                self.in_flight.remove(slot_key(origin.request)).map(|tracked| tracked.from)
            }
            _ => Some(origin),
        }
    }

    fn count_siblings(&mut self, found: &Found) {
        self.siblings += u64::from(!found.conflicts.is_empty());
        self.hidden += u64::from(found.hidden);
    }

    /// The requests of one call end together. The log names the first one's key, and the worst outcome.
    #[inline]
    fn finish(&mut self, origin: Origin, outcomes: impl IntoIterator<Item = usize>) -> Option<Origin> {
        let InFlight { from, series, key, operation, started_ns, ready_ns } = self.in_flight.remove(slot_key(origin.request))?;
        // A response that was never held spent no time waiting for local durability.
        let elapsed = self.now - started_ns;
        let quorum = ready_ns.map_or(elapsed, |ready_ns| ready_ns.get() - started_ns);

        let series = &mut self.series[series as usize];
        let mut count = 0;
        let mut worst = 0;
        for outcome in outcomes {
            series.requests[outcome] += 1;
            count += 1;
            worst = worst.max(outcome);
        }
        series.latency.observe_many(elapsed, count);
        series.quorum.observe_many(quorum, count);

        if Duration::from_nanos(elapsed) >= self.slow_threshold {
            self.slow += count;
            let Labels { kind, door: frontend } = series.labels;
            let outcome = OUTCOMES[worst];
            if self.log_limiter.allow() {
                let id = RequestId { member: self.me, operation };
                let took_ms = elapsed / 1_000_000;
                let quorum_ms = quorum / 1_000_000;
                tracing::warn!(
                    request = %id, door = frontend, kind, db = database_of(&key), key = %display_key(&key), outcome, took_ms,
                    quorum_ms, batch = (count > 1).then_some(count),
                    "slow request"
                );
            }
        }
        Some(from)
    }

    fn series_index(&mut self, labels: Labels) -> usize {
        let known = self.series.iter().position(|series| series.labels.matches(labels));
        known.unwrap_or_else(|| {
            debug_assert!(KINDS.contains(&labels.kind), "{} is missing from KINDS", labels.kind);
            self.series.push(Series::new(labels));
            self.series.len() - 1
        })
    }

    /// The ID that each in-flight request of a client has in the peer, by the client's own ID for it.
    pub(in crate::server) fn calls_of(&self, client: u64) -> BTreeMap<u64, u64> {
        let of_client = self.in_flight.iter().filter(|(_, tracked)| tracked.from.client == client);
        of_client.map(|(key, tracked)| (tracked.from.request, key.data().as_ffi())).collect()
    }

    /// Drops the in-flight requests of a disconnected client, and returns those on keys.
    pub(in crate::server) fn remove_client(&mut self, client: u64) -> Vec<Ending> {
        let of_client = self.in_flight.values().filter(|tracked| tracked.from.client == client);
        let ended = of_client.filter_map(|tracked| self.ending(tracked)).collect();
        self.in_flight.retain(|_, tracked| tracked.from.client != client);
        ended
    }

    pub(in crate::server) fn remove_all_clients(&mut self) {
        self.in_flight.clear();
    }
}

/// The object layer's calls are not client requests. They keep their own origin.
fn is_tracked(origin: Origin) -> bool {
    origin.client != Origin::OBJECTS_CLIENT
}

/// Converts a request or client ID to its slot map key.
pub(in crate::server) fn slot_key(number: u64) -> DefaultKey {
    KeyData::from_ffi(number).into()
}

impl LogLimiter {
    pub(in crate::server) fn allow(&mut self) -> bool {
        if self.since.is_none_or(|since| since.elapsed() >= Duration::from_secs(1)) {
            *self = LogLimiter { since: Some(Instant::now()), count: 0 };
        }
        self.count += 1;
        self.count <= SLOW_LOGS_PER_SECOND
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}-{:x}", self.member, self.operation.0)
    }
}

fn kind_and_key(request: &Request) -> (&'static str, Bytes) {
    match request {
        Request::Write(PlainWrite { key, change, .. }) => match change {
            Change::Put(_) => ("put", key.clone()),
            Change::Delete { .. } => ("remove", key.clone()),
            Change::Expire => ("expire", key.clone()),
            _ => ("update", key.clone()),
        },
        Request::Read(read) => ("get", read.key.clone()),
        Request::Scan { list, .. } => ("list", list.prefix.clone()),
        Request::Query(query) => ("list", query.search.prefix.clone()),
        Request::Why(Why { key, .. }) => ("why", key.clone()),
        Request::Ring | Request::Status | Request::Describe | Request::Form(_) => ("other", Bytes::new()),
    }
}

/// The response's index in [`OUTCOMES`].
fn outcome(reply: &Reply) -> usize {
    match reply {
        Reply::Found(found) if !found.conflicts.is_empty() => 1,
        Reply::Missing(_) => 2,
        Reply::Failed(failure) => failure_outcome(failure),
        _ => 0,
    }
}

/// A read that was left out counts when it is repeated.
fn brief_outcome(reply: &BriefReply) -> Option<usize> {
    match reply {
        BriefReply::Bytes(_) => Some(0),
        BriefReply::Missing => Some(2),
        BriefReply::Other(reply) => Some(outcome(reply)),
        BriefReply::Large { .. } => None,
    }
}

fn update_outcome(reply: &UpdateReply) -> usize {
    match &reply.result {
        Ok(Outcome::Flag(false)) => 2,
        Err(OperationError::Failed(failure)) => failure_outcome(failure),
        _ => 0,
    }
}

fn transaction_outcome(reply: &TransactionResult) -> usize {
    match reply {
        Ok(outcome) if outcome.succeeded() => 0,
        Ok(_) => 3,
        Err(failure) => failure_outcome(failure),
    }
}

fn failure_outcome(failure: &Failure) -> usize {
    3 + failure.kind as usize
}

/// The name of a key for logs.
pub(super) fn display_key(key: &[u8]) -> impl fmt::Display + '_ {
    Redacted(if JournalKey::database(key).is_some() { b"(journal)" } else { key_name(key) })
}

/// `None` for database 0, which logs leave out.
pub(super) fn database_of(key: &[u8]) -> Option<usize> {
    Some(JournalKey::database(key).unwrap_or_else(|| DatabaseId::of(key)).index()).filter(|index| *index > 0)
}

fn first_key(transaction: &TransactionRequest) -> Bytes {
    transaction.keys().next().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::FailureKind;

    #[test]
    fn the_latency_sum_outlasts_64_bits() {
        let mut durations = LatencyHistogram { nanoseconds: u64::MAX.into(), ..LatencyHistogram::default() };
        durations.observe(1);
        assert_eq!(durations.nanoseconds, 1 << 64);
    }

    #[test]
    fn the_log_names_a_key_as_its_clients_do() {
        let database = DatabaseId::new(3).unwrap();
        let logged = |key: Bytes| format!("{:?} {}", database_of(&key), display_key(&key));
        assert_eq!([database.key(b"k\n"), JournalKey::Head.of(database)].map(logged), ["Some(3) k\\n", "Some(3) (journal)"]);
    }

    #[test]
    fn each_failure_kind_has_its_own_outcome_label() {
        let mut request_metrics = RequestMetrics::new(MemberId(1), Duration::MAX);
        let id = OperationId(1);
        for kind in (1..).map_while(|number| FailureKind::try_from(number).ok()) {
            let origin = request_metrics.begin(Origin { client: 1, request: 7 }, "native", &Call::Request(Request::Status), id);
            request_metrics.end(origin, &Response::Request(Reply::Failed(Failure::new(kind, ""))));
            let name = format!("{kind:?}").to_lowercase();
            assert!(
                request_metrics.series[0]
                    .outcome_counts()
                    .any(|(labels, count)| labels.outcome.replace('_', "") == name && count == 1),
                "{name}"
            );
        }
        assert_eq!(request_metrics.series[0].outcome_counts().filter(|(_, count)| *count > 0).count(), OUTCOMES.len() - 4);
    }

    #[test]
    fn a_late_response_is_dropped_after_its_slot_is_reused() {
        let mut request_metrics = RequestMetrics::new(MemberId(1), Duration::MAX);
        let id = OperationId(1);
        let mut begin =
            |client| request_metrics.begin(Origin { client, request: 7 }, "native", &Call::Request(Request::Status), id);
        let (gone, next) = (begin(1), begin(2));
        request_metrics.remove_client(1);
        let third = request_metrics.begin(Origin { client: 3, request: 7 }, "native", &Call::Request(Request::Status), id);
        assert_eq!(request_metrics.end(gone, &Response::Request(Reply::Formed)), None);
        let origins = [next, third].map(|name| request_metrics.end(name, &Response::Request(Reply::Formed)));
        assert_eq!(origins, [2, 3].map(|client| Some(Origin { client, request: 7 })));
        assert_eq!(request_metrics.end(next, &Response::Request(Reply::Formed)), None, "the request has already completed");
    }
}
