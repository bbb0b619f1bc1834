//! Seals clock gaps: dot ranges of past generations that may or may not have been issued.
//!
//! Each restart leaves a gap in every partition clock. The store must not mark the range as seen by itself, because other
//! peers may hold writes that it lost (mutant `skip_seen`). Even a clean shutdown is no proof: a restored old copy of the
//! directory would treat all later writes as deleted. Instead, one owner seals the gap for all:
//!
//! 1. Every member durably fences the generation, rejecting its messages from then on (mutant `no_fence`), and reports whether it
//!    still holds hints with dots from it (mutant `close_early`).
//! 2. The owner pulls from every other owner.
//! 3. Dots that are still missing exist nowhere, and are marked as seen. Anti-entropy propagates the result.

use crate::broken::mutant;
use crate::coordinator::Effects;
use crate::message::{FenceAsk, FencePromise, Message, OperationId};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Actor, Interval, Seen, Start};
use std::collections::{BTreeMap, BTreeSet};

/// An actor's dot range for all generations before `below`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Gap {
    /// The actor.
    pub actor: Actor,
    /// The member that the actor belongs to; 0 if it is orphaned.
    pub member: MemberId,
    /// The first generation that has not ended; `Start(u32::MAX)` for an ended actor.
    pub below: Start,
}

impl Gap {
    /// The last dot counter in the range.
    pub fn end(self) -> u64 {
        self.below.base()
    }

    /// The dot range.
    pub fn range(self) -> Interval {
        Interval { actor: self.actor, first: 1, last: self.end() }
    }

    /// True if the clock lacks part of the range, and the clock or an explicit context contains a dot in it.
    pub fn is_open<'c>(self, clock: &Seen, contexts: impl IntoIterator<Item = &'c Seen>) -> bool {
        if self.end() == 0 {
            return false;
        }
        let intervals = clock.intervals(self.actor);
        let begins = |intervals: &[Interval]| intervals.first().is_some_and(|first| first.first <= self.end());
        let is_closed = intervals.first().is_some_and(|first| first.first <= 1 && first.last >= self.end());
        !is_closed && (begins(intervals) || contexts.into_iter().any(|context| begins(context.intervals(self.actor))))
    }
}

/// The gap sealing state machine. One round seals all of its gaps together.
#[derive(Debug)]
pub struct Closing {
    round: Option<Round>,
    /// Time of the next check for open gaps (monotonic milliseconds).
    look_ms: u64,
    /// When a member last came up or went down (monotonic milliseconds).
    quiet_ms: u64,
    closed: u64,
}

#[derive(Debug)]
struct Round {
    operation: OperationId,
    gaps: BTreeMap<Actor, Asking>,
    /// Pending pulls per partition, as (partner, ticket from `Rounds::want`). `None` until all fences are acknowledged.
    pulls: Option<BTreeMap<PartitionId, Vec<(MemberId, u64)>>>,
    /// When to resend fence requests and, in `end_ms`, when to abort (monotonic milliseconds).
    ask_ms: u64,
    end_ms: u64,
}

#[derive(Debug)]
struct Asking {
    gap: Gap,
    partitions: BTreeSet<PartitionId>,
    missing: BTreeSet<MemberId>,
}

/// Interval of the periodic check (milliseconds). It can be long, because an open gap only costs memory.
const LOOK_MS: u64 = 30_000;
/// Delay after a member comes up (milliseconds). Lets all peers of a starting cluster connect.
const SETTLE_MS: u64 = 2_000;
/// Resend interval for fence requests (milliseconds).
const ASK_AGAIN_MS: u64 = 2_000;
/// A round without progress for this long is aborted (milliseconds). The next check starts another.
const STALLED_MS: u64 = 60_000;
/// The second owner defers to the first for this long, the third for twice as long (milliseconds). They must act eventually,
/// because the first may be incomplete without their knowledge.
const PRECEDENCE_MS: u64 = 10_000;

impl Closing {
    /// Schedules an early first check, because the restart itself left a gap. `now_ms` is monotonic.
    pub fn new(now_ms: u64) -> Closing {
        Closing { round: None, look_ms: now_ms + SETTLE_MS, quiet_ms: now_ms, closed: 0 }
    }

    /// Schedules an early check after a member came up or a partition became complete.
    pub fn look_soon(&mut self, now_ms: u64) {
        self.quiet_ms = now_ms;
        self.look_again(now_ms);
    }

    /// Schedules an early check without restarting the delay by which owners defer to each other.
    pub fn look_again(&mut self, now_ms: u64) {
        self.look_ms = self.look_ms.min(now_ms + SETTLE_MS);
    }

    /// Aborts the round if it is waiting for this member's fence ack.
    pub fn on_member_down(&mut self, now_ms: u64, member: MemberId) {
        let waits = |round: &Round| round.pulls.is_none() && round.gaps.values().any(|asking| asking.missing.contains(&member));
        if self.round.as_ref().is_some_and(waits) {
            self.round = None;
        }
        self.look_soon(now_ms);
    }

    /// The next timer deadline (monotonic milliseconds).
    pub fn next_wake(&self) -> u64 {
        match &self.round {
            None => self.look_ms,
            Some(round) if round.pulls.is_none() => round.ask_ms.min(round.end_ms),
            Some(round) => round.end_ms,
        }
    }

    /// True if a check for open gaps is due, in which case the next one is scheduled.
    pub fn is_due(&mut self, now_ms: u64) -> bool {
        if self.round.as_ref().is_some_and(|round| now_ms >= round.end_ms) {
            self.round = None;
        }
        let due = self.round.is_none() && now_ms >= self.look_ms;
        if due {
            self.look_ms = now_ms + LOOK_MS;
        }
        due
    }

    /// True if the owner at index `rank` among the reachable owners has waited long enough to seal a partition.
    pub fn may_care(&self, now_ms: u64, rank: usize) -> bool {
        now_ms >= self.quiet_ms + PRECEDENCE_MS * rank as u64
    }

    /// Schedules a check for when the owner at index `rank` may seal.
    pub fn look_for_rank(&mut self, rank: usize) {
        self.look_ms = self.look_ms.min(self.quiet_ms + PRECEDENCE_MS * rank as u64);
    }

    /// Starts sealing each gap in its partitions, with fences on `members`. No round may be in progress.
    pub fn begin(
        &mut self,
        now_ms: u64,
        operation: OperationId,
        gaps: impl IntoIterator<Item = (Gap, BTreeSet<PartitionId>)>,
        members: &BTreeSet<MemberId>,
    ) {
        let asking = |(gap, partitions): (Gap, _)| (gap.actor, Asking { gap, partitions, missing: members.clone() });
        let gaps = gaps.into_iter().map(asking).collect();
        self.round = Some(Round { operation, gaps, pulls: None, ask_ms: now_ms, end_ms: now_ms + STALLED_MS });
    }

    /// Sends or resends unacknowledged fence requests when they are due.
    pub fn ask(&mut self, now_ms: u64, effects: &mut Effects) {
        let Some(round) = self.round.as_mut().filter(|round| round.pulls.is_none() && now_ms >= round.ask_ms) else { return };
        round.ask_ms = now_ms + ASK_AGAIN_MS;
        for Asking { gap: Gap { actor, member, below }, missing, .. } in round.gaps.values() {
            let ask = FenceAsk { operation: round.operation, actor: *actor, member: *member, below: *below };
            missing.iter().for_each(|to| effects.send(*to, Message::FenceAsk(ask)));
        }
    }

    /// Handles a fence ack. Once all members have fenced all gaps, returns the partitions to pull from every other owner.
    pub fn on_promise(&mut self, now_ms: u64, from: MemberId, promise: &FencePromise) -> Vec<PartitionId> {
        let Some(round) = self.round.as_mut().filter(|round| round.operation == promise.operation && round.pulls.is_none()) else {
            return Vec::new();
        };
        if let Some(asking) = round.gaps.get_mut(&promise.actor).filter(|asking| asking.gap.below <= promise.below)
            && asking.missing.remove(&from)
        {
            round.end_ms = now_ms + STALLED_MS;
            let mut hinted = &promise.hinted[..];
            mutant!(CloseEarly, hinted = &[]);
            hinted.iter().for_each(|partition| _ = asking.partitions.remove(&PartitionId(*partition)));
        }
        let mut is_fenced = round.gaps.values().all(|asking| asking.missing.is_empty());
        mutant!(PromiseMissing, is_fenced = round.gaps.values().all(|asking| asking.missing.len() <= 1));
        if !is_fenced {
            return Vec::new();
        }
        let partitions: BTreeSet<PartitionId> = round.gaps.values().flat_map(|asking| asking.partitions.iter().copied()).collect();
        round.pulls = Some(BTreeMap::new());
        if partitions.is_empty() {
            self.round = None;
        }
        partitions.into_iter().collect()
    }

    /// Registers the pulls that a partition waits for, as (partner, ticket). The list is empty if it has no other owner.
    pub fn wait_for(&mut self, partition: PartitionId, wishes: Vec<(MemberId, u64)>) {
        if let Some(pulls) = self.round.as_mut().and_then(|round| round.pulls.as_mut()) {
            pulls.insert(partition, wishes);
        }
    }

    /// Returns the dots to mark as seen in each partition whose pulls have all finished. `finished` gives the highest completed
    /// ticket for a partition and partner.
    pub fn take_closed(&mut self, now_ms: u64, finished: &dyn Fn(PartitionId, MemberId) -> u64) -> Vec<(PartitionId, Seen)> {
        let Some(round) = &mut self.round else { return Vec::new() };
        let Some(pulls) = &mut round.pulls else { return Vec::new() };
        let is_done =
            |partition, wishes: &[(MemberId, u64)]| wishes.iter().all(|(from, number)| finished(partition, *from) >= *number);
        let done: Vec<PartitionId> =
            pulls.iter().filter(|(partition, wishes)| is_done(**partition, wishes)).map(|(partition, _)| *partition).collect();
        let mut closed = Vec::new();
        for partition in done {
            pulls.remove(&partition);
            let mut seen = Seen::new();
            for asking in round.gaps.values().filter(|asking| asking.partitions.contains(&partition)) {
                seen.insert_interval(asking.gap.range());
            }
            closed.push((partition, seen));
            round.end_ms = now_ms + STALLED_MS;
        }
        self.closed += closed.len() as u64;
        if pulls.is_empty() {
            // Check again soon for gaps that opened meanwhile or were blocked by a hint.
            self.round = None;
            self.look_ms = self.look_ms.min(now_ms + PRECEDENCE_MS);
        }
        closed
    }

    /// Removes from the round a partition that this peer may no longer seal.
    pub fn give_up(&mut self, partition: PartitionId) {
        if let Some(round) = &mut self.round {
            round.gaps.values_mut().for_each(|asking| _ = asking.partitions.remove(&partition));
            round.pulls.as_mut().map(|pulls| pulls.remove(&partition));
        }
    }

    /// Number of times a partition's gaps have been sealed since startup.
    pub fn closed(&self) -> u64 {
        self.closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Dot;

    const ANN: Actor = Actor(7);
    const ME: MemberId = MemberId(1);
    const OTHER: MemberId = MemberId(2);
    const THIRD: MemberId = MemberId(3);
    const OPERATION: OperationId = OperationId(5);

    fn seen(ranges: &[(u64, u64)]) -> Seen {
        let mut seen = Seen::new();
        ranges.iter().for_each(|(first, last)| seen.insert_interval(Interval { actor: ANN, first: *first, last: *last }));
        seen
    }

    fn gap(below: u32) -> Gap {
        Gap { actor: ANN, member: OTHER, below: Start(below) }
    }

    fn promise(hinted: &[u16]) -> FencePromise {
        FencePromise { operation: OPERATION, actor: ANN, below: Start(4), hinted: hinted.to_vec() }
    }

    fn begun(partitions: &[u16]) -> Closing {
        let mut closing = Closing::new(0);
        let partitions = partitions.iter().copied().map(PartitionId).collect();
        closing.begin(0, OPERATION, [(gap(4), partitions)], &BTreeSet::from([ME, OTHER, THIRD]));
        closing
    }

    #[test]
    fn gap_is_open_while_its_range_is_partly_seen() {
        let (third, fourth) = (Start(3).base(), Start(4).base());
        let is_open = |ranges: &[(u64, u64)]| gap(4).is_open(&seen(ranges), []);
        assert!(!is_open(&[]), "an unknown actor has no gap");
        assert!(!is_open(&[(fourth + 1, fourth + 9)]), "the current generation needs no sealing");
        assert!(is_open(&[(third + 1, third + 9)]));
        assert!(is_open(&[(1, third + 9), (fourth + 1, fourth + 2)]));
        assert!(!is_open(&[(1, fourth)]) && !is_open(&[(1, fourth + 7)]));
        let context: Seen = [Dot { actor: ANN, counter: third + 3 }].into_iter().collect();
        assert!(gap(4).is_open(&Seen::new(), [&context]), "a dot in an explicit context keeps the gap open");
        assert!(!gap(3).is_open(&Seen::new(), [&context]));
    }

    #[test]
    fn sealing_waits_for_all_fences_and_pulls() {
        let mut closing = begun(&[4, 9]);
        let mut effects = Effects::default();
        closing.ask(0, &mut effects);
        assert_eq!(effects.sends.len(), 3, "this peer is a member, too");
        assert!(closing.on_promise(1, ME, &promise(&[])).is_empty());
        assert!(closing.on_promise(1, ME, &promise(&[])).is_empty(), "a duplicate ack is ignored");
        assert!(closing.on_promise(1, OTHER, &promise(&[])).is_empty());
        assert!(closing.take_closed(2, &|_, _| u64::MAX).is_empty());
        assert_eq!(closing.on_promise(3, THIRD, &promise(&[])), [PartitionId(4), PartitionId(9)]);
        closing.wait_for(PartitionId(4), vec![(OTHER, 2), (THIRD, 1)]);
        closing.wait_for(PartitionId(9), vec![(OTHER, 8)]);
        let finished = |partition: PartitionId, from: MemberId| u64::from(partition.0 == 4) * (2 - u64::from(from == THIRD));
        assert!(closing.take_closed(4, &|_, _| 0).is_empty());
        assert_eq!(closing.take_closed(4, &finished), [(PartitionId(4), seen(&[(1, Start(4).base())]))]);
        assert!(closing.take_closed(4, &finished).is_empty(), "a partition is sealed only once");
        assert_eq!(closing.take_closed(5, &|_, _| 8).len(), 1);
        assert_eq!(closing.closed(), 2);
        assert!(closing.next_wake() <= 5 + PRECEDENCE_MS);
    }

    #[test]
    fn pending_hint_blocks_sealing_its_partition() {
        let mut closing = begun(&[4, 9]);
        closing.on_promise(1, ME, &promise(&[]));
        closing.on_promise(1, OTHER, &promise(&[9]));
        assert_eq!(closing.on_promise(1, THIRD, &promise(&[])), [PartitionId(4)]);
        let mut closing = begun(&[9]);
        [ME, OTHER, THIRD].into_iter().for_each(|member| _ = closing.on_promise(1, member, &promise(&[9])));
        assert!(closing.round.is_none(), "nothing is left to do");
    }

    #[test]
    fn fence_request_is_resent_until_the_member_acks_or_goes_down() {
        let mut closing = begun(&[4]);
        let mut effects = Effects::default();
        closing.ask(0, &mut effects);
        closing.on_promise(1, ME, &promise(&[]));
        closing.on_promise(1, THIRD, &promise(&[]));
        effects.sends.clear();
        closing.ask(1, &mut effects);
        assert!(effects.sends.is_empty());
        closing.ask(ASK_AGAIN_MS, &mut effects);
        assert_eq!(effects.sends.len(), 1, "resent only to the member that has not acked");
        closing.on_member_down(5, THIRD);
        assert!(closing.round.is_some(), "the member has already acked");
        closing.on_member_down(5, OTHER);
        assert!(closing.round.is_none());
        assert!(closing.is_due(5 + SETTLE_MS) && !closing.is_due(6 + SETTLE_MS));
    }

    #[test]
    fn fence_ack_for_an_earlier_round_or_generation_is_ignored() {
        let mut closing = begun(&[4]);
        let late = FencePromise { operation: OperationId(4), ..promise(&[]) };
        let less = FencePromise { below: Start(3), ..promise(&[]) };
        for member in [ME, OTHER, THIRD] {
            assert!(closing.on_promise(1, member, &late).is_empty());
            assert!(closing.on_promise(1, member, &less).is_empty());
        }
        assert!(closing.round.is_some());
    }
}
