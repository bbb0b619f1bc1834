//! Finds a proposer for each transaction. All peers prefer the first owner that is not impaired, so proposers rarely compete.

use super::admit::{check_proposer, no_quorum};
use super::in_flight::{InFlight, PendingCall, can_take_part};
use crate::consensus::ConsensusMessage;
use crate::message::{Failure, FailureKind, OperationId, PROTOCOL_COLLECTION_TRANSACTIONS, PROTOCOL_SNAPSHOTS, Transaction};
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Health, Purpose};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::BTreeMap;

#[derive(Default, Debug)]
pub(super) struct Router {
    forwarded: BTreeMap<OperationId, PendingCall>,
    /// The last transaction that each member has forwarded here.
    received: BTreeMap<MemberId, (Generation, OperationId)>,
}

impl Router {
    /// Forwards a transaction to its next owner, or returns it if this peer is to propose it. `refusal` is the last owner's.
    pub fn route(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        requests: &mut Requests,
        in_flight: &mut InFlight,
        mut call: PendingCall,
        mut refusal: Option<Failure>,
    ) -> Option<PendingCall> {
        let cluster = cx.cluster;
        let partition = call.partition(cluster);
        let left_ms = call.deadline_ms.saturating_sub(cx.now.monotonic_ms);

        while left_ms > 0
            && let Some(owner) = cx
                .health()
                .best_owner(partition, Purpose::Transaction, |owner| can_take_part(cluster, owner) && !call.tried.contains(&owner))
        {
            call.tried.push(owner);
            if call.transaction.uses_snapshots() && cluster.protocol_of(owner) < Some(PROTOCOL_SNAPSHOTS) {
                // The owner would close the link on a message that it cannot decode.
                let message = format!("{} needs an upgrade to restore backups; nothing was written", cluster.name_of(owner));
                refusal.get_or_insert(Failure::new(FailureKind::Unavailable, message));
                continue;
            }

            if owner != cluster.me() {
                if cluster.protocol_of(owner) < Some(PROTOCOL_COLLECTION_TRANSACTIONS) && call.transaction.uses_collections() {
                    let name = cluster.name_of(owner);
                    let message = format!("{name} needs an upgrade for this transaction; nothing was written");
                    refusal.get_or_insert(Failure::new(FailureKind::Unavailable, message));
                    continue;
                }

                // The proposer times out first, because it can tell whether the transaction may still take effect.
                let transaction = Transaction { deadline_ms: (left_ms - left_ms / 8) as u32, ..call.transaction.clone() };
                let id = cx.begin_forward(owner, call.early_lock.as_ref().map(|lock| &lock.condition));
                cx.send_consensus([owner], ConsensusMessage::Forward { id, transaction });
                requests.schedule_check(cx.now, id, call.deadline_ms);
                self.forwarded.insert(id, call);
                return None;
            }

            match check_proposer(cx, replica, partition, &call.transaction) {
                Ok(()) => return Some(call),
                Err(failure) => refusal = Some(failure),
            }
        }

        in_flight.reply(cx, call, Err(refusal.unwrap_or_else(|| no_quorum(cluster, partition))));
        None
    }

    /// Removes a forwarded transaction.
    pub fn take(&mut self, id: OperationId) -> Option<PendingCall> {
        self.forwarded.remove(&id)
    }

    /// Removes the transactions that were forwarded to a member that is down, except for writes that it may still run.
    pub fn take_sent_to(&mut self, cluster: &Cluster, member: MemberId) -> Vec<PendingCall> {
        let may_end = |call: &PendingCall| call.transaction.is_read_only() || !cluster.may_run_forwards(member);
        self.forwarded.extract_if(.., |_, call| call.tried.last() == Some(&member) && may_end(call)).map(|(_, call)| call).collect()
    }

    /// Removes the forwarded reads whose proposer is impaired, if an unimpaired owner has yet to be tried.
    pub fn take_stuck_reads(&mut self, health: Health<'_>) -> Vec<PendingCall> {
        let cluster = health.cluster;
        let is_stuck = |call: &PendingCall| {
            let partition = call.partition(cluster);
            let is_impaired = |owner: &MemberId| !health.meets(*owner, Criterion::CanCoordinate(partition));
            let is_better = |owner: &MemberId| !call.tried.contains(owner) && can_take_part(cluster, *owner) && !is_impaired(owner);
            call.tried.last().is_some_and(is_impaired) && cluster.owners_of(partition).iter().any(is_better)
        };

        self.forwarded.extract_if(.., |_, call| call.transaction.is_read_only() && is_stuck(call)).map(|(_, call)| call).collect()
    }

    /// Ends a forwarded transaction at its deadline. Returns false if the id belongs to none.
    #[inline]
    pub fn check(&mut self, cx: &mut Cx<'_>, requests: &mut Requests, in_flight: &mut InFlight, id: OperationId) -> bool {
        let Some(deadline_ms) = self.forwarded.get(&id).map(|call| call.deadline_ms) else { return false };

        if cx.now.monotonic_ms < deadline_ms {
            requests.schedule_check(cx.now, id, deadline_ms);
        } else if let Some(call) = self.take(id) {
            let owner = call.tried[call.tried.len() - 1];
            let reason = format!("{}, an owner of the key, did not respond in time", cx.cluster.name_of(owner));
            let may_take_effect = !call.transaction.is_read_only();
            in_flight.give_up(cx, call, may_take_effect, &reason);
        }
        true
    }

    /// Records a transaction forwarded to this peer. Returns false if it may be a duplicate; links deliver in order.
    pub fn is_new(&mut self, from: MemberId, id: (Generation, OperationId)) -> bool {
        let is_new = self.received.get(&from).is_none_or(|last| *last < id);
        if is_new {
            self.received.insert(from, id);
        }
        is_new
    }

    pub fn retain_members(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.received.retain(|member, _| is_member(*member));
    }
}
