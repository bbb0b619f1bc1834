//! A transaction that waits for its reply, at the forwarder or at its proposer.

use super::operation::ReplyTo;
use crate::broken::mutant;
use crate::consensus::Ticket;
use crate::message::lock::{LockId, LockNeed};
use crate::message::{OperationId, Recipients, TransactionRequest};
use crate::peer::Origin;
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Health};
use crate::peer::outgoing::UpdateId;
use crate::ring::{MemberId, PartitionId};

/// The shared locks of a transaction's keys.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(in crate::peer) enum CallLock {
    None,
    Needed(LockNeed),
    /// This peer has requested them, and releases them when the call ends.
    Claimed(LockId),
}

/// Where a transaction came from.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) enum Caller {
    Client(Origin),
    Peer(MemberId, OperationId),
    /// A plain request of one write, which gets a plain reply.
    Request(ReplyTo),
    /// The delete with this id, and its client.
    Delete(OperationId, ReplyTo),
    Update(UpdateId),
}

/// A transaction in flight. `peer::transaction` counts it, so it must be opened and closed there.
#[derive(Debug)]
pub(in crate::peer) struct PendingCall {
    pub caller: Caller,
    pub transaction: TransactionRequest,
    /// Monotonic milliseconds.
    pub deadline_ms: u64,
    /// When the owner to which it was last forwarded gives it up (monotonic milliseconds).
    pub attempt_end_ms: u64,
    /// The owners that this peer has asked to propose it, ending with the current one.
    pub tried: Recipients,
    pub lock: CallLock,
    /// Present for a write. A member that has yet to learn of its cluster's upgrade may forward one without.
    pub ticket: Option<Ticket>,
}

impl PendingCall {
    /// Requires: the transaction is valid.
    pub fn partition(&self, cluster: &Cluster) -> PartitionId {
        cluster.partition_of(&self.transaction.steps[0].key)
    }

    /// True if another proposer may get it while the last one may still run it.
    pub fn is_repeatable(&self) -> bool {
        mutant!(WriteAwaitsProposer, return self.transaction.is_read_only());
        self.ticket.is_some() || self.transaction.is_read_only()
    }

    /// True if an earlier attempt has ended with an unknown outcome.
    pub fn is_retry(&self) -> bool {
        self.ticket.as_ref().is_some_and(|ticket| ticket.is_retry)
    }

    /// True if its proposer is impaired, and it can move to an owner that is not.
    pub fn is_stuck(&self, health: Health<'_>) -> bool {
        let cluster = health.cluster;
        let partition = self.partition(cluster);
        let is_impaired = |owner: &MemberId| !health.meets(*owner, Criterion::CanCoordinate(partition));
        let is_better = |owner: &MemberId| !self.tried.contains(owner) && cluster.is_live(*owner) && !is_impaired(owner);

        self.is_repeatable() && self.tried.last().is_some_and(is_impaired) && cluster.owners_of(partition).iter().any(is_better)
    }
}
