//! Hinted handoff: delivers stored hints to their targets.

use crate::broken::mutant;
use crate::hinted_handoff::{Delivery, Handoff, delivery_message};
use crate::message::{Failure, HintStatus, Lsn, OperationId};
use crate::peer::Now;
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::{Replica, Task};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{HintBacklog, Store, StoreError};
use bytes::Bytes;

/// Readdressing does not fill the send window, so it needs its own bound.
const HINTS_PER_BATCH_MAX: usize = 1_024;

/// Connects the hint delivery schedule to the store and the links.
#[derive(Debug, Default)]
pub(in crate::peer) struct HintSender {
    handoff: Handoff,
}

impl HintSender {
    pub fn on_wake(&mut self, now: Now) {
        self.handoff.on_wake(now.monotonic_ms);
    }

    pub fn delivered(&self, target: MemberId) -> u64 {
        self.handoff.progress(target).0
    }

    pub fn is_delivery(&self, id: OperationId) -> bool {
        self.handoff.delivery(id).is_some()
    }

    pub fn next_wake(&self, store: &Store) -> Option<u64> {
        // Hints wait while the disk has no space to record a delivery.
        if store.accepts_deletes() { self.handoff.next_wake() } else { None }
    }

    /// Delivers hints to reachable targets, as fast as their send windows allow.
    pub fn deliver_hints(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let store = replica.store();
        // A delivery needs a WAL record. Like a delete, it frees more space than it uses.
        if store.hints() == 0 || !store.accepts_deletes() {
            return;
        }

        let targets: Vec<MemberId> = store.hint_targets().collect();
        for member in targets {
            // The hints for a former member are not sent to it, but readdressed.
            if cx.cluster.is_live(member) || !cx.cluster.is_member(member) {
                self.deliver_hints_to(cx, replica, member);
            } else {
                self.handoff.forget(member);
            }
        }
    }

    fn deliver_hints_to(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, member: MemberId) {
        self.handoff.set_window_factor(member, cx.cluster.window_factor(member));
        for _ in 0..HINTS_PER_BATCH_MAX {
            let Some(after) = self.handoff.next_cursor(cx.now.monotonic_ms, member) else { return };
            let Some(hint) = replica.store().next_hint_for(member, after) else {
                if replica.store().next_hint_for(member, Lsn(0)).is_some() {
                    self.handoff.end_round(cx.now.monotonic_ms, member);
                }
                return;
            };

            let id = cx.next_operation_id();
            let partition = hint.partition;
            let key = hint.key.clone();
            self.handoff.send(cx.now.monotonic_ms, id, member, hint);
            self.deliver_hint(cx, replica, partition, key, id);
        }
    }

    /// Sends a hint, in order with the other tasks for its key.
    pub fn deliver_hint(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, partition: PartitionId, key: Bytes, id: OperationId) {
        let ready = replica.check_ready(partition, &key);
        if let Err(blocked) = ready.and_then(|()| Ok(self.try_deliver_hint(cx, replica, id)?))
            && let Err(reason) = replica.defer(cx, partition, Task::DeliverHint(key, id), blocked)
        {
            self.on_hint_unreadable(cx.now, id, &reason.to_string());
        }
    }

    /// Sends a hint, provided that its record is in memory.
    fn try_deliver_hint(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) -> Result<(), StoreError> {
        let Some(delivery) = self.handoff.delivery(id).cloned() else { return Ok(()) };
        if !keeps_hints(cx.cluster, delivery.partition, delivery.member) {
            return self.readdress(cx, replica, id, &delivery);
        }

        match delivery_message(replica.store_mut(), id, &delivery)? {
            Some(apply) => {
                replica.respond(cx, delivery.member, PeerMessage::Apply(apply), Lsn(0));
                mutant!(HintDropped, self.on_hint_delivered(replica, delivery.member, id));
            }
            // The hint has been updated and will be sent from its new LSN, or it is no longer needed.
            None => self.handoff.cancel(id),
        }
        Ok(())
    }

    /// Replaces a target that has been evicted, or no longer gets writes, with all members that do.
    fn readdress(&mut self, cx: &Cx<'_>, replica: &mut Replica, id: OperationId, delivery: &Delivery) -> Result<(), StoreError> {
        let cluster = cx.cluster;
        let partition = delivery.partition;
        let mut targets: Vec<MemberId> = cluster.member_writers(partition).collect();
        // With every owner evicted, the hint waits for new ones, which may include this peer.
        if !cluster.is_confirmed() || targets.is_empty() {
            self.handoff.cancel(id);
            return Ok(());
        }

        mutant!(HintAbandoned, targets.clear());
        replica.store_mut().readdress_hint(partition, &delivery.key, delivery.member, &targets)?;
        self.handoff.cancel(id);
        Ok(())
    }

    pub fn forget_former_members(&mut self, cluster: &Cluster) {
        self.handoff.retain_members(|member| cluster.is_member(member));
    }

    /// Handles the ack of a hint delivery. Returns false if `id` is not a delivery.
    pub fn on_hint_applied(&mut self, cx: &Cx<'_>, replica: &mut Replica, from: MemberId, id: OperationId) -> bool {
        let Some(delivery) = self.handoff.delivery(id) else { return false };

        if keeps_hints(cx.cluster, delivery.partition, from) {
            self.on_hint_delivered(replica, from, id);
        } else {
            // The ring has changed since the hint was sent, and the target may drop its replica. Keep the hint to readdress it.
            self.handoff.cancel(id);
        }
        true
    }

    /// Backs off, if `id` is a delivery.
    pub fn on_hint_refused(&mut self, now: Now, from: MemberId, id: OperationId, error: &Failure) {
        if self.handoff.on_refused(now.monotonic_ms, id, from) {
            tracing::debug!(?from, reason = error.message, "the hint target rejected a hint");
        }
    }

    /// Backs off after a hint's record could not be read. The hint is retried later.
    pub fn on_hint_unreadable(&mut self, now: Now, id: OperationId, reason: &str) {
        if let Some(member) = self.handoff.delivery(id).map(|delivery| delivery.member) {
            tracing::warn!(hint_target = ?member, reason, "cannot read a hint");
            self.handoff.on_refused(now.monotonic_ms, id, member);
        }
    }

    fn on_hint_delivered(&mut self, replica: &mut Replica, from: MemberId, id: OperationId) {
        if let Some(delivery) = self.handoff.on_delivered(id, from) {
            replica.store_mut().mark_hint_delivered(delivery.partition, &delivery.key, delivery.member, delivery.position);
        }
    }

    /// The pending hints per target, for the status report.
    pub fn pending_hints(&self, now: Now, cluster: &Cluster, replica: &Replica) -> Vec<HintStatus> {
        let status = |backlog: HintBacklog| {
            let member = cluster.members().iter().find(|known| known.member == backlog.member);
            let (delivered, in_flight) = self.handoff.progress(backlog.member);
            HintStatus {
                member: backlog.member,
                name: member.map_or_else(|| format!("{:?}", backlog.member), |member| member.name.clone()),
                hints: backlog.hints,
                bytes: backlog.bytes,
                oldest_ms: now.wall_ms.saturating_sub(backlog.since_ms),
                delivered,
                in_flight,
            }
        };

        replica.store().hint_backlogs().map(status).collect()
    }
}

/// True if a hint that this member acknowledges now survives the ring change, if any. A former owner's final pull may already have
/// begun once it is no longer sent writes.
fn keeps_hints(cluster: &Cluster, partition: PartitionId, member: MemberId) -> bool {
    let route = cluster.route(partition);
    cluster.is_member(member)
        && (route.writers().any(|writer| writer == member) || (route.is_holder(member) && route.target().contains(&member)))
}
