//! Clock-gap sealing: finds open gaps, requests fences from all members, and grants fences to others.
//!
//! Reachability comes from `Cluster::is_live`. Links are consulted only for a member's current actor and generation. That includes
//! members marked dead: their actors have not ended and must not be fenced as if they had (mutant `no_fence`).
//!
//! A gossip record or a fence shows that an actor has ended. If every disk with that information is lost, the actor is orphaned and
//! each member is queried directly. A member that now writes as another actor never returns to one that predates its response, so
//! an actor that all members deny has ended. The absence of a link with that actor proves nothing: the loss of the member's old
//! link may not have been detected yet.

use super::AntiEntropy;
use crate::anti_entropy::{ClockGap, find_open_gaps};
use crate::broken::mutant;
use crate::message::{ActorAsk, ActorDenial, FenceAsk, FencePromise, Lsn};
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::{Effect, Now};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Actor, Generation};
use std::collections::{BTreeMap, BTreeSet};

/// The fence bound of an ended actor, which includes all of its generations.
const ENDED: Generation = Generation(u32::MAX);
/// Placeholder member id for an orphaned actor.
const NO_MEMBER: MemberId = MemberId(0);
/// A pull that never finishes, which holds a partition's place in a sealing round.
const NEVER_PULLED: (MemberId, u64) = (NO_MEMBER, u64::MAX);

impl AntiEntropy {
    /// Periodically looks for open gaps, and resends unanswered fence requests.
    pub fn wake_gap_sealing(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        if self.gap_sealing.is_due(cx.now.monotonic_ms) {
            self.find_gaps(cx, replica);
        }

        self.gap_sealing.send_fence_requests(cx.now.monotonic_ms, cx.outgoing.messages());
        cx.send_queued();
        self.seal_pulled_gaps(cx, replica);
    }

    /// Starts sealing the open gaps that this peer is responsible for. Nothing can be sealed while a member is down.
    fn find_gaps(&mut self, cx: &mut Cx<'_>, replica: &Replica) {
        let members: BTreeSet<MemberId> = cx.cluster.members().iter().map(|member| member.member).collect();
        if members.is_empty() || !self.is_ring_settled || !members.iter().all(|member| cx.cluster.is_live(*member)) {
            return;
        }

        let reported = reported_ended_actors(cx.cluster, replica);
        let ended = self.ended_actors(cx.cluster, replica);
        let mut candidates = BTreeSet::new();
        let mut open: BTreeMap<ClockGap, BTreeSet<PartitionId>> = BTreeMap::new();
        let mut deferred_rank = None;

        for partition in cx.cluster.partitions() {
            let mut live_owners = cx.cluster.owners_of(partition).iter().filter(|owner| cx.cluster.is_live(**owner));
            let Some(rank) = live_owners.position(|owner| *owner == cx.cluster.me()) else { continue };
            if !replica.store().is_complete(partition) {
                continue;
            }

            let gaps = open_gaps(cx.cluster, replica, partition, &ended);
            let orphans = orphan_candidates(cx.cluster, replica, partition, &reported);
            if gaps.is_empty() && orphans.is_empty() {
                continue;
            }

            if !self.gap_sealing.may_seal(cx.now.monotonic_ms, rank) {
                deferred_rank = deferred_rank.max(Some(rank));
                continue;
            }

            candidates.extend(orphans);
            for gap in gaps {
                open.entry(gap).or_default().insert(partition);
            }
        }

        if let Some(rank) = deferred_rank {
            self.gap_sealing.schedule_check_for_rank(rank);
        }
        if !open.is_empty() {
            let operation = cx.next_operation_id();
            self.gap_sealing.begin(cx.now.monotonic_ms, operation, open, &members);
        }

        let others: BTreeSet<MemberId> = members.into_iter().filter(|member| *member != cx.cluster.me()).collect();
        for (to, actor) in self.orphans.track(&candidates, &others) {
            cx.outgoing.messages().send(to, PeerMessage::ActorAsk(ActorAsk { actor }));
        }
    }

    /// All ended actors, including orphans that every member has denied, with their members.
    fn ended_actors(&self, cluster: &Cluster, replica: &Replica) -> BTreeMap<Actor, MemberId> {
        let mut ended: BTreeMap<Actor, MemberId> =
            self.orphans.denied_by_all().filter(|actor| !cluster.is_active_actor(*actor)).map(|actor| (actor, NO_MEMBER)).collect();
        ended.extend(reported_ended_actors(cluster, replica));
        ended
    }

    /// Records that a member does not use an actor. Once all members have denied it, the actor has ended.
    pub fn on_actor_denial(&mut self, now: Now, from: MemberId, denial: ActorDenial) {
        if self.orphans.on_denial(from, denial.actor) {
            self.gap_sealing.schedule_check(now.monotonic_ms);
        }
    }

    /// Records a member's fence. Once all members have fenced, returns the partitions, which then wait for `resume_sealing`.
    pub fn on_fence_promise(&mut self, cx: &Cx<'_>, from: MemberId, promise: &FencePromise) -> Vec<PartitionId> {
        let partitions = self.gap_sealing.on_fence_ack(cx.now.monotonic_ms, from, promise);
        for partition in &partitions {
            self.gap_sealing.wait_for(*partition, vec![NEVER_PULLED]);
        }
        partitions
    }

    /// Schedules a pull from every other owner, now that no consensus round can still commit a dot of the fenced generations.
    pub fn resume_sealing(&mut self, cx: &Cx<'_>, replica: &mut Replica, partition: PartitionId) {
        let pulls = self.pull_from_owners(cx.cluster, partition);
        self.gap_sealing.wait_for(partition, pulls);
        self.seal_pulled_gaps(cx, replica);
    }

    /// Seals the gaps whose pulls have finished. No replica can hold their missing dots, so they are added to the partition clock.
    pub(super) fn seal_pulled_gaps(&mut self, cx: &Cx<'_>, replica: &mut Replica) {
        let scheduler = &self.scheduler;
        let sealed =
            self.gap_sealing.take_sealed(cx.now.monotonic_ms, &|partition, partner| scheduler.finished(partition, partner));

        for (partition, dots) in sealed {
            if cx.cluster.owners_of(partition).contains(&cx.cluster.me()) && replica.store().is_complete(partition) {
                replica.store_mut().merge_clock(partition, &dots);
            }
        }
    }

    /// The number of open gaps in owned partitions. Returns 0 while a member is down, because they cannot be determined then.
    pub fn open_gap_count(&self, cluster: &Cluster, replica: &Replica) -> u32 {
        if !cluster.members().iter().all(|member| cluster.is_live(member.member)) {
            return 0;
        }

        let ended = self.ended_actors(cluster, replica);
        let owned = cluster.partitions().filter(|partition| cluster.is_owner(*partition));
        owned.map(|partition| open_gaps(cluster, replica, partition, &ended).len() as u32).sum()
    }
}

/// Whether a message comes from a fenced generation.
pub(in crate::peer) fn is_fenced(cluster: &Cluster, replica: &Replica, from: MemberId, generation: Generation) -> bool {
    mutant!(NoFence, return false);
    let store = replica.store();
    match cluster.links().get(&from) {
        Some(link) if link.generation == generation => store.fence(link.actor).is_some_and(|below| generation < below),
        // The sender's actor is unknown, so apply every fence on that member or on an orphaned actor. A valid message will be
        // resent over a link.
        _ => store.fences().any(|(_, fence)| (fence.member == from || fence.member == NO_MEMBER) && generation < fence.below),
    }
}

/// The actors that have ended according to gossip records and fences, with their members.
fn reported_ended_actors(cluster: &Cluster, replica: &Replica) -> BTreeMap<Actor, MemberId> {
    let records = cluster.members().iter().filter_map(|member| cluster.gossip().record(member.member));
    let reported = records.chain([cluster.gossip().own_record()]).flat_map(|record| {
        let member = record.member;
        record.retired_actors.iter().map(move |ended| (ended.actor, member))
    });
    let fenced = replica.store().fences().filter(|(_, fence)| fence.below == ENDED);
    fenced.map(|(actor, fence)| (actor, fence.member)).chain(reported).collect()
}

/// The open gaps of a partition. Requires: all members are live, and so linked.
fn open_gaps(cluster: &Cluster, replica: &Replica, partition: PartitionId, ended: &BTreeMap<Actor, MemberId>) -> Vec<ClockGap> {
    find_open_gaps(replica.store(), partition, |actor| gap_of(cluster, replica, actor, ended))
}

/// Possibly orphaned actors of a partition: those of unknown status that leave an open gap if they have ended. Requires: all
/// members are live.
fn orphan_candidates(
    cluster: &Cluster,
    replica: &Replica,
    partition: PartitionId,
    reported: &BTreeMap<Actor, MemberId>,
) -> Vec<Actor> {
    let gap = |actor| {
        let is_known = gap_of(cluster, replica, actor, reported).is_some() || cluster.is_active_actor(actor);
        (!is_known).then_some(ClockGap { actor, member: NO_MEMBER, below: ENDED })
    };
    find_open_gaps(replica.store(), partition, gap).into_iter().map(|gap| gap.actor).collect()
}

/// The range of an actor's generations known to be over. `None` for an actor that has no link and is not known to have ended:
/// it may be the new actor of a member whose old link still appears to be up.
fn gap_of(cluster: &Cluster, replica: &Replica, actor: Actor, ended: &BTreeMap<Actor, MemberId>) -> Option<ClockGap> {
    let store = replica.store();
    if actor == store.actor() {
        return Some(ClockGap { actor, member: cluster.me(), below: store.generation() });
    }

    match cluster.links().iter().find(|(_, link)| link.actor == actor) {
        Some((member, link)) => Some(ClockGap { actor, member: *member, below: link.generation }),
        None => ended.get(&actor).map(|member| ClockGap { actor, member: *member, below: ENDED }),
    }
}

/// Handles a fence request: rejects further messages from those generations, and responds once the fence is durable. Ignores
/// the request if it includes a generation that appears to be running.
pub(in crate::peer) fn on_fence_request(cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, request: &FenceAsk) {
    let FenceAsk { operation, actor, member, below } = *request;
    let store = replica.store();
    let is_own_generation = actor == store.actor() && below > store.generation();
    let is_active = below == ENDED && cx.cluster.is_active_actor(actor);
    // A write from that generation still queued on disk I/O would be applied after the fence. The requester will retry.
    let is_waiting = replica.has_queued_write_from(member);
    // A fence that cannot be written would hold up every scan behind it.
    let is_log_full = !store.accepts_deletes();
    if cx.cluster.placement().is_none() || is_own_generation || is_active || is_waiting || is_log_full {
        return;
    }

    let lsn = replica.store_mut().raise_fence(actor, member, below);
    let hinted = hinted_partitions(replica, actor, below);
    let promise = PeerMessage::FencePromise(FencePromise { operation, actor, below, hinted });
    replica.respond(cx, from, promise, lsn);
}

/// Denies an actor if neither this peer nor a known member uses it. The response reflects the running store, so it needs no
/// sync.
pub(in crate::peer) fn on_actor_query(cx: &mut Cx<'_>, replica: &Replica, from: MemberId, request: ActorAsk) {
    let ActorAsk { actor } = request;
    if cx.cluster.placement().is_some() && actor != replica.store().actor() && !cx.cluster.is_active_actor(actor) {
        cx.outbox.push(Effect::send(from, PeerMessage::ActorDenial(ActorDenial { actor }), Lsn(0)));
    }
}

/// The partitions in which a local hint holds a dot of `actor` from a generation before `below`.
fn hinted_partitions(replica: &Replica, actor: Actor, below: Generation) -> Vec<u16> {
    replica.store().partitions_with_hinted_dots(actor, below).into_iter().map(|partition| partition.0).collect()
}
