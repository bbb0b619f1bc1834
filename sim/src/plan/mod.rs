//! The parameters drawn from a seed before a run: cluster, fault rates and workload.
//!
//! Each kind of fault is disabled in about half of the seeds, since faults that are always enabled mask one another (swarm testing:
//! Groce et al., ISSTA 2012). Faults stay within the documented guarantees: in sync mode `interval` a crash may lose a peer's
//! acknowledged writes, so those seeds have no crashes.

pub mod disk_faults;
pub mod schedule;
pub mod tuning;

use crate::network::CutShape;
use crate::rng::Dice;
use disk_faults::DiskFaultPlan;
use henge::message::SyncMode;
use tuning::Tuning;

/// An environment bug, injected to test the oracles. Unlike a mutant, it lives in the simulator and leaves the peers unmodified.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Plant {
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

impl Plant {
    /// All variants except `None`, with their command-line names.
    pub const ALL: [(&'static str, Plant); 7] = [
        ("early-release", Plant::EarlyRelease),
        ("lying-sync", Plant::LyingSync),
        ("old-identity", Plant::OldIdentity),
        ("lost-context", Plant::LostContext),
        ("false-ack", Plant::FalseAck),
        ("no-expiry", Plant::NoExpiry),
        ("expiry-uncovers", Plant::ExpiryUncovers),
    ];

    /// Whether the bug is observable only with TTLs.
    pub fn is_of_expiry(self) -> bool {
        matches!(self, Plant::NoExpiry | Plant::ExpiryUncovers)
    }
}

/// The parameters of a run. Times are in microseconds and probabilities from 0 to 1. An interval is the mean time between faults.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// The injected environment bug.
    pub plant: Plant,
    /// Number of peers.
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
    pub chaos: u64,
    /// Whether to idle for a minute after healing, so that partition clocks and causal contexts can shrink.
    pub waits_a_minute: bool,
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
    pub ambush: AmbushPlan,
    /// Whether extra clients exercise counters and sets.
    pub tallies: bool,
}

/// Faults triggered by rare states. They use separate RNG streams, both here and at run time.
#[derive(Clone, Copy, Debug, Default)]
pub struct AmbushPlan {
    /// Probability that a coordinator loses power after acknowledging a write that it has not yet synced.
    pub behind_acknowledgement: f64,
    /// Probability that a WAL write stalls, so that other replicas acknowledge first.
    pub stalls: f64,
    /// Probability that the link to a hint target is cut for seconds just before delivery.
    pub before_payment: f64,
    /// Whether a disaster during an anti-entropy exchange also isolates the two peers from all others for a while.
    pub isolates_learners: bool,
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
const DISASTERS: f64 = 0.5;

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
    pub while_forming: bool,
}

/// The clients.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    /// Number of clients.
    pub count: u64,
    /// How many keys they share.
    pub keys: u16,
    /// The mean time between two requests of one client.
    pub think: u64,
    /// Fraction of writes without a causal context.
    pub blind: f64,
    /// Fraction of puts and gets that neither send nor request a context and have no retry id, like most real requests.
    pub hasty: f64,
    /// Fraction of requests sent to a random peer instead of an owner.
    pub stray: f64,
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
    pub is_waited_for: bool,
    /// Duration of one peer's mid-run outage, during which clients are nearly idle (microseconds).
    pub absence: Option<u64>,
}

/// Fraction of seeds with TTLs.
const EXPIRIES: f64 = 0.3;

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
const AMBUSHES: f64 = 0.3;

const SECOND: u64 = 1_000_000;
/// Maximum disk stall (microseconds).
pub const STALL: u64 = SECOND;
/// Maximum time that hint delivery is blocked (microseconds): long enough for peers to restart, reconnect and seal clock gaps.
pub const PAYMENT_CUT: u64 = 12 * SECOND;

/// The random stream that decides whether peers run near their counter limits.
const UPTIME_STREAM: u64 = 40;
/// Fraction of seeds that run the counter and set workload.
const CRDT_FRACTION: f64 = 0.25;
/// RNG stream for that decision.
const CRDT_STREAM: u64 = 23;

impl Plan {
    /// A plan without random faults, for scripted scenarios.
    pub fn calm(seed: u64, peers: usize) -> Plan {
        let plan = Plan::draw(seed, Plant::None);
        Plan {
            peers,
            replicas: 3,
            zones: 1,
            sync: SyncMode::Always,
            waits_a_minute: true,
            network: NetworkPlan { delay_min: 100, delay_max: 500, ..plan.network.calm() },
            disk: DiskPlan { latency_min: 100, latency_max: 400, tail: 0.0 },
            disk_faults: DiskFaultPlan::default(),
            tuning: Tuning::calm(),
            disasters: DisasterPlan { interval: None, kinds: Vec::new() },
            process: ProcessPlan::calm(),
            expiry: None,
            ambush: AmbushPlan::default(),
            tallies: false,
            clients: ClientPlan { count: 4, keys: 8, think: 20_000, blind: 0.3, hasty: 0.0, stray: 0.1, healed_requests: 6 },
            ..plan
        }
    }

    /// The plan of a seed.
    pub fn draw(seed: u64, plant: Plant) -> Plan {
        let dice = &mut Dice::of(seed, 0);
        let peers = dice.between(3, 7) as usize;
        let replicas = *dice.pick(&[3, 3, 3, 3, 3, 3, 2, 5, 1]);
        let sync = match dice.chance(0.85) || plant != Plant::None {
            true => SyncMode::Always,
            false => SyncMode::Interval(*dice.pick(&[5, 50, 1_000])),
        };
        let mut process = ProcessPlan::draw(dice);
        let network = NetworkPlan::draw(dice);
        if sync != SyncMode::Always {
            process = ProcessPlan {
                pause_interval: process.pause_interval,
                clock_interval: process.clock_interval,
                clock_faults: process.clock_faults,
                long_pause: process.long_pause,
                ..ProcessPlan::calm()
            };
        } else if plant != Plant::None {
            // Injected durability bugs only show when peers lose power.
            process.crash_interval = Some(3 * SECOND);
        }
        let mut disasters = DisasterPlan::draw(dice);
        // With W=1 there is no disk to spare. A stale data directory is detectable only if generations increase with time.
        if sync != SyncMode::Always || plant != Plant::None || replicas.min(peers as u8) < 2 {
            disasters.interval = None;
        } else if disasters.interval.is_some() && disasters.kinds.contains(&Disaster::Old) {
            process.clock_interval = None;
        }
        let expiry = ExpiryPlan::draw(seed, plant);
        if let Some(expiry) = &expiry
            && let Some(absence) = expiry.absence
            && process.long_pause.is_none()
        {
            // A peer that is paused or down this long misses both the expiry and the purge.
            process.long_pause = Some(absence);
        }
        let disk_faults = DiskFaultPlan::draw(seed, plant, sync);
        let may_crash = sync == SyncMode::Always && plant == Plant::None;
        let uptime = &mut Dice::of(seed, UPTIME_STREAM);
        process.uptime_interval = (may_crash && uptime.chance(0.25)).then(|| uptime.spread(SECOND, 6 * SECOND));
        let ambush = if may_crash { AmbushPlan::draw(seed) } else { AmbushPlan::default() };
        // With two owners a fallback node is more often the only holder of a write.
        let replicas = if ambush.before_payment > 0.0 && seed.is_multiple_of(2) { 2 } else { replicas };
        Plan {
            seed,
            plant,
            peers,
            replicas: replicas.min(peers as u8),
            partitions: *dice.pick(&[8, 8, 16, 32]),
            zones: dice.between(1, 3),
            sync,
            chaos: dice.between(6, 12) * SECOND,
            waits_a_minute: seed.is_multiple_of(4),
            network,
            disk: DiskPlan::draw(dice),
            disk_faults,
            tuning: Tuning::draw(seed, disk_faults.full_interval.is_some()),
            disasters,
            process,
            clients: ClientPlan {
                count: dice.between(3, 6),
                keys: dice.between(3, 8) as u16,
                think: dice.spread(30_000, 200_000),
                blind: *dice.pick(&[0.1, 0.3, 0.5, 0.8]),
                // A separate stream, so that this draw does not shift the others.
                hasty: *Dice::of(seed, 7).pick(&[0.0, 0.0, 0.5, 0.9]),
                stray: *dice.pick(&[0.0, 0.1, 0.3]),
                healed_requests: 6,
            },
            expiry,
            ambush,
            tallies: plant == Plant::None && Dice::of(seed, CRDT_STREAM).chance(CRDT_FRACTION),
        }
    }
}

fn half<T>(dice: &mut Dice, on: impl FnOnce(&mut Dice) -> T) -> Option<T> {
    // Always draw the value, so that later draws do not shift.
    let value = on(dice);
    dice.chance(0.5).then_some(value)
}

impl NetworkPlan {
    fn draw(dice: &mut Dice) -> NetworkPlan {
        let delay_min = dice.spread(20, 2_000);
        NetworkPlan {
            delay_min,
            delay_max: delay_min * dice.between(2, 20),
            tail: half(dice, |dice| dice.unit() * 0.03).unwrap_or(0.0),
            loss: half(dice, |dice| dice.unit() * 0.06).unwrap_or(0.0),
            duplicates: half(dice, |dice| dice.unit() * 0.1).unwrap_or(0.0),
            late_duplicates: half(dice, |dice| dice.unit() * 0.1).unwrap_or(0.0),
            cut_interval: half(dice, |dice| dice.spread(SECOND / 2, 4 * SECOND)),
            one_way: half(dice, |_| 0.3).unwrap_or(0.0),
            cut_shapes: {
                let mut shapes: Vec<CutShape> = CutShape::ALL.into_iter().filter(|_| dice.chance(0.5)).collect();
                if shapes.is_empty() {
                    shapes.push(CutShape::Peer);
                }
                shapes
            },
            flapping: half(dice, |_| 0.3).unwrap_or(0.0),
        }
    }

    /// The same delays without faults.
    pub fn calm(&self) -> NetworkPlan {
        NetworkPlan {
            tail: 0.0,
            loss: 0.0,
            duplicates: 0.0,
            late_duplicates: 0.0,
            cut_interval: None,
            one_way: 0.0,
            ..self.clone()
        }
    }

    /// Draws a message delay, excluding the tail.
    pub fn usual_delay(&self, dice: &mut Dice) -> u64 {
        dice.between(self.delay_min, self.delay_max)
    }
}

impl DisasterPlan {
    fn draw(dice: &mut Dice) -> DisasterPlan {
        let interval = dice.spread(200_000, 4 * SECOND);
        let mut kinds: Vec<Disaster> = Disaster::ALL.into_iter().filter(|_| dice.chance(0.5)).collect();
        if kinds.is_empty() || dice.chance(0.5) {
            // Repeating a single kind tests how it interacts with itself.
            kinds = vec![*dice.pick(&Disaster::ALL)];
        }
        DisasterPlan { interval: dice.chance(DISASTERS).then_some(interval), kinds }
    }
}

impl AmbushPlan {
    fn draw(seed: u64) -> AmbushPlan {
        let dice = &mut Dice::of(seed, 5);
        let (hints, isolates, drops) = (dice.chance(AMBUSHES), dice.chance(AMBUSHES), dice.chance(AMBUSHES));
        AmbushPlan {
            behind_acknowledgement: if hints { 0.2 } else { 0.0 },
            stalls: if hints { 0.05 } else { 0.0 },
            before_payment: if hints { 0.5 } else { 0.0 },
            isolates_learners: isolates,
            dropped_copies: if drops { 0.5 } else { 0.0 },
        }
    }
}

impl ExpiryPlan {
    /// Uses a separate stream, so that seeds without TTLs are unaffected.
    fn draw(seed: u64, plant: Plant) -> Option<ExpiryPlan> {
        let dice = &mut Dice::of(seed, 4);
        let is_drawn = dice.chance(EXPIRIES);
        let (shortest_ms, longest_ms) = *dice.pick(&[(100, 2_000), (1_000, 10_000), (1_000, 10_000), (100, 180_000)]);
        let plan = ExpiryPlan {
            share: *dice.pick(&[0.1, 0.3, 0.6]),
            shortest_ms,
            longest_ms,
            is_waited_for: dice.chance(0.3),
            absence: Some(dice.between(70, 150) * SECOND).filter(|_| dice.chance(0.1)),
        };
        (is_drawn || plant.is_of_expiry()).then_some(plan)
    }
}

impl DiskPlan {
    fn draw(dice: &mut Dice) -> DiskPlan {
        let latency_min = dice.spread(50, 2_000);
        DiskPlan {
            latency_min,
            latency_max: latency_min * dice.between(1, 10),
            tail: half(dice, |dice| dice.unit() * 0.03).unwrap_or(0.0),
        }
    }

    /// Draws a job latency, excluding the tail.
    pub fn usual_latency(&self, dice: &mut Dice) -> u64 {
        dice.between(self.latency_min, self.latency_max)
    }
}

impl ProcessPlan {
    fn draw(dice: &mut Dice) -> ProcessPlan {
        ProcessPlan {
            crash_interval: half(dice, |dice| dice.spread(SECOND / 2, 6 * SECOND)),
            blackout_interval: half(dice, |dice| dice.spread(2 * SECOND, 10 * SECOND)),
            kills: half(dice, |_| 0.3).unwrap_or(0.0),
            clean_stops: half(dice, |_| 0.3).unwrap_or(0.0),
            crash_at_send: half(dice, |dice| dice.unit() * 0.002).unwrap_or(0.0),
            crash_in_recovery: half(dice, |_| 0.4).unwrap_or(0.0),
            pause_interval: half(dice, |dice| dice.spread(SECOND, 6 * SECOND)),
            clock_interval: half(dice, |dice| dice.spread(SECOND, 6 * SECOND)),
            clock_faults: {
                let mut faults: Vec<ClockFault> = ClockFault::ALL.into_iter().filter(|_| dice.chance(0.5)).collect();
                if faults.is_empty() {
                    faults.push(ClockFault::Jump);
                }
                faults
            },
            long_pause: Some(dice.between(30, 600) * SECOND).filter(|_| dice.chance(0.03)),
            while_forming: dice.chance(0.25),
            uptime_interval: None,
        }
    }

    /// A plan without process faults.
    pub fn calm() -> ProcessPlan {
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
            while_forming: false,
        }
    }
}
