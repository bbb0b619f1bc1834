//! The transactions in flight: their accounting and their replies.

use super::TransactionStats;
use crate::consensus::ConsensusMessage;
use crate::limits::{REQUESTS_IN_FLIGHT_MAX, TRANSACTION_BYTES_IN_FLIGHT_MAX};
use crate::message::{Failure, FailureKind, Lsn, Missing, Recipients, Reply, Transaction, TransactionReply};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::request::operation::send_reply;
use crate::peer::request::pending_transaction::{Caller, PendingCall};
use crate::peer::{Effect, Response};
use crate::ring::PartitionId;

#[derive(Default, Debug)]
pub(super) struct InFlight {
    /// Calls of this peer's clients that it could not propose itself.
    declined: Vec<(PendingCall, Failure)>,
    calls: usize,
    call_bytes: usize,
    pub stats: TransactionStats,
}

impl InFlight {
    pub fn open_call(&mut self, caller: Caller, transaction: Transaction, deadline_ms: u64) -> PendingCall {
        self.calls += 1;
        self.call_bytes += transaction.bytes();
        PendingCall { caller, transaction, deadline_ms, tried: Recipients::new(), early_lock: None }
    }

    pub fn len(&self) -> usize {
        self.calls
    }

    pub fn is_overloaded(&self) -> bool {
        self.calls > REQUESTS_IN_FLIGHT_MAX || self.call_bytes > TRANSACTION_BYTES_IN_FLIGHT_MAX
    }

    pub fn reply(&mut self, cx: &mut Cx<'_>, call: PendingCall, reply: TransactionReply) {
        // A transaction that was forwarded early is counted only now, because it is submitted again if it is declined.
        if call.early_lock.is_some() {
            cx.stats.count_transaction();
        }

        match self.close_call(call) {
            Caller::Client(to) => {
                self.stats.count(&reply);
                cx.outbox.push(Effect::Respond { to, response: Response::Transaction(reply), after: Lsn(0) });
            }
            Caller::Update(id) => {
                self.stats.count(&reply);
                cx.outgoing.answers.push(Lsn(0), (id, reply.into()));
            }
            Caller::Peer(to, id) => cx.send_consensus([to], ConsensusMessage::Forwarded { id, reply }),
            Caller::Request(to) => send_reply(cx, to, plain_reply(cx.cluster, reply), Lsn(0)),
        }
    }

    /// Returns a call that has had no effect to the peer that received it, which will try another owner.
    pub fn decline(&mut self, cx: &mut Cx<'_>, call: PendingCall, failure: Failure) {
        if let Caller::Peer(to, id) = call.caller {
            self.close_call(call);
            cx.send_consensus([to], ConsensusMessage::Declined { id, failure });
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

    /// Ends a call that cannot be completed.
    pub fn give_up(&mut self, cx: &mut Cx<'_>, call: PendingCall, may_take_effect: bool, reason: &str) {
        if may_take_effect {
            let message = format!("{reason}. The write may or may not take effect: check with a linearizable read");
            self.reply(cx, call, Err(Failure::new(FailureKind::Unknown, message)));
        } else {
            let message = format!("{reason}; nothing was written, try again");
            self.decline(cx, call, Failure::new(FailureKind::Unavailable, message));
        }
    }

    /// Ends a call without a reply.
    pub fn close_call(&mut self, call: PendingCall) -> Caller {
        self.calls -= 1;
        self.call_bytes -= call.transaction.bytes();
        call.caller
    }
}

fn plain_reply(cluster: &Cluster, reply: TransactionReply) -> Reply {
    let majority = cluster.owners_of(PartitionId(0)).len() / 2 + 1;
    match reply.map(|mut outcome| outcome.results.pop().and_then(|result| result.receipt)) {
        Ok(Some(receipt)) => Reply::Written(receipt),
        Ok(None) => Reply::Missing(Missing { context: bytes::Bytes::new(), answered: majority as u8 }),
        Err(failure) => Reply::Failed(failure),
    }
}
