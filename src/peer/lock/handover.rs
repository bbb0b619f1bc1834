//! A SET at a peer that does not own the key, and whose lock server is distant.
//!
//! The peer *hands over* the SET to the owner in its site, which takes the lock itself. A queue may take longer than a forwarded
//! write may, so that owner restarts the sender's timeout while the SET waits.

use super::Locks;
use super::claim::{Claim, PendingCall};
use super::delegation::choose_coordinator;
use crate::broken::mutant;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::lock::{LockId, LockMode};
use crate::message::values::ValueWrite;
use crate::message::{Body, OperationId, Put};
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::outgoing::LockUse;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::admit::deadline;
use crate::peer::request::locked::Coordinator;
use crate::peer::request::operation::ReplyTo;
use crate::ring::MemberId;
use crate::storage::LookupHint;
use std::collections::BTreeMap;

/// A SET must start this long before its sender's timeout, which covers the time until a silent sender is noticed.
const MARGIN_MS: u64 = REQUEST_DEADLINE_MS / 4;

/// The SETs that other peers have handed over.
#[derive(Default, Debug)]
pub(super) struct Handovers {
    waiting: BTreeMap<LockId, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    sender: MemberId,
    operation: OperationId,
    /// The SET must start before this time, or it could replace its client's writes after a timeout (monotonic milliseconds).
    due_ms: u64,
}

impl Handovers {
    /// Returns the time before which the claim's write must start, if it was handed over.
    #[inline]
    pub fn end_wait(&mut self, id: LockId) -> Option<u64> {
        mutant!(LateHandoverRuns, return self.waiting.remove(&id).and(None));
        self.waiting.remove(&id).map(|waiting| waiting.due_ms)
    }

    /// A sender gives up its forwarded writes when the link closes.
    pub fn forget(&mut self, sender: MemberId) {
        for waiting in self.waiting.values_mut().filter(|waiting| waiting.sender == sender) {
            waiting.due_ms = 0;
        }
    }
}

impl Locks {
    /// Returns false if this peer must take the lock itself.
    pub(super) fn hand_over(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        requests: &mut Requests,
        to: ReplyTo,
        write: &ValueWrite,
    ) -> bool {
        let Ok(partition) = requests.admit_key(cx.cluster, replica, &write.key, LookupHint::default()) else { return false };
        let Some(Coordinator::Delegate(owner)) = choose_coordinator(cx, partition) else { return false };
        if cx.cluster.distance(owner).is_other_site() {
            return false;
        }

        requests.forward(cx, replica, to, owner, write.clone().into_request(), Some(&LockUse::Acquire));
        true
    }

    /// Takes the lock for a request that was handed over. Returns false if the request is not a SET.
    pub fn on_handover(&mut self, cx: &mut Cx<'_>, to: ReplyTo, put: &Put) -> bool {
        let ReplyTo::Peer(sender, operation) = to else { return false };
        let Body::Bytes(value) = &put.body else { return false };

        let id = self.claims.next_own_id();
        let due_ms = deadline(cx.now, put.deadline_ms).saturating_sub(MARGIN_MS);
        self.handovers.waiting.insert(id, Waiting { sender, operation, due_ms });
        cx.outgoing.handover_locks.insert((sender, operation), id);

        let keys = std::slice::from_ref(&put.key);
        let claim = Claim::new(cx.health(), keys, LockMode::Exclusive, self.unsent.current_ping(), self.ticks);
        let write = ValueWrite { key: put.key.clone(), value: value.clone(), ttl_ms: put.ttl_ms };
        self.add_claim(cx.cluster, id, Claim { waiting: Some((PendingCall::Write(to, write), cx.next_operation_id())), ..claim });
        true
    }

    /// Restarts the timeouts of the waiting SETs, here and at their senders.
    pub(super) fn extend_handovers(&mut self, cx: &Cx<'_>) {
        for waiting in self.handovers.waiting.values_mut() {
            if cx.now.monotonic_ms < waiting.due_ms && cx.health().meets(waiting.sender, Criterion::Responsive) {
                waiting.due_ms = deadline(cx.now, 0) - MARGIN_MS;
                self.unsent.message_to(waiting.sender).extensions.push(waiting.operation);
            }
        }
    }
}
