//! The SWIM state machine and its message handlers.

use super::broadcast::BroadcastQueue;
use super::clock_skew::ClockSkew;
use super::config::GossipConfig;
use super::health::LocalHealth;
use super::probe::Prober;
use super::suspicion::Suspicion;
use super::view::{MemberState, Transition, View, own_contribution};
use crate::broken::mutant;
use crate::limits::{BROADCAST_BYTES_MAX, CATCH_UP_BYTES_MAX, ENDED_ACTORS_MAX};
use crate::message::{Gossip, MemberRecord, MemberSummary, MemberUpdate, Rank, RetiredActor};
use crate::ring::MemberId;
use crate::vclock::{Actor, CheckedClock, Generation};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A reading of the monotonic and wall clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockReading {
    /// Monotonic milliseconds, for timers.
    pub monotonic_ms: u64,
    /// Milliseconds since 1970, for measuring clock skew.
    pub wall_ms: u64,
}

/// A notification for the rest of the peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A member was declared dead.
    Died(MemberId),
    /// A dead member is alive again.
    Returned(MemberId),
    /// This process is running from a stale copy of its data directory: other peers have seen a newer generation, or its actor has
    /// ended. Carries the error message.
    Copy(String),
}

/// The output of the state machine.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct GossipOutput {
    /// Messages, each for a member whose link is up.
    pub sends: Vec<(MemberId, Gossip)>,
    /// Events for the rest of the peer.
    pub events: Vec<Event>,
    /// Members whose records changed, possibly including this one.
    pub learnt: Vec<MemberId>,
}

/// One peer's gossip state machine.
#[derive(Debug)]
pub struct Swim {
    pub(super) me: MemberRecord,
    pub(super) config: GossipConfig,
    pub(super) view: View,
    /// Members whose link is up.
    pub(super) linked: BTreeSet<MemberId>,
    pub(super) prober: Prober,
    pub(super) health: LocalHealth,
    pub(super) clock_skew: ClockSkew,
    pub(super) rng: ChaCha8Rng,
    broadcasts: BroadcastQueue,
    /// Earliest time for the next dedicated broadcast message.
    broadcast_ms: u64,
    /// Earliest time for the next view comparison.
    compare_ms: u64,
    /// The earliest timer deadline.
    wake_ms: Option<u64>,
}

impl Swim {
    /// Creates a state machine with an empty view. All randomness derives from `seed`.
    pub fn new(me: MemberRecord, config: GossipConfig, seed: u64) -> Swim {
        Swim {
            prober: Prober::new(me.generation),
            me,
            config,
            view: View::default(),
            linked: BTreeSet::new(),
            health: LocalHealth::new(config.local_health),
            clock_skew: ClockSkew::default(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            broadcasts: BroadcastQueue::default(),
            broadcast_ms: 0,
            compare_ms: 0,
            wake_ms: None,
        }
    }

    /// Adds members to the view, skipping this peer and members that are already known.
    pub fn set_members(&mut self, now: ClockReading, members: impl IntoIterator<Item = MemberId>) {
        for member in members.into_iter().filter(|member| *member != self.me.member) {
            self.view.insert(member, now.monotonic_ms);
        }

        self.begin_probing(now);
        self.wake_ms = self.earliest_timer();
    }

    /// Removes former members from the view. Their links must be down.
    pub(crate) fn retain_members(&mut self, is_member: impl Fn(MemberId) -> bool) {
        for member in self.view.members().filter(|member| !is_member(*member)).collect::<Vec<_>>() {
            self.view.remove(member);
            self.clock_skew.remove(member);
        }
        self.wake_ms = self.earliest_timer();
    }

    /// Handles a new link, with the actor and generation from the member's handshake.
    pub fn on_link_up(
        &mut self,
        now: ClockReading,
        member: MemberId,
        actor: Actor,
        generation: Generation,
        out: &mut GossipOutput,
    ) {
        self.detect_pause(now);

        self.linked.insert(member);
        let change = self.view.on_handshake(member, actor, generation, now.monotonic_ms);
        emit_transition(member, change, out);

        let mut news = vec![MemberUpdate::Record(Box::new(self.me.clone()))];
        news.extend(self.accusation(member));
        out.sends.push((member, Gossip::Tell { news }));

        self.run_timers(now, out);
    }

    /// Handles the loss of a link.
    pub fn on_link_down(&mut self, now: ClockReading, member: MemberId, out: &mut GossipOutput) {
        self.detect_pause(now);
        self.linked.remove(&member);
        self.prober.clock_probes.remove(&member);
        self.on_target_unlinked(member, out);
        self.run_timers(now, out);
    }

    /// Handles a gossip message.
    pub fn on_message(&mut self, now: ClockReading, from: MemberId, message: Gossip, out: &mut GossipOutput) {
        self.detect_pause(now);

        match message {
            Gossip::Probe(probe) => {
                self.merge_updates(now, from, probe.news, true, out);
                self.acknowledge(now, from, probe.number, out);
            }
            Gossip::ProbeAck(ack) => {
                self.merge_updates(now, from, ack.news, true, out);
                self.on_ack(now, from, ack.number, ack.wall_ms, out);
                self.compare_views(now, from, ack.digest, out);
            }
            Gossip::ProbeFor { number, target, news } => {
                self.merge_updates(now, from, news, true, out);
                self.on_ping_req(now, from, number, target, out);
            }
            Gossip::ProbeMissed { number } => self.prober.on_nack(number),
            Gossip::Tell { news } => self.merge_updates(now, from, news, true, out),
            Gossip::Compare { standings: summaries } => self.on_compare(now, from, &summaries, out),
            Gossip::CatchUp { news, wanted } => {
                // Only this peer was behind, so do not rebroadcast.
                self.merge_updates(now, from, news, false, out);
                self.send_records(from, &wanted, out);
            }
        }

        self.run_timers(now, out);
    }

    /// Runs the timers that are due. Does nothing if called before [`Swim::next_wake`].
    pub fn on_wake(&mut self, now: ClockReading, out: &mut GossipOutput) {
        if self.wake_ms.is_some_and(|wake_ms| wake_ms <= now.monotonic_ms) {
            self.detect_pause(now);
            self.run_timers(now, out);
        }
    }

    /// The next timer deadline (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.wake_ms
    }

    /// This member's record.
    pub fn own_record(&self) -> &MemberRecord {
        &self.me
    }

    /// Broadcasts the number of partitions in which this member has lost data.
    pub fn set_incomplete(&mut self, now: ClockReading, incomplete: u32) {
        if self.me.incomplete != incomplete {
            self.me.incomplete = incomplete;
            self.announce(self.me.incarnation);
            self.wake_ms = self.wake_ms.map(|wake_ms| wake_ms.min(self.broadcast_ms.max(now.monotonic_ms)));
        }
    }

    /// Restores a record persisted before the restart, without broadcasting it. Any newer record replaces it.
    pub fn restore_record(&mut self, now: ClockReading, record: &MemberRecord) {
        self.view.merge_record(record, now.monotonic_ms);
    }

    /// The view of the other members.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// True if a member has been declared dead; false for a suspect.
    pub fn is_dead(&self, member: MemberId) -> bool {
        self.view.state(member).is_some_and(|(state, _)| state == MemberState::Dead)
    }

    /// When a member entered its current state (monotonic milliseconds).
    pub fn since_ms(&self, member: MemberId) -> u64 {
        self.view.entry(member).map_or(0, |entry| entry.since_ms)
    }

    /// Lifeguard's local health multiplier, from 0 (healthy) to 7.
    pub fn local_health(&self) -> u8 {
        self.health.score()
    }

    /// How far a member's wall clock is ahead of this machine's (milliseconds), if that has been measured.
    pub fn wall_offset_ms(&self, member: MemberId, now: ClockReading) -> Option<i64> {
        self.clock_skew.offset_ms(member, now)
    }

    /// The reading's wall time, if the clock is in sync and the live members do not contradict it.
    pub(crate) fn checked_clock(&self, now: ClockReading) -> Option<CheckedClock> {
        if self.clock_skew_warning(now).is_some() {
            return None;
        }
        self.clock_skew.check(now)
    }

    /// A warning if the local wall clock is more than a minute from the median of the other live members.
    pub fn clock_skew_warning(&self, now: ClockReading) -> Option<String> {
        self.clock_skew.warning(now, |member| !self.is_dead(member))
    }

    // Incoming broadcasts.

    /// Merges updates and, if `rebroadcast` is set, rebroadcasts the new ones.
    fn merge_updates(
        &mut self,
        now: ClockReading,
        from: MemberId,
        news: Vec<MemberUpdate>,
        rebroadcast: bool,
        out: &mut GossipOutput,
    ) {
        for update in news {
            self.merge_update(now, from, update, rebroadcast, out);
        }
    }

    pub(super) fn merge_update(
        &mut self,
        now: ClockReading,
        from: MemberId,
        news: MemberUpdate,
        rebroadcast: bool,
        out: &mut GossipOutput,
    ) {
        let member = news.member();
        if member == self.me.member {
            self.on_update_about_self(from, news, out);
            return;
        }

        let now_ms = now.monotonic_ms;
        // Look up the old record first, because the merge may replace it.
        let ended = match &news {
            MemberUpdate::Record(record) => self.unretired_record(record),
            _ => None,
        };
        let change = match &news {
            MemberUpdate::Record(record) => self.view.merge_record(record, now_ms),
            MemberUpdate::Dead { rank, .. } => self.view.merge_claim(member, MemberState::Dead, *rank, now_ms),
            MemberUpdate::Suspect { rank, from: accuser, .. } => self.merge_suspicion(member, *rank, *accuser, now_ms),
        };

        emit_transition(member, change, out);
        if change.is_some() && matches!(news, MemberUpdate::Record(_)) {
            out.learnt.push(member);
        }

        if let Some(known) = ended
            && (change.is_some() || from == member)
        {
            // The member's store was replaced. Send it the old record, so that it can broadcast that the old actor has ended.
            out.sends.push((member, Gossip::Tell { news: vec![MemberUpdate::Record(Box::new(known))] }));
        }

        if change.is_some() && rebroadcast {
            self.broadcasts.push(news);
        }
    }

    /// The known record of the same member, if it has a different actor that `record` does not list as ended.
    fn unretired_record(&self, record: &MemberRecord) -> Option<MemberRecord> {
        let known = self.view.record(record.member)?;
        (known.actor != record.actor && record.retired_at(known.actor).is_none()).then(|| known.clone())
    }

    /// Merges a new suspicion or a confirmation of an existing one.
    fn merge_suspicion(&mut self, member: MemberId, rank: Rank, accuser: MemberId, now_ms: u64) -> Option<Transition> {
        // Only members other than this peer and the suspect can confirm.
        let others = self.view.len().saturating_sub(1);
        let change = self.view.merge_claim(member, MemberState::Suspect, rank, now_ms);
        let is_known = self.view.state(member) == Some((MemberState::Suspect, rank));

        let suspicion = self.view.suspicion_mut(member)?;
        match suspicion {
            _ if change.is_some() => {
                let (min_ms, max_ms) = self.config.suspicion_ms(others + 2);
                *suspicion = Some(Suspicion::new(now_ms, accuser, min_ms, max_ms, self.config.confirmations.min(others)));
                change
            }
            Some(suspicion) if is_known => suspicion.confirm(accuser).then_some(Transition::Same),
            _ => None,
        }
    }

    /// Handles an update about this member, refuting a suspicion or death.
    fn on_update_about_self(&mut self, from: MemberId, news: MemberUpdate, out: &mut GossipOutput) {
        match news {
            MemberUpdate::Record(record) => self.on_own_record(&record, out),
            MemberUpdate::Suspect { rank, .. } | MemberUpdate::Dead { rank, .. } => {
                let local = self.me.rank();
                if (rank.actors, rank.generation) == (local.actors, local.generation) && rank >= local {
                    self.health.worsen(1);
                    self.announce(rank.incarnation);
                }

                if rank < self.me.rank() && self.linked.contains(&from) {
                    // Refute directly to the sender. The others get the broadcast.
                    out.sends.push((from, Gossip::Tell { news: vec![MemberUpdate::Record(Box::new(self.me.clone()))] }));
                }
            }
        }
    }

    /// Handles a record with this member's id, from an earlier generation or from another process with the same identity.
    fn on_own_record(&mut self, record: &MemberRecord, out: &mut GossipOutput) {
        if *record == self.me {
            return;
        }

        let me =
            format!("{} at {} (member {:?}, generation {})", self.me.name, self.me.address, self.me.member, self.me.generation.0);
        let other = format!("{} at {} (generation {})", record.name, record.address, record.generation.0);
        if record.retired_at(self.me.actor).is_some() {
            out.events.push(Event::Copy(format!(
                "{me} writes as actor {}, which is retired: {other} has replaced it. This is an old copy of its data directory; \
                 start the peer from its newest data directory",
                self.me.actor
            )));
            return;
        }

        if record.actor == self.me.actor {
            let is_newer = record.generation > self.me.generation;
            let is_duplicate =
                record.generation == self.me.generation && record.nonce != self.me.nonce && record.supersedes(&self.me);
            if is_newer || is_duplicate {
                out.events.push(Event::Copy(format!(
                    "{me} is an old or second copy of its data directory: the other peers have seen {other}. Run one process \
                     only, from the newest data directory"
                )));
                return;
            }
        }

        let mut ended = record.retired_actors.clone();
        if record.actor != self.me.actor {
            // This is how a member that lost its disk discovers its previous actor.
            ended.push(RetiredActor { actor: record.actor, last: record.generation });
        }

        let has_changed = self.merge_ended_actors(&ended);
        if has_changed {
            out.learnt.push(self.me.member);
        }
        if has_changed || (record.generation == self.me.generation && record.supersedes(&self.me)) {
            self.announce(record.incarnation.max(self.me.incarnation));
        }
    }

    fn merge_ended_actors(&mut self, ended: &[RetiredActor]) -> bool {
        let before = self.me.retired_actors.clone();
        for new in ended.iter().filter(|new| new.actor != self.me.actor) {
            let has_capacity = self.me.retired_actors.len() < ENDED_ACTORS_MAX;
            match self.me.retired_actors.iter_mut().find(|known| known.actor == new.actor) {
                Some(known) => known.last = known.last.max(new.last),
                None if has_capacity => self.me.retired_actors.push(*new),
                None => {}
            }
        }

        self.me.retired_actors.sort_unstable();
        self.me.retired_actors != before
    }

    /// Broadcasts this member's record with an incarnation higher than `above`.
    fn announce(&mut self, above: u32) {
        // At equal rank a suspicion or death wins, so only a higher incarnation refutes it.
        self.me.incarnation = above.saturating_add(1);
        mutant!(Unrefuted, self.me.incarnation = above);
        self.broadcasts.push(MemberUpdate::Record(Box::new(self.me.clone())));
    }

    // Outgoing broadcasts.

    /// The updates to piggyback for `member`. Its own suspicion or death comes first, so that it can refute it.
    pub(super) fn updates_for(&mut self, member: MemberId) -> Vec<MemberUpdate> {
        let accusation = self.accusation(member);
        let used_bytes = accusation.as_ref().map_or(0, MemberUpdate::bytes);
        let transmit_limit = self.config.transmit_limit(self.view.len() + 1);
        accusation.into_iter().chain(self.broadcasts.take(BROADCAST_BYTES_MAX - used_bytes, transmit_limit)).collect()
    }

    fn accusation(&self, member: MemberId) -> Option<MemberUpdate> {
        let (state, rank) = self.view.state(member)?;
        match state {
            MemberState::Alive => None,
            MemberState::Suspect => Some(MemberUpdate::Suspect { member, rank, from: self.me.member }),
            MemberState::Dead => Some(MemberUpdate::Dead { member, rank }),
        }
    }

    pub(super) fn digest(&self) -> u64 {
        self.view.digest().wrapping_add(own_contribution(&self.me))
    }

    /// Sends pending broadcasts without waiting for a probe, so that they reach the cluster in a second or two instead of ten.
    fn send_broadcasts(&mut self, now: ClockReading, out: &mut GossipOutput) {
        if self.broadcasts.is_empty() || now.monotonic_ms < self.broadcast_ms {
            return;
        }

        self.broadcast_ms = now.monotonic_ms + self.config.news_ms;
        for member in self.sample_linked(self.config.news_fanout, |_, _| true) {
            let news = self.updates_for(member);
            if !news.is_empty() {
                out.sends.push((member, Gossip::Tell { news }));
            }
        }
    }

    // Comparing views.

    /// Starts a view comparison if an ack's digest differs and pending broadcasts do not explain the difference.
    fn compare_views(&mut self, now: ClockReading, member: MemberId, digest: u64, out: &mut GossipOutput) {
        let has_waited = now.monotonic_ms >= self.compare_ms + COMPARE_DELAY_PERIODS_MAX * self.config.period_ms;
        let is_due = now.monotonic_ms >= self.compare_ms && (self.broadcasts.is_empty() || has_waited);
        if digest != self.digest() && is_due && self.linked.contains(&member) {
            self.compare_ms = now.monotonic_ms + self.config.period_ms;
            let me = MemberSummary { member: self.me.member, record: self.me.rank(), dead: None };
            let summaries = self.view.summaries().chain([me]).collect();
            out.sends.push((member, Gossip::Compare { standings: summaries }));
        }
    }

    fn on_compare(&mut self, now: ClockReading, from: MemberId, summaries: &[MemberSummary], out: &mut GossipOutput) {
        for MemberSummary { member, dead, .. } in summaries {
            if let Some(rank) = *dead {
                self.merge_update(now, from, MemberUpdate::Dead { member: *member, rank }, false, out);
            }
        }

        let remote_summaries: BTreeMap<MemberId, &MemberSummary> =
            summaries.iter().map(|summary| (summary.member, summary)).collect();
        let me = MemberSummary { member: self.me.member, record: self.me.rank(), dead: None };

        let mut news = Vec::new();
        let mut wanted = Vec::new();
        for local in self.view.summaries().chain([me]) {
            let remote = remote_summaries.get(&local.member).map_or(Rank::default(), |remote| remote.record);
            let remote_dead = remote_summaries.get(&local.member).and_then(|remote| remote.dead);

            if remote > local.record {
                wanted.push(local.member);
            }
            if remote < local.record {
                news.extend(self.record_of(local.member));
            }
            if let Some(rank) = local.dead
                && remote_dead < Some(rank)
            {
                news.push(MemberUpdate::Dead { member: local.member, rank });
            }
        }

        // The next comparison carries the updates that do not fit.
        let mut bytes = 0;
        news.retain(|update| {
            bytes += update.bytes();
            bytes <= CATCH_UP_BYTES_MAX
        });

        if !(news.is_empty() && wanted.is_empty()) && self.linked.contains(&from) {
            out.sends.push((from, Gossip::CatchUp { news, wanted }));
        }
    }

    fn send_records(&mut self, to: MemberId, wanted: &[MemberId], out: &mut GossipOutput) {
        let mut bytes = 0;
        let fits = |update: &MemberUpdate| {
            bytes += update.bytes();
            bytes <= CATCH_UP_BYTES_MAX
        };
        let news: Vec<MemberUpdate> = wanted.iter().filter_map(|member| self.record_of(*member)).take_while(fits).collect();

        if !news.is_empty() && self.linked.contains(&to) {
            out.sends.push((to, Gossip::CatchUp { news, wanted: Vec::new() }));
        }
    }

    fn record_of(&self, member: MemberId) -> Option<MemberUpdate> {
        let record = if member == self.me.member { &self.me } else { self.view.record(member)? };
        Some(MemberUpdate::Record(Box::new(record.clone())))
    }

    // Timers.

    /// Detects a process pause from a late wake-up. A short pause extends the timeouts. A long one discards all probes and
    /// suspicions, which may be stale.
    fn detect_pause(&mut self, now: ClockReading) {
        let late_ms = self.wake_ms.map_or(0, |wake_ms| now.monotonic_ms.saturating_sub(wake_ms));
        if !self.config.local_health || late_ms <= super::config::JITTER_MS_MAX {
            return;
        }

        let suspected: Vec<MemberId> = self.view.suspicions().map(|(member, _)| member).collect();
        if late_ms <= self.config.pause_ms() {
            self.prober.delay(late_ms);
            for member in suspected {
                self.view.suspicion_mut(member).and_then(Option::as_mut).expect("the member is a suspect").delay(late_ms);
            }
            return;
        }

        self.prober.reset(now.monotonic_ms);
        for member in suspected {
            self.view.drop_suspicion(member, now.monotonic_ms);
        }
        self.broadcasts.retract_suspicions_by(self.me.member);
        self.health.worsen(1);
    }

    /// Runs the timers that are due.
    fn run_timers(&mut self, now: ClockReading, out: &mut GossipOutput) {
        self.run_probe_timers(now, out);

        let now_ms = now.monotonic_ms;
        let expired: Vec<(MemberId, Rank)> = self
            .view
            .suspicions()
            .filter(|(_, suspicion)| suspicion.expires_ms() <= now_ms)
            .filter_map(|(member, _)| Some((member, self.view.state(member)?.1)))
            .collect();
        for (member, rank) in expired {
            self.merge_update(now, self.me.member, MemberUpdate::Dead { member, rank }, true, out);
        }

        self.send_broadcasts(now, out);
        self.wake_ms = self.earliest_timer();
    }

    fn earliest_timer(&self) -> Option<u64> {
        let suspicion = self.view.suspicions().map(|(_, suspicion)| suspicion.expires_ms()).min();
        let news = (!self.broadcasts.is_empty() && !self.linked.is_empty()).then_some(self.broadcast_ms);
        [self.prober.next_timer(), suspicion, news].into_iter().flatten().min()
    }
}

/// After this many periods, differing views are compared even while broadcasts are pending.
const COMPARE_DELAY_PERIODS_MAX: u64 = 5;

fn emit_transition(member: MemberId, change: Option<Transition>, out: &mut GossipOutput) {
    match change {
        Some(Transition::Died) => out.events.push(Event::Died(member)),
        Some(Transition::Returned) => out.events.push(Event::Returned(member)),
        Some(Transition::Same) | None => {}
    }
}
