//! The parameters drawn from a seed before a run: cluster, fault rates and workload.
//!
//! Each kind of fault is disabled in about half of the seeds, since faults that are always enabled mask one another (swarm testing:
//! Groce et al., ISSTA 2012). Faults stay within the documented guarantees: in sync mode `interval` a crash may lose a peer's
//! acknowledged writes, so those seeds have no crashes, unless all their writes are transactions.

pub mod conditions;
pub mod disk_faults;
pub mod features;
pub mod objects;
pub mod redis;
pub mod ring;
pub mod s3;
pub mod schedule;
pub mod serial;
pub mod sites;
pub mod transactions;
pub mod tuning;

use crate::network::CutShape;
use crate::rng::SimRng;
use conditions::OldPeer;
use disk_faults::DiskFaultPlan;
use features::{Feature, Features};
use henge::message::SyncMode;
use objects::ObjectPlan;
use redis::RedisPlan;
use ring::RingPlan;
use s3::S3Plan;
use serial::SerialPlan;
use sites::SitePlan;
use transactions::TransactionPlan;
use tuning::Tuning;

/// Wall-clock time at the start of a simulation (Unix milliseconds).
pub const EPOCH_MS: u64 = 1_800_000_000_000;

/// An environment bug, injected to test the oracles. Unlike a mutant, it lives in the simulator and leaves the peers unmodified.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EnvBug {
    /// Nothing.
    #[default]
    None,
    /// The driver releases acknowledgements before the disk has synced.
    EarlyRelease,
    /// Syncs report success but do nothing.
    LyingSync,
    /// A restart finds a stale identity file, as if its sync had been skipped, so generations are reused.
    OldIdentity,
    /// The network strips causal contexts from replicated entries.
    LostContext,
    /// The network occasionally acknowledges a replication message without delivering it.
    FalseAck,
    /// The network strips expiry times from fetch responses.
    NoExpiry,
    /// The network strips causal contexts from expiring entries, so superseded values reappear on expiry.
    ExpiryUncovers,
}

impl EnvBug {
    /// All variants except `None`, with their command-line names.
    pub const ALL: [(&'static str, EnvBug); 7] = [
        ("early-release", EnvBug::EarlyRelease),
        ("lying-sync", EnvBug::LyingSync),
        ("old-identity", EnvBug::OldIdentity),
        ("lost-context", EnvBug::LostContext),
        ("false-ack", EnvBug::FalseAck),
        ("no-expiry", EnvBug::NoExpiry),
        ("expiry-uncovers", EnvBug::ExpiryUncovers),
    ];

    /// Whether the bug is observable only with TTLs.
    pub fn needs_ttls(self) -> bool {
        matches!(self, EnvBug::NoExpiry | EnvBug::ExpiryUncovers)
    }
}

/// The parameters of a run. Times are in microseconds and probabilities from 0 to 1. An interval is the mean time between faults.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// The injected environment bug.
    pub env_bug: EnvBug,
    /// Number of peers, including spares.
    pub peers: usize,
    /// Replication factor (N).
    pub replicas: u8,
    /// Number of partitions (Q).
    pub partitions: u16,
    /// Number of zones.
    pub zones: u64,
    /// The sync mode of every peer.
    pub sync: SyncMode,
    /// Duration of the fault phase.
    pub fault_phase: u64,
    /// Whether to idle for a minute after healing, so that partition clocks and causal contexts can shrink.
    pub idles_after_healing: bool,
    /// The network.
    pub network: NetworkPlan,
    /// Disk latency.
    pub disk: DiskPlan,
    /// Disk faults.
    pub disk_faults: DiskFaultPlan,
    /// Store and peer settings.
    pub tuning: Tuning,
    /// Process and clock faults.
    pub process: ProcessPlan,
    /// Disk loss and corruption.
    pub disasters: DisasterPlan,
    /// The clients.
    pub clients: ClientPlan,
    /// The TTL workload, if enabled.
    pub expiry: Option<ExpiryPlan>,
    /// Triggered faults.
    pub triggers: TriggerPlan,
    /// Whether extra clients exercise counters and sets.
    pub crdts: bool,
    /// Whether extra clients use collections, if the other parameters allow it; see [`Plan::has_collections`].
    pub collections: bool,
    /// Ring changes, if any.
    pub ring: Option<RingPlan>,
    /// The transactional workload, if enabled.
    pub transactions: Option<TransactionPlan>,
    /// The large-object workload, if enabled.
    pub objects: Option<ObjectPlan>,
    /// The Redis workload, if enabled.
    pub redis: Option<RedisPlan>,
    /// The S3 workload, if enabled.
    pub s3: Option<S3Plan>,
    /// The distances between the zones, if they are sites.
    pub sites: Option<SitePlan>,
    /// The most by which a wall clock is off without a clock fault (milliseconds).
    pub skew_ms_max: u64,
    /// The peers that still offer only the oldest protocol.
    pub old_peers: Vec<OldPeer>,
    /// The protocol level of [`Feature::OldLevel`].
    pub old_level: Option<u16>,
    /// See [`Feature::Restarts`].
    pub has_rolling_restarts: bool,
    /// See [`Feature::Slow`].
    pub has_slowdowns: bool,
    /// See [`Feature::Web`].
    pub has_web_clients: bool,
    /// See [`Feature::Geo`].
    pub has_geo_commands: bool,
    /// See [`Feature::Values`].
    pub has_native_values: bool,
    /// See [`Feature::Changes`].
    pub has_consumers: bool,
    /// See [`Feature::Serial`].
    pub has_serial_clients: bool,
    /// The conditions of the serial database.
    pub serial: SerialPlan,
}

/// Faults triggered by rare states. They use separate RNG streams, both here and at run time.
#[derive(Clone, Copy, Debug, Default)]
pub struct TriggerPlan {
    /// Probability that a coordinator loses power after acknowledging a write that it has not yet synced.
    pub power_cut_after_ack: f64,
    /// Probability that a WAL write stalls, so that other replicas acknowledge first.
    pub stalls: f64,
    /// Probability that the link to a hint target is cut for seconds just before delivery.
    pub cut_before_hint_delivery: f64,
    /// Whether a disaster during an anti-entropy exchange also isolates the two peers from all others for a while.
    pub isolates_exchanges: bool,
    /// Probability that a disaster is an owner dropping one partition instead of a disk fault.
    pub dropped_copies: f64,
}

/// Disk loss and corruption. Each disaster waits until the previous one is repaired, so a partition never loses W disks at once.
#[derive(Clone, Debug)]
pub struct DisasterPlan {
    /// Mean time between disasters; `None` disables them.
    pub interval: Option<u64>,
    /// The enabled kinds.
    pub kinds: Vec<Disaster>,
}

/// A fault that destroys durable data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disaster {
    /// The disk is replaced by an empty one.
    Wiped,
    /// The disk is rolled back to a stale copy.
    Old,
    /// WAL bytes are corrupted while the peer is down.
    Hole,
    /// WAL bytes are corrupted while the peer is running.
    BadRecord,
    /// One bit flips anywhere on the disk, possibly unnoticed.
    Flip,
    /// An owner drops a partition, as if it had lost ownership, and immediately owns it again.
    DroppedCopy,
}

impl Disaster {
    /// The kinds drawn for `DisasterPlan::kinds`. The other two have their own probabilities.
    const ALL: [Disaster; 4] = [Disaster::Wiped, Disaster::Old, Disaster::Hole, Disaster::BadRecord];
}

/// Fraction of eligible seeds that have disasters.
const DISASTER_FRACTION: f64 = 0.5;

/// Network latency and faults.
#[derive(Clone, Debug)]
pub struct NetworkPlan {
    /// The shortest delay.
    pub delay_min: u64,
    /// The longest delay, excluding the tail.
    pub delay_max: u64,
    /// Probability that a message takes up to 100 times longer.
    pub tail: f64,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a heartbeat is lost.
    pub heartbeat_loss: f64,
    /// Probability that a message is duplicated.
    pub duplicates: f64,
    /// Probability that a message is redelivered seconds later, even across restarts.
    pub late_duplicates: f64,
    /// Mean time between network partitions.
    pub cut_interval: Option<u64>,
    /// The enabled shapes of network partitions.
    pub cut_shapes: Vec<CutShape>,
    /// Probability that a cut flaps.
    pub flapping: f64,
    /// Probability that a cut is asymmetric.
    pub one_way: f64,
}

/// Disk latency.
#[derive(Clone, Debug)]
pub struct DiskPlan {
    /// Minimum job latency.
    pub latency_min: u64,
    /// Maximum job latency, excluding the tail.
    pub latency_max: u64,
    /// Probability that a job takes up to 100 times longer.
    pub tail: f64,
}

/// Process and machine faults.
#[derive(Clone, Debug)]
pub struct ProcessPlan {
    /// Mean time between single-peer crashes.
    pub crash_interval: Option<u64>,
    /// Mean time between cluster-wide power cuts.
    pub blackout_interval: Option<u64>,
    /// Probability that a crash only kills the process, which preserves unsynced writes.
    pub kills: f64,
    /// Probability of a clean stop instead of a crash.
    pub clean_stops: f64,
    /// Mean time between jumps of a peer's counters to their limits (microseconds).
    pub uptime_interval: Option<u64>,
    /// Probability of a power cut just after sending a message or response.
    pub crash_at_send: f64,
    /// Probability that recovery is interrupted by another crash.
    pub crash_in_recovery: f64,
    /// Mean time between process pauses.
    pub pause_interval: Option<u64>,
    /// Duration of a single pause of up to minutes, during which clients are nearly idle and other faults are suspended.
    pub long_pause: Option<u64>,
    /// Mean time between clock faults.
    pub clock_interval: Option<u64>,
    /// The enabled clock faults.
    pub clock_faults: Vec<ClockFault>,
    /// Whether faults begin during bootstrap.
    pub during_bootstrap: bool,
}

/// The clients.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    /// Number of clients.
    pub count: u64,
    /// How many keys they share.
    pub keys: u16,
    /// The mean time between two requests of one client.
    pub think_time: u64,
    /// Fraction of writes without a causal context.
    pub blind: f64,
    /// Fraction of puts and gets that neither send nor request a context and have no retry id, like most real requests.
    pub contextless: f64,
    /// Fraction of requests sent to a random peer instead of an owner.
    pub misrouted: f64,
    /// Requests of each client after healing.
    pub healed_requests: u32,
}

/// The TTL workload.
#[derive(Clone, Debug)]
pub struct ExpiryPlan {
    /// Fraction of puts and patches with a TTL.
    pub share: f64,
    /// Minimum TTL (milliseconds).
    pub shortest_ms: u64,
    /// Maximum TTL (milliseconds).
    pub longest_ms: u64,
    /// Whether the run ends by waiting until expired values are purged.
    pub waits_for_purge: bool,
    /// Duration of one peer's mid-run outage, during which clients are nearly idle (microseconds).
    pub outage: Option<u64>,
}

/// Fraction of seeds with TTLs.
const EXPIRY_FRACTION: f64 = 0.3;

/// A fault of a machine's clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockFault {
    /// The wall clock jumps by one second to ten years.
    Jump,
    /// Both clocks run fast or slow, by up to a factor of two.
    Rate,
    /// The wall clock stops.
    Freeze,
}

impl ClockFault {
    const ALL: [ClockFault; 3] = [ClockFault::Jump, ClockFault::Rate, ClockFault::Freeze];
}

/// Fraction of seeds with each kind of triggered fault.
const TRIGGER_FRACTION: f64 = 0.3;

const SECOND: u64 = 1_000_000;
/// Maximum disk stall (microseconds).
pub const STALL: u64 = SECOND;
/// Maximum time that hint delivery is blocked (microseconds): long enough for peers to restart, reconnect and seal clock gaps.
pub const HINT_DELIVERY_CUT: u64 = 12 * SECOND;

/// The random stream that decides whether peers run near their counter limits.
const UPTIME_STREAM: u64 = 40;
/// Fraction of seeds that run the counter and set workload.
const CRDT_FRACTION: f64 = 0.25;
/// RNG stream for that decision.
const CRDT_STREAM: u64 = 23;
/// Fraction of seeds that may run the collection workload.
const COLLECTION_FRACTION: f64 = 0.5;
/// RNG stream for that decision.
const COLLECTION_STREAM: u64 = 61;

impl Plan {
    /// A plan without random faults, for scripted scenarios.
    pub fn fault_free(seed: u64, peers: usize) -> Plan {
        let plan = Plan::with_fixed_ring(seed, EnvBug::None);
        Plan {
            peers,
            replicas: 3,
            zones: 1,
            sync: SyncMode::Always,
            idles_after_healing: true,
            network: NetworkPlan { delay_min: 100, delay_max: 500, ..plan.network.fault_free() },
            disk: DiskPlan { latency_min: 100, latency_max: 400, tail: 0.0 },
            disk_faults: DiskFaultPlan::default(),
            tuning: Tuning::fault_free(),
            disasters: DisasterPlan { interval: None, kinds: Vec::new() },
            process: ProcessPlan::fault_free(),
            expiry: None,
            triggers: TriggerPlan::default(),
            crdts: false,
            collections: false,
            clients: ClientPlan {
                count: 4,
                keys: 8,
                think_time: 20_000,
                blind: 0.3,
                contextless: 0.0,
                misrouted: 0.1,
                healed_requests: 6,
            },
            ..plan
        }
    }

    /// The plan of a seed with these features.
    pub fn draw(seed: u64, env_bug: EnvBug, features: Features) -> Plan {
        let mut plan = Plan::with_fixed_ring(seed, env_bug);
        if features.has(Feature::Skew) {
            plan.add_skew();
        }

        // Each of these may remove the faults, on which the leases of objects depend.
        if features.has(Feature::Ring) || features.has(Feature::Replicas) {
            plan = plan.with_ring_changes(features.has(Feature::Replicas));
        }
        if features.has(Feature::Transactions) {
            plan = plan.with_transactions();
        } else if features.has(Feature::Objects) || features.has(Feature::S3) {
            plan = plan.with_faults_of_transactions();
        }
        if features.has(Feature::Redis) {
            plan = plan.with_redis();
        }

        if features.has(Feature::Objects) {
            plan = plan.with_objects();
        }
        if features.has(Feature::S3) {
            plan = plan.with_s3();
        }
        if features.has(Feature::Zones) {
            plan = plan.with_sites();
        }

        if features.has(Feature::HeartbeatLoss) && !plan.is_healthy_or_calm() {
            plan.add_heartbeat_loss();
        }
        if features.has(Feature::OldPeers) && !plan.is_healthy_or_calm() {
            plan.add_old_peers();
        }
        if features.has(Feature::Slow) && !plan.sites.is_some_and(|sites| sites.is_calm) {
            plan.add_slowdowns();
        }
        plan.has_serial_clients = features.has(Feature::Serial);
        plan.has_web_clients = features.has(Feature::Web);
        plan.has_geo_commands = features.has(Feature::Geo);
        plan.has_native_values = features.has(Feature::Values);
        plan.has_consumers = features.has(Feature::Changes);
        // A calm run loses a zone, and relies on all peers of the others.
        plan.has_rolling_restarts = features.has(Feature::Restarts) && (plan.is_fault_free() || !plan.is_healthy_or_calm());
        if plan.has_serial_clients {
            plan.add_serial_conditions();
            plan.serial.has_tracking = features.has(Feature::Tracking);
            plan.serial.has_field_ttls = features.has(Feature::FieldTtls);
        }
        if features.has(Feature::OldLevel) && plan.allows_blackout() {
            plan.add_old_level();
        }
        plan
    }

    /// The plan of a seed without any [`Feature`].
    pub fn with_fixed_ring(seed: u64, env_bug: EnvBug) -> Plan {
        let rng = &mut SimRng::new(seed, 0);
        let peers = rng.between(3, 7) as usize;
        let replicas = *rng.pick(&[3, 3, 3, 3, 3, 3, 2, 5, 1]);
        let sync = match rng.chance(0.85) || env_bug != EnvBug::None {
            true => SyncMode::Always,
            false => SyncMode::Interval(*rng.pick(&[5, 50, 1_000])),
        };
        let mut process = ProcessPlan::draw(rng);
        let network = NetworkPlan::draw(rng);
        if sync != SyncMode::Always {
            process = ProcessPlan {
                pause_interval: process.pause_interval,
                clock_interval: process.clock_interval,
                clock_faults: process.clock_faults,
                long_pause: process.long_pause,
                ..ProcessPlan::fault_free()
            };
        } else if env_bug != EnvBug::None {
            // Injected durability bugs only show when peers lose power.
            process.crash_interval = Some(3 * SECOND);
        }
        let mut disasters = DisasterPlan::draw(rng);
        // With W=1 there is no disk to spare. A stale data directory is detectable only if generations increase with time.
        if sync != SyncMode::Always || env_bug != EnvBug::None || replicas.min(peers as u8) < 2 {
            disasters.interval = None;
        } else if disasters.interval.is_some() && disasters.kinds.contains(&Disaster::Old) {
            process.clock_interval = None;
        }
        let expiry = ExpiryPlan::draw(seed, env_bug);
        if let Some(expiry) = &expiry
            && let Some(outage) = expiry.outage
            && process.long_pause.is_none()
        {
            // A peer that is paused or down this long misses both the expiry and the purge.
            process.long_pause = Some(outage);
        }
        let disk_faults = DiskFaultPlan::draw(seed, env_bug, sync);
        let may_crash = sync == SyncMode::Always && env_bug == EnvBug::None;
        let uptime = &mut SimRng::new(seed, UPTIME_STREAM);
        process.uptime_interval = (may_crash && uptime.chance(0.25)).then(|| uptime.log_uniform(SECOND, 6 * SECOND));
        let triggers = if may_crash { TriggerPlan::draw(seed) } else { TriggerPlan::default() };
        // With two owners a fallback node is more often the only holder of a write.
        let replicas = if triggers.cut_before_hint_delivery > 0.0 && seed.is_multiple_of(2) { 2 } else { replicas };
        Plan {
            seed,
            env_bug,
            peers,
            replicas: replicas.min(peers as u8),
            partitions: *rng.pick(&[8, 8, 16, 32]),
            zones: rng.between(1, 3),
            sync,
            fault_phase: rng.between(6, 12) * SECOND,
            idles_after_healing: seed.is_multiple_of(4),
            network,
            disk: DiskPlan::draw(rng),
            disk_faults,
            tuning: Tuning::draw(seed, disk_faults.full_interval.is_some()),
            disasters,
            process,
            clients: ClientPlan {
                count: rng.between(3, 6),
                keys: rng.between(3, 8) as u16,
                think_time: rng.log_uniform(30_000, 200_000),
                blind: *rng.pick(&[0.1, 0.3, 0.5, 0.8]),
                // A separate stream, so that this draw does not shift the others.
                contextless: *SimRng::new(seed, 7).pick(&[0.0, 0.0, 0.5, 0.9]),
                misrouted: *rng.pick(&[0.0, 0.1, 0.3]),
                healed_requests: 6,
            },
            expiry,
            triggers,
            crdts: env_bug == EnvBug::None && SimRng::new(seed, CRDT_STREAM).chance(CRDT_FRACTION),
            collections: env_bug == EnvBug::None && SimRng::new(seed, COLLECTION_STREAM).chance(COLLECTION_FRACTION),
            ring: None,
            transactions: None,
            objects: None,
            redis: None,
            s3: None,
            sites: None,
            skew_ms_max: 0,
            old_peers: Vec::new(),
            old_level: None,
            has_rolling_restarts: false,
            has_slowdowns: false,
            has_web_clients: false,
            has_geo_commands: false,
            has_native_values: false,
            has_consumers: false,
            has_serial_clients: false,
            serial: SerialPlan::default(),
        }
    }

    /// Whether every wall clock shows the true time.
    pub fn has_exact_clocks(&self) -> bool {
        self.process.clock_interval.is_none() && self.skew_ms_max == 0 && !self.serial.has_wrong_clock()
    }

    /// Whether the collection workload runs. Its oracle needs correct clocks, and plain writes that are not lost.
    pub fn has_collections(&self) -> bool {
        self.collections && self.has_exact_clocks() && self.clients.count > 0
    }

    fn remove_faults(&mut self) {
        (self.network, self.process) = (self.network.fault_free(), ProcessPlan::fault_free());
        (self.disk_faults, self.triggers) = (DiskFaultPlan::default(), TriggerPlan::default());
        (self.disasters.interval, self.disk.tail) = (None, 0.0);
    }
}

fn swarm<T>(rng: &mut SimRng, on: impl FnOnce(&mut SimRng) -> T) -> Option<T> {
    // Always draw the value, so that later draws do not shift.
    let value = on(rng);
    rng.chance(0.5).then_some(value)
}

impl NetworkPlan {
    fn draw(rng: &mut SimRng) -> NetworkPlan {
        let delay_min = rng.log_uniform(20, 2_000);
        NetworkPlan {
            delay_min,
            delay_max: delay_min * rng.between(2, 20),
            tail: swarm(rng, |rng| rng.unit() * 0.03).unwrap_or(0.0),
            loss: swarm(rng, |rng| rng.unit() * 0.06).unwrap_or(0.0),
            heartbeat_loss: 0.0,
            duplicates: swarm(rng, |rng| rng.unit() * 0.1).unwrap_or(0.0),
            late_duplicates: swarm(rng, |rng| rng.unit() * 0.1).unwrap_or(0.0),
            cut_interval: swarm(rng, |rng| rng.log_uniform(SECOND / 2, 4 * SECOND)),
            one_way: swarm(rng, |_| 0.3).unwrap_or(0.0),
            cut_shapes: {
                let mut shapes: Vec<CutShape> = CutShape::ALL.into_iter().filter(|_| rng.chance(0.5)).collect();
                if shapes.is_empty() {
                    shapes.push(CutShape::Peer);
                }
                shapes
            },
            flapping: swarm(rng, |_| 0.3).unwrap_or(0.0),
        }
    }

    /// A network with this plan's delays, but without faults.
    pub fn fault_free(&self) -> NetworkPlan {
        NetworkPlan {
            tail: 0.0,
            loss: 0.0,
            heartbeat_loss: 0.0,
            duplicates: 0.0,
            late_duplicates: 0.0,
            cut_interval: None,
            one_way: 0.0,
            ..self.clone()
        }
    }

    /// Draws a message delay, excluding the tail.
    pub fn base_delay(&self, rng: &mut SimRng) -> u64 {
        rng.between(self.delay_min, self.delay_max)
    }
}

impl DisasterPlan {
    fn draw(rng: &mut SimRng) -> DisasterPlan {
        let interval = rng.log_uniform(200_000, 4 * SECOND);
        let mut kinds: Vec<Disaster> = Disaster::ALL.into_iter().filter(|_| rng.chance(0.5)).collect();
        if kinds.is_empty() || rng.chance(0.5) {
            // Repeating a single kind tests how it interacts with itself.
            kinds = vec![*rng.pick(&Disaster::ALL)];
        }
        DisasterPlan { interval: rng.chance(DISASTER_FRACTION).then_some(interval), kinds }
    }
}

impl TriggerPlan {
    fn draw(seed: u64) -> TriggerPlan {
        let rng = &mut SimRng::new(seed, 5);
        let (hints, isolates, drops) = (rng.chance(TRIGGER_FRACTION), rng.chance(TRIGGER_FRACTION), rng.chance(TRIGGER_FRACTION));
        TriggerPlan {
            power_cut_after_ack: if hints { 0.2 } else { 0.0 },
            stalls: if hints { 0.05 } else { 0.0 },
            cut_before_hint_delivery: if hints { 0.5 } else { 0.0 },
            isolates_exchanges: isolates,
            dropped_copies: if drops { 0.5 } else { 0.0 },
        }
    }
}

impl ExpiryPlan {
    /// Uses a separate stream, so that seeds without TTLs are unaffected.
    fn draw(seed: u64, env_bug: EnvBug) -> Option<ExpiryPlan> {
        let rng = &mut SimRng::new(seed, 4);
        let is_drawn = rng.chance(EXPIRY_FRACTION);
        let (shortest_ms, longest_ms) = *rng.pick(&[(100, 2_000), (1_000, 10_000), (1_000, 10_000), (100, 180_000)]);
        let plan = ExpiryPlan {
            share: *rng.pick(&[0.1, 0.3, 0.6]),
            shortest_ms,
            longest_ms,
            waits_for_purge: rng.chance(0.3),
            outage: rng.sometimes(0.1, |rng| rng.between(70, 150) * SECOND),
        };
        (is_drawn || env_bug.needs_ttls()).then_some(plan)
    }
}

impl DiskPlan {
    fn draw(rng: &mut SimRng) -> DiskPlan {
        let latency_min = rng.log_uniform(50, 2_000);
        DiskPlan {
            latency_min,
            latency_max: latency_min * rng.between(1, 10),
            tail: swarm(rng, |rng| rng.unit() * 0.03).unwrap_or(0.0),
        }
    }

    /// Draws a job latency, excluding the tail.
    pub fn base_latency(&self, rng: &mut SimRng) -> u64 {
        rng.between(self.latency_min, self.latency_max)
    }
}

impl ProcessPlan {
    fn draw(rng: &mut SimRng) -> ProcessPlan {
        ProcessPlan {
            crash_interval: swarm(rng, |rng| rng.log_uniform(SECOND / 2, 6 * SECOND)),
            blackout_interval: swarm(rng, |rng| rng.log_uniform(2 * SECOND, 10 * SECOND)),
            kills: swarm(rng, |_| 0.3).unwrap_or(0.0),
            clean_stops: swarm(rng, |_| 0.3).unwrap_or(0.0),
            crash_at_send: swarm(rng, |rng| rng.unit() * 0.002).unwrap_or(0.0),
            crash_in_recovery: swarm(rng, |_| 0.4).unwrap_or(0.0),
            pause_interval: swarm(rng, |rng| rng.log_uniform(SECOND, 6 * SECOND)),
            clock_interval: swarm(rng, |rng| rng.log_uniform(SECOND, 6 * SECOND)),
            clock_faults: {
                let mut faults: Vec<ClockFault> = ClockFault::ALL.into_iter().filter(|_| rng.chance(0.5)).collect();
                if faults.is_empty() {
                    faults.push(ClockFault::Jump);
                }
                faults
            },
            long_pause: rng.sometimes(0.03, |rng| rng.between(30, 600) * SECOND),
            during_bootstrap: rng.chance(0.25),
            uptime_interval: None,
        }
    }

    /// A plan without process faults.
    pub fn fault_free() -> ProcessPlan {
        ProcessPlan {
            crash_interval: None,
            blackout_interval: None,
            kills: 0.0,
            clean_stops: 0.0,
            uptime_interval: None,
            crash_at_send: 0.0,
            crash_in_recovery: 0.0,
            pause_interval: None,
            clock_interval: None,
            clock_faults: Vec::new(),
            long_pause: None,
            during_bootstrap: false,
        }
    }
}
