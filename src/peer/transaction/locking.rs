//! The wait of a Redis transaction for the shared locks of its keys.
//!
//! Its proposer takes them, which is usually their server. The peer that received it does so if the cluster has no receipts yet, or
//! if the queue is long, because only that peer can restart the timeout after the wait.

use super::Transactions;
use crate::broken::unless_mutant;
use crate::consensus::ConsensusMessage;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::lock::{LockId, LockNeed};
use crate::message::{Failure, FailureKind};
use crate::peer::env::Cx;
use crate::peer::lock::Locks;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::admit::deadline;
use crate::peer::request::pending_transaction::{CallLock, Caller, PendingCall};
use std::collections::BTreeMap;

/// The share of its timeout for which another peer's transaction waits here.
const PATIENCE_MS: u64 = REQUEST_DEADLINE_MS / 4;

#[derive(Default, Debug)]
pub(super) struct LockWaits {
    /// The calls whose locks are requested at the end of this batch.
    pub new: Vec<(PendingCall, LockNeed)>,
    waiting: BTreeMap<LockId, PendingCall>,
    /// When those of other peers return to their senders (monotonic milliseconds). The times ascend with the ids.
    due_ms: BTreeMap<LockId, u64>,
}

impl LockWaits {
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.due_ms.first_key_value().map(|(_, due_ms)| *due_ms)
    }
}

impl Transactions {
    #[inline]
    pub fn wants_locks(&self) -> bool {
        !self.lock_waits.new.is_empty()
    }

    pub fn request_locks(&mut self, cx: &Cx<'_>, locks: &mut Locks) {
        let LockWaits { new, waiting, due_ms } = &mut self.lock_waits;
        for (call, need) in new.drain(..) {
            let id = locks.acquire_for_transaction(cx, &call.transaction, need);
            let may_time_out = unless_mutant!(AttemptOutwaitsTimeout, matches!(call.caller, Caller::Peer(..)), false);
            if may_time_out {
                due_ms.insert(id, cx.now.monotonic_ms + PATIENCE_MS);
            }
            waiting.insert(id, PendingCall { lock: CallLock::Claimed(id), ..call });
        }
    }

    pub fn on_granted(&mut self, cx: &mut Cx<'_>, replica: &Replica, requests: &mut Requests, id: LockId) {
        self.lock_waits.due_ms.remove(&id);
        let Some(mut call) = self.lock_waits.waiting.remove(&id) else { return };
        if let Caller::Peer(..) = call.caller {
            self.propose(cx, replica, call);
            return;
        }

        // A retry must end before the receipt of an earlier attempt can be dropped.
        let limit_ms = if call.is_retry() { call.deadline_ms + REQUEST_DEADLINE_MS } else { u64::MAX };
        call.deadline_ms = deadline(cx.now, call.transaction.deadline_ms).min(limit_ms);
        self.route(cx, replica, requests, call, None);
    }

    /// Returns the overdue transactions to their senders.
    pub(super) fn end_long_waits(&mut self, cx: &mut Cx<'_>) {
        while self.lock_waits.next_wake().is_some_and(|due_ms| due_ms <= cx.now.monotonic_ms)
            && let Some((lock, _)) = self.lock_waits.due_ms.pop_first()
            && let Some(call) = self.lock_waits.waiting.remove(&lock)
            && let Caller::Peer(to, id) = self.in_flight.close_call(cx, call)
        {
            cx.send_consensus([to], ConsensusMessage::Contended { id });
        }
    }

    /// Ends all waits after a very long pause. A write that started now would replace those of the meantime.
    pub fn cancel_waiting(&mut self, cx: &mut Cx<'_>) {
        self.lock_waits.due_ms.clear();
        for call in std::mem::take(&mut self.lock_waits.waiting).into_values() {
            let failure = Failure::new(FailureKind::Unknown, "the command was cancelled. It may or may not take effect");
            self.in_flight.reply(cx, call, Err(failure));
        }
    }
}
