//! SWIM probes: one direct probe per period, indirect probes if it times out, and probes relayed for other peers.

use super::config::GossipConfig;
use super::probe_order::{ProbeOrder, random_below, shuffle};
use super::swim::{ClockReading, GossipOutput, Swim};
use super::view::MemberState;
use crate::limits::MEMBERS_MAX;
use crate::message::{Gossip, MemberUpdate, Probe};
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::BTreeMap;

/// The probes of one peer.
#[derive(Debug)]
pub(super) struct Prober {
    probe_order: ProbeOrder,
    /// The probe of this period.
    current: Option<ActiveProbe>,
    /// Start of the next period; `None` until there are other members.
    period_ms: Option<u64>,
    /// Relayed probes, by local sequence number.
    relays: BTreeMap<u64, Relay>,
    /// The sequence number and monotonic time of each unanswered probe that only measures a clock.
    pub(super) clock_probes: BTreeMap<MemberId, (u64, u64)>,
    /// The last sequence number used.
    sequence: u64,
}

/// The probe of this period.
#[derive(Debug)]
struct ActiveProbe {
    target: MemberId,
    sequence: u64,
    sent_ms: u64,
    /// Deadline of the direct probe; `None` once indirect probes have been requested.
    direct_deadline_ms: Option<u64>,
    /// False if there was no link to send the direct probe on.
    was_sent: bool,
    /// Number of indirect probes requested and, in `nacks`, of nacks received.
    indirect_probes: usize,
    nacks: usize,
    is_acked: bool,
}

/// An indirect probe performed for another peer.
#[derive(Debug)]
struct Relay {
    requester: MemberId,
    /// The requester's sequence number.
    sequence: u64,
    target: MemberId,
    /// When to send the requester a nack.
    nack_ms: u64,
}

impl Prober {
    /// Sequence numbers derive from the generation, so that acks from before a restart are ignored.
    pub(super) fn new(generation: Generation) -> Prober {
        Prober {
            probe_order: ProbeOrder::default(),
            current: None,
            period_ms: None,
            relays: BTreeMap::new(),
            clock_probes: BTreeMap::new(),
            sequence: generation.base(),
        }
    }

    fn next_sequence(&mut self) -> u64 {
        // At one probe per second, reaching the next generation's range takes 136 years.
        self.sequence = self.sequence.wrapping_add(1);
        self.sequence
    }

    pub(super) fn next_timer(&self) -> Option<u64> {
        let direct = self.current.as_ref().filter(|current| !current.is_acked).and_then(|current| current.direct_deadline_ms);
        let relay = self.relays.values().map(|relay| relay.nack_ms).min();
        [self.period_ms, direct, relay].into_iter().flatten().min()
    }

    /// Extends the deadlines by the length of a process pause.
    pub(super) fn delay(&mut self, by_ms: u64) {
        if let Some(current) = self.current.as_mut().filter(|current| !current.is_acked) {
            current.direct_deadline_ms = current.direct_deadline_ms.map(|deadline_ms| deadline_ms + by_ms);
            self.period_ms = self.period_ms.map(|period_ms| period_ms + by_ms);
        }

        for relay in self.relays.values_mut() {
            relay.nack_ms += by_ms;
        }
    }

    /// Discards all in-flight probes, whose results are meaningless after a long pause.
    pub(super) fn reset(&mut self, now_ms: u64) {
        self.current = None;
        self.relays.clear();
        self.period_ms = self.period_ms.map(|_| now_ms);
    }

    /// Handles a nack, which shows that this peer can still receive messages.
    pub(super) fn on_nack(&mut self, sequence: u64) {
        if let Some(current) = self.current.as_mut().filter(|current| current.sequence == sequence) {
            current.nacks = (current.nacks + 1).min(current.indirect_probes);
        }
    }
}

impl Swim {
    /// The first period starts at a random offset, so that peers started together do not probe in lockstep.
    pub(super) fn begin_probing(&mut self, now: ClockReading) {
        if self.prober.period_ms.is_none() && self.view.len() > 0 {
            self.prober.period_ms = Some(now.monotonic_ms + random_below(self.config.period_ms as usize, &mut self.rng) as u64);
        }
    }

    /// Probes a linked member out of turn to measure its clock. Losing this probe raises no suspicion.
    pub(crate) fn measure_clock(&mut self, now: ClockReading, target: MemberId, out: &mut GossipOutput) {
        let sequence = self.prober.next_sequence();
        self.prober.clock_probes.insert(target, (sequence, now.monotonic_ms));

        let probe = Probe { number: sequence, wall_ms: now.wall_ms, digest: self.digest(), news: Vec::new() };
        out.sends.push((target, Gossip::Probe(probe)));
    }

    /// Runs the probe timers that are due.
    pub(super) fn run_probe_timers(&mut self, now: ClockReading, out: &mut GossipOutput) {
        let now_ms = now.monotonic_ms;
        while let Some((&sequence, _)) = self.prober.relays.iter().find(|(_, relay)| relay.nack_ms <= now_ms) {
            let relay = self.prober.relays.remove(&sequence).expect("the preceding lookup succeeded");
            self.send(relay.requester, Gossip::ProbeMissed { number: relay.sequence }, out);
        }

        let is_due = |deadline_ms: Option<u64>| deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms);
        if self.prober.current.as_ref().is_some_and(|current| !current.is_acked && is_due(current.direct_deadline_ms)) {
            self.probe_indirectly(out);
        }

        if is_due(self.prober.period_ms) {
            self.end_probe(now, out);
            self.begin_probe(now, out);
        }
    }

    fn begin_probe(&mut self, now: ClockReading, out: &mut GossipOutput) {
        self.prober.period_ms = Some(now.monotonic_ms + self.health.scale(self.config.period_ms));

        // Skip dead members without a link. Only other peers could reach them, and those would broadcast a recovery anyway.
        let is_eligible =
            |member| self.linked.contains(&member) || self.view.state(member).is_some_and(|(state, _)| state != MemberState::Dead);
        let Some(target) = self.prober.probe_order.next(self.view.members(), is_eligible, &mut self.rng) else { return };

        let sequence = self.prober.next_sequence();
        let was_sent = self.linked.contains(&target);
        self.prober.current = Some(ActiveProbe {
            target,
            sequence,
            sent_ms: now.monotonic_ms,
            direct_deadline_ms: Some(now.monotonic_ms + self.health.scale(self.config.timeout_ms)),
            was_sent,
            indirect_probes: 0,
            nacks: 0,
            is_acked: false,
        });

        if was_sent {
            let probe = self.probe(now, target, sequence);
            out.sends.push((target, Gossip::Probe(probe)));
        } else {
            self.probe_indirectly(out);
        }
    }

    fn probe(&mut self, now: ClockReading, to: MemberId, sequence: u64) -> Probe {
        Probe { number: sequence, wall_ms: now.wall_ms, digest: self.digest(), news: self.updates_for(to) }
    }

    /// Requests indirect probes after a timeout or link failure, since only the direct route may be broken.
    fn probe_indirectly(&mut self, out: &mut GossipOutput) {
        let Some(ActiveProbe { target, sequence, .. }) = self.prober.current else { return };

        let helpers = self.sample_linked(self.config.helpers, |swim, member| member != target && !swim.is_dead(member));
        for helper in &helpers {
            let news = self.updates_for(*helper);
            out.sends.push((*helper, Gossip::ProbeFor { number: sequence, target, news }));
        }

        if let Some(current) = &mut self.prober.current {
            current.direct_deadline_ms = None;
            current.indirect_probes = helpers.len();
        }
    }

    /// Ends a period. Without an ack the target is suspected, and local health may worsen.
    fn end_probe(&mut self, now: ClockReading, out: &mut GossipOutput) {
        let Some(current) = self.prober.current.take().filter(|current| !current.is_acked) else { return };

        match current.indirect_probes {
            // A missing link is no evidence about local health.
            0 => self.health.worsen(usize::from(current.was_sent)),
            indirect_probes => self.health.worsen(indirect_probes - current.nacks),
        }

        if let Some((state, rank)) = self.view.state(current.target)
            && state != MemberState::Dead
        {
            let me = self.me.member;
            self.merge_update(now, me, MemberUpdate::Suspect { member: current.target, rank, from: me }, true, out);
        }
    }

    /// Switches to indirect probes immediately if the link to the current target is lost.
    pub(super) fn on_target_unlinked(&mut self, member: MemberId, out: &mut GossipOutput) {
        let is_waiting =
            |current: &ActiveProbe| current.target == member && !current.is_acked && current.direct_deadline_ms.is_some();
        if self.prober.current.as_ref().is_some_and(is_waiting) {
            self.probe_indirectly(out);
        }
    }

    pub(super) fn acknowledge(&mut self, now: ClockReading, to: MemberId, sequence: u64, out: &mut GossipOutput) {
        let ack = self.probe(now, to, sequence);
        self.send(to, Gossip::ProbeAck(ack), out);
    }

    pub(super) fn on_ack(&mut self, now: ClockReading, from: MemberId, sequence: u64, wall_ms: u64, out: &mut GossipOutput) {
        if let Some(current) = self.prober.current.as_mut().filter(|current| current.sequence == sequence && !current.is_acked) {
            current.is_acked = true;
            // A relayed ack carries the wall clock of the relaying peer, not of the target.
            if from == current.target {
                self.clock_skew.record(from, now, current.sent_ms, wall_ms);
            }
            self.health.improve();
        } else if let Some(&(awaited, sent_ms)) = self.prober.clock_probes.get(&from)
            && awaited == sequence
        {
            self.prober.clock_probes.remove(&from);
            self.clock_skew.record(from, now, sent_ms, wall_ms);
        } else if let Some(relay) = self.prober.relays.get(&sequence)
            && relay.target == from
        {
            let requester = relay.requester;
            let sequence = relay.sequence;
            self.prober.relays.retain(|_, relay| (relay.requester, relay.sequence) != (requester, sequence));
            self.acknowledge(now, requester, sequence, out);
        }
    }

    /// Performs an indirect probe for `requester` (SWIM's ping-req).
    pub(super) fn on_ping_req(
        &mut self,
        now: ClockReading,
        requester: MemberId,
        requester_sequence: u64,
        target: MemberId,
        out: &mut GossipOutput,
    ) {
        if target == self.me.member {
            self.acknowledge(now, requester, requester_sequence, out);
            return;
        }
        if !self.linked.contains(&target) || self.prober.relays.len() >= MEMBERS_MAX {
            self.send(requester, Gossip::ProbeMissed { number: requester_sequence }, out);
            return;
        }

        let sequence = self.prober.next_sequence();
        let nack_ms = now.monotonic_ms + nack_timeout_ms(&self.config);
        self.prober.relays.insert(sequence, Relay { requester, sequence: requester_sequence, target, nack_ms });

        let probe = self.probe(now, target, sequence);
        self.send(target, Gossip::Probe(probe), out);
    }

    /// Up to `count` random connected members that satisfy `is_eligible`.
    pub(super) fn sample_linked(&mut self, count: usize, is_eligible: impl Fn(&Swim, MemberId) -> bool) -> Vec<MemberId> {
        let mut members: Vec<MemberId> = self.linked.iter().copied().filter(|member| is_eligible(self, *member)).collect();
        shuffle(&mut members, &mut self.rng);
        members.truncate(count);
        members
    }

    fn send(&self, to: MemberId, message: Gossip, out: &mut GossipOutput) {
        if self.linked.contains(&to) {
            out.sends.push((to, message));
        }
    }
}

/// Nack timeout (milliseconds). Short enough for the nack to arrive before the requester's period ends.
fn nack_timeout_ms(config: &GossipConfig) -> u64 {
    config.timeout_ms * 8 / 10
}
