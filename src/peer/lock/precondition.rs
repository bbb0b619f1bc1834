//! The locks of a transaction that is forwarded before they are granted (see `transaction::early`).

use super::Locks;
use super::claim::PendingCall;
use crate::broken::mutant;
use crate::message::lock::{LockId, LockRequest, LockedCall};
use crate::message::{Lsn, OperationId, Transaction};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::outgoing::LockUse;
use crate::peer::request::pending_transaction::EarlyLock;
use crate::peer::{Effect, Origin, Response};
use crate::ring::MemberId;

impl Locks {
    /// The transaction of a new claim, and its server, if that is distant.
    #[inline]
    pub fn distant_transaction(&self, cluster: &Cluster, id: LockId) -> Option<(MemberId, &Transaction)> {
        let claim = self.claims.get(&OperationId(id.0))?;
        let server = claim.distant_server(cluster)?;
        let PendingCall::Locked(_, call) = claim.waiting.as_ref()? else { return None };
        let LockedCall::AcquireFor(_, transaction) = &**call else { return None };
        Some((server, transaction))
    }

    /// Takes the call of a distant transaction's claim, and sends the claim's acquires ahead of it.
    pub fn take_transaction(&mut self, cx: &mut Cx<'_>, id: LockId) -> Option<(Origin, EarlyLock, Transaction)> {
        let claim = self.claims.get_mut(&OperationId(id.0))?;
        let server = claim.pending_server()?;
        let PendingCall::Locked(from, call) = claim.waiting.take()? else { return None };
        let LockedCall::AcquireFor(request, transaction) = *call else { return None };

        self.unsent.flush_to(cx, server);
        let condition = LockUse::Require { id, names: claim.names.to_vec() };
        Some((from, EarlyLock { request, condition }, transaction))
    }

    /// Lets the call of a declined transaction wait for its locks. Its frontend then sends the transaction again.
    pub fn resume_waiting(&mut self, cx: &mut Cx<'_>, to: Origin, request: LockRequest) {
        match self.claims.get_mut(&OperationId(request.id.0)).filter(|claim| claim.pending_server().is_some()) {
            Some(claim) => {
                claim.waiting = Some(PendingCall::Locked(to, Box::new(LockedCall::Acquire(request))));
            }
            None => cx.outbox.push(Effect::Respond { to, response: Response::Locked, after: Lsn(0) }),
        }
    }

    /// True if a forwarded transaction must be declined, because its sender still waits for a lock.
    pub fn lacks_lock(&self, from: MemberId, lock: Option<LockUse>) -> bool {
        mutant!(EarlyTransactionUnlocked, return false);
        let Some(LockUse::Require { id, names }) = lock else { return false };
        !names.iter().all(|name| self.server.is_held_by(from, id, *name))
    }
}
