//! Finds a proposer for each transaction. All peers prefer the first owner that is not impaired, so proposers rarely compete.

use super::admit::{check_proposer, no_quorum};
use super::in_flight::InFlight;
use crate::message::{Failure, FailureKind, OperationId, PROTOCOL_COLLECTION_TRANSACTIONS, PROTOCOL_SNAPSHOTS};
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::pending_transaction::{PendingCall, can_take_part};
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::BTreeMap;

/// Forwards a transaction to its next owner, or returns it if this peer is to propose it. `refusal` is the last owner's.
pub(super) fn route(
    cx: &mut Cx<'_>,
    replica: &Replica,
    requests: &mut Requests,
    in_flight: &mut InFlight,
    mut call: PendingCall,
    mut refusal: Option<Failure>,
) -> Option<PendingCall> {
    let cluster = cx.cluster;
    let partition = call.partition(cluster);

    while cx.now.monotonic_ms < call.deadline_ms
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

            requests.forward_transaction(cx, owner, call);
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

/// Recognizes a forwarded transaction that arrives twice.
#[derive(Default, Debug)]
pub(super) struct Arrivals {
    /// The last transaction that each member has forwarded here.
    received: BTreeMap<MemberId, (Generation, OperationId)>,
}

impl Arrivals {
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
