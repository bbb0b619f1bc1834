//! Replica selection and hedged reads.
//!
//! A slow or paused peer is not down: its link is up and it may respond at any moment. Reads query it last while its responses are
//! overdue. A read that has waited longer than the peer's usual latency also queries another owner, within a budget (`hedging`).
//! Writes need no hedging, because they go to all owners at once and wait for W acks.

use super::operation::Machine;
use crate::coordinator::{OwnerPaces, Pace, Reach};
use crate::limits::READ_STAND_INS_MAX;
use crate::message::{Fetch, FetchMode, Message, OperationId};
use crate::peer::{Now, Peer};
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;

/// Delay before a read that was denied a hedge tries again.
pub(super) const HEDGE_RETRY_MS: u64 = 10;

impl Peer {
    /// The replicas that a read can query, and their responsiveness. While all owners are live, fallback nodes are needed only for
    /// versions that a session has seen.
    pub(super) fn reach(&self, partition: PartitionId, has_session: bool) -> Reach {
        let owners = self.classify_owners(partition);
        let is_owner_down = owners.iter().any(|(_, pace)| *pace == Pace::Down);
        let stand_ins = match is_owner_down || has_session {
            true => self.cluster.live_fallbacks(partition).take(READ_STAND_INS_MAX).collect(),
            false => Vec::new(),
        };
        Reach { owners, stand_ins }
    }

    /// Orders owners for reads by rendezvous hashing (Thaler, Ravishankar 1998) with a per-batch salt. Load spreads across batches,
    /// while the reads of one batch prefer the same peer, so they share a socket write and their responses arrive together.
    pub(super) fn shuffle(&self, owners: &mut OwnerPaces) {
        const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        owners.sort_unstable_by_key(|(owner, _)| (owner.0 ^ self.requests.batch_salt).wrapping_mul(ODD));
    }

    /// Occasionally probes slow owners with a request that no read waits for. Reads avoid them, so their recovery would otherwise
    /// go unnoticed.
    pub(super) fn probe_slow_owners(&mut self, now: Now, key: &Bytes, owners: &[(MemberId, Pace)]) {
        for (owner, _) in owners.iter().filter(|(_, pace)| *pace == Pace::Slow) {
            if self.latency.take_probe(*owner, now.monotonic_ms) {
                let fetch = Fetch { operation: OperationId(0), key: key.clone(), mode: FetchMode::Dots, hash: 0 };
                self.outgoing.effects().send(*owner, Message::Fetch(fetch));
            }
        }
    }

    /// Credits the hedging budget and sets the hedge timer of a new read.
    pub(super) fn plan_hedge(&mut self, now: Now, id: OperationId) {
        if self.latency.credit_read() {
            self.plan_next_hedge(now, id);
        }
    }

    fn plan_next_hedge(&mut self, now: Now, id: OperationId) {
        // A time in the past means that the hedge was denied for lack of budget. Try again shortly.
        if let Some(due) = self.hedge_due(id) {
            let due = if due > now.monotonic_ms { due } else { now.monotonic_ms + HEDGE_RETRY_MS };
            self.latency.set_timer(due, id);
        }
    }

    /// The earliest hedge time among a read's outstanding requests, or `None` if there is no other owner to query.
    fn hedge_due(&self, id: OperationId) -> Option<u64> {
        match &self.requests.operations.get(&id)?.machine {
            Machine::Read { read, .. } if read.has_another() => {
                let others = read.waits_for().filter(|(member, _)| *member != self.cluster.me());
                others.map(|(member, since)| self.latency.read_hedge_at(member, since)).min()
            }
            Machine::Forward(forwarding) if self.another_owner(forwarding).is_some() => {
                let waits_for = forwarding.waits_for();
                waits_for.map(|(member, since)| self.latency.forward_hedge_at(member, since)).min()
            }
            _ => None,
        }
    }

    /// Hedges the reads whose timers have fired.
    pub(in crate::peer) fn hedge(&mut self, now: Now) {
        while let Some(id) = self.latency.pop_timer_if(|due_ms, _| due_ms <= now.monotonic_ms) {
            if self.hedge_due(id).is_none() {
                continue;
            }
            // An unresponsive member stalls more reads than the budget allows for, so those hedges bypass it.
            let is_overdue = self.waits_for_overdue(now, id);
            if self.latency.take_hedge(is_overdue) {
                if let Some(Machine::Read { read, .. }) =
                    self.requests.operations.get_mut(&id).map(|operation| &mut operation.machine)
                {
                    read.ask_another(id, now.monotonic_ms, self.outgoing.effects());
                } else {
                    self.forward_to_next(now, id);
                }
            }
            self.plan_next_hedge(now, id);
        }
    }

    fn waits_for_overdue(&self, now: Now, id: OperationId) -> bool {
        let is_late = |(member, _)| member != self.cluster.me() && self.latency.is_late(member, now.monotonic_ms);
        match self.requests.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Read { read, .. }) => read.waits_for().any(is_late),
            Some(Machine::Forward(forwarding)) => forwarding.waits_for().any(is_late),
            _ => false,
        }
    }

    /// Removes the timers of finished reads to avoid needless wake-ups.
    pub(in crate::peer) fn drop_idle_hedges(&mut self) {
        while self.latency.pop_timer_if(|_, id| !self.requests.operations.contains_key(&id)).is_some() {}
    }

    /// Records latency lower bounds for the members that had not responded when a read ended.
    pub(super) fn note_unanswered(&mut self, now: Now, read: &crate::coordinator::Read) {
        for (member, since) in read.waits_for().filter(|(member, _)| *member != self.cluster.me()) {
            self.latency.note_waited(member, now.monotonic_ms.saturating_sub(since));
        }
    }

    /// Classifies each owner as quick, slow or down, in preference order.
    #[inline]
    pub(in crate::peer) fn classify_owners(&self, partition: PartitionId) -> OwnerPaces {
        self.latency.classify_owners(&self.cluster, partition, self.now.monotonic_ms)
    }
}
