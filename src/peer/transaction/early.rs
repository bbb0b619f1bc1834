//! Forwards a transaction right behind the request for its locks, if their server is distant and is also the proposer.
//!
//! The server declines the transaction if a lock is taken. The lock request keeps its place in the queue, so no time is lost.

use super::Transactions;
use super::admit::validate;
use crate::message::Failure;
use crate::message::lock::LockId;
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::lock::Locks;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::admit::deadline;
use crate::peer::request::pending_transaction::{Caller, PendingCall, can_take_part};

impl Transactions {
    /// Forwards the transaction of a new claim, if it qualifies.
    pub fn forward_early(&mut self, cx: &mut Cx<'_>, replica: &Replica, requests: &mut Requests, locks: &mut Locks, id: LockId) {
        let Some((server, transaction)) = locks.distant_transaction(cx.cluster, id) else { return };
        let Ok(partition) = validate(cx.cluster, replica, requests, &self.in_flight, transaction) else { return };
        let proposer = cx.health().best_owner(partition, Purpose::Transaction, |owner| can_take_part(cx.cluster, owner));
        // Attributes have yet to pass `Peer::check_attributes`.
        if proposer != Some(server) || transaction.uses_attributes() {
            return;
        }

        let Some((from, lock, transaction)) = locks.take_transaction(cx, id) else { return };
        let deadline_ms = deadline(cx.now, transaction.deadline_ms);
        let mut call = self.in_flight.open_call(Caller::Client(from), transaction, deadline_ms);
        call.early_lock = Some(Box::new(lock));
        self.route(cx, replica, requests, call, None);
    }

    /// Tries the next owner for a declined transaction, unless it may lack its locks.
    pub(super) fn on_declined(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        requests: &mut Requests,
        locks: &mut Locks,
        mut call: PendingCall,
        failure: Failure,
    ) {
        let Some(lock) = call.early_lock.take() else {
            self.route(cx, replica, requests, call, Some(failure));
            return;
        };

        if let Caller::Client(to) = self.in_flight.close_call(call) {
            locks.resume_waiting(cx, to, lock.request);
        }
    }
}
