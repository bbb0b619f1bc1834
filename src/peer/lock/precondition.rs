//! The locks of a transaction that is forwarded before they are granted (see `transaction::early`).

use super::Locks;
use super::claim::PendingCall;
use crate::broken::mutant;
use crate::message::lock::{LockId, LockRequest, LockedCall, Precondition};
use crate::message::{Lsn, OperationId, Transaction};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::{Effect, Origin, Response};
use crate::ring::MemberId;

impl Locks {
    /// The transaction of a new claim, and its server, if that is distant.
    #[inline]
    pub fn distant_transaction(&self, cluster: &Cluster, id: LockId) -> Option<(MemberId, &Transaction)> {
        let claim = self.claims.get(&OperationId(id.0))?;
        let server = claim.distant_server(cluster)?;
        let (PendingCall::Locked(_, call), _) = claim.waiting.as_ref()? else { return None };
        let LockedCall::AcquireFor(_, transaction) = &**call else { return None };
        Some((server, transaction))
    }

    /// Sends the acquires of a distant transaction's claim at once, and returns its call. The transaction must be forwarded as the
    /// next operation.
    pub fn announce_transaction(&mut self, cx: &mut Cx<'_>, id: LockId) -> Option<(Origin, LockRequest, Transaction)> {
        let claim = self.claims.get_mut(&OperationId(id.0))?;
        let server = claim.pending_server()?;
        let operation = cx.upcoming_operation();
        let (PendingCall::Locked(from, call), _) = claim.waiting.take()? else { return None };
        let LockedCall::AcquireFor(request, transaction) = *call else { return None };

        self.unsent.message_to(server).preconditions.extend(claim.names.iter().map(|&name| Precondition { id, name, operation }));
        self.unsent.flush_to(cx, server);
        Some((from, request, transaction))
    }

    /// Lets the call of a declined transaction wait for its locks. Its frontend then sends the transaction again.
    pub fn resume_waiting(&mut self, cx: &mut Cx<'_>, to: Origin, request: LockRequest) {
        match self.claims.get_mut(&OperationId(request.id.0)).filter(|claim| claim.pending_server().is_some()) {
            Some(claim) => {
                claim.waiting = Some((PendingCall::Locked(to, Box::new(LockedCall::Acquire(request))), cx.next_operation_id()));
            }
            None => cx.outbox.push(Effect::Respond { to, response: Response::Locked, after: Lsn(0) }),
        }
    }

    pub(super) fn on_precondition(&mut self, from: MemberId, Precondition { id, name, operation }: Precondition) {
        mutant!(EarlyTransactionUnlocked, return);
        if !self.server.is_held_by(from, id, name) {
            self.unlocked_transactions.insert(from, operation);
        }
    }

    /// True if a forwarded transaction must be declined, because its sender still waits for a lock.
    pub fn lacks_lock(&self, from: MemberId, operation: OperationId) -> bool {
        self.unlocked_transactions.get(&from) == Some(&operation)
    }
}
