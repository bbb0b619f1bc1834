//! The messages and replies of transactions, and the accounting of those in flight.

use super::TransactionStats;
use crate::consensus::{ConsensusMessage, PROTOCOL_TRANSACTIONS};
use crate::limits::{REQUESTS_IN_FLIGHT_MAX, TRANSACTION_BYTES_IN_FLIGHT_MAX};
use crate::message::{Failure, FailureKind, Lsn, Missing, OperationId, Recipients, Reply, Transaction, TransactionReply};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::interface::Origin;
use crate::peer::request::operation::{ReplyTo, send_reply};
use crate::ring::{MemberId, PartitionId};
use smallvec::smallvec;
use std::collections::VecDeque;

/// While this many responses wait for a stalled disk, further ones are dropped. Their requests will be repeated.
const HELD_MAX: usize = 16_384;

/// An action for the driver. The state that it depends on is already durable.
#[derive(Debug)]
#[non_exhaustive]
pub enum TransactionOutput {
    /// Send a message to those recipients that are linked at protocol 3 or later.
    Send {
        /// The recipients.
        to: Recipients,
        /// The message.
        message: ConsensusMessage,
    },
    /// Respond to a transaction.
    Reply {
        /// The client.
        to: Origin,
        /// The response.
        reply: TransactionReply,
    },
}

/// Where a transaction came from.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Client(Origin),
    Peer(MemberId, OperationId),
    /// A plain request of one write, which gets a plain reply.
    Request(ReplyTo),
}

/// A transaction in flight. It must end in [`Outbox::reply`] or [`Outbox::decline`].
#[derive(Debug)]
pub(super) struct Call {
    caller: Caller,
    pub transaction: Transaction,
    /// Monotonic milliseconds.
    pub deadline_ms: u64,
    /// The owners that this peer has asked to propose it, ending with the current one.
    pub tried: Recipients,
}

impl Call {
    /// Requires: the transaction is valid.
    pub fn partition(&self, cluster: &Cluster) -> PartitionId {
        cluster.partition_of(&self.transaction.operations[0].key)
    }
}

#[derive(Default, Debug)]
pub(super) struct Outbox {
    outputs: Vec<TransactionOutput>,
    loopback: VecDeque<ConsensusMessage>,
    /// Responses that wait for the WAL, in LSN order.
    held: VecDeque<(Lsn, MemberId, ConsensusMessage)>,
    plain_replies: Vec<(ReplyTo, TransactionReply)>,
    /// Calls of this peer's clients that it could not propose itself.
    declined: Vec<(Call, Failure)>,
    calls: usize,
    call_bytes: usize,
    pub stats: TransactionStats,
}

/// True if a member is live and understands transactions.
pub(super) fn can_take_part(cluster: &Cluster, member: MemberId) -> bool {
    cluster.is_live(member) && cluster.protocol_of(member) >= Some(PROTOCOL_TRANSACTIONS)
}

impl Outbox {
    pub fn send(&mut self, cluster: &Cluster, to: impl IntoIterator<Item = MemberId>, message: ConsensusMessage) {
        let mut to: Recipients = to.into_iter().collect();
        if to[..] == [cluster.me()] {
            return self.loopback.push_back(message);
        }
        self.loopback.extend(to.contains(&cluster.me()).then(|| message.clone()));
        to.retain(|member| *member != cluster.me() && cluster.protocol_of(*member) >= Some(PROTOCOL_TRANSACTIONS));
        if !to.is_empty() {
            self.outputs.push(TransactionOutput::Send { to, message });
        }
    }

    /// Sends a message once the WAL is durable up to `after`.
    pub fn hold(&mut self, after: Lsn, to: MemberId, message: ConsensusMessage) {
        if self.held.len() < HELD_MAX {
            self.held.insert(self.held.partition_point(|held| held.0 <= after), (after, to, message));
        }
    }

    /// Sends the held messages that are due, and returns the next message for this peer.
    pub fn next_loopback(&mut self, cluster: &Cluster, durable: Lsn) -> Option<ConsensusMessage> {
        while let Some((_, to, message)) = self.held.pop_front_if(|held| held.0 <= durable) {
            self.send(cluster, [to], message);
        }
        self.loopback.pop_front()
    }

    #[inline]
    pub fn has_due(&self, durable: Lsn) -> bool {
        !self.loopback.is_empty()
            || !self.declined.is_empty()
            || !self.plain_replies.is_empty()
            || self.held.front().is_some_and(|held| held.0 <= durable)
    }

    #[inline]
    pub fn take(&mut self) -> Vec<TransactionOutput> {
        std::mem::take(&mut self.outputs)
    }

    pub fn open_call(&mut self, caller: Caller, transaction: Transaction, deadline_ms: u64) -> Call {
        self.calls += 1;
        self.call_bytes += transaction.bytes();
        Call { caller, transaction, deadline_ms, tried: Recipients::new() }
    }

    pub fn calls(&self) -> usize {
        self.calls
    }

    pub fn is_overloaded(&self) -> bool {
        self.calls > REQUESTS_IN_FLIGHT_MAX || self.call_bytes > TRANSACTION_BYTES_IN_FLIGHT_MAX
    }

    pub fn reply(&mut self, call: Call, reply: TransactionReply) {
        let output = match self.close_call(call) {
            Caller::Request(to) => return self.plain_replies.push((to, reply)),
            Caller::Client(to) => {
                self.stats.count(&reply);
                TransactionOutput::Reply { to, reply }
            }
            Caller::Peer(to, id) => {
                TransactionOutput::Send { to: smallvec![to], message: ConsensusMessage::Forwarded { id, reply } }
            }
        };
        self.outputs.push(output);
    }

    pub fn send_plain_replies(&mut self, cx: &mut Cx<'_>) {
        for (to, reply) in self.plain_replies.drain(..) {
            let majority = cx.cluster.owners_of(PartitionId(0)).len() / 2 + 1;
            let reply = match reply.map(|mut outcome| outcome.results.pop().and_then(|result| result.receipt)) {
                Ok(Some(receipt)) => Reply::Written(receipt),
                Ok(None) => Reply::Missing(Missing { context: bytes::Bytes::new(), answered: majority as u8 }),
                Err(failure) => Reply::Failed(failure),
            };
            send_reply(cx, to, reply, Lsn(0));
        }
    }

    /// Returns a call that has had no effect to the peer that received it, which will try another owner.
    pub fn decline(&mut self, call: Call, failure: Failure) {
        let Caller::Peer(to, id) = call.caller else { return self.declined.push((call, failure)) };
        self.close_call(call);
        self.outputs.push(TransactionOutput::Send { to: smallvec![to], message: ConsensusMessage::Declined { id, failure } });
    }

    pub fn take_declined(&mut self) -> Vec<(Call, Failure)> {
        std::mem::take(&mut self.declined)
    }

    /// Ends a call that cannot be completed.
    pub fn give_up(&mut self, call: Call, may_take_effect: bool, reason: &str) {
        match may_take_effect {
            true => {
                let message = format!("{reason}. The write may or may not take effect: check with a linearizable read");
                self.reply(call, Err(Failure::new(FailureKind::Unknown, message)));
            }
            false => {
                self.decline(call, Failure::new(FailureKind::Unavailable, format!("{reason}; nothing was written, try again")))
            }
        }
    }

    fn close_call(&mut self, call: Call) -> Caller {
        self.calls -= 1;
        self.call_bytes -= call.transaction.bytes();
        call.caller
    }
}
