//! Seals clock gaps: dot ranges of past generations that may or may not have been issued.
//!
//! Each restart leaves a gap in every partition clock. The store must not mark the range as seen by itself, because other
//! peers may hold writes that it lost (mutant `skip_seen`). Even a clean shutdown is no proof: a restored old copy of the
//! directory would treat all later writes as deleted. Instead, one owner seals the gap for all:
//!
//! 1. Every member durably fences the generation, rejecting its messages from then on (mutant `no_fence`), and reports whether it
//!    still holds hints with dots from it (mutant `close_early`).
//! 2. The owner decides any accepted batch of transactions (mutant `seals_over_batch`), and pulls from every other owner.
//! 3. Dots that are still missing exist nowhere, and are marked as seen. Anti-entropy propagates the result.

use crate::broken::unless_mutant;
use crate::coordinator::Effects;
use crate::message::{FenceAsk, FencePromise, OperationId};
use crate::peer_message::PeerMessage;
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Actor, DotSet, Generation, Interval};
use std::collections::{BTreeMap, BTreeSet};

/// An actor's dot range for all generations before `below`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClockGap {
    /// The actor.
    pub actor: Actor,
    /// The member that the actor belongs to; 0 if it is orphaned.
    pub member: MemberId,
    /// The first generation that has not ended; `Generation(u32::MAX)` for an ended actor.
    pub below: Generation,
}

impl ClockGap {
    /// The last dot counter in the range.
    pub fn end(self) -> u64 {
        self.below.base()
    }

    /// The dot range.
    pub fn range(self) -> Interval {
        Interval { actor: self.actor, first: 1, last: self.end() }
    }

    /// True if the clock lacks part of the range, and the clock or an explicit context contains a dot in it.
    pub fn is_open<'c>(self, clock: &DotSet, contexts: impl IntoIterator<Item = &'c DotSet>) -> bool {
        if self.end() == 0 {
            return false;
        }
        let intervals = clock.intervals(self.actor);
        let overlaps = |intervals: &[Interval]| intervals.first().is_some_and(|first| first.first <= self.end());
        let is_sealed = intervals.first().is_some_and(|first| first.first <= 1 && first.last >= self.end());
        !is_sealed && (overlaps(intervals) || contexts.into_iter().any(|context| overlaps(context.intervals(self.actor))))
    }
}

/// The gap sealing state machine. One round seals all of its gaps together.
#[derive(Debug)]
pub struct GapSealer {
    round: Option<Round>,
    /// Time of the next check for open gaps (monotonic milliseconds).
    check_ms: u64,
    /// When a member last came up or went down (monotonic milliseconds).
    stable_since_ms: u64,
}

#[derive(Debug)]
struct Round {
    operation: OperationId,
    gaps: BTreeMap<Actor, PendingGap>,
    /// Pending pulls per partition, as (partner, ticket from `PullScheduler::request`). `None` until all fences are acknowledged.
    pulls: Option<BTreeMap<PartitionId, Vec<(MemberId, u64)>>>,
    /// When to resend fence requests and, in `deadline_ms`, when to abort (monotonic milliseconds).
    resend_ms: u64,
    deadline_ms: u64,
}

#[derive(Debug)]
struct PendingGap {
    gap: ClockGap,
    partitions: BTreeSet<PartitionId>,
    unacked: BTreeSet<MemberId>,
}

/// Interval of the periodic check (milliseconds). It can be long, because an open gap only costs memory.
const CHECK_INTERVAL_MS: u64 = 30_000;
/// Delay after a member comes up (milliseconds). Lets all peers of a starting cluster connect.
const CHECK_DELAY_MS: u64 = 2_000;
/// Resend interval for fence requests (milliseconds).
const RESEND_MS: u64 = 2_000;
/// A round without progress for this long is aborted (milliseconds). The next check starts another.
const STALL_TIMEOUT_MS: u64 = 60_000;
/// The second owner defers to the first for this long, the third for twice as long (milliseconds). They must act eventually,
/// because the first may be incomplete without their knowledge.
const RANK_DELAY_MS: u64 = 10_000;

impl GapSealer {
    /// Schedules an early first check, because the restart itself left a gap. `now_ms` is monotonic.
    pub fn new(now_ms: u64) -> GapSealer {
        GapSealer { round: None, check_ms: now_ms + CHECK_DELAY_MS, stable_since_ms: now_ms }
    }

    /// Schedules an early check after a member came up or a partition became complete.
    pub fn on_cluster_change(&mut self, now_ms: u64) {
        self.stable_since_ms = now_ms;
        self.schedule_check(now_ms);
    }

    /// Schedules an early check without restarting the delay by which owners defer to each other.
    pub fn schedule_check(&mut self, now_ms: u64) {
        self.check_ms = self.check_ms.min(now_ms + CHECK_DELAY_MS);
    }

    /// Aborts the round if it is waiting for this member's fence ack.
    pub fn on_member_down(&mut self, now_ms: u64, member: MemberId) {
        let is_waiting =
            |round: &Round| round.pulls.is_none() && round.gaps.values().any(|pending| pending.unacked.contains(&member));
        if self.round.as_ref().is_some_and(is_waiting) {
            self.round = None;
        }
        self.on_cluster_change(now_ms);
    }

    /// The next timer deadline (monotonic milliseconds).
    pub fn next_wake(&self) -> u64 {
        match &self.round {
            None => self.check_ms,
            Some(round) if round.pulls.is_none() => round.resend_ms.min(round.deadline_ms),
            Some(round) => round.deadline_ms,
        }
    }

    /// True if a check for open gaps is due, in which case the next one is scheduled.
    pub fn is_due(&mut self, now_ms: u64) -> bool {
        if self.round.as_ref().is_some_and(|round| now_ms >= round.deadline_ms) {
            self.round = None;
        }
        let due = self.round.is_none() && now_ms >= self.check_ms;
        if due {
            self.check_ms = now_ms + CHECK_INTERVAL_MS;
        }
        due
    }

    /// True if the owner at index `rank` among the reachable owners has waited long enough to seal a partition.
    pub fn may_seal(&self, now_ms: u64, rank: usize) -> bool {
        now_ms >= self.stable_since_ms + RANK_DELAY_MS * rank as u64
    }

    /// Schedules a check for when the owner at index `rank` may seal.
    pub fn schedule_check_for_rank(&mut self, rank: usize) {
        self.check_ms = self.check_ms.min(self.stable_since_ms + RANK_DELAY_MS * rank as u64);
    }

    /// Starts sealing each gap in its partitions, with fences on `members`. No round may be in progress.
    pub fn begin(
        &mut self,
        now_ms: u64,
        operation: OperationId,
        gaps: impl IntoIterator<Item = (ClockGap, BTreeSet<PartitionId>)>,
        members: &BTreeSet<MemberId>,
    ) {
        let pending = |(gap, partitions): (ClockGap, _)| (gap.actor, PendingGap { gap, partitions, unacked: members.clone() });
        let gaps = gaps.into_iter().map(pending).collect();
        self.round = Some(Round { operation, gaps, pulls: None, resend_ms: now_ms, deadline_ms: now_ms + STALL_TIMEOUT_MS });
    }

    /// Sends or resends unacknowledged fence requests when they are due.
    pub fn send_fence_requests(&mut self, now_ms: u64, effects: &mut Effects) {
        let Some(round) = self.round.as_mut().filter(|round| round.pulls.is_none() && now_ms >= round.resend_ms) else { return };
        round.resend_ms = now_ms + RESEND_MS;
        for PendingGap { gap: ClockGap { actor, member, below }, unacked, .. } in round.gaps.values() {
            let request = FenceAsk { operation: round.operation, actor: *actor, member: *member, below: *below };
            unacked.iter().for_each(|to| effects.send(*to, PeerMessage::FenceAsk(request)));
        }
    }

    /// Handles a fence ack. Once all members have fenced all gaps, returns the partitions to pull from every other owner.
    pub fn on_fence_ack(&mut self, now_ms: u64, from: MemberId, ack: &FencePromise) -> Vec<PartitionId> {
        let Some(round) = self.round.as_mut().filter(|round| round.operation == ack.operation && round.pulls.is_none()) else {
            return Vec::new();
        };
        if let Some(pending) = round.gaps.get_mut(&ack.actor).filter(|pending| pending.gap.below <= ack.below)
            && pending.unacked.remove(&from)
        {
            round.deadline_ms = now_ms + STALL_TIMEOUT_MS;
            let hinted = unless_mutant!(CloseEarly, &ack.hinted[..], &[]);
            hinted.iter().for_each(|partition| _ = pending.partitions.remove(&PartitionId(*partition)));
        }
        let is_fenced = unless_mutant!(
            PromiseMissing,
            round.gaps.values().all(|pending| pending.unacked.is_empty()),
            round.gaps.values().all(|pending| pending.unacked.len() <= 1)
        );
        if !is_fenced {
            return Vec::new();
        }
        let partitions: BTreeSet<PartitionId> =
            round.gaps.values().flat_map(|pending| pending.partitions.iter().copied()).collect();
        round.pulls = Some(BTreeMap::new());
        if partitions.is_empty() {
            self.round = None;
        }
        partitions.into_iter().collect()
    }

    /// Registers the pulls that a partition waits for, as (partner, ticket). The list is empty if it has no other owner.
    pub fn wait_for(&mut self, partition: PartitionId, tickets: Vec<(MemberId, u64)>) {
        if let Some(pulls) = self.round.as_mut().and_then(|round| round.pulls.as_mut()) {
            pulls.insert(partition, tickets);
        }
    }

    /// Returns the dots to mark as seen in each partition whose pulls have all finished. `finished` gives the highest completed
    /// ticket for a partition and partner.
    pub fn take_sealed(&mut self, now_ms: u64, finished: &dyn Fn(PartitionId, MemberId) -> u64) -> Vec<(PartitionId, DotSet)> {
        let Some(round) = &mut self.round else { return Vec::new() };
        let Some(pulls) = &mut round.pulls else { return Vec::new() };
        let is_done =
            |partition, tickets: &[(MemberId, u64)]| tickets.iter().all(|(from, ticket)| finished(partition, *from) >= *ticket);
        let done: Vec<PartitionId> =
            pulls.iter().filter(|(partition, tickets)| is_done(**partition, tickets)).map(|(partition, _)| *partition).collect();
        let mut sealed = Vec::new();
        for partition in done {
            pulls.remove(&partition);
            let mut seen = DotSet::new();
            for pending in round.gaps.values().filter(|pending| pending.partitions.contains(&partition)) {
                seen.insert_interval(pending.gap.range());
            }
            sealed.push((partition, seen));
            round.deadline_ms = now_ms + STALL_TIMEOUT_MS;
        }
        if pulls.is_empty() {
            // Check again soon for gaps that opened meanwhile or were blocked by a hint.
            self.round = None;
            self.check_ms = self.check_ms.min(now_ms + RANK_DELAY_MS);
        }
        sealed
    }

    /// Removes from the round a partition that this peer may no longer seal.
    pub fn cancel_partition(&mut self, partition: PartitionId) {
        if let Some(round) = &mut self.round {
            round.gaps.values_mut().for_each(|pending| _ = pending.partitions.remove(&partition));
            round.pulls.as_mut().map(|pulls| pulls.remove(&partition));
        }
    }

    /// Abandons the current round.
    pub(crate) fn cancel(&mut self) {
        self.round = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Dot;

    const ACTOR: Actor = Actor(7);
    const ME: MemberId = MemberId(1);
    const OTHER: MemberId = MemberId(2);
    const THIRD: MemberId = MemberId(3);
    const OPERATION: OperationId = OperationId(5);

    fn dot_set(ranges: &[(u64, u64)]) -> DotSet {
        let mut seen = DotSet::new();
        ranges.iter().for_each(|(first, last)| seen.insert_interval(Interval { actor: ACTOR, first: *first, last: *last }));
        seen
    }

    fn gap(below: u32) -> ClockGap {
        ClockGap { actor: ACTOR, member: OTHER, below: Generation(below) }
    }

    fn ack(hinted: &[u16]) -> FencePromise {
        FencePromise { operation: OPERATION, actor: ACTOR, below: Generation(4), hinted: hinted.to_vec() }
    }

    fn started(partitions: &[u16]) -> GapSealer {
        let mut sealer = GapSealer::new(0);
        let partitions = partitions.iter().copied().map(PartitionId).collect();
        sealer.begin(0, OPERATION, [(gap(4), partitions)], &BTreeSet::from([ME, OTHER, THIRD]));
        sealer
    }

    #[test]
    fn gap_is_open_while_its_range_is_partly_seen() {
        let (third, fourth) = (Generation(3).base(), Generation(4).base());
        let is_open = |ranges: &[(u64, u64)]| gap(4).is_open(&dot_set(ranges), []);
        assert!(!is_open(&[]), "an unknown actor has no gap");
        assert!(!is_open(&[(fourth + 1, fourth + 9)]), "the current generation needs no sealing");
        assert!(is_open(&[(third + 1, third + 9)]));
        assert!(is_open(&[(1, third + 9), (fourth + 1, fourth + 2)]));
        assert!(!is_open(&[(1, fourth)]) && !is_open(&[(1, fourth + 7)]));
        let context: DotSet = [Dot { actor: ACTOR, counter: third + 3 }].into_iter().collect();
        assert!(gap(4).is_open(&DotSet::new(), [&context]), "a dot in an explicit context keeps the gap open");
        assert!(!gap(3).is_open(&DotSet::new(), [&context]));
    }

    #[test]
    fn sealing_waits_for_all_fences_and_pulls() {
        let mut sealer = started(&[4, 9]);
        let mut effects = Effects::default();
        sealer.send_fence_requests(0, &mut effects);
        assert_eq!(effects.sends.len(), 3, "this peer is a member, too");
        assert!(sealer.on_fence_ack(1, ME, &ack(&[])).is_empty());
        assert!(sealer.on_fence_ack(1, ME, &ack(&[])).is_empty(), "a duplicate ack is ignored");
        assert!(sealer.on_fence_ack(1, OTHER, &ack(&[])).is_empty());
        assert!(sealer.take_sealed(2, &|_, _| u64::MAX).is_empty());
        assert_eq!(sealer.on_fence_ack(3, THIRD, &ack(&[])), [PartitionId(4), PartitionId(9)]);
        sealer.wait_for(PartitionId(4), vec![(OTHER, 2), (THIRD, 1)]);
        sealer.wait_for(PartitionId(9), vec![(OTHER, 8)]);
        let finished = |partition: PartitionId, from: MemberId| u64::from(partition.0 == 4) * (2 - u64::from(from == THIRD));
        assert!(sealer.take_sealed(4, &|_, _| 0).is_empty());
        assert_eq!(sealer.take_sealed(4, &finished), [(PartitionId(4), dot_set(&[(1, Generation(4).base())]))]);
        assert!(sealer.take_sealed(4, &finished).is_empty(), "a partition is sealed only once");
        assert_eq!(sealer.take_sealed(5, &|_, _| 8).len(), 1);
        assert!(sealer.next_wake() <= 5 + RANK_DELAY_MS);
    }

    #[test]
    fn pending_hint_blocks_sealing_its_partition() {
        let mut sealer = started(&[4, 9]);
        sealer.on_fence_ack(1, ME, &ack(&[]));
        sealer.on_fence_ack(1, OTHER, &ack(&[9]));
        assert_eq!(sealer.on_fence_ack(1, THIRD, &ack(&[])), [PartitionId(4)]);
        let mut sealer = started(&[9]);
        [ME, OTHER, THIRD].into_iter().for_each(|member| _ = sealer.on_fence_ack(1, member, &ack(&[9])));
        assert!(sealer.round.is_none(), "nothing is left to do");
    }

    #[test]
    fn fence_request_is_resent_until_the_member_acks_or_goes_down() {
        let mut sealer = started(&[4]);
        let mut effects = Effects::default();
        sealer.send_fence_requests(0, &mut effects);
        sealer.on_fence_ack(1, ME, &ack(&[]));
        sealer.on_fence_ack(1, THIRD, &ack(&[]));
        effects.sends.clear();
        sealer.send_fence_requests(1, &mut effects);
        assert!(effects.sends.is_empty());
        sealer.send_fence_requests(RESEND_MS, &mut effects);
        assert_eq!(effects.sends.len(), 1, "resent only to the member that has not acked");
        sealer.on_member_down(5, THIRD);
        assert!(sealer.round.is_some(), "the member has already acked");
        sealer.on_member_down(5, OTHER);
        assert!(sealer.round.is_none());
        assert!(sealer.is_due(5 + CHECK_DELAY_MS) && !sealer.is_due(6 + CHECK_DELAY_MS));
    }

    #[test]
    fn fence_ack_for_an_earlier_round_or_generation_is_ignored() {
        let mut sealer = started(&[4]);
        let late = FencePromise { operation: OperationId(4), ..ack(&[]) };
        let older = FencePromise { below: Generation(3), ..ack(&[]) };
        for member in [ME, OTHER, THIRD] {
            assert!(sealer.on_fence_ack(1, member, &late).is_empty());
            assert!(sealer.on_fence_ack(1, member, &older).is_empty());
        }
        assert!(sealer.round.is_some());
    }
}
