//! The transactions in flight: their accounting and their replies.

use super::TransactionStats;
use super::tickets::Tickets;
use crate::consensus::{ConsensusMessage, FailedProposal};
use crate::limits::{REQUESTS_IN_FLIGHT_MAX, TRANSACTION_BYTES_IN_FLIGHT_MAX};
use crate::message::heartbeat::Stage;
use crate::message::lock::LockMessage;
use crate::message::{Failure, FailureKind, Lsn, Missing, OperationId, Recipients, Reply, TransactionRequest, TransactionResult};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::request::operation::send_reply;
use crate::peer::request::pending_transaction::{CallLock, Caller, PendingCall};
use crate::peer::{Effect, Response};
use crate::ring::{MemberId, PartitionId};

#[derive(Default, Debug)]
pub(super) struct InFlight {
    /// Calls of this peer's clients that it could not propose itself.
    declined: Vec<(PendingCall, Failure)>,
    /// The results of ordered deletes, which `Requests` has yet to get.
    pub deleted: Vec<(OperationId, Reply)>,
    calls: usize,
    call_bytes: usize,
    pub tickets: Tickets,
    pub stats: TransactionStats,
}

impl InFlight {
    pub fn open_call(&mut self, caller: Caller, transaction: TransactionRequest, deadline_ms: u64) -> PendingCall {
        self.calls += 1;
        self.call_bytes += transaction.bytes();
        PendingCall {
            caller,
            transaction,
            deadline_ms,
            attempt_end_ms: deadline_ms,
            tried: Recipients::new(),
            lock: CallLock::None,
            ticket: None,
        }
    }

    pub fn len(&self) -> usize {
        self.calls + self.deleted.len()
    }

    pub fn is_overloaded(&self) -> bool {
        self.calls > REQUESTS_IN_FLIGHT_MAX || self.call_bytes > TRANSACTION_BYTES_IN_FLIGHT_MAX
    }

    pub fn reply(&mut self, cx: &mut Cx<'_>, call: PendingCall, mut reply: TransactionResult) {
        let accepts_abridged = call.transaction.accepts_abridged || matches!(call.caller, Caller::Peer(..));
        if !accepts_abridged && reply.as_ref().is_ok_and(|outcome| outcome.is_abridged) {
            reply = Err(Failure::reply_lost(true));
        }

        // The sender may hold the locks, and their next server needs the timestamps of this write.
        if let (Caller::Peer(to, _), Some(_), CallLock::None) = (call.caller, &call.ticket, call.lock)
            && !is_regular_proposer(cx.cluster, call.partition(cx.cluster))
        {
            let clock = LockMessage { time: cx.clock.next(cx.now.wall_ms), ..LockMessage::default() };
            cx.send_lock_message(to, clock);
        }

        match self.close_call(cx, call) {
            Caller::Client(to) => {
                self.stats.count(&reply);
                cx.outbox.push(Effect::Respond { to, response: Response::Transaction(reply), after: Lsn(0) });
            }
            Caller::Update(id) => {
                self.stats.count(&reply);
                cx.outgoing.answers.push(Lsn(0), (id, reply.into()));
            }
            Caller::Peer(to, id) => match reply {
                Ok(outcome) => cx.send_consensus([to], ConsensusMessage::Forwarded { id, outcome }),
                Err(error) => send_failure(cx, to, FailedProposal { id, error, is_declined: false }),
            },
            Caller::Request(to) => send_reply(cx, to, plain_reply(cx.cluster, reply), Lsn(0)),
            Caller::Delete(id, _) => self.deleted.push((id, plain_reply(cx.cluster, reply))),
        }
    }

    /// Returns a call to the peer that received it, which will try another owner.
    pub fn decline(&mut self, cx: &mut Cx<'_>, call: PendingCall, failure: Failure) {
        if let Caller::Peer(to, id) = call.caller {
            self.close_call(cx, call);
            send_failure(cx, to, FailedProposal { id, error: failure, is_declined: true });
        } else {
            self.declined.push((call, failure));
        }
    }

    #[inline]
    pub fn has_declined(&self) -> bool {
        !self.declined.is_empty()
    }

    pub fn take_declined(&mut self) -> Vec<(PendingCall, Failure)> {
        std::mem::take(&mut self.declined)
    }

    /// Ends an attempt that cannot be completed.
    pub fn give_up(&mut self, cx: &mut Cx<'_>, call: PendingCall, may_take_effect: bool, reason: &str) {
        if !may_take_effect {
            let message = format!("{reason}; nothing was written, try again");
            self.decline(cx, call, Failure::new(FailureKind::Unavailable, message));
        } else if call.is_repeatable() {
            self.decline(cx, call, unknown_outcome(reason));
        } else {
            self.reply(cx, call, Err(unknown_outcome(reason)));
        }
    }

    /// Ends a call without a reply.
    pub fn close_call(&mut self, cx: &mut Cx<'_>, call: PendingCall) -> Caller {
        if let CallLock::Claimed(id) = call.lock {
            cx.outgoing.ended_locks.push(Lsn(0), id);
        }
        if let Some(ticket) = call.ticket.as_ref().filter(|_| !matches!(call.caller, Caller::Peer(..))) {
            self.tickets.close(call.partition(cx.cluster), ticket, cx.now.monotonic_ms);
        }

        self.calls -= 1;
        self.call_bytes -= call.transaction.bytes();
        call.caller
    }
}

fn send_failure(cx: &mut Cx<'_>, to: MemberId, failed: FailedProposal) {
    cx.send_consensus([to], ConsensusMessage::Failed(failed));
}

pub(super) fn unknown_outcome(reason: &str) -> Failure {
    Failure::new(FailureKind::Unknown, format!("{reason}. The write may or may not take effect: check with a linearizable read"))
}

fn is_regular_proposer(cluster: &Cluster, partition: PartitionId) -> bool {
    cluster.owners_of(partition).first() == Some(&cluster.me()) && cluster.stages.own() == Stage::Serving
}

fn plain_reply(cluster: &Cluster, reply: TransactionResult) -> Reply {
    let majority = cluster.owners_of(PartitionId(0)).len() / 2 + 1;
    match reply.map(|mut outcome| outcome.results.pop().and_then(|result| result.receipt)) {
        Ok(Some(receipt)) => Reply::Written(receipt),
        Ok(None) => Reply::Missing(Missing { context: bytes::Bytes::new(), answered: majority as u8 }),
        Err(failure) => Reply::Failed(failure),
    }
}
