//! Prometheus metrics in the OpenMetrics text format (openmetrics.io, version 1.0.0).
//!
//! Request and disk metrics are recorded as events occur (`requests`, `disk`); the rest are read from the peer at scrape time.
//! Names follow Prometheus conventions: base units (seconds, bytes), `_total` for counters, and one label per dimension.
//! Counters and histograms are exported from the start, at 0: `rate()` does not count the value with which a series first appears.

use super::requests::{Labels, LatencyHistogram, OutcomeLabels, RequestMetrics, Series};
use super::steps::StepMetrics;
use crate::membership::{MemberReport, Phase, RingReport, Slowness};
use crate::message::{ExchangeStatus, Status, ViewState};
use crate::object::ObjectUsage;
use crate::ops::redis::{DatabaseUsage, SerialUsage};
use crate::peer::{Load, Now, Peer, TransactionStats};
use crate::ring::MemberId;
use crate::server::Ledger;
use crate::server::access::Access;
use crate::server::disk::DiskMetrics;
use crate::server::followers::Followers;
use crate::server::names::DisplayNames;
use crate::server::resident::resident_bytes;
use crate::storage::Store;
use crate::system::CpuTime;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

/// The driver's connection counts, queue depths and step times.
pub(in crate::server) struct Queues<'a> {
    /// `None` if it cannot be measured.
    pub disk_free_bytes: Option<u64>,
    /// In Unix seconds.
    pub last_backup_seconds: Option<u64>,
    pub followers: &'a Followers,
    /// Open connections per frontend.
    pub connections: Vec<(&'static str, usize)>,
    /// Responses and messages waiting for local WAL durability.
    pub held_replies: usize,
    pub held_messages: usize,
    /// Response bytes queued for clients.
    pub unsent_bytes: usize,
    pub ledger: &'a Ledger,
    /// Open uploads and downloads, and the memory reserved for them.
    pub streams: usize,
    pub stream_bytes: usize,
    /// Bytes queued on each link.
    pub links: Vec<(MemberId, usize)>,
    pub steps: &'a StepMetrics,
    /// `None` without a serial port.
    pub serial: Option<&'a SerialUsage>,
    /// The figure of the memory guard.
    pub measured_memory_bytes: usize,
    /// True if the serial databases have no fixed part of the memory.
    pub is_serial_memory_shared: bool,
}

type Labelled<M> = Family<Vec<(&'static str, String)>, M>;
type FloatGauge = Gauge<f64, AtomicU64>;

/// Builder for one scrape.
struct Scrape {
    registry: Registry,
}

impl Scrape {
    fn gauge(&mut self, name: &str, help: &str, value: impl TryInto<i64>) {
        let gauge = Gauge::<i64>::default();
        gauge.set(value.try_into().unwrap_or(i64::MAX));
        self.registry.register(name, help, gauge);
    }

    fn bytes(&mut self, name: &str, help: &str, value: impl TryInto<i64>) {
        let gauge = Gauge::<i64>::default();
        gauge.set(value.try_into().unwrap_or(i64::MAX));
        self.registry.register_with_unit(name, help, Unit::Bytes, gauge);
    }

    fn seconds(&mut self, name: &str, help: &str, ms: u64) {
        let gauge = FloatGauge::default();
        gauge.set(ms as f64 / 1e3);
        self.registry.register_with_unit(name, help, Unit::Seconds, gauge);
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        let counter = Counter::<u64>::default();
        counter.inc_by(value);
        self.registry.register(name, help, counter);
    }

    /// Registers one gauge per label value.
    fn gauges(&mut self, name: &str, help: &str, label: &'static str, values: impl IntoIterator<Item = (String, i64)>) {
        let family = Labelled::<Gauge>::default();
        for (label_value, value) in values {
            family.get_or_create(&vec![(label, label_value)]).set(value);
        }
        self.registry.register(name, help, family);
    }

    fn seconds_by_label(&mut self, name: &str, help: &str, label: &'static str, values: impl IntoIterator<Item = (String, f64)>) {
        let family = Labelled::<FloatGauge>::default();
        for (label_value, value) in values {
            family.get_or_create(&vec![(label, label_value)]).set(value);
        }
        self.registry.register_with_unit(name, help, Unit::Seconds, family);
    }

    fn counters(&mut self, name: &str, help: &str, label: &'static str, values: impl IntoIterator<Item = (String, u64)>) {
        let family = Labelled::<Counter>::default();
        for (label_value, value) in values {
            family.get_or_create(&vec![(label, label_value)]).inc_by(value);
        }
        self.registry.register(name, help, family);
    }
}

/// Renders all metrics.
pub(in crate::server) fn render(
    peer: &Peer,
    now: Now,
    request_metrics: &RequestMetrics,
    queues: &Queues<'_>,
    object_usage: ObjectUsage,
    access: &Access,
    disk: Option<&DiskMetrics>,
) -> String {
    let mut scrape = Scrape { registry: Registry::with_prefix("henge") };
    let mut status = peer.status(now);
    // Members with one name would overwrite each other's series.
    let names = DisplayNames::new(peer.members());
    names.apply(&mut status);

    requests(&mut scrape, request_metrics, queues);
    queue_depths(&mut scrape, queues, &status, peer.load(), peer.store().pending_bytes());
    let help = "Time for the core thread to handle one batch of requests, messages and timers";
    scrape.registry.register_with_unit("step", help, Unit::Seconds, queues.steps.durations.clone());
    scrape.gauge(
        "members_stuck",
        "Live members, including this one, that are silent, or have a stalled or full disk or a wrong clock",
        peer.stuck_members(),
    );
    slowness(&mut scrape, peer);

    transactions(&mut scrape, peer.transaction_stats());
    let help = "Redis writes that could not get the lock of their key's first owner, and so ran as transactions";
    scrape.counter("resp_unordered_commands", help, peer.unordered_commands());
    scrape.counter("evicted_keys", "Keys that this peer has evicted to make room", peer.evicted_keys().unwrap_or(0));
    scrape.counter("pubsub_messages", "Messages that this peer's clients have published", peer.channel_stats().published);
    let help = "Copies of those messages that were not sent, because a member with subscribers was unreachable";
    scrape.counter("pubsub_skipped_messages", help, peer.channel_stats().skipped);

    serial(&mut scrape, queues.serial);
    committed_memory(&mut scrape, peer, queues);
    scrape.bytes("memory_measured", "Resident memory without the record cache and bursts", queues.measured_memory_bytes);
    objects(&mut scrape, object_usage, queues);
    contents(&mut scrape, &status, peer.store().collections_near_limit());
    on_disk(&mut scrape, peer.store());
    if let Some(bytes) = queues.disk_free_bytes {
        scrape.bytes("disk_free", "Free space on the file system of the data directory", bytes);
    }
    let help = "Unix time at which the last backup of all keys was completed, or 0";
    scrape.gauge("last_backup_timestamp_seconds", help, queues.last_backup_seconds.unwrap_or(0));
    let lags = queues.followers.lags_ms(now.wall_ms).into_iter().map(|(name, ms)| (name, ms as f64 / 1e3));
    scrape.seconds_by_label("follower_lag", "Time by which a continuous backup or a mirror is behind", "follower", lags);
    hints(&mut scrape, &status, peer);
    repair(&mut scrape, &status);

    membership(&mut scrape, &status, queues);
    let round_trips = peer.round_trips().into_iter().map(|(member, ms)| (names.name_of(member), ms as f64 / 1e3));
    scrape.seconds_by_label("link_round_trip", "Shortest recent round trip to a linked member", "member", round_trips);

    let report = peer.ring_report();
    ring(&mut scrape, &report, &names);
    // A peer without a cluster must not report 0: the alert takes the lowest value of all peers.
    if let Some(count) = peer.partitions_without_majority() {
        scrape.gauge("partitions_without_majority", "Partitions of which this peer cannot reach a majority of the owners", count);
    }

    security(&mut scrape, access);
    if let Some(disk) = disk {
        scrape.registry.register_with_unit(
            "log_write",
            "Time to write and sync a WAL batch",
            Unit::Seconds,
            disk.log.histogram.clone(),
        );
        let help = "Duration of other disk jobs, such as cold reads and segment preparation";
        scrape.registry.register_with_unit("disk_job", help, Unit::Seconds, disk.other.histogram.clone());
    }

    let mut text = String::new();
    encode(&mut text, &scrape.registry).expect("writing to a String cannot fail");
    let process = process();
    // Process metrics use their standard, unprefixed names, and must precede the EOF marker.
    let end = text.rfind("# EOF").unwrap_or(text.len());
    text.insert_str(end, &process);
    text
}

fn slowness(scrape: &mut Scrape, peer: &Peer) {
    let causes = [Slowness::Disk, Slowness::Lag].map(|cause| (cause.name().to_string(), i64::from(peer.slowness() == Some(cause))));
    let help = "1 while this peer has handed its roles to the other owners, because it is much slower";
    scrape.gauges("stepped_back", help, "cause", causes);
    scrape.counter("step_backs", "Times that this peer has stepped back", peer.step_backs());
}

fn security(scrape: &mut Scrape, access: &Access) {
    let report = access.report();
    let failures = &access.failures;
    scrape.gauge("tokens", "Live tokens", report.tokens);

    let checks = [("authentication", &failures.authentication), ("authorization", &failures.authorization)];
    let counts = checks.map(|(check, count)| (check.to_string(), count.load(Ordering::Relaxed)));
    scrape.counters("access_denied", "Refused credentials, and requests beyond a token's rights", "check", counts);

    let expiries = report.certificates().map(|(label, validity)| (label.to_string(), validity.not_after as f64));
    scrape.seconds_by_label(
        "tls_certificate_expiry_timestamp",
        "When a certificate expires, as Unix time",
        "certificate",
        expiries,
    );
}

/// Request latency by kind and frontend.
#[derive(Debug)]
struct Latencies(Vec<(Labels, LatencyHistogram)>);

impl EncodeMetric for Latencies {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(labels, durations)| durations.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl EncodeMetric for LatencyHistogram {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        LatencyHistogram::encode(self, encoder)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

fn requests(scrape: &mut Scrape, request_metrics: &RequestMetrics, queues: &Queues<'_>) {
    let all_series = request_metrics.all_series(queues.connections.iter().map(|(frontend, _)| *frontend));
    let requests = Family::<OutcomeLabels, Counter>::default();
    for (labels, count) in all_series.iter().flat_map(Series::outcome_counts) {
        requests.get_or_create(&labels).inc_by(count);
    }
    scrape.registry.register("requests", "Completed requests, by kind, frontend (door) and outcome", requests);

    let latencies = |select: fn(&Series) -> &LatencyHistogram| {
        Latencies(all_series.iter().map(|series| (series.labels, select(series).clone())).collect())
    };
    let help = "Time from receiving a request to sending its response";
    scrape.registry.register_with_unit("request", help, Unit::Seconds, latencies(|series| &series.latency));
    let help =
        "Time from receiving a request to reaching its quorum; the remaining request time is spent waiting for the local disk";
    scrape.registry.register_with_unit("quorum_wait", help, Unit::Seconds, latencies(|series| &series.quorum));

    scrape.counter("slow_requests", "Requests that took longer than --slow-ms", request_metrics.slow);
    scrape.counter("siblings_shown", "Reads that returned siblings", request_metrics.siblings);
    scrape.counter("siblings_hidden", "Siblings hidden from responses by last-writer-wins", request_metrics.hidden);
}

fn queue_depths(scrape: &mut Scrape, queues: &Queues<'_>, status: &Status, load: Load, pending_bytes: usize) {
    let connections = queues.connections.iter().map(|(frontend, open)| (frontend.to_string(), *open as i64));
    scrape.gauges("connections", "Open client connections, by frontend (door)", "door", connections);
    scrape.gauge("requests_in_flight", "Requests in flight at this coordinator", status.member.in_flight);
    scrape.gauge("held_replies", "Responses waiting for the local disk", queues.held_replies as u64);
    scrape.gauge("held_messages", "Peer messages waiting for the local disk", queues.held_messages as u64);
    scrape.bytes("unsent", "Responses buffered for clients", queues.unsent_bytes as u64);
    let balances = queues.ledger.balances().map(|(class, bytes)| (class.to_string(), bytes as i64));
    scrape.gauges("buffer_bytes", "Memory that is held or reserved for clients", "class", balances);
    scrape.bytes("log_pending", "Records waiting to be written to the WAL", pending_bytes as u64);
    scrape.gauge("retries_remembered", "Writes in the dedup table", load.retries as u64);
    scrape.gauge("healings", "Corrupt records being repaired from other owners", load.healings as u64);
    scrape.gauge("pulls", "Anti-entropy exchanges in progress", load.pulls as u64);
}

fn transactions(scrape: &mut Scrape, stats: TransactionStats) {
    let outcomes = [
        ("succeeded", stats.succeeded),
        ("condition_failed", stats.condition_failed),
        ("unknown", stats.unknown),
        ("failed", stats.failed),
    ];
    let outcomes = outcomes.map(|(outcome, count)| (outcome.to_string(), count));
    scrape.counters("transactions", "Completed transactions of this peer's clients, by outcome", "outcome", outcomes);

    scrape.counter("consensus_prepares", "Prepare phases that this peer started", stats.prepares);
    scrape.counter("consensus_batches", "Batches of writes that this peer proposed", stats.batches);
    scrape.counter("consensus_preemptions", "Rounds interrupted by another proposer", stats.preemptions);
    scrape.counter("consensus_undecided", "Batches with an unknown outcome, which may leave clock gaps", stats.undecided);
    scrape.gauge("partitions_recovering", "Partitions that cannot vote on transactions yet", stats.recovering_partitions);
    scrape.gauge("partitions_unsettled", "Partitions with a batch that is not known to be committed", stats.unsettled_partitions);
}

fn serial(scrape: &mut Scrape, usage: Option<&SerialUsage>) {
    let databases = usage.map(SerialUsage::databases).unwrap_or_default();
    let total = |count: fn(&DatabaseUsage) -> u64| databases.iter().map(count).fold(0, u64::saturating_add);

    scrape.bytes("serial_memory", "Memory of this peer's copies of the serial databases", total(|it| it.memory_bytes as u64));
    scrape.bytes(
        "serial_memory_max",
        "Their current limit, which is the lowest of the live peers; 0 without the port",
        usage.map_or(0, SerialUsage::memory_bytes_max),
    );
    scrape.gauge("serial_keys", "Keys in those copies", total(|it| it.keys as u64));
    scrape.counter("serial_evicted_keys", "Keys that this peer has evicted from the serial databases", total(|it| it.evicted_keys));
    scrape.gauge("serial_entries", "Journal entries that those copies include", total(|it| it.position));
    scrape.gauge("serial_blocked_clients", "This peer's clients that wait for a key", total(|it| it.blocked_clients as u64));
    scrape.gauge("serial_held_pops", "Pops whose delivery has yet to be confirmed", total(|it| it.held_pops as u64));
    scrape.counter("serial_returned_pops", "Pops that this peer has undone for lack of that", total(|it| it.returned_pops));
}

fn committed_memory(scrape: &mut Scrape, peer: &Peer, queues: &Queues<'_>) {
    let mut bytes = peer.store().memory().held;
    // Eviction within a fixed --serial-memory leaves no more room for other keys.
    if queues.is_serial_memory_shared
        && let Some(usage) = queues.serial
    {
        bytes = bytes.saturating_sub(usage.databases().iter().map(|database| database.evictable_bytes).sum());
    }
    scrape.bytes(
        "memory_committed",
        "Memory that is held or set aside, except serial caches that would give way to new keys",
        bytes,
    );
}

fn objects(scrape: &mut Scrape, usage: ObjectUsage, queues: &Queues<'_>) {
    scrape.gauge("objects", "Large objects in the partitions whose garbage this peer collects", usage.objects);
    scrape.bytes("object_stored", "Chunks of published objects in those partitions", usage.stored_bytes);
    scrape.bytes("object_uploading", "Chunks of unfinished uploads in those partitions", usage.uploading_bytes);
    scrape.bytes("object_pending", "Chunks awaiting deletion in those partitions", usage.pending_bytes);
    scrape.counter("object_reclaimed_bytes", "Chunks deleted by this peer's garbage collector", usage.reclaimed_bytes);
    scrape.gauge("streams", "Uploads and downloads in progress", queues.streams);
    scrape.bytes("stream_memory", "Memory reserved for uploads and downloads", queues.stream_bytes);
}

fn contents(scrape: &mut Scrape, status: &Status, collections_near_limit: usize) {
    let member = &status.member;
    scrape.gauge("keys", "Keys that this peer holds", member.keys);
    scrape.gauge(
        "contexts",
        "Keys with an explicit causal context, left by deletes or by writes that have not converged",
        member.contexts,
    );
    scrape.gauge("partitions_owned", "Partitions that this peer owns", member.partitions);
    scrape.gauge("partitions_incomplete", "Partitions with lost data that has not been restored yet", member.incomplete_partitions);
    scrape.gauge("open_gaps", "Gaps from past generations in the partition clocks", member.open_gaps);

    scrape.bytes("log", "Size of the log", member.log_bytes);
    scrape.bytes("trie", "Memory used by keys and their versions, without values", member.trie_bytes);
    scrape.bytes("field_indexes", "Memory used by the indexes of fields", member.index_bytes);
    scrape.bytes("memory_max", "Memory limit of the process (--memory)", member.memory_bytes_max);
    scrape.bytes("memory_held", "Memory in use for the index, the serial databases and buffers", member.memory_held_bytes);
    scrape.bytes("memory_cache", "Memory used by the record cache", member.memory_cache_bytes);

    scrape.gauge("alarms", "Active alarms; see `henge status`", member.alarms.len() as u64);
    scrape.gauge(
        "collections_near_limit",
        "Collections above three quarters of a limit; the log names them",
        collections_near_limit,
    );

    scrape.seconds("uptime", "Time since this peer started", member.uptime_ms);
    let labels = vec![
        ("version", member.version.clone()),
        ("name", member.name.clone()),
        ("member", member.member.to_string()),
        ("cluster", member.cluster.map_or_else(String::new, |cluster| cluster.to_string())),
    ];
    scrape.registry.register("build", "Build information", prometheus_client::metrics::info::Info::new(labels));
}

fn on_disk(scrape: &mut Scrape, store: &Store) {
    scrape.bytes("checkpoint", "Size of the checkpoint files loaded at startup", store.checkpoint_bytes());
    scrape.gauge(
        "checkpoint_lag",
        "WAL records after the oldest checkpoint file, which a restart would replay",
        store.checkpoint_lag(),
    );
    let help = "Idle partitions whose index is unloaded to its checkpoint file";
    scrape.gauge("partitions_unloaded", help, store.unloaded() as u64);

    scrape.gauge("disk_full", "1 while the disk has no space for the WAL", u64::from(store.is_full()));
    scrape.bytes("garbage", "Disk space used by obsolete records", store.garbage());
    scrape.counter("compacted_bytes", "Bytes copied by compaction", store.compacted_bytes());

    let scrubbed = store.scrub_metrics();
    scrape.counter("scrub_rounds", "Completed scrub passes", scrubbed.rounds);
    scrape.counter("scrubbed_bytes", "Bytes scrubbed", scrubbed.bytes);
    scrape.counter("scrub_damage", "Corrupt regions found by scrubbing", scrubbed.damaged);
}

fn hints(scrape: &mut Scrape, status: &Status, peer: &Peer) {
    let member = &status.member;
    scrape.gauge("hints_full", "1 while hint storage is full and new hints are rejected", u64::from(member.hints_full));

    let backlogs = || member.hints.iter();
    scrape.gauges(
        "hints",
        "Hinted keys, by target",
        "owner",
        backlogs().map(|backlog| (backlog.name.clone(), backlog.hints as i64)),
    );
    scrape.gauges(
        "hint_bytes",
        "Approximate size of hints, by target",
        "owner",
        backlogs().map(|backlog| (backlog.name.clone(), backlog.bytes as i64)),
    );
    let oldest = backlogs().map(|backlog| (backlog.name.clone(), backlog.oldest_ms as f64 / 1e3));
    scrape.seconds_by_label("hint_oldest", "Age of the oldest hint, by target", "owner", oldest);

    let delivered = status.links.iter().map(|link| (link.name.clone(), peer.delivered_hints(link.member)));
    scrape.counters("hints_paid", "Hinted keys delivered to their targets", "owner", delivered);
}

fn repair(scrape: &mut Scrape, status: &Status) {
    let member = &status.member;
    scrape.counter("read_repairs", "Replicas updated by read repair", member.repairs);
    scrape.counter("hedges", "Slow reads hedged to one more replica", member.hedges);
    scrape.counter("stood_in_reads", "Reads served with fallback nodes", member.stood_in);
    scrape.gauge("partitions_shared", "Partitions shared with other owners", member.shared);
    scrape.gauge(
        "partitions_in_step",
        "Shared partitions that matched every other owner at the last anti-entropy exchange",
        member.in_step,
    );

    let name = |member: MemberId| {
        status.links.iter().find(|link| link.member == member).map_or_else(|| member.to_string(), |link| link.name.clone())
    };
    let exchanges = || status.exchanges.iter().map(|exchange| (name(exchange.member), exchange));
    let mut per_owner = |name: &str, help: &str, value: fn(&ExchangeStatus) -> u64| {
        // Any member can become a co-owner, and its first exchanges are then the largest.
        let zeros = status.links.iter().map(|link| (link.name.clone(), 0));
        scrape.counters(name, help, "owner", zeros.chain(exchanges().map(|(owner, exchange)| (owner, value(exchange)))));
    };
    per_owner("comparisons", "Completed anti-entropy exchanges, by remote owner", |exchange| exchange.pulls);
    per_owner("comparison_keys", "Keys fetched by anti-entropy", |exchange| exchange.keys);
    per_owner("comparison_sent_bytes", "Bytes of anti-entropy requests", |exchange| exchange.sent_bytes);
    per_owner("comparison_received_bytes", "Bytes of anti-entropy responses", |exchange| exchange.received_bytes);

    let round_times = exchanges().filter_map(|(label_value, exchange)| Some((label_value, exchange.all_within_ms? as f64 / 1e3)));
    scrape.seconds_by_label(
        "comparison_round",
        "Time within which anti-entropy last covered all partitions shared with an owner",
        "owner",
        round_times,
    );
}

fn membership(scrape: &mut Scrape, status: &Status, queues: &Queues<'_>) {
    let links = status.links.iter().map(|link| (link.name.clone(), i64::from(link.up)));
    scrape.gauges("link_up", "1 while there is a connection to the member", "member", links);

    let gossip = &status.gossip;
    let count = |state: ViewState| gossip.others.iter().filter(|view| view.state == state).count() as i64;
    let states = [("alive", ViewState::Alive), ("suspect", ViewState::Suspect), ("dead", ViewState::Dead)];
    scrape.gauges(
        "members",
        "Other members, as this peer sees them",
        "state",
        states.map(|(name, state)| (name.to_string(), count(state))),
    );
    scrape.gauge("gossip_local_health", "Local health score of the failure detector, from 0 (healthy) to 7", gossip.local_health);
    scrape.gauge("gossip_incarnation", "Gossip incarnation number in this generation", gossip.incarnation);

    let name = |member: MemberId| {
        status.links.iter().find(|link| link.member == member).map_or_else(|| member.to_string(), |link| link.name.clone())
    };
    let queued = queues.links.iter().map(|(member, bytes)| (name(*member), *bytes as i64));
    scrape.gauges("link_queue_bytes", "Messages queued for a member", "member", queued);

    let offsets = gossip.others.iter().filter_map(|view| Some((name(view.member), view.wall_offset_ms? as f64 / 1e3)));
    scrape.seconds_by_label("clock_offset", "How far a member's clock is ahead of this one's", "member", offsets);
    scrape.gauge("clock_trouble", "1 while this peer does not trust its own clock", u64::from(gossip.clock_trouble.is_some()));
}

fn ring(scrape: &mut Scrape, report: &RingReport, names: &DisplayNames) {
    let Some(config) = report.ring.as_ref().map(|ring| &ring.config) else { return };
    scrape.gauge("ring_epoch", "Epoch of the ring configuration", config.epoch);
    scrape.gauge("cluster_protocol", "Protocol version that every member must support", config.protocol);

    let phases = std::iter::once(None).chain(Phase::ALL.map(Some));
    let phases = phases.map(|phase| (phase.map_or("stable", Phase::name).to_string(), i64::from(phase == config.phase())));
    scrape.gauges("ring_phase", "1 for the current phase of a ring change, or for stable", "phase", phases);

    let mut per_member = |name: &str, help: &str, value: fn(&MemberReport) -> i64| {
        let values = report.members.iter().map(|report| (names.name_of(report.member.member), value(report)));
        scrape.gauges(name, help, "member", values);
    };
    per_member("ring_awaited", "1 while the current phase waits for the member", |report| report.is_awaited.into());
    per_member("ring_pulls_done", "Pulls that the member has finished in this phase", |report| report.progress.done.into());
    per_member("ring_pulls_required", "Pulls that this phase requires of the member", |report| report.progress.total.into());
    per_member("link_protocol", "Protocol version of the member's link; 0 without one", |report| {
        report.protocol.unwrap_or(0).into()
    });
}

/// Process metrics, on systems with `/proc`.
fn process() -> String {
    let mut text = String::new();
    let mut append = |name: &str, kind: &str, help: &str, suffix: &str, value: f64| {
        text.push_str(&format!("# HELP {name} {help}.\n# TYPE {name} {kind}\n{name}{suffix} {value}\n"));
    };

    if let Some(resident) = resident_bytes() {
        append("process_resident_memory_bytes", "gauge", "Resident memory", "", resident as f64);
    }
    if let Ok(descriptors) = std::fs::read_dir("/proc/self/fd") {
        append("process_open_fds", "gauge", "Open file handles", "", descriptors.count() as f64);
    }
    if let Some(time) = CpuTime::of_process() {
        let seconds = time.user_seconds + time.system_seconds;
        append("process_cpu_seconds", "counter", "CPU time used by this process", "_total", seconds);
    }
    text
}
