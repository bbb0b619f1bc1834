//! A transaction that waits for its reply, at the forwarder or at its proposer.

use super::operation::ReplyTo;
use crate::consensus::PROTOCOL_TRANSACTIONS;
use crate::message::lock::LockRequest;
use crate::message::{OperationId, Recipients, Transaction};
use crate::peer::Origin;
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Health};
use crate::peer::outgoing::{LockUse, UpdateId};
use crate::ring::{MemberId, PartitionId};

/// Locks that have been requested, but may not have been granted.
#[derive(Debug)]
pub(in crate::peer) struct EarlyLock {
    pub request: LockRequest,
    pub condition: LockUse,
}

/// Where a transaction came from.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) enum Caller {
    Client(Origin),
    Peer(MemberId, OperationId),
    /// A plain request of one write, which gets a plain reply.
    Request(ReplyTo),
    Update(UpdateId),
}

/// A transaction in flight. `peer::transaction` counts it, so it must be opened and closed there.
#[derive(Debug)]
pub(in crate::peer) struct PendingCall {
    pub caller: Caller,
    pub transaction: Transaction,
    /// Monotonic milliseconds.
    pub deadline_ms: u64,
    /// The owners that this peer has asked to propose it, ending with the current one.
    pub tried: Recipients,
    /// The request for its locks, if it was forwarded before their grant.
    pub early_lock: Option<Box<EarlyLock>>,
}

impl PendingCall {
    /// Requires: the transaction is valid.
    pub fn partition(&self, cluster: &Cluster) -> PartitionId {
        cluster.partition_of(&self.transaction.operations[0].key)
    }

    /// True for a read whose proposer is impaired, if an unimpaired owner has yet to be tried. A write must wait, since it may have
    /// been proposed there.
    pub fn is_stuck_read(&self, health: Health<'_>) -> bool {
        let cluster = health.cluster;
        let partition = self.partition(cluster);
        let is_impaired = |owner: &MemberId| !health.meets(*owner, Criterion::CanCoordinate(partition));
        let is_better = |owner: &MemberId| !self.tried.contains(owner) && can_take_part(cluster, *owner) && !is_impaired(owner);

        self.transaction.is_read_only()
            && self.tried.last().is_some_and(is_impaired)
            && cluster.owners_of(partition).iter().any(is_better)
    }
}

/// True if a member is live and supports transactions.
pub(in crate::peer) fn can_take_part(cluster: &Cluster, member: MemberId) -> bool {
    cluster.is_live(member) && cluster.protocol_of(member) >= Some(PROTOCOL_TRANSACTIONS)
}
