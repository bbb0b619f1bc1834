//! Gossip state machines and their network. Links always appear up, so a dead peer is merely silent, the hardest case to detect.

use crate::rng::SimRng;
use bytes::BytesMut;
use henge::message::MemberId;
use henge::unstable::gossip::{ClockReading, Event as SwimEvent, GossipConfig, GossipOutput, Swim};
use henge::unstable::message::{Gossip, MemberRecord};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::{Actor, Generation};
use henge::unstable::wire::encode_message;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum message delay; the minimum is 1 ms.
const DELAY_MS_MAX: u64 = 10;
/// Range of a starved peer's pause duration (milliseconds).
const STARVED_MS: (u64, u64) = (1_000, 6_000);
/// Range of its running time between pauses (milliseconds).
const RUNNING_MS: (u64, u64) = (100, 1_000);
/// The wall clock at the beginning (milliseconds since 1970).
const EPOCH_MS: u64 = 1_700_000_000_000;

enum Event {
    Deliver { from: usize, start: Generation, to: usize, message: Gossip },
    Wake { node: usize, at: u64 },
    Starve { node: usize },
    Kill { node: usize },
    Start { node: usize },
}

struct Node {
    /// `None` while the peer is down.
    swim: Option<Swim>,
    start: Generation,
    is_starved: bool,
    paused_until: u64,
    wake_at: Option<u64>,
}

/// The time of a failure, and the peers that have not yet detected it.
struct Death {
    at: u64,
    unaware: BTreeSet<usize>,
}

/// The gossip simulation. Times are in milliseconds.
pub(super) struct World {
    pub(super) time: u64,
    loss: f64,
    config: GossipConfig,
    heap: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    nodes: Vec<Node>,
    rng: SimRng,
    deaths: BTreeMap<usize, Death>,
    /// For each failure, the time until all peers detected it (milliseconds).
    pub(super) detection_ms: Vec<u64>,
    /// False positives as (peer, generation, incarnation), deduplicated across observers.
    pub(super) false_positives: BTreeSet<(usize, u32, u32)>,
    /// Frame bytes sent while `counts_bytes` is set.
    pub(super) bytes: u64,
    pub(super) counts_bytes: bool,
    frame: BytesMut,
}

fn member(node: usize) -> MemberId {
    // Ids look random, as those of real members do.
    MemberId(u128::from(twox_hash::XxHash3_64::oneshot(&(node as u64).to_be_bytes())) << 64 | node as u128)
}

fn node_of(member: MemberId) -> usize {
    member.0 as u64 as usize
}

impl World {
    /// Starts and links `count` peers.
    pub(super) fn new(count: usize, config: GossipConfig, seed: u64) -> World {
        let node = |_| Node { swim: None, start: Generation(0), is_starved: false, paused_until: 0, wake_at: None };
        let mut world = World {
            time: 0,
            loss: 0.0,
            config,
            heap: BTreeMap::new(),
            sequence: 0,
            nodes: (0..count).map(node).collect(),
            rng: SimRng::new(seed, 50),
            deaths: BTreeMap::new(),
            detection_ms: Vec::new(),
            false_positives: BTreeSet::new(),
            bytes: 0,
            counts_bytes: false,
            frame: BytesMut::new(),
        };
        (0..count).for_each(|node| world.start(node));
        world
    }

    /// Sets the message loss probability.
    pub(super) fn set_loss(&mut self, loss: f64) {
        self.loss = loss;
    }

    /// Starts repeatedly pausing the first `count` peers.
    pub(super) fn starve(&mut self, count: usize) {
        for node in 0..count {
            self.nodes[node].is_starved = true;
            let delay = self.rng.below(RUNNING_MS.1);
            self.after(delay, Event::Starve { node });
        }
    }

    /// Silently kills a peer after `delay` and restarts it `downtime` later.
    pub(super) fn schedule_death(&mut self, node: usize, delay: u64, downtime: u64) {
        self.after(delay, Event::Kill { node });
        self.after(delay + downtime, Event::Start { node });
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    pub(super) fn is_starved(&self, node: usize) -> bool {
        self.nodes[node].is_starved
    }

    /// Whether all running peers have each other's newest records.
    pub(super) fn has_converged(&self) -> bool {
        let own = |swim: &Swim| (swim.own_record().member, swim.own_record().rank());
        let newest: BTreeMap<_, _> = self.nodes.iter().filter_map(|node| node.swim.as_ref().map(own)).collect();
        let knows = |swim: &Swim| {
            newest.iter().all(|(member, rank)| {
                *member == swim.own_record().member || swim.view().record(*member).map(MemberRecord::rank) == Some(*rank)
            })
        };
        self.nodes.iter().filter_map(|node| node.swim.as_ref()).all(knows)
    }

    pub(super) fn run(&mut self, ms: u64) {
        let end = self.time + ms;
        while let Some(entry) = self.heap.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), event) = entry.remove_entry();
            self.time = at;
            self.handle(event);
        }
        self.time = end;
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.heap.insert((self.time + delay, self.sequence), event);
    }

    fn handle(&mut self, event: Event) {
        if let Event::Deliver { to: node, .. } | Event::Wake { node, .. } = event
            && self.nodes[node].paused_until > self.time
        {
            let rest = self.nodes[node].paused_until - self.time;
            return self.after(rest, event);
        }
        match event {
            Event::Deliver { from, start, to, message } => {
                if self.nodes[from].start == start && self.nodes[from].swim.is_some() {
                    self.step(to, |swim, now, out| swim.on_message(now, member(from), message, out));
                }
            }
            Event::Wake { node, at } => {
                if self.nodes[node].wake_at == Some(at) {
                    self.nodes[node].wake_at = None;
                    self.step(node, |swim, now, out| swim.on_wake(now, out));
                }
            }
            Event::Starve { node } => {
                let pause = self.rng.between(STARVED_MS.0, STARVED_MS.1);
                self.nodes[node].paused_until = self.time + pause;
                let running = self.rng.between(RUNNING_MS.0, RUNNING_MS.1);
                self.after(pause + running, Event::Starve { node });
            }
            Event::Kill { node } => self.kill(node),
            Event::Start { node } => self.start(node),
        }
    }

    fn start(&mut self, node: usize) {
        if self.nodes[node].swim.is_some() {
            return;
        }
        self.deaths.remove(&node);
        let start = Generation(self.nodes[node].start.0 + 1);
        let record = MemberRecord {
            member: member(node),
            actor: Actor(node as u64),
            retired_actors: Vec::new(),
            generation: start,
            nonce: self.rng.next_u64(),
            incarnation: 0,
            name: format!("peer-{node}"),
            address: format!("10.0.{}.{}:7400", node / 250, node % 250),
            incomplete: 0,
        };
        let mut swim = Swim::new(record, self.config, self.rng.next_u64());
        swim.set_members(self.moment(), (0..self.nodes.len()).map(member));
        (self.nodes[node].swim, self.nodes[node].start, self.nodes[node].wake_at) = (Some(swim), start, None);
        let others: Vec<usize> =
            (0..self.nodes.len()).filter(|other| *other != node && self.nodes[*other].swim.is_some()).collect();
        for other in others {
            for (side, subject) in [(node, other), (other, node)] {
                let (actor, start) = (Actor(subject as u64), self.nodes[subject].start);
                self.step(side, |swim, now, out| swim.on_link_up(now, member(subject), actor, start, out));
            }
        }
    }

    fn kill(&mut self, node: usize) {
        if self.nodes[node].swim.take().is_some() {
            let unaware = (0..self.nodes.len()).filter(|other| self.nodes[*other].swim.is_some()).collect();
            for death in self.deaths.values_mut() {
                death.unaware.remove(&node);
            }
            self.deaths.insert(node, Death { at: self.time, unaware });
        }
    }

    fn moment(&self) -> ClockReading {
        ClockReading { monotonic_ms: self.time, wall_ms: EPOCH_MS + self.time }
    }

    fn step(&mut self, node: usize, step: impl FnOnce(&mut Swim, ClockReading, &mut GossipOutput)) {
        let now = self.moment();
        let Some(swim) = self.nodes[node].swim.as_mut() else { return };
        let mut out = GossipOutput::default();
        step(swim, now, &mut out);
        let wake = swim.next_wake();
        for event in out.events {
            match event {
                SwimEvent::Died(subject) => self.on_declared_dead(node_of(subject), node),
                SwimEvent::Returned(_) => {}
                SwimEvent::Copy(reason) => panic!("unexpected duplicate member: {reason}"),
            }
        }
        let start = self.nodes[node].start;
        for (to, message) in out.sends {
            self.count(&message);
            if !self.rng.chance(self.loss) {
                let delay = self.rng.between(1, DELAY_MS_MAX);
                self.after(delay, Event::Deliver { from: node, start, to: node_of(to), message });
            }
        }
        if let Some(wake) = wake {
            let at = wake.max(self.time + 1);
            if self.nodes[node].wake_at.is_none_or(|earlier| at < earlier) {
                self.nodes[node].wake_at = Some(at);
                self.after(at - self.time, Event::Wake { node, at });
            }
        }
    }

    fn on_declared_dead(&mut self, victim: usize, by: usize) {
        if let Some(swim) = &self.nodes[victim].swim {
            let record = swim.own_record();
            self.false_positives.insert((victim, record.generation.0, record.incarnation));
        } else if let Some(death) = self.deaths.get_mut(&victim) {
            death.unaware.remove(&by);
            if death.unaware.is_empty() {
                self.detection_ms.push(self.time - death.at);
                self.deaths.remove(&victim);
            }
        }
    }

    fn count(&mut self, message: &Gossip) {
        if self.counts_bytes {
            self.frame.clear();
            encode_message(&PeerMessage::Gossip(Box::new(message.clone())), &mut self.frame)
                .expect("a gossip message fits in a frame");
            self.bytes += self.frame.len() as u64;
        }
    }
}
