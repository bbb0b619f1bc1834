//! The discrete-event simulation of one seed: an event queue and all simulated state.
//!
//! Time advances from event to event, and each event may schedule others. `driver` runs the peers, `links` and `delivery`
//! are the network, `faults` injects faults, and `observer` reports peer outputs to the oracles as they are sent.

mod bootstrap;
pub(crate) mod calls;
mod client;
mod collections;
mod conditions;
mod consensus;
mod consumers;
mod convergence;
mod delivery;
mod disasters;
mod disk_faults;
mod driver;
mod expiry;
mod faults;
mod frames;
pub(crate) mod impatient;
mod interceptor;
mod links;
pub(crate) mod objects;
mod observer;
mod old_level;
mod packets;
mod phases;
pub(crate) mod redis;
mod restarts;
mod ring;
pub(crate) mod s3;
pub(crate) mod serial;
pub(crate) mod sites;
mod slowdowns;
mod stats;
mod streams;
pub(crate) mod tasks;
mod transactions;
mod triggers;
pub(crate) mod turns;

use calls::{Calls, Response};
use client::Client;
use collections::CollectionClient;
use consumers::FeedClient;
pub use faults::Fault;
pub(crate) use interceptor::Action;
use objects::Objects;
pub use phases::Report;
use redis::Redis;
use ring::{Ring, RingEvent};
use s3::S3;
use sites::Sites;
pub use stats::{Stats, TransactionCounts};
use streams::{LinkRngs, Stream};
use tasks::Tasks;
use transactions::Transactions;

use crate::history::crdt::{self, CrdtHistory};
use crate::history::{History, KeyId, key_name};
use crate::network::Network;
use crate::node::{Down, Node};
use crate::oracle::Violation;
use crate::oracle::dots::Dots;
use crate::oracle::fairness::Turns;
use crate::plan::schedule::{Injection, OccurrenceId, Schedule, Selection};
use crate::plan::{Disaster, Plan};
use crate::rng::SimRng;
use crate::trace::Trace;
use crate::trace::filter::Category;
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::message::{ChannelMessage, SubscriberId};
use henge::unstable::peer::{Effect, Event as PeerEvent, Origin};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::ring::{Change, PartitionId, Placement};
use henge::unstable::storage::DiskJob;
use henge::unstable::vclock::{Actor, DotSet, Generation};
use std::collections::{BTreeMap, BTreeSet};

/// A run with more events is considered livelocked. Scaled up for large clusters.
const EVENTS_MAX: u64 = 3_000_000;

/// Above this cluster size, wait conditions are polled periodically instead of after every event.
pub(crate) const SMALL_CLUSTER_MAX: usize = 8;

/// A client disconnects from a peer that is paused for longer than this (microseconds).
const HANG_UP: u64 = 60_000_000;

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A message frame arrives. `session` identifies the connection; `None` marks a late duplicate.
    Deliver { from: usize, start: Generation, to: usize, session: Option<u64>, frame: Bytes },
    /// A late duplicate is due at the store that had this `actor` when it was sent.
    LateDuplicate { from: usize, start: Generation, to: usize, actor: Actor, frame: Bytes },
    /// Two peers try to connect.
    Dial { a: usize, b: usize },
    /// A peer notices that a link is gone.
    Hangup { node: usize, other: usize, session: u64 },
    /// A disk job is finished.
    Job { node: usize, incarnation: u64, job: u64 },
    /// A peer's timer fires.
    Wake { node: usize, incarnation: u64, at: u64 },
    /// A client request arrives at the process to which it was sent.
    Request { node: usize, incarnation: u64, origin: Origin, sent: calls::Sent },
    /// A response arrives at a client.
    Response { origin: Origin, frame: Bytes },
    /// The response to a transaction arrives at a client.
    TransactionResponse { origin: Origin, frame: Bytes },
    /// A response arrives at a frontend.
    FrontendResponse { origin: Origin, response: Box<Response> },
    /// A client finds that its peer is down.
    ConnectionRefused { origin: Origin },
    /// A client that makes [calls](World::call) takes its next step.
    Resume { client: usize, step: fn(&mut World, usize) },
    /// A peer handles its queued inputs as a batch.
    Batch { node: usize, incarnation: u64 },
    /// A client notices that its connection is gone.
    Disconnected { origin: Origin },
    /// A client's attempt times out.
    Timeout { origin: Origin },
    /// A client starts its next request.
    Next { client: usize },
    /// A client retries its request.
    Retry { origin: Origin },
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
    FreeDisk { node: usize },
    /// A network partition heals.
    Heal { directions: Vec<(usize, usize)> },
    /// A peer detects that its data directory is a stale copy.
    Refused { node: usize, incarnation: u64, reason: String },
    /// A disaster hits a peer's disk.
    Disaster { node: usize, kind: Disaster, injection: Box<Injection> },
    /// A peer's disk is rolled back to its snapshot.
    DiskRollback { node: usize, name: OccurrenceId },
    /// An event that concerns the ring.
    Ring(RingEvent),
    /// A flapping cut recurs.
    CutAgain { directions: Vec<(usize, usize)>, length: u64, repeats: u64, rng: Box<SimRng> },
}

/// All state of one simulation.
pub struct World {
    pub(crate) plan: Plan,
    pub(crate) time: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), Event>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) link_rngs: LinkRngs,
    /// The delivery of the latest heartbeat from one machine to another, if that was lost on a busy link.
    lost_heartbeats: BTreeMap<(usize, usize), Event>,
    disk_rngs: Vec<SimRng>,
    /// Latency RNG for checkpoint and compaction jobs, separate so that they do not shift other jobs' latencies.
    checkpoint_rngs: Vec<SimRng>,
    scrub_rngs: Vec<SimRng>,
    /// RNG for batching delays.
    batch_rngs: Vec<SimRng>,
    env_bug_rng: SimRng,
    pub(crate) schedule: Schedule,
    pub(crate) trace: Trace,
    pub(crate) history: History,
    pub(crate) crdts: CrdtHistory,
    pub(crate) dots: Dots,
    dots_of_key: BTreeMap<KeyId, DotSet>,
    /// The keys whose reads a node has forwarded. Its responses may reflect another clock.
    relayed_reads: BTreeSet<(usize, KeyId)>,
    pub(crate) violations: Vec<Violation>,
    pub(crate) ring: Ring,
    linked: old_level::Linked,
    /// True if the cluster was formed with an older protocol, under which whole puts merge by field.
    began_with_old_protocol: bool,
    /// The placement that serves reads in the newest epoch.
    pub(crate) placement: Option<Placement>,
    pub(crate) clients: Vec<Client>,
    calls: Calls,
    tasks: Tasks,
    /// The keys that have no [`KeyId`]. A workload adds each before its first use, for the oracles that inspect replicas.
    named_keys: BTreeSet<Bytes>,
    serial: serial::Serial,
    pub(crate) turns: Turns,
    transactions: Transactions,
    objects: Objects,
    redis: Redis,
    s3: S3,
    sites: Sites,
    collections: Vec<CollectionClient>,
    pub(crate) consumers: Vec<FeedClient>,
    pub(crate) stats: Stats,
    /// The bootstrap membership change (change 0).
    change: Option<Change>,
    /// Whether the fault phase is active.
    pub(crate) faults_active: bool,
    /// Whether healing is complete, after which every request must succeed.
    pub(crate) is_recovered: bool,
    /// The peer that clients avoid, because it is its turn in a rolling restart.
    restarting: Option<usize>,
    /// Until this time clients are nearly idle and new faults are suspended, for example during a long pause.
    pub(crate) idle_until: u64,
    /// Whether pauses or slow clocks can delay the start of a request indefinitely.
    pub(crate) requests_may_wait: bool,
    /// The last time that a corruption repair was in progress.
    pub(crate) last_repair_at: u64,
    /// Number of disks wiped, corrupted or rolled back.
    pub(crate) disks_lost: u64,
    /// A disaster armed to fire during the next anti-entropy walk.
    armed_disaster: Option<(Disaster, Box<Injection>)>,
    /// Set when a coordinator loses power after an acknowledgement, so that an undelivered hint may be the only copy.
    hint_cut_armed: bool,
    /// Whether any disk was rolled back.
    pub(crate) disk_rolled_back: bool,
    /// Whether any clock fault was injected.
    pub(crate) clocks_jumped: bool,
    /// The highest wall-clock reading so far (Unix milliseconds).
    latest_wall_ms: u64,
    /// Used only by directed runs.
    interceptor: Option<interceptor::Interceptor<PeerMessage>>,
    consensus_interceptor: Option<interceptor::Interceptor<ConsensusMessage>>,
    channel_interceptor: Option<interceptor::Interceptor<ChannelMessage>>,
    /// The payloads that each subscriber has received, in order.
    pub(crate) deliveries: BTreeMap<SubscriberId, Vec<Bytes>>,
    pub(crate) held_messages: Vec<interceptor::HeldMessage>,
    /// The number of frames so far that have carried the reads of several rounds.
    pub(crate) shared_read_frames: u64,
    jobs: u64,
    /// The number of the last disk job started during the fault phase.
    slow_jobs: u64,
    outbox: Vec<Effect>,
}

/// First RNG stream numbers for the latency of checkpoint jobs and, below, scrub jobs.
const CHECKPOINT_STREAM: u64 = 1 << 56;
const SCRUB_STREAM: u64 = 1 << 55;
/// First RNG stream number for batching delays.
const BATCH_STREAM: u64 = 1 << 54;

impl World {
    /// Creates the initial state for a plan.
    pub fn new(plan: Plan, print_trace: bool) -> World {
        World::with_selection(plan, Selection::default(), Trace::new(print_trace))
    }

    /// Like `new`, with only the selected faults enabled.
    pub fn with_selection(plan: Plan, selection: Selection, trace: Trace) -> World {
        let seed = plan.seed;
        World {
            time: 0,
            sequence: 0,
            queue: BTreeMap::new(),
            nodes: (0..plan.peers).map(|index| Node::new(index, plan.zones, plan.tuning, index < plan.founders())).collect(),
            network: Network::new(plan.peers),
            link_rngs: LinkRngs::new(seed, plan.peers),
            disk_rngs: (0..plan.peers as u64).map(|index| SimRng::new(seed, 100 + index)).collect(),
            checkpoint_rngs: (0..plan.peers as u64).map(|index| SimRng::new(seed, CHECKPOINT_STREAM + index)).collect(),
            scrub_rngs: (0..plan.peers as u64).map(|index| SimRng::new(seed, SCRUB_STREAM + index)).collect(),
            batch_rngs: (0..plan.peers as u64).map(|index| SimRng::new(seed, BATCH_STREAM + index)).collect(),
            env_bug_rng: SimRng::new(seed, 1),
            schedule: Schedule::new(seed, selection),
            trace,
            history: History::default(),
            crdts: CrdtHistory::default(),
            dots: Dots::default(),
            dots_of_key: BTreeMap::new(),
            relayed_reads: BTreeSet::new(),
            violations: Vec::new(),
            ring: Ring::default(),
            linked: old_level::Linked::default(),
            began_with_old_protocol: !plan.old_peers.is_empty() || plan.old_level.is_some(),
            placement: None,
            clients: Vec::new(),
            calls: Calls::default(),
            tasks: Tasks::default(),
            named_keys: BTreeSet::new(),
            serial: serial::Serial::default(),
            turns: Turns::default(),
            transactions: Transactions::default(),
            objects: Objects::default(),
            redis: Redis::default(),
            s3: S3::default(),
            sites: Sites::default(),
            collections: Vec::new(),
            consumers: Vec::new(),
            stats: Stats::default(),
            change: None,
            faults_active: false,
            is_recovered: false,
            restarting: None,
            idle_until: 0,
            requests_may_wait: {
                let process = &plan.process;
                process.pause_interval.or(process.clock_interval).or(process.long_pause).is_some()
            },
            last_repair_at: 0,
            disks_lost: 0,
            armed_disaster: None,
            hint_cut_armed: false,
            disk_rolled_back: false,
            clocks_jumped: false,
            latest_wall_ms: 0,
            interceptor: None,
            consensus_interceptor: None,
            channel_interceptor: None,
            deliveries: BTreeMap::new(),
            held_messages: Vec::new(),
            shared_read_frames: 0,
            lost_heartbeats: BTreeMap::new(),
            jobs: 0,
            slow_jobs: 0,
            outbox: Vec::new(),
            plan,
        }
    }

    /// Schedules an event in `delay` microseconds.
    pub(crate) fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.time + delay, self.sequence), event);
    }

    /// Handles events up to `time`, stopping at the first violation.
    pub(crate) fn run_to(&mut self, time: u64) {
        while self.violations.is_empty() && self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= time) {
            self.take_event();
        }
        self.time = self.time.max(time);
    }

    /// Handles events until `condition` is true. Returns false after `limit` microseconds or on a violation.
    pub(crate) fn run_until(&mut self, limit: u64, condition: impl Fn(&World) -> bool) -> bool {
        let end = self.time + limit;
        let mut next_poll = 0;
        while self.violations.is_empty() {
            if self.time >= next_poll && condition(self) {
                return true;
            }
            // In a large cluster, checking after every event would dominate the run time.
            if self.nodes.len() > SMALL_CLUSTER_MAX && self.time >= next_poll {
                next_poll = self.time + 1_000;
            }
            if self.queue.first_key_value().is_none_or(|((at, _), _)| *at > end) {
                return false;
            }
            self.take_event();
        }
        false
    }

    fn take_event(&mut self) {
        let Some(((at, _), event)) = self.queue.pop_first() else { return };
        self.time = at;
        let events_max = EVENTS_MAX * (1 + self.plan.peers as u64 / 8).pow(2);
        if self.trace.events() > events_max {
            let what = format!("livelock: more than {events_max} events; the next is {event:?}");
            self.violations.push(Violation::new("liveness", what));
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
                Event::Request { origin, .. } if rest > HANG_UP => self.after(HANG_UP, Event::Disconnected { origin }),
                event => self.after(rest, event),
            };
        }
        match event {
            Event::Deliver { from, start, to, session, frame } => self.on_deliver((from, start), to, session, frame),
            // A lost disk takes its fences with it. No real message outlives both its sender's process and its receiver's disk.
            Event::LateDuplicate { from, start, to, actor, .. }
                if self.nodes[to].actor != actor && (self.nodes[from].start != start || self.nodes[from].peer.is_none()) => {}
            Event::LateDuplicate { from, start, to, frame, .. } => self.on_deliver((from, start), to, None, frame),
            Event::Dial { a, b } => self.on_dial(a, b),
            Event::Hangup { node, other, session } => self.on_hangup(node, other, session),
            Event::Job { node, incarnation, job } => self.on_job(node, incarnation, job),
            Event::Wake { node, incarnation, at } => {
                let peer = &mut self.nodes[node];
                if peer.incarnation == incarnation && peer.peer.is_some() && peer.wake_at == Some(at) {
                    peer.wake_at = None;
                    self.trace
                        .event_in(&Category::Background, self.time, format_args!("wake {node}"), || format!("{} wakes", peer.name));
                    self.step(node, PeerEvent::Wake);
                    self.check_wakes(node);
                }
            }
            Event::Batch { node, incarnation } => {
                if self.nodes[node].incarnation == incarnation {
                    self.run_batch(node);
                }
            }
            Event::Request { node, incarnation, origin, sent } => self.on_request(node, incarnation, origin, sent),
            Event::Response { origin, frame } => self.on_reply_frame(origin, frame),
            Event::TransactionResponse { origin, frame } => self.on_transaction_reply_frame(origin, frame),
            Event::FrontendResponse { origin, response } => self.end_call(origin, *response),
            Event::ConnectionRefused { origin } => self.end_call(origin, Response::Refused),
            Event::Resume { client, step } => step(self, client),
            Event::Disconnected { origin } | Event::Timeout { origin } if self.is_call(origin) => {
                self.end_call(origin, Response::Lost)
            }
            Event::Disconnected { origin } => self.on_disconnected(origin),
            Event::Timeout { origin } => self.on_timeout(origin),
            Event::Next { client } => self.on_next(client),
            Event::Retry { origin } => self.on_retry(origin),
            Event::Fault(fault) => self.on_fault(fault),
            Event::Down { node, incarnation, how } => {
                if self.nodes[node].incarnation == incarnation && self.faults_active {
                    self.go_down(node, how);
                }
            }
            Event::Drain { node, incarnation } if self.nodes[node].incarnation == incarnation => self.drain(node),
            Event::Stop { node, incarnation } if self.nodes[node].incarnation == incarnation => self.stop(node),
            Event::Drain { .. } | Event::Stop { .. } => {}
            Event::Start { node } => self.start_node(node),
            Event::Halted { node, incarnation } => self.on_halted(node, incarnation),
            Event::Ring(event) => self.on_ring_event(event),
            Event::FillDisk => self.fill_disk(),
            Event::FreeDisk { node } => self.free_disk(node),
            Event::Form { node } => self.on_bootstrap(node),
            Event::Refused { node, incarnation, reason } => {
                if self.nodes[node].incarnation == incarnation {
                    self.on_stale_copy_rejected(node, &reason);
                }
            }
            Event::Disaster { node, kind, injection } => self.on_disaster_at(node, kind, injection),
            Event::DiskRollback { node, name } => self.on_disk_rollback(node, name),
            Event::CutAgain { directions, length, repeats, rng } => self.cut_links(directions, length, repeats, *rng),
            Event::Heal { directions } => {
                self.trace.event(self.time, format_args!("mend {directions:?}"), || {
                    format!("healed: {}", faults::format_directions(&self.nodes, &directions))
                });
                directions.into_iter().for_each(|(from, to)| self.network.set_cut(from, to, false));
            }
        }
    }

    /// The keys of all workloads.
    pub(crate) fn all_keys(&self) -> Vec<Bytes> {
        self.keys().chain(crdt::KEYS).map(key_name).chain(self.named_keys.iter().cloned()).collect()
    }

    pub(crate) fn partition(&self, key: KeyId) -> PartitionId {
        self.partition_of(&key_name(key))
    }

    pub(crate) fn partition_of(&self, key: &[u8]) -> PartitionId {
        self.placement.as_ref().map_or(PartitionId(0), |placement| placement.partition(key))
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

    /// True if all members are up and linked.
    pub(crate) fn is_fully_connected(&self) -> bool {
        let is_up = |node: &Node| node.peer.is_some() && !node.stopping && node.paused_until <= self.time;
        let is_linked =
            |(a, b): (usize, usize)| self.network.link(a, b).is_up || !self.nodes[a].is_member || !self.nodes[b].is_member;
        self.members().all(is_up) && self.network.pairs().into_iter().all(is_linked)
    }

    /// Whether all peers are up and have no pending hints.
    pub(crate) fn no_hints_pending(&self) -> bool {
        self.members().all(|node| node.peer.as_ref().is_some_and(|peer| peer.store().hints() == 0))
    }

    /// Whether no messages, batches or disk jobs are in flight. Reads for compaction do not count: in small pieces it takes
    /// minutes.
    pub(crate) fn is_quiet(&self) -> bool {
        !self.queue.values().any(|event| match event {
            Event::Job { node, job, .. } => !matches!(self.nodes[*node].jobs.get(job), Some(DiskJob::Gather(_))),
            // Heartbeats never stop, and carry no data.
            Event::Deliver { frame, .. } => !frames::is_heartbeat(frame),
            Event::Batch { node, .. } => !self.nodes[*node].inbox.iter().all(frames::is_heartbeat_event),
            Event::FrontendResponse { response, .. } => matches!(**response, Response::Request(_)),
            Event::LateDuplicate { .. } | Event::Request { .. } | Event::Response { .. } => true,
            _ => false,
        })
    }
}

impl Event {
    /// The peer whose pause would defer this event, if any.
    fn node(&self) -> Option<usize> {
        match self {
            Event::Deliver { to, .. } | Event::LateDuplicate { to, .. } => Some(*to),
            Event::Hangup { node, .. }
            | Event::Job { node, .. }
            | Event::Wake { node, .. }
            | Event::Drain { node, .. }
            | Event::Stop { node, .. }
            | Event::Ring(RingEvent::Admin { node, .. } | RingEvent::Prune { node })
            | Event::Request { node, .. }
            | Event::Batch { node, .. } => Some(*node),
            _ => None,
        }
    }
}
