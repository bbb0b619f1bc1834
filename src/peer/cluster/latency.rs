//! Latency tracking, replica selection and hedged reads.
//!
//! A slow or paused peer is not down: its link is up and it may respond at any moment. Reads query it last while its responses are
//! overdue. A read that has waited longer than the peer's usual latency also queries another owner, within a budget (`hedging`).
//! Writes need no hedging, because they go to all owners at once and wait for W acks.

use crate::coordinator::{OwnerPaces, Pace, Reach};
use crate::hedging::{Budget, Latency};
use crate::limits::{READ_STAND_INS_MAX, SLOW_MS_MAX, SLOW_MS_MIN, SLOW_TRY_MS};
use crate::message::{Fetch, FetchMode, Message, OperationId};
use crate::peer::request::operation::Machine;
use crate::peer::{CHECK_MS, Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Per-member latency and the hedge timers of in-flight reads.
#[derive(Debug)]
pub(in crate::peer) struct LatencyTracker {
    is_on: bool,
    members: BTreeMap<MemberId, Member>,
    budget: Budget,
    /// Hedge timers. Those of finished reads are removed lazily.
    due: BinaryHeap<Reverse<(u64, OperationId)>>,
    /// Number of hedges since startup.
    pub hedges: u64,
}

#[derive(Default, Debug)]
struct Member {
    latency: Latency,
    /// The latency of reads forwarded to this member.
    forwards: Latency,
    /// When the first read request since its last response was sent (monotonic milliseconds).
    read_pending_since: Option<u64>,
    /// When the first write since its last ack was sent (monotonic milliseconds).
    write_pending_since: Option<u64>,
    /// When it was last probed while slow.
    probed_ms: u64,
}

/// Delay before a read that was denied a hedge tries again.
pub(in crate::peer) const HEDGE_RETRY_MS: u64 = 10;

/// An owner is slow if its p95 latency exceeds the fastest owner's by this factor, even if it always responds.
const SLOW_FACTOR: u64 = 4;

impl Member {
    /// True if a response or an ack is overdue.
    fn is_late(&self, now_ms: u64) -> bool {
        let is_over = |since: Option<u64>, bound| since.is_some_and(|since| now_ms.saturating_sub(since) >= bound);
        // Writes wait for the disk, so read latency is no guide to their timeout.
        is_over(self.read_pending_since, self.latency.slow_ms()) || is_over(self.write_pending_since, SLOW_MS_MAX)
    }
}

impl LatencyTracker {
    pub fn new(is_on: bool) -> LatencyTracker {
        LatencyTracker { is_on, members: BTreeMap::new(), budget: Budget::default(), due: BinaryHeap::new(), hedges: 0 }
    }

    /// The next hedge timer (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.due.peek().map(|Reverse((due, _))| *due)
    }

    /// Discards all measurements after a process pause, during which the machine may even have moved.
    pub fn forget(&mut self) {
        self.members.clear();
    }

    /// Resets a member's state, since requests on a closed link get no response.
    pub fn on_link_down(&mut self, member: MemberId) {
        self.members.remove(&member);
    }

    /// Records that a read request was sent to a member.
    pub fn on_read_sent(&mut self, member: MemberId, now_ms: u64) {
        self.members.entry(member).or_default().read_pending_since.get_or_insert(now_ms);
    }

    /// Records that a write was sent to a member.
    pub fn on_write_sent(&mut self, member: MemberId, now_ms: u64) {
        self.members.entry(member).or_default().write_pending_since.get_or_insert(now_ms);
    }

    /// Records a write ack.
    pub fn on_applied(&mut self, member: MemberId) {
        self.members.entry(member).or_default().write_pending_since = None;
    }

    /// Records a response to a forwarded request.
    pub fn on_forwarded(&mut self, member: MemberId) {
        let member = self.members.entry(member).or_default();
        (member.read_pending_since, member.write_pending_since) = (None, None);
    }

    /// Records the latency of a forwarded read. Without a response, `took_ms` is a lower bound.
    pub fn note_forward(&mut self, member: MemberId, took_ms: u64, is_answered: bool) {
        let forwards = &mut self.members.entry(member).or_default().forwards;
        if is_answered || took_ms >= forwards.hedge_ms() {
            forwards.note(took_ms);
        }
    }

    /// Records a read response. `took_ms` is `None` if no read is waiting for it.
    pub fn on_read_response(&mut self, from: MemberId, id: OperationId, took_ms: Option<u64>, now_ms: u64) {
        let member = self.members.entry(from).or_default();
        member.read_pending_since = None;
        match took_ms {
            Some(ms) => member.latency.note(ms),
            // A fast response to a probe clears the member's latency history.
            None if id == OperationId(0) && now_ms < member.probed_ms + SLOW_MS_MIN => member.latency = Latency::default(),
            None => {}
        }
    }

    fn hedge_at(&self, asked_ms: u64, latency: Option<&Latency>) -> u64 {
        asked_ms + latency.map_or_else(|| Latency::default().hedge_ms(), Latency::hedge_ms)
    }

    /// Credits the hedging budget for one request to `members`, and returns the earliest of their hedge times (monotonic
    /// milliseconds).
    pub fn plan_shared_hedge(&mut self, members: &[MemberId], now_ms: u64) -> u64 {
        let late_ms = now_ms + CHECK_MS;
        if !self.is_on {
            return late_ms;
        }
        self.budget.earn();
        let due = |member: &MemberId| self.hedge_at(now_ms, self.members.get(member).map(|known| &known.latency));
        members.iter().map(due).min().unwrap_or(late_ms)
    }

    /// Takes one hedge from the budget, if available.
    pub fn may_hedge(&mut self) -> bool {
        let may = self.is_on && self.budget.take();
        self.hedges += u64::from(may);
        may
    }

    /// Records a lower bound on the latency of a member that had not responded when the operation ended.
    pub fn note_waited(&mut self, member: MemberId, waited_ms: u64) {
        if let Some(known) = self.members.get_mut(&member)
            && waited_ms >= known.latency.hedge_ms()
        {
            known.latency.note(waited_ms);
        }
    }

    /// True if a member's response or ack is overdue.
    pub fn is_late(&self, member: MemberId, now_ms: u64) -> bool {
        self.members.get(&member).is_some_and(|known| known.is_late(now_ms))
    }

    /// Rate-limits probes of a slow member: true at most once per `SLOW_TRY_MS`.
    fn take_probe(&mut self, member: MemberId, now_ms: u64) -> bool {
        let Some(known) = self.members.get_mut(&member) else { return false };
        let is_due = now_ms >= known.probed_ms + SLOW_TRY_MS;
        if is_due {
            known.probed_ms = now_ms;
        }
        is_due
    }
}

impl Peer {
    /// The replicas that a read can query, and their responsiveness. While all owners are live, fallback nodes are needed only for
    /// versions that a session has seen.
    pub(in crate::peer) fn reach(&self, partition: PartitionId, has_session: bool) -> Reach {
        let owners = self.classify_owners(partition);
        let is_owner_down = owners.iter().any(|(_, pace)| *pace == Pace::Down);
        let stand_ins = match is_owner_down || has_session {
            true => self.live_fallbacks(partition).take(READ_STAND_INS_MAX).collect(),
            false => Vec::new(),
        };
        Reach { owners, stand_ins }
    }

    /// Orders owners for reads by rendezvous hashing (Thaler, Ravishankar 1998) with a per-batch salt. Load spreads across batches,
    /// while the reads of one batch prefer the same peer, so they share a socket write and their responses arrive together.
    pub(in crate::peer) fn shuffle(&self, owners: &mut OwnerPaces) {
        const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        owners.sort_unstable_by_key(|(owner, _)| (owner.0 ^ self.batch_salt).wrapping_mul(ODD));
    }

    /// Classifies each owner as quick, slow or down, in preference order.
    pub(in crate::peer) fn classify_owners(&self, partition: PartitionId) -> OwnerPaces {
        let owners = self.owners_of(partition);
        let known = |owner: &MemberId| if self.latency.is_on { self.latency.members.get(owner) } else { None };
        let mut paces = OwnerPaces::with_capacity(owners.len());
        let (mut quickest, mut slowest) = (u64::MAX, 0);
        for owner in owners {
            let known = known(owner);
            let pace = match known {
                _ if !self.is_live(*owner) => Pace::Down,
                Some(known) if known.is_late(self.now.monotonic_ms) => Pace::Slow,
                _ => Pace::Quick,
            };
            if let Some(ms) = known.and_then(|known| known.latency.p95_ms()) {
                (quickest, slowest) = (quickest.min(ms), slowest.max(ms));
            }
            paces.push((*owner, pace));
        }
        let slow_ms = quickest.saturating_mul(SLOW_FACTOR).max(SLOW_MS_MIN);
        // Usually every owner is within the threshold, and this pass is skipped.
        if slowest > slow_ms {
            for (owner, pace) in paces.iter_mut().filter(|(_, pace)| *pace == Pace::Quick) {
                if known(owner).and_then(|known| known.latency.p95_ms()).is_some_and(|ms| ms > slow_ms) {
                    *pace = Pace::Slow;
                }
            }
        }
        paces
    }

    /// Occasionally probes slow owners with a request that no read waits for. Reads avoid them, so their recovery would otherwise
    /// go unnoticed.
    pub(in crate::peer) fn probe_slow_owners(&mut self, now: Now, key: &Bytes, owners: &[(MemberId, Pace)]) {
        for (owner, _) in owners.iter().filter(|(_, pace)| *pace == Pace::Slow) {
            if self.latency.take_probe(*owner, now.monotonic_ms) {
                let fetch = Fetch { operation: OperationId(0), key: key.clone(), mode: FetchMode::Dots, hash: 0 };
                self.effects.send(*owner, Message::Fetch(fetch));
            }
        }
    }

    /// Credits the hedging budget and sets the hedge timer of a new read.
    pub(in crate::peer) fn plan_hedge(&mut self, now: Now, id: OperationId) {
        if !self.latency.is_on {
            return;
        }
        self.latency.budget.earn();
        self.plan_next_hedge(now, id);
    }

    fn plan_next_hedge(&mut self, now: Now, id: OperationId) {
        // A time in the past means that the hedge was denied for lack of budget. Try again shortly.
        if let Some(due) = self.hedge_due(id) {
            let due = if due > now.monotonic_ms { due } else { now.monotonic_ms + HEDGE_RETRY_MS };
            self.latency.due.push(Reverse((due, id)));
        }
    }

    /// The earliest hedge time among a read's outstanding requests, or `None` if there is no other owner to query.
    fn hedge_due(&self, id: OperationId) -> Option<u64> {
        let paces = &self.latency;
        let known = |member| paces.members.get(&member);
        match &self.operations.get(&id)?.machine {
            Machine::Read { read, .. } if read.has_another() => {
                let others = read.waits_for().filter(|(member, _)| *member != self.me);
                others.map(|(member, since)| paces.hedge_at(since, known(member).map(|known| &known.latency))).min()
            }
            Machine::Forward(forwarding) if self.another_owner(forwarding).is_some() => {
                let waits_for = forwarding.waits_for();
                waits_for.map(|(member, since)| paces.hedge_at(since, known(member).map(|known| &known.forwards))).min()
            }
            _ => None,
        }
    }

    /// Hedges the reads whose timers have fired.
    pub(in crate::peer) fn hedge(&mut self, now: Now, outbox: &mut Vec<Output>) {
        while let Some(Reverse((due, id))) = self.latency.due.peek().copied()
            && due <= now.monotonic_ms
        {
            self.latency.due.pop();
            if self.hedge_due(id).is_none() {
                continue;
            }
            // An unresponsive member stalls more reads than the budget allows for, so those hedges bypass it.
            if self.waits_for_overdue(now, id) || self.latency.budget.take() {
                self.latency.hedges += 1;
                if let Some(Machine::Read { read, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) {
                    read.ask_another(id, now.monotonic_ms, &mut self.effects);
                    self.flush_effects(outbox);
                } else {
                    self.forward_to_next(now, id, outbox);
                }
            }
            self.plan_next_hedge(now, id);
        }
    }

    fn waits_for_overdue(&self, now: Now, id: OperationId) -> bool {
        let is_late = |(member, _)| member != self.me && self.latency.is_late(member, now.monotonic_ms);
        match self.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Read { read, .. }) => read.waits_for().any(is_late),
            Some(Machine::Forward(forwarding)) => forwarding.waits_for().any(is_late),
            _ => false,
        }
    }

    /// Removes the timers of finished reads to avoid needless wake-ups.
    pub(in crate::peer) fn drop_idle_hedges(&mut self) {
        while let Some(Reverse((_, id))) = self.latency.due.peek()
            && !self.operations.contains_key(id)
        {
            self.latency.due.pop();
        }
    }

    /// Records latency lower bounds for the members that had not responded when a read ended.
    pub(in crate::peer) fn note_unanswered(&mut self, now: Now, read: &crate::coordinator::Read) {
        for (member, since) in read.waits_for().filter(|(member, _)| *member != self.me) {
            self.latency.note_waited(member, now.monotonic_ms.saturating_sub(since));
        }
    }
}
