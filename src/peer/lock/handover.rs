//! A SET at a peer that does not own the key, and whose lock server is distant.
//!
//! The peer *hands over* the SET to the owner in its site, which takes the lock itself. A queue may take longer than a forwarded
//! write may, so that owner restarts the sender's timeout while the SET waits.
//!
//! A SET that fails there without effect goes back to its sender, which takes the lock itself (see `peer::update`).

use super::Locks;
use super::claim::{Claim, PendingCall};
use super::delegation::choose_coordinator;
use crate::broken::mutant;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::lock::LockId;
use crate::message::{FailureKind, OperationId, PlainWrite, Request};
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::request::admit::deadline;
use crate::peer::request::locked::Coordinator;
use crate::peer::request::operation::ReplyTo;
use crate::ring::MemberId;
use bytes::Bytes;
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
    /// Monotonic milliseconds.
    arrived_ms: u64,
    /// The SET must start before this time, or it could replace its client's writes after a timeout (monotonic milliseconds).
    due_ms: u64,
}

impl Waiting {
    /// True if its client may have timed out and written elsewhere, which only the sender can tell.
    fn is_held_up(&self, cx: &Cx<'_>) -> bool {
        mutant!(HeldUpHandoverRuns, return false);
        cx.interruptions.have_held_up(self.arrived_ms, self.arrived_ms)
    }
}

impl Handovers {
    /// Ends the wait of a claim's write. Returns the failure to report if the write must not start.
    #[inline]
    pub fn end_wait(&mut self, cx: &Cx<'_>, id: LockId) -> Option<FailureKind> {
        let waiting = self.waiting.remove(&id)?;
        mutant!(LateHandoverRuns, return None);

        if waiting.due_ms <= cx.now.monotonic_ms {
            return Some(FailureKind::Unknown);
        }
        waiting.is_held_up(cx).then_some(FailureKind::Unavailable)
    }

    /// A sender gives up its forwarded writes when the link closes.
    pub fn forget(&mut self, sender: MemberId) {
        for waiting in self.waiting.values_mut().filter(|waiting| waiting.sender == sender) {
            waiting.due_ms = 0;
        }
    }
}

impl Locks {
    /// The owner that should take the lock for a SET of this key, or `None` if this peer must.
    #[inline]
    pub fn handover_target(&self, cx: &Cx<'_>, key: &Bytes) -> Option<MemberId> {
        if cx.cluster.is_one_site() {
            return None;
        }

        let claim = self.exclusive_claim(cx, key);
        claim.distant_server(cx.cluster)?;
        let Coordinator::Delegate(owner) = choose_coordinator(cx, claim.partition)? else { return None };
        (!cx.cluster.distance(owner).is_other_site()).then_some(owner)
    }

    /// Takes the lock for a SET that was handed over.
    pub fn on_handover(&mut self, cx: &mut Cx<'_>, sender: MemberId, operation: OperationId, write: &PlainWrite) {
        let id = self.claims.next_own_id();
        let due_ms = deadline(cx.now, write.deadline_ms).saturating_sub(MARGIN_MS);
        self.handovers.waiting.insert(id, Waiting { sender, operation, arrived_ms: cx.now.monotonic_ms, due_ms });
        cx.outgoing.handover_locks.insert((sender, operation), id);

        // The sender's timeout limits when the write starts, which then has the default.
        let request = Box::new(Request::Write(PlainWrite { deadline_ms: 0, ..write.clone() }));
        let waiting = Some(PendingCall::Handover(ReplyTo::Peer(sender, operation), request));
        self.add_claim(cx, id, Claim { waiting, ..self.exclusive_claim(cx, &write.key) });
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
