//! Test harness: several `Swim` instances on a simulated network.

use super::{ClockReading, Event, GossipConfig, GossipOutput, Swim};
use crate::message::{Gossip, MemberRecord};
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};
use std::collections::{BTreeMap, BTreeSet};

/// One-way message latency (milliseconds).
const DELAY_MS: u64 = 5;
/// The wall clock at the beginning (milliseconds since 1970).
const EPOCH_MS: u64 = 1_700_000_000_000;

/// Peers 1 to n, initially fully connected.
pub(super) struct Net {
    pub(super) now_ms: u64,
    pub(super) swims: BTreeMap<u128, Swim>,
    pub(super) in_flight: BTreeMap<(u64, u64), (u128, u128, Gossip)>,
    sequence: u64,
    /// (sender, recipient) pairs whose messages are dropped.
    pub(super) blocked: BTreeSet<(u128, u128)>,
    /// Paused peers and their resume times.
    pub(super) paused: BTreeMap<u128, u64>,
    pub(super) events: Vec<(u64, u128, Event)>,
    pub(super) sent: u64,
    pub(super) config: GossipConfig,
}

impl Net {
    pub(super) fn new(count: u128) -> Net {
        let mut net = Net {
            now_ms: 1_000,
            swims: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sequence: 0,
            blocked: BTreeSet::new(),
            paused: BTreeMap::new(),
            events: Vec::new(),
            sent: 0,
            config: GossipConfig::default(),
        };
        (1..=count).for_each(|id| net.start_peer(record(id, 1, 0), count));
        (1..=count).for_each(|id| net.link_all(id));
        net
    }

    /// Starts a peer without links.
    pub(super) fn start_peer(&mut self, me: MemberRecord, count: u128) {
        let id = me.member.0;
        let mut swim = Swim::new(me, self.config, id as u64);
        swim.set_members(self.now(), (1..=count).map(MemberId));
        self.swims.insert(id, swim);
    }

    pub(super) fn link_all(&mut self, id: u128) {
        let others: Vec<u128> = self.swims.keys().copied().filter(|other| *other != id).collect();
        others.into_iter().for_each(|other| self.link(id, other));
    }

    /// Brings a link up on both sides.
    pub(super) fn link(&mut self, a: u128, b: u128) {
        for (at, other) in [(a, b), (b, a)] {
            let MemberRecord { actor, generation, .. } = *self.swims[&other].own_record();
            self.drive(at, |swim, now, out| swim.on_link_up(now, MemberId(other), actor, generation, out));
        }
    }

    pub(super) fn unlink(&mut self, a: u128, b: u128) {
        for (at, other) in [(a, b), (b, a)] {
            self.drive(at, |swim, now, out| swim.on_link_down(now, MemberId(other), out));
        }
    }

    pub(super) fn now(&self) -> ClockReading {
        ClockReading { monotonic_ms: self.now_ms, wall_ms: EPOCH_MS + self.now_ms }
    }

    pub(super) fn drive(&mut self, id: u128, action: impl FnOnce(&mut Swim, ClockReading, &mut GossipOutput)) {
        let now = self.now();
        let Some(swim) = self.swims.get_mut(&id) else { return };
        let mut out = GossipOutput::default();
        action(swim, now, &mut out);
        self.events.extend(out.events.into_iter().map(|event| (now.monotonic_ms, id, event)));
        for (to, message) in out.sends {
            self.sent += 1;
            if !self.blocked.contains(&(id, to.0)) {
                self.sequence += 1;
                self.in_flight.insert((now.monotonic_ms + DELAY_MS, self.sequence), (id, to.0, message));
            }
        }
    }

    /// Advances time, delivering messages and firing timers in order.
    pub(super) fn run(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        loop {
            let resume_ms = |id: &u128, at_ms: u64| at_ms.max(self.paused.get(id).copied().unwrap_or(0));
            let timer = self.swims.iter().filter_map(|(id, swim)| Some((resume_ms(id, swim.next_wake()?), *id))).min();
            let in_flight = self.in_flight.iter().map(|(at, (_, to, _))| (resume_ms(to, at.0), *at)).min();
            match (timer, in_flight) {
                (timer, Some((at_ms, slot))) if timer.is_none_or(|(timer_ms, _)| at_ms <= timer_ms) && at_ms <= end_ms => {
                    self.now_ms = at_ms.max(self.now_ms);
                    let (from, to, message) = self.in_flight.remove(&slot).expect("the message is queued");
                    self.drive(to, |swim, now, out| swim.on_message(now, MemberId(from), message, out));
                }
                (Some((at_ms, id)), _) if at_ms <= end_ms => {
                    self.now_ms = at_ms.max(self.now_ms);
                    self.drive(id, |swim, now, out| swim.on_wake(now, out));
                }
                _ => break,
            }
        }
        self.now_ms = end_ms;
    }

    /// Drops all traffic to and from a peer while its links stay up.
    pub(super) fn isolate(&mut self, id: u128) {
        let others: Vec<u128> = self.swims.keys().copied().collect();
        self.blocked.extend(others.iter().flat_map(|other| [(id, *other), (*other, id)]));
    }

    pub(super) fn swim(&self, id: u128) -> &Swim {
        &self.swims[&id]
    }

    pub(super) fn is_dead_to(&self, id: u128, at: u128) -> bool {
        self.swim(at).is_dead(MemberId(id))
    }

    pub(super) fn deaths(&self) -> usize {
        self.events.iter().filter(|(_, _, event)| matches!(event, Event::Died(_))).count()
    }

    /// True if these peers have the same records and deaths.
    pub(super) fn agree(&self, ids: impl IntoIterator<Item = u128>) -> bool {
        let digests: BTreeSet<u64> = ids.into_iter().map(|id| self.swim(id).digest()).collect();
        digests.len() == 1
    }
}

/// A member record with this generation and incarnation.
pub(super) fn record(member: u128, generation: u32, incarnation: u32) -> MemberRecord {
    MemberRecord {
        member: MemberId(member),
        actor: Actor(member as u64 + 1_000),
        retired_actors: Vec::new(),
        generation: Generation(generation),
        nonce: u64::from(generation),
        incarnation,
        name: format!("p{member}"),
        address: format!("10.0.0.{member}:7400"),
        incomplete: 0,
    }
}
