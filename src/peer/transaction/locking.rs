//! The wait of a Redis transaction for the shared locks of its keys.
//!
//! Its proposer takes them, which is usually their server. The peer that received it does so if the cluster has no receipts yet, or
//! if the queue is long, because only that peer can restart the timeout after the wait.
//!
//! An append to a journal waits only briefly. The holder ahead of it is likely to move the head, so it is refused
//! unread, and its writer takes turns from then on.

use super::Transactions;
use crate::broken::{mutant, unless_mutant};
use crate::consensus::ConsensusMessage;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::lock::{LockId, LockNeed};
use crate::message::{Failure, FailureKind, KeyResult, TransactionOutcome};
use crate::peer::CHECK_MS;
use crate::peer::env::Cx;
use crate::peer::lock::Locks;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::admit::deadline;
use crate::peer::request::pending_transaction::{CallLock, Caller, PendingCall};
use std::collections::{BTreeMap, BTreeSet};

/// The share of its timeout for which another peer's transaction waits here.
const PATIENCE_MS: u64 = REQUEST_DEADLINE_MS / 4;
/// The wait of an append, which allows for a round trip to the lock server.
const APPEND_PATIENCE_MS: u64 = CHECK_MS / 2;

#[derive(Default, Debug)]
pub(super) struct LockWaits {
    /// The calls whose locks are requested at the end of this batch.
    pub new: Vec<(PendingCall, LockNeed)>,
    /// Each call, and when its wait ends (monotonic milliseconds).
    waiting: BTreeMap<LockId, (PendingCall, Option<u64>)>,
    ends: BTreeSet<(u64, LockId)>,
}

impl LockWaits {
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.ends.first().map(|(end_ms, _)| *end_ms)
    }

    fn remove(&mut self, id: LockId) -> Option<PendingCall> {
        let (call, end_ms) = self.waiting.remove(&id)?;
        if let Some(end_ms) = end_ms {
            self.ends.remove(&(end_ms, id));
        }
        Some(call)
    }
}

impl Transactions {
    #[inline]
    pub fn wants_locks(&self) -> bool {
        !self.lock_waits.new.is_empty()
    }

    pub fn request_locks(&mut self, cx: &Cx<'_>, locks: &mut Locks) {
        let LockWaits { new, waiting, ends } = &mut self.lock_waits;
        for (call, need) in new.drain(..) {
            let id = locks.acquire_for_transaction(cx, &call.transaction, need);
            let end_ms = patience_ms(&call).map(|patience_ms| cx.now.monotonic_ms + patience_ms);
            ends.extend(end_ms.map(|end_ms| (end_ms, id)));
            waiting.insert(id, (PendingCall { lock: CallLock::Claimed(id), ..call }, end_ms));
        }
    }

    pub fn on_granted(&mut self, cx: &mut Cx<'_>, replica: &Replica, requests: &mut Requests, id: LockId) {
        let Some(mut call) = self.lock_waits.remove(id) else { return };
        if let Caller::Peer(..) = call.caller {
            self.propose(cx, replica, call);
            return;
        }

        // A retry must end before the receipt of an earlier attempt can be dropped.
        let limit_ms = if call.is_retry() { call.deadline_ms + REQUEST_DEADLINE_MS } else { u64::MAX };
        call.deadline_ms = deadline(cx.now, call.transaction.deadline_ms).min(limit_ms);
        self.route(cx, replica, requests, call, None);
    }

    /// Refuses the overdue appends, and returns the other overdue transactions to their senders.
    pub(super) fn end_long_waits(&mut self, cx: &mut Cx<'_>) {
        while let Some(&(end_ms, lock)) = self.lock_waits.ends.first()
            && end_ms <= cx.now.monotonic_ms
            && let Some(call) = self.lock_waits.remove(lock)
        {
            if is_first_append(&call) {
                self.in_flight.reply(cx, call, Ok(refused_unread()));
            } else if let Caller::Peer(to, id) = self.in_flight.close_call(cx, call) {
                cx.send_consensus([to], ConsensusMessage::Contended { id });
            }
        }
    }

    /// Ends all waits after a very long pause. A write that started now would replace those of the meantime.
    pub fn cancel_waiting(&mut self, cx: &mut Cx<'_>) {
        self.lock_waits.ends.clear();
        for (call, _) in std::mem::take(&mut self.lock_waits.waiting).into_values() {
            let failure = Failure::new(FailureKind::Unknown, "the command was cancelled. It may or may not take effect");
            self.in_flight.reply(cx, call, Err(failure));
        }
    }
}

/// `None` if the call waits for as long as it takes.
fn patience_ms(call: &PendingCall) -> Option<u64> {
    if is_first_append(call) {
        return Some(APPEND_PATIENCE_MS);
    }
    unless_mutant!(AttemptOutwaitsTimeout, matches!(call.caller, Caller::Peer(..)), false).then_some(PATIENCE_MS)
}

/// False for a retry, which only a round can refuse: its first attempt may have been written.
fn is_first_append(call: &PendingCall) -> bool {
    mutant!(StaleAppendQueues, return false);
    call.transaction.as_append().is_some() && !call.is_retry()
}

/// The outcome of a false condition. It only tells the writer that nothing was written, and that it must check its copy.
fn refused_unread() -> TransactionOutcome {
    TransactionOutcome { results: vec![KeyResult::default()], failed_condition: Some(0), fencing_token: 0, is_abridged: false }
}
