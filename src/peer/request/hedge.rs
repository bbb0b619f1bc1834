//! Replica selection and hedged reads.
//!
//! A slow or paused peer is not down: its link is up and it may respond at any moment. Reads query it last while its responses are
//! overdue. A read that has waited longer than the peer's usual latency also queries another owner, within a budget (`hedging`).
//! Writes need no hedging, because they go to all owners at once and wait for W acks.

use super::Requests;
use super::operation::{Machine, ReplyTo};
use crate::broken::mutant;
use crate::coordinator::{RankedOwners, ReadTargets, Responsiveness};
use crate::limits::READ_FALLBACKS_MAX;
use crate::message::{Fetch, FetchMode, OperationId, Quorum};
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;

/// Delay before a read that was denied a hedge tries again.
pub(super) const HEDGE_RETRY_MS: u64 = 10;

impl Requests {
    /// Orders owners for reads: the nearest first, and equals by rendezvous hashing (Thaler, Ravishankar 1998) with a per-batch
    /// salt. Load spreads across batches, while the reads of one batch prefer the same peer, so they share a socket write and their
    /// responses arrive together.
    pub(super) fn order_for_read(&self, cluster: &Cluster, owners: &mut RankedOwners) {
        const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        owners.sort_unstable_by_key(|(owner, _)| (cluster.distance(*owner), (owner.0 ^ self.batch_salt).wrapping_mul(ODD)));
    }

    /// Credits the hedging budget and sets the hedge timer of a new read.
    pub(super) fn plan_hedge(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        if cx.latency.credit_read() {
            self.plan_next_hedge(cx, id);
        }
    }

    fn plan_next_hedge(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        // A time in the past means that the hedge was denied for lack of budget. Try again shortly.
        if let Some(due) = self.hedge_due(cx, id) {
            let due = if due > cx.now.monotonic_ms { due } else { cx.now.monotonic_ms + HEDGE_RETRY_MS };
            cx.latency.set_timer(due, id);
        }
    }

    /// The earliest hedge time among a read's outstanding requests, or `None` if there is no other owner to query.
    fn hedge_due(&self, cx: &Cx<'_>, id: OperationId) -> Option<u64> {
        match &self.operations.get(&id)?.machine {
            Machine::Read { read, .. } if read.has_next_owner() => {
                let others = read.waits_for().filter(|(member, _)| *member != cx.cluster.me());
                others.map(|(member, since)| cx.latency.read_hedge_at(member, since)).min()
            }
            Machine::Forward(forwarding) if self.another_owner(cx, forwarding).is_some() => {
                let waits_for = forwarding.waits_for();
                waits_for.map(|(member, since)| cx.latency.forward_hedge_at(member, since)).min()
            }
            _ => None,
        }
    }

    /// Hedges the reads whose timers have fired.
    pub fn hedge(&mut self, cx: &mut Cx<'_>) {
        while let Some(id) = cx.latency.pop_timer_if(|due_ms, _| due_ms <= cx.now.monotonic_ms) {
            if self.hedge_due(cx, id).is_none() {
                continue;
            }

            // An unresponsive member stalls more reads than the budget allows for, so those hedges bypass it.
            let is_overdue = self.waits_for_one_that_fails(cx, id, Criterion::Prompt);
            if !self.is_behind_large_replies(cx, id) && cx.latency.take_hedge(is_overdue) {
                self.ask_next_owner(cx, id);
            }
            self.plan_next_hedge(cx, id);
        }
    }

    /// Without hedging, asks another owner for a read that waits for an unresponsive one.
    pub(super) fn reassign_read(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        mutant!(ReadAwaitsSilentOwner, return);
        if !cx.latency.is_hedging()
            && self.waits_for_one_that_fails(cx, id, Criterion::Responsive)
            && !self.is_behind_large_replies(cx, id)
        {
            self.ask_next_owner(cx, id);
        }
    }

    /// Asks all owners, if a read precedes a write to all. That will wait for the slowest disk, so the read should not do so too.
    pub(super) fn widen_prior_read(&mut self, cx: &mut Cx<'_>, id: OperationId, to: ReplyTo) {
        mutant!(PriorReadSparesOwner, return);
        if let ReplyTo::Write(write) = to
            && let Some(Machine::PendingWrite(pending)) = self.operations.get(&write).map(|operation| &operation.machine)
            && pending.quorum == Quorum::All
        {
            for _ in 0..cx.cluster.owners_of(pending.partition).len() {
                self.ask_next_owner(cx, id);
            }
        }
    }

    fn ask_next_owner(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        match self.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            Some(Machine::Read { read, .. }) => read.query_next_owner(id, cx.now.monotonic_ms, cx.outgoing.messages()),
            Some(Machine::Forward(forwarding)) if !forwarding.is_write() => _ = self.forward_to_next(cx, id),
            _ => {}
        }
    }

    /// A hedge would fetch such a value twice, and delay the others further.
    fn is_behind_large_replies(&self, cx: &Cx<'_>, id: OperationId) -> bool {
        let Some(Machine::Forward(forwarding)) = self.operations.get(&id).map(|operation| &operation.machine) else { return false };
        self.large_replies.cost_if_queued(cx, forwarding).is_some()
    }

    fn waits_for_one_that_fails(&self, cx: &Cx<'_>, id: OperationId, criterion: Criterion) -> bool {
        let fails = |(member, _)| member != cx.cluster.me() && !cx.health().meets(member, criterion);
        match self.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Read { read, .. }) => read.waits_for().any(fails),
            Some(Machine::Forward(forwarding)) => forwarding.waits_for().any(fails),
            _ => false,
        }
    }

    /// Removes the timers of finished reads to avoid needless wake-ups.
    pub fn drop_idle_hedges(&mut self, cx: &mut Cx<'_>) {
        while cx.latency.pop_timer_if(|_, id| !self.operations.contains_key(&id)).is_some() {}
    }
}

/// The replicas that a read can query, and their responsiveness. While all owners are live, fallback nodes are needed only for
/// versions that a session has seen.
pub(super) fn read_targets(cx: &Cx<'_>, partition: PartitionId, owners: &[MemberId], has_session: bool) -> ReadTargets {
    let owners = cx.health().classify(owners);
    let is_owner_down = owners.iter().any(|(_, responsiveness)| *responsiveness == Responsiveness::Down);
    let fallbacks = if is_owner_down || has_session {
        cx.cluster.live_fallbacks(partition).take(READ_FALLBACKS_MAX).collect()
    } else {
        Vec::new()
    };
    ReadTargets { owners, stand_ins: fallbacks }
}

/// Occasionally probes slow owners with a request that no read waits for. Reads avoid them, so their recovery would otherwise
/// go unnoticed.
pub(super) fn probe_slow_owners(cx: &mut Cx<'_>, key: &Bytes, owners: &[(MemberId, Responsiveness)]) {
    for (owner, _) in owners.iter().filter(|(_, responsiveness)| *responsiveness == Responsiveness::Slow) {
        if cx.latency.take_probe(*owner, cx.now.monotonic_ms) {
            let fetch = Fetch { operation: OperationId(0), key: key.clone(), mode: FetchMode::Dots, hash: 0 };
            cx.outgoing.messages().send(*owner, PeerMessage::Fetch(fetch));
        }
    }
}

/// Records latency lower bounds for the members that had not responded when a read ended.
pub(super) fn record_unanswered(cx: &mut Cx<'_>, read: &crate::coordinator::Read) {
    for (member, since) in read.waits_for().filter(|(member, _)| *member != cx.cluster.me()) {
        cx.latency.record_wait(member, cx.now.monotonic_ms.saturating_sub(since));
    }
}
