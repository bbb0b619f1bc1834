//! The discrete-event simulation of one seed: an event queue and all simulated state.
//!
//! Time advances from event to event, and each event may schedule others. `driver` runs the peers, `links` and `delivery`
//! are the network, `faults` injects faults, and `observer` reports peer outputs to the oracles as they are sent.

mod bootstrap;
mod client;
mod convergence;
mod delivery;
mod disasters;
mod disk_faults;
mod driver;
mod expiry;
mod faults;
mod frames;
mod interceptor;
mod links;
mod observer;
mod phases;
mod restarts;
mod stats;
mod streams;
mod triggers;

use client::Client;
pub use faults::Fault;
pub(crate) use interceptor::Passage;
pub use phases::Report;
pub use stats::Stats;
use streams::{LinkDice, Stream};

use crate::history::crdt::Tallies;
use crate::history::{History, KeyId, key_name};
use crate::network::Network;
use crate::node::{Down, Node};
use crate::oracle::Violation;
use crate::oracle::dots::Dots;
use crate::plan::schedule::{Name, Schedule, Selection, Strike};
use crate::plan::{Disaster, Plan};
use crate::rng::Dice;
use crate::trace::Trace;
use crate::trace::filter::About;
use bytes::Bytes;
use henge::peer::{Input, Origin, Output};
use henge::ring::{Change, MemberId, PartitionId, Placement};
use henge::vclock::{Seen, Start};
use std::collections::BTreeMap;

/// A run with more events is considered livelocked. Scaled up for large clusters.
const EVENTS_MAX: u64 = 3_000_000;

/// Above this cluster size, wait conditions are polled periodically instead of after every event.
pub(crate) const FEW_PEERS: usize = 8;

/// A client disconnects from a peer that is paused for longer than this (microseconds).
const HANG_UP: u64 = 60_000_000;

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A message frame arrives. `session` identifies the connection; `None` marks a late duplicate.
    Deliver { from: usize, start: Start, to: usize, session: Option<u64>, frame: Bytes },
    /// Two peers try to connect.
    Dial { a: usize, b: usize },
    /// A peer notices that a link is gone.
    Hangup { node: usize, other: usize, session: u64 },
    /// A disk job is finished.
    Job { node: usize, incarnation: u64, job: u64 },
    /// A peer's timer fires.
    Wake { node: usize, incarnation: u64, at: u64 },
    /// A client request arrives at the process to which it was sent.
    Ask { node: usize, incarnation: u64, origin: Origin, frame: Bytes },
    /// A response arrives at a client.
    Answer { origin: Origin, frame: Bytes },
    /// A peer handles its queued inputs as a batch.
    Turn { node: usize, incarnation: u64 },
    /// A client notices that its connection is gone.
    Broken { origin: Origin },
    /// A client's attempt times out.
    Patience { origin: Origin },
    /// A client starts its next request.
    Next { client: usize },
    /// A client retries its request.
    Again { origin: Origin },
    /// A fault.
    Fault(Fault),
    /// A peer goes down, unless it has restarted since.
    Down { node: usize, incarnation: u64, how: Down },
    /// A peer starts a graceful stop.
    Drain { node: usize, incarnation: u64 },
    /// A draining peer runs out of time.
    Stop { node: usize, incarnation: u64 },
    /// A peer is started.
    Start { node: usize },
    /// The bootstrap request is sent to a peer, unless it has acknowledged it.
    Form { node: usize },
    /// A peer's process has exited on its own.
    Halted { node: usize, incarnation: u64 },
    /// A full-disk fault begins, and the next is scheduled.
    FillDisk,
    /// A full-disk fault ends.
    Room { node: usize },
    /// A network partition heals.
    Mend { directions: Vec<(usize, usize)> },
    /// A peer detects that its data directory is a stale copy.
    Refused { node: usize, incarnation: u64, reason: String },
    /// A disaster hits a peer's disk.
    Disaster { node: usize, kind: Disaster, strike: Box<Strike> },
    /// A peer's disk is rolled back to its snapshot.
    OldDisk { node: usize, name: Name },
    /// A flapping cut recurs.
    CutAgain { directions: Vec<(usize, usize)>, length: u64, again: u64, dice: Box<Dice> },
}

/// All state of one simulation.
pub struct World {
    pub(crate) plan: Plan,
    pub(crate) time: u64,
    sequence: u64,
    heap: BTreeMap<(u64, u64), Event>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) network_dice: LinkDice,
    disk_dice: Vec<Dice>,
    /// Latency RNG for checkpoint and compaction jobs, separate so that they do not shift other jobs' latencies.
    image_dice: Vec<Dice>,
    scrub_dice: Vec<Dice>,
    /// RNG for batching delays.
    turn_dice: Vec<Dice>,
    plant_dice: Dice,
    pub(crate) schedule: Schedule,
    pub(crate) trace: Trace,
    pub(crate) history: History,
    pub(crate) tallies: Tallies,
    pub(crate) dots: Dots,
    dots_of_key: BTreeMap<KeyId, Seen>,
    pub(crate) violations: Vec<Violation>,
    pub(crate) placement: Option<Placement>,
    pub(crate) clients: Vec<Client>,
    pub(crate) stats: Stats,
    /// The bootstrap membership change (change 0).
    change: Option<Change>,
    /// Whether the fault phase is active.
    pub(crate) is_chaotic: bool,
    /// Whether healing is complete, after which every request must succeed.
    pub(crate) is_settled: bool,
    /// Until this time clients are nearly idle and new faults are suspended, for example during a long pause.
    pub(crate) idle_until: u64,
    /// Whether pauses or slow clocks can delay the start of a request indefinitely.
    pub(crate) requests_may_wait: bool,
    /// The last time that a corruption repair was in progress.
    pub(crate) healed_at: u64,
    /// Number of disks wiped, corrupted or rolled back.
    pub(crate) disks_lost: u64,
    /// A disaster armed to fire during the next anti-entropy walk.
    strike: Option<(Disaster, Box<Strike>)>,
    /// Set when a coordinator loses power after an acknowledgement, so that an undelivered hint may be the only copy.
    is_payment_awaited: bool,
    /// Whether any disk was rolled back.
    pub(crate) old_disk_back: bool,
    /// Whether any clock fault was injected.
    pub(crate) clocks_jumped: bool,
    /// The highest wall-clock reading so far (Unix milliseconds).
    latest_wall_ms: u64,
    /// Used only by directed runs.
    gate: Option<interceptor::Gate>,
    pub(crate) kept_back: Vec<interceptor::KeptBack>,
    jobs: u64,
    /// The number of the last disk job started during the fault phase.
    slow_jobs: u64,
    outbox: Vec<Output>,
}

/// First RNG stream numbers for the latency of checkpoint jobs and, below, scrub jobs.
const IMAGES: u64 = 1 << 56;
const SCRUBBING: u64 = 1 << 55;
/// First RNG stream number for batching delays.
const TURNS: u64 = 1 << 54;

impl World {
    /// Creates the initial state for a plan.
    pub fn new(plan: Plan, prints: bool) -> World {
        World::of(plan, Selection::default(), Trace::new(prints))
    }

    /// Like `new`, with only the selected faults enabled.
    pub fn of(plan: Plan, selection: Selection, trace: Trace) -> World {
        let seed = plan.seed;
        World {
            time: 0,
            sequence: 0,
            heap: BTreeMap::new(),
            nodes: (0..plan.peers).map(|index| Node::new(index, plan.zones, plan.tuning)).collect(),
            network: Network::new(plan.peers),
            network_dice: LinkDice::new(seed, plan.peers),
            disk_dice: (0..plan.peers as u64).map(|index| Dice::of(seed, 100 + index)).collect(),
            image_dice: (0..plan.peers as u64).map(|index| Dice::of(seed, IMAGES + index)).collect(),
            scrub_dice: (0..plan.peers as u64).map(|index| Dice::of(seed, SCRUBBING + index)).collect(),
            turn_dice: (0..plan.peers as u64).map(|index| Dice::of(seed, TURNS + index)).collect(),
            plant_dice: Dice::of(seed, 1),
            schedule: Schedule::new(seed, selection),
            trace,
            history: History::default(),
            tallies: Tallies::default(),
            dots: Dots::default(),
            dots_of_key: BTreeMap::new(),
            violations: Vec::new(),
            placement: None,
            clients: Vec::new(),
            stats: Stats::default(),
            change: None,
            is_chaotic: false,
            is_settled: false,
            idle_until: 0,
            requests_may_wait: {
                let process = &plan.process;
                process.pause_interval.or(process.clock_interval).or(process.long_pause).is_some()
            },
            healed_at: 0,
            disks_lost: 0,
            strike: None,
            is_payment_awaited: false,
            old_disk_back: false,
            clocks_jumped: false,
            latest_wall_ms: 0,
            gate: None,
            kept_back: Vec::new(),
            jobs: 0,
            slow_jobs: 0,
            outbox: Vec::new(),
            plan,
        }
    }

    /// Schedules an event in `delay` microseconds.
    pub(crate) fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.heap.insert((self.time + delay, self.sequence), event);
    }

    /// Handles events up to `time`, stopping at the first violation.
    pub(crate) fn run_to(&mut self, time: u64) {
        while self.violations.is_empty() && self.heap.first_key_value().is_some_and(|((at, _), _)| *at <= time) {
            self.take_event();
        }
        self.time = self.time.max(time);
    }

    /// Handles events until `holds` is true. Returns false after `limit` microseconds or on a violation.
    pub(crate) fn run_until(&mut self, limit: u64, holds: impl Fn(&World) -> bool) -> bool {
        let end = self.time + limit;
        let mut next_look = 0;
        while self.violations.is_empty() {
            if self.time >= next_look && holds(self) {
                return true;
            }
            // In a large cluster, checking after every event would dominate the run time.
            if self.nodes.len() > FEW_PEERS && self.time >= next_look {
                next_look = self.time + 1_000;
            }
            if self.heap.first_key_value().is_none_or(|((at, _), _)| *at > end) {
                return false;
            }
            self.take_event();
        }
        false
    }

    fn take_event(&mut self) {
        let Some(((at, _), event)) = self.heap.pop_first() else { return };
        self.time = at;
        let events_max = EVENTS_MAX * (1 + self.plan.peers as u64 / 8).pow(2);
        if self.trace.events() > events_max {
            let what = format!("{events_max} events, and no end: something goes round in a circle; now {event:?}");
            self.violations.push(Violation::new("i", what));
            return;
        }
        self.handle(event);
    }

    fn handle(&mut self, event: Event) {
        if let Some(node) = event.node()
            && self.nodes[node].paused_until > self.time
        {
            let rest = self.nodes[node].paused_until - self.time;
            return match event {
                // The client disconnects before the peer resumes, so the request is never read.
                Event::Ask { origin, .. } if rest > HANG_UP => self.after(HANG_UP, Event::Broken { origin }),
                event => self.after(rest, event),
            };
        }
        match event {
            Event::Deliver { from, start, to, session, frame } => self.on_deliver((from, start), to, session, frame),
            Event::Dial { a, b } => self.on_dial(a, b),
            Event::Hangup { node, other, session } => self.on_hangup(node, other, session),
            Event::Job { node, incarnation, job } => self.on_job(node, incarnation, job),
            Event::Wake { node, incarnation, at } => {
                let peer = &mut self.nodes[node];
                if peer.incarnation == incarnation && peer.peer.is_some() && peer.wake_at == Some(at) {
                    peer.wake_at = None;
                    self.trace
                        .event_about(&About::Routine, self.time, format_args!("wake {node}"), || format!("{} wakes", peer.name));
                    self.step(node, Input::Wake);
                    self.check_wakes(node);
                }
            }
            Event::Turn { node, incarnation } => {
                if self.nodes[node].incarnation == incarnation {
                    self.take_turn(node);
                }
            }
            Event::Ask { node, incarnation, origin, frame } => self.on_ask(node, incarnation, origin, frame),
            Event::Answer { origin, frame } => self.on_reply_frame(origin, frame),
            Event::Broken { origin } => self.on_broken(origin),
            Event::Patience { origin } => self.on_patience(origin),
            Event::Next { client } => self.on_next(client),
            Event::Again { origin } => self.on_again(origin),
            Event::Fault(fault) => self.on_fault(fault),
            Event::Down { node, incarnation, how } => {
                if self.nodes[node].incarnation == incarnation && self.is_chaotic {
                    self.go_down(node, how);
                }
            }
            Event::Drain { node, incarnation } if self.nodes[node].incarnation == incarnation => self.drain(node),
            Event::Stop { node, incarnation } if self.nodes[node].incarnation == incarnation => self.stop(node),
            Event::Drain { .. } | Event::Stop { .. } => {}
            Event::Start { node } => self.start_node(node),
            Event::Halted { node, incarnation } => self.on_halted(node, incarnation),
            Event::FillDisk => self.fill_disk(),
            Event::Room { node } => self.make_room(node),
            Event::Form { node } => self.on_form(node),
            Event::Refused { node, incarnation, reason } => {
                if self.nodes[node].incarnation == incarnation {
                    self.on_refused_as_old(node, &reason);
                }
            }
            Event::Disaster { node, kind, strike } => self.on_disaster_at(node, kind, strike),
            Event::OldDisk { node, name } => self.on_old_disk(node, name),
            Event::CutAgain { directions, length, again, dice } => self.cut_these(directions, length, again, *dice),
            Event::Mend { directions } => {
                self.trace.event(self.time, format_args!("mend {directions:?}"), || {
                    format!("mended: {}", faults::told(&self.nodes, &directions))
                });
                directions.into_iter().for_each(|(from, to)| self.network.set_cut(from, to, false));
            }
        }
    }

    pub(crate) fn partition(&self, key: KeyId) -> PartitionId {
        self.placement.as_ref().map_or(PartitionId(0), |placement| placement.partition(&key_name(key)))
    }

    /// The peers that own a key, in the order of preference.
    pub(crate) fn owners(&self, key: KeyId) -> Vec<usize> {
        let Some(placement) = &self.placement else { return Vec::new() };
        let members = placement.owners(placement.partition(&key_name(key))).iter().map(|owner| placement.member(*owner).member);
        members.filter_map(|member| self.index_of(member)).collect()
    }

    pub(crate) fn index_of(&self, member: MemberId) -> Option<usize> {
        self.nodes.iter().position(|node| node.member == member)
    }

    /// The highest wall-clock reading so far (Unix milliseconds). Must be called before any clock is set back.
    pub(crate) fn latest_wall(&mut self) -> u64 {
        let now = self.nodes.iter().map(|node| node.now(self.time).wall_ms).max();
        self.latest_wall_ms = self.latest_wall_ms.max(now.unwrap_or_default());
        self.latest_wall_ms
    }

    /// True if all peers are up and linked.
    pub(crate) fn is_whole(&self) -> bool {
        let is_up = |node: &Node| node.peer.is_some() && !node.stopping && node.paused_until <= self.time;
        self.nodes.iter().all(is_up) && self.network.pairs().iter().all(|(a, b)| self.network.link(*a, *b).is_up)
    }

    /// Whether all peers are up and have no pending hints.
    pub(crate) fn owes_nothing(&self) -> bool {
        self.nodes.iter().all(|node| node.peer.as_ref().is_some_and(|peer| peer.store().hints() == 0))
    }

    /// Whether no messages, batches or disk jobs are in flight.
    pub(crate) fn is_quiet(&self) -> bool {
        !self.heap.values().any(|event| {
            matches!(
                event,
                Event::Deliver { .. } | Event::Job { .. } | Event::Ask { .. } | Event::Turn { .. } | Event::Answer { .. }
            )
        })
    }
}

impl Event {
    /// The peer whose pause would defer this event, if any.
    fn node(&self) -> Option<usize> {
        match self {
            Event::Deliver { to, .. } => Some(*to),
            Event::Hangup { node, .. }
            | Event::Job { node, .. }
            | Event::Wake { node, .. }
            | Event::Drain { node, .. }
            | Event::Stop { node, .. }
            | Event::Ask { node, .. }
            | Event::Turn { node, .. } => Some(*node),
            _ => None,
        }
    }
}
