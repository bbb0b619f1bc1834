//! Per-member latency tracking, with the budget and timers for hedged reads.

use super::Cluster;
use crate::coordinator::{RankedOwners, Responsiveness};
use crate::hedging::{Budget, Latency};
use crate::limits::{NEARBY_ROUND_TRIP_MS, SLOW_MS_MAX, SLOW_MS_MIN, SLOW_PROBE_INTERVAL_MS};
use crate::message::OperationId;
use crate::peer::CHECK_MS;
use crate::ring::MemberId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Per-member latency and the hedge timers of in-flight reads.
#[derive(Debug)]
pub(in crate::peer) struct LatencyTracker {
    is_enabled: bool,
    members: BTreeMap<MemberId, Member>,
    /// The longest `Member::round_trip_ms`.
    longest_ms: u64,
    budget: Budget,
    /// Hedge timers. Those of finished reads are removed lazily.
    timers: BinaryHeap<Reverse<(u64, OperationId)>>,
    /// Number of hedges since startup.
    hedges: u64,
}

#[derive(Default, Debug)]
struct Member {
    latency: Latency,
    /// The latency of reads forwarded to this member.
    forwards: Latency,
    /// The round trip to it, or 0 if it is nearby. No wait counts against it until that has passed.
    round_trip_ms: u64,
    /// When the first read request since its last response could have been answered (monotonic milliseconds).
    read_pending_since: Option<u64>,
    /// When the first write since its last ack could have been answered (monotonic milliseconds).
    write_pending_since: Option<u64>,
    /// When it was last probed while slow.
    probed_ms: u64,
}

/// An owner is slow if its p95 latency exceeds that of one at least as far away by this factor, even if it always responds.
const SLOW_FACTOR: u64 = 4;

impl Member {
    /// True if a response or an ack is overdue.
    fn is_late(&self, now_ms: u64) -> bool {
        let is_overdue = |since: Option<u64>, bound| since.is_some_and(|since| now_ms.saturating_sub(since) >= bound);
        // Writes wait for the disk, so read latency is no guide to their timeout.
        is_overdue(self.read_pending_since, self.latency.slow_ms()) || is_overdue(self.write_pending_since, SLOW_MS_MAX)
    }
}

impl LatencyTracker {
    pub fn new(is_enabled: bool) -> LatencyTracker {
        LatencyTracker {
            is_enabled,
            members: BTreeMap::new(),
            longest_ms: 0,
            budget: Budget::default(),
            timers: BinaryHeap::new(),
            hedges: 0,
        }
    }

    /// The next hedge timer (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.timers.peek().map(|Reverse((due_ms, _))| *due_ms)
    }

    /// Discards all measurements after a process pause, during which the machine may even have moved.
    pub fn forget(&mut self) {
        self.members.clear();
        self.longest_ms = 0;
    }

    /// Resets a member's state, since requests on a closed link get no response.
    pub fn on_link_down(&mut self, member: MemberId) {
        self.set_round_trip(member, 0);
        self.members.remove(&member);
    }

    /// Records the round trip to a member (milliseconds).
    pub fn set_round_trip(&mut self, member: MemberId, ms: u64) {
        let ms = if ms < NEARBY_ROUND_TRIP_MS { 0 } else { ms };
        if self.members.get(&member).map_or(0, |known| known.round_trip_ms) != ms {
            self.members.entry(member).or_default().round_trip_ms = ms;
            self.longest_ms = self.members.values().map(|known| known.round_trip_ms).max().unwrap_or(0);
        }
    }

    /// The time that a forwarded request may spend between its coordinator and the other owners: a read and a write (milliseconds).
    #[inline]
    pub fn forward_allowance_ms(&self) -> u64 {
        2 * self.longest_ms
    }

    /// Records that a read request was sent to a member.
    pub fn on_read_sent(&mut self, member: MemberId, now_ms: u64) {
        let member = self.members.entry(member).or_default();
        member.read_pending_since.get_or_insert(now_ms + member.round_trip_ms);
    }

    /// Records that a write was sent to a member.
    pub fn on_write_sent(&mut self, member: MemberId, now_ms: u64) {
        let member = self.members.entry(member).or_default();
        member.write_pending_since.get_or_insert(now_ms + member.round_trip_ms);
    }

    /// Records a write ack.
    pub fn on_applied(&mut self, member: MemberId) {
        self.members.entry(member).or_default().write_pending_since = None;
    }

    /// Records a response to a forwarded request.
    pub fn on_forwarded(&mut self, member: MemberId) {
        let member = self.members.entry(member).or_default();
        member.read_pending_since = None;
        member.write_pending_since = None;
    }

    /// Records the latency of a forwarded read. Without a response, `took_ms` is a lower bound.
    pub fn record_forward(&mut self, member: MemberId, took_ms: u64, is_answered: bool) {
        let forwards = &mut self.members.entry(member).or_default().forwards;
        if is_answered || took_ms >= forwards.hedge_ms() {
            forwards.record(took_ms);
        }
    }

    /// Records a read response. `took_ms` is `None` if no read is waiting for it.
    pub fn on_read_response(&mut self, from: MemberId, id: OperationId, took_ms: Option<u64>, now_ms: u64) {
        let member = self.members.entry(from).or_default();
        member.read_pending_since = None;
        match took_ms {
            Some(ms) => member.latency.record(ms),
            // A fast response to a probe clears the member's latency history.
            None if id == OperationId(0) && now_ms < member.probed_ms + member.round_trip_ms + SLOW_MS_MIN => {
                member.latency = Latency::default()
            }
            None => {}
        }
    }

    /// The hedge time of a request. It always allows for the round trip, regardless of the latency samples.
    fn hedge_at(&self, member: MemberId, sent_ms: u64, samples: fn(&Member) -> &Latency) -> u64 {
        let delay_ms = |known: &Member| samples(known).hedge_ms().max(known.round_trip_ms * 5 / 4);
        sent_ms + self.members.get(&member).map_or_else(|| Latency::default().hedge_ms(), delay_ms)
    }

    /// Credits the hedging budget for one request to `members`, and returns the earliest of their hedge times (monotonic
    /// milliseconds).
    pub fn plan_shared_hedge(&mut self, members: &[MemberId], now_ms: u64) -> u64 {
        let late_ms = now_ms + CHECK_MS + self.longest_ms;
        if !self.is_enabled {
            return late_ms;
        }

        self.budget.deposit();
        let due_ms = |member: &MemberId| self.read_hedge_at(*member, now_ms);
        // A round ends only with the answer of its farthest member.
        let longest_ms = members.iter().filter_map(|member| self.members.get(member)).map(|known| known.round_trip_ms).max();
        members.iter().map(due_ms).min().unwrap_or(late_ms).max(now_ms + longest_ms.unwrap_or(0) * 5 / 4)
    }

    /// Takes one hedge from the budget, if available.
    pub fn may_hedge(&mut self) -> bool {
        let is_allowed = self.is_enabled && self.budget.take();
        self.hedges += u64::from(is_allowed);
        is_allowed
    }

    /// Records a lower bound on the latency of a member that had not responded when the operation ended.
    pub fn record_wait(&mut self, member: MemberId, waited_ms: u64) {
        if let Some(known) = self.members.get_mut(&member)
            && waited_ms >= known.latency.hedge_ms()
        {
            known.latency.record(waited_ms);
        }
    }

    /// True if a member's response or ack is overdue.
    pub(super) fn is_late(&self, member: MemberId, now_ms: u64) -> bool {
        self.members.get(&member).is_some_and(|known| known.is_late(now_ms))
    }

    /// Rate-limits probes of a slow member: true at most once per `SLOW_PROBE_INTERVAL_MS`.
    pub fn take_probe(&mut self, member: MemberId, now_ms: u64) -> bool {
        let Some(known) = self.members.get_mut(&member) else { return false };
        let is_due = now_ms >= known.probed_ms + SLOW_PROBE_INTERVAL_MS;
        if is_due {
            known.probed_ms = now_ms;
        }
        is_due
    }

    /// Classifies each owner as quick or slow, in preference order.
    pub(super) fn classify_owners(&self, cluster: &Cluster, owners: &[MemberId], now_ms: u64) -> RankedOwners {
        let known = |owner: &MemberId| if self.is_enabled { self.members.get(owner) } else { None };
        let mut ranked = RankedOwners::with_capacity(owners.len());
        let mut fastest = u64::MAX;
        let mut slowest = 0;

        for owner in owners {
            let known = known(owner);
            let responsiveness = match known {
                Some(known) if known.is_late(now_ms) => Responsiveness::Slow,
                _ => Responsiveness::Quick,
            };
            if let Some(ms) = known.and_then(|known| known.latency.p95_ms()) {
                fastest = fastest.min(ms);
                slowest = slowest.max(ms);
            }
            ranked.push((*owner, responsiveness));
        }

        let slow_ms = |fastest: u64| fastest.saturating_mul(SLOW_FACTOR).max(SLOW_MS_MIN);
        // Usually every owner is within the threshold, and this pass is skipped.
        if slowest > slow_ms(fastest) {
            let p95_ms = |owner: &MemberId| known(owner)?.latency.p95_ms();
            for (owner, responsiveness) in ranked.iter_mut().filter(|(_, responsiveness)| *responsiveness == Responsiveness::Quick)
            {
                // Compare only with owners that are at least as far away: nearer ones are expected to be faster.
                let others = owners.iter().filter(|other| cluster.distance(**other) >= cluster.distance(*owner));
                if p95_ms(owner).zip(others.filter_map(p95_ms).min()).is_some_and(|(ms, fastest)| ms > slow_ms(fastest)) {
                    *responsiveness = Responsiveness::Slow;
                }
            }
        }
        ranked
    }

    /// The number of hedges since startup.
    pub fn hedges(&self) -> u64 {
        self.hedges
    }

    /// Credits the hedging budget for one read. Returns false if hedging is disabled.
    pub fn credit_read(&mut self) -> bool {
        if self.is_enabled {
            self.budget.deposit();
        }
        self.is_enabled
    }

    pub fn is_hedging(&self) -> bool {
        self.is_enabled
    }

    /// Counts a hedge if it bypasses the budget or the budget allows it. Otherwise returns false.
    pub fn take_hedge(&mut self, bypasses_budget: bool) -> bool {
        let is_allowed = bypasses_budget || self.budget.take();
        self.hedges += u64::from(is_allowed);
        is_allowed
    }

    /// When to hedge a replica read sent to `member` at `sent_ms` (monotonic milliseconds).
    pub fn read_hedge_at(&self, member: MemberId, sent_ms: u64) -> u64 {
        self.hedge_at(member, sent_ms, |known| &known.latency)
    }

    /// When to hedge a read forwarded to `member` at `sent_ms` (monotonic milliseconds).
    pub fn forward_hedge_at(&self, member: MemberId, sent_ms: u64) -> u64 {
        self.hedge_at(member, sent_ms, |known| &known.forwards)
    }

    pub fn set_timer(&mut self, due_ms: u64, id: OperationId) {
        self.timers.push(Reverse((due_ms, id)));
    }

    /// Removes the earliest hedge timer and returns its read, if `condition` holds for its time and read.
    pub fn pop_timer_if(&mut self, condition: impl FnOnce(u64, OperationId) -> bool) -> Option<OperationId> {
        let Reverse((due_ms, id)) = *self.timers.peek()?;
        if !condition(due_ms, id) {
            return None;
        }
        self.timers.pop();
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_member_is_neither_hedged_nor_late_within_its_round_trip() {
        let (mut tracker, [near, far]) = (LatencyTracker::new(true), [MemberId(1), MemberId(2)]);
        for (member, ms) in [(near, 1), (far, 280)] {
            tracker.set_round_trip(member, ms);
            tracker.on_read_sent(member, 0);
        }
        assert_eq!([near, far].map(|member| tracker.read_hedge_at(member, 0)), [Latency::default().hedge_ms(), 350]);
        assert_eq!(tracker.plan_shared_hedge(&[near, far], 0), 350);
        assert_eq!([300, 280 + SLOW_MS_MAX].map(|now_ms| tracker.is_late(far, now_ms)), [false, true]);
        assert!(tracker.is_late(near, 300));
        tracker.on_link_down(far);
        assert_eq!(tracker.forward_allowance_ms(), 0);
    }
}
