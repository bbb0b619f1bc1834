//! Clock-gap sealing: finds open gaps, requests fences from all members, and grants fences to others.
//!
//! Reachability comes from `Peer::is_live`. Links are consulted only for a member's current actor and generation. That includes
//! members marked dead: their actors have not ended and must not be fenced as if they had (mutant `no_fence`).
//!
//! A gossip record or a fence shows that an actor has ended. If every disk with that information is lost, the actor is orphaned and
//! each member is queried directly. A member that now writes as another actor never returns to one that predates its response, so
//! an actor that all members deny has ended. The absence of a link with that actor proves nothing: the loss of the member's old
//! link may not have been detected yet.

use crate::anti_entropy::Gap;
use crate::broken::mutant;
use crate::message::{ActorAsk, ActorDenial, FenceAsk, FencePromise, Message, Position};
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Actor, Seen, Start};
use smallvec::smallvec;
use std::collections::{BTreeMap, BTreeSet};

/// The fence bound of an ended actor, which includes all of its generations.
const ENDED: Start = Start(u32::MAX);
/// Placeholder member id for an orphaned actor.
const NO_MEMBER: MemberId = MemberId(0);
/// Explicit contexts per partition that are scanned for gaps. Any others wait until the gaps in these are sealed.
const CONTEXTS_SCANNED_MAX: usize = 256;

impl Peer {
    /// Whether a message comes from a fenced generation.
    pub(in crate::peer) fn is_fenced(&self, from: MemberId, start: Start) -> bool {
        mutant!(NoFence, return false);
        let store = self.replica.store();
        match self.cluster.links().get(&from) {
            Some(linked) if linked.start == start => store.fence(linked.actor).is_some_and(|below| start < below),
            // The sender's actor is unknown, so apply every fence on that member or on an orphaned actor. A valid message will be
            // resent over a link.
            _ => store.fences().any(|(_, fence)| (fence.member == from || fence.member == NO_MEMBER) && start < fence.below),
        }
    }

    /// Periodically looks for open gaps, and resends unanswered fence requests.
    pub(in crate::peer) fn wake_gap_sealing(&mut self, now: Now, outbox: &mut Vec<Output>) {
        if self.repair.gap_sealing.is_due(now.monotonic_ms) {
            self.look_for_gaps(now);
        }
        self.repair.gap_sealing.ask(now.monotonic_ms, self.outgoing.effects());
        self.flush_effects(outbox);
        self.seal_pulled_gaps(now);
    }

    /// Starts sealing the open gaps that this peer is responsible for. Nothing can be sealed while a member is down.
    fn look_for_gaps(&mut self, now: Now) {
        let members: BTreeSet<MemberId> = self.cluster.founders().iter().map(|founder| founder.member).collect();
        if members.is_empty() || !members.iter().all(|member| self.cluster.is_live(*member)) {
            return;
        }
        let told = self.reported_ended_actors();
        let ended = self.ended_actors();
        let mut strange = BTreeSet::new();
        let mut open: BTreeMap<Gap, BTreeSet<PartitionId>> = BTreeMap::new();
        let mut later = None;
        for partition in self.cluster.partitions() {
            let Some(rank) = self
                .cluster
                .owners_of(partition)
                .iter()
                .filter(|owner| self.cluster.is_live(**owner))
                .position(|owner| *owner == self.cluster.me())
            else {
                continue;
            };
            if !self.replica.store().is_complete(partition) {
                continue;
            }
            let gaps = self.open_gaps(partition, &ended);
            let orphans = self.orphan_candidates(partition, &told);
            if gaps.is_empty() && orphans.is_empty() {
                continue;
            }
            if !self.repair.gap_sealing.may_care(now.monotonic_ms, rank) {
                later = later.max(Some(rank));
                continue;
            }
            strange.extend(orphans);
            for gap in gaps {
                open.entry(gap).or_default().insert(partition);
            }
        }
        if let Some(rank) = later {
            self.repair.gap_sealing.look_for_rank(rank);
        }
        if !open.is_empty() {
            let operation = self.next_operation_id();
            self.repair.gap_sealing.begin(now.monotonic_ms, operation, open, &members);
        }
        let others: BTreeSet<MemberId> = members.into_iter().filter(|member| *member != self.cluster.me()).collect();
        for (to, actor) in self.repair.orphans.look_into(&strange, &others) {
            self.outgoing.effects().send(to, Message::ActorAsk(ActorAsk { actor }));
        }
    }

    /// All ended actors, including orphans that every member has denied, with their members.
    fn ended_actors(&self) -> BTreeMap<Actor, MemberId> {
        let mut ended: BTreeMap<Actor, MemberId> = self
            .repair
            .orphans
            .denied_by_all()
            .filter(|actor| !self.cluster.is_active_actor(*actor))
            .map(|actor| (actor, NO_MEMBER))
            .collect();
        ended.extend(self.reported_ended_actors());
        ended
    }

    /// The actors that have ended according to gossip records and fences, with their members.
    fn reported_ended_actors(&self) -> BTreeMap<Actor, MemberId> {
        let records = self.cluster.founders().iter().filter_map(|founder| self.cluster.gossip().record(founder.member));
        let told = records.chain([self.cluster.gossip().own_record()]).flat_map(|record| {
            let member = record.member;
            record.ended.iter().map(move |ended| (ended.actor, member))
        });
        let promised = self.replica.store().fences().filter(|(_, fence)| fence.below == ENDED);
        promised.map(|(actor, fence)| (actor, fence.member)).chain(told).collect()
    }

    /// The open gaps of a partition. Requires: all members are live, and so linked.
    fn open_gaps(&self, partition: PartitionId, ended: &BTreeMap<Actor, MemberId>) -> Vec<Gap> {
        self.filter_open_gaps(partition, |actor| self.gap_of(actor, ended))
    }

    /// Possibly orphaned actors of a partition: those of unknown status that leave an open gap if they have ended. Requires: all
    /// members are live.
    fn orphan_candidates(&self, partition: PartitionId, told: &BTreeMap<Actor, MemberId>) -> Vec<Actor> {
        let gap = |actor| {
            let is_known = self.gap_of(actor, told).is_some() || self.cluster.is_active_actor(actor);
            (!is_known).then_some(Gap { actor, member: NO_MEMBER, below: ENDED })
        };
        self.filter_open_gaps(partition, gap).into_iter().map(|gap| gap.actor).collect()
    }

    /// Applies `gap_of` to each actor of a partition and returns the gaps that are open.
    fn filter_open_gaps(&self, partition: PartitionId, gap_of: impl Fn(Actor) -> Option<Gap>) -> Vec<Gap> {
        let store = self.replica.store();
        let clock = store.clock(partition);
        let contexts: Vec<&Seen> = store.contexts_of(partition).take(CONTEXTS_SCANNED_MAX).collect();
        let actors: BTreeSet<Actor> =
            clock.runs().chain(contexts.iter().flat_map(|context| context.runs())).map(|(actor, _)| actor).collect();
        actors.into_iter().filter_map(gap_of).filter(|gap| gap.is_open(clock, contexts.iter().copied())).collect()
    }

    /// The range of an actor's generations known to be over. `None` for an actor that has no link and is not known to have ended:
    /// it may be the new actor of a member whose old link still appears to be up.
    fn gap_of(&self, actor: Actor, ended: &BTreeMap<Actor, MemberId>) -> Option<Gap> {
        let store = self.replica.store();
        if actor == store.actor() {
            return Some(Gap { actor, member: self.cluster.me(), below: store.start() });
        }
        match self.cluster.links().iter().find(|(_, linked)| linked.actor == actor) {
            Some((member, linked)) => Some(Gap { actor, member: *member, below: linked.start }),
            None => ended.get(&actor).map(|member| Gap { actor, member: *member, below: ENDED }),
        }
    }

    /// Handles a fence request: rejects further messages from those generations, and responds once the fence is durable. Ignores
    /// the request if it includes a generation that appears to be running.
    pub(in crate::peer) fn on_fence_ask(&mut self, from: MemberId, ask: &FenceAsk, outbox: &mut Vec<Output>) {
        let FenceAsk { operation, actor, member, below } = *ask;
        let store = self.replica.store();
        let is_mine = actor == store.actor() && below > store.start();
        let is_active = below == ENDED && self.cluster.is_active_actor(actor);
        // A write from that generation still queued on disk I/O would be applied after the fence. The requester will retry.
        let is_waiting = self.replica.has_queued_write_from(member);
        // A fence that cannot be written would hold up every scan behind it.
        let is_log_full = !store.takes_removals();
        if self.cluster.placement().is_none() || is_mine || is_active || is_waiting || is_log_full {
            return;
        }
        let position = self.replica.store_mut().raise_fence(actor, member, below);
        let hinted = self.hinted(actor, below);
        let promise = Message::FencePromise(FencePromise { operation, actor, below, hinted });
        self.respond(from, promise, position, outbox);
    }

    /// Denies an actor if neither this peer nor a known member uses it. The response reflects the running store, so it needs no
    /// sync.
    pub(in crate::peer) fn on_actor_ask(&mut self, from: MemberId, ask: ActorAsk, outbox: &mut Vec<Output>) {
        let ActorAsk { actor } = ask;
        if self.cluster.placement().is_some() && actor != self.replica.store().actor() && !self.cluster.is_active_actor(actor) {
            outbox.push(Output::Send {
                to: smallvec![from],
                message: Message::ActorDenial(ActorDenial { actor }),
                after: Position(0),
            });
        }
    }

    /// Records that a member does not use an actor. Once all members have denied it, the actor has ended.
    pub(in crate::peer) fn on_actor_denial(&mut self, now: Now, from: MemberId, denial: ActorDenial) {
        if self.repair.orphans.on_denial(from, denial.actor) {
            self.repair.gap_sealing.look_again(now.monotonic_ms);
        }
    }

    /// The partitions in which a local hint holds a dot of `actor` from a generation before `below`.
    fn hinted(&self, actor: Actor, below: Start) -> Vec<u16> {
        self.replica.store().hints_hold(actor, below).into_iter().map(|partition| partition.0).collect()
    }

    /// Records a member's fence. Once all members have fenced, schedules a pull from every other owner.
    pub(in crate::peer) fn on_fence_promise(&mut self, now: Now, from: MemberId, promise: &FencePromise) {
        let partitions = self.repair.gap_sealing.on_promise(now.monotonic_ms, from, promise);
        for partition in partitions {
            let others: Vec<MemberId> =
                self.cluster.owners_of(partition).iter().copied().filter(|owner| *owner != self.cluster.me()).collect();
            let wishes = others.into_iter().map(|other| (other, self.repair.rounds.want(partition, other))).collect();
            self.repair.gap_sealing.wait_for(partition, wishes);
        }
        self.seal_pulled_gaps(now);
    }

    /// Seals the gaps whose pulls have finished. No replica can hold their missing dots, so they are added to the partition clock.
    pub(super) fn seal_pulled_gaps(&mut self, now: Now) {
        let rounds = &self.repair.rounds;
        let closed =
            self.repair.gap_sealing.take_closed(now.monotonic_ms, &|partition, partner| rounds.finished(partition, partner));
        for (partition, seen) in closed {
            if self.cluster.owners_of(partition).contains(&self.cluster.me()) && self.replica.store().is_complete(partition) {
                self.replica.store_mut().take_clock(partition, &seen);
            }
        }
    }

    /// The number of open gaps in owned partitions. Returns 0 while a member is down, because they cannot be determined then.
    pub(in crate::peer) fn open_gap_count(&self) -> u32 {
        if !self.cluster.founders().iter().all(|founder| self.cluster.is_live(founder.member)) {
            return 0;
        }
        let ended = self.ended_actors();
        let owned = self.cluster.partitions().filter(|partition| self.cluster.is_owner(*partition));
        owned.map(|partition| self.open_gaps(partition, &ended).len() as u32).sum()
    }
}
