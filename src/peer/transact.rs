//! The driver's interface to transactions.

use super::{Now, Origin, Output, Peer, TransactionOutput, TransactionStats};
use crate::consensus::ConsensusMessage;
use crate::message::Transaction;
use crate::ring::MemberId;
use crate::vclock::Generation;

impl Peer {
    /// Like [`Peer::handle`], for a client's transaction. One [`TransactionOutput::Reply`] follows, unless the peer is stopping or
    /// [hangs up](Output::HangUp).
    pub fn handle_transaction(&mut self, now: Now, from: Origin, transaction: Transaction, outbox: &mut Vec<Output>) {
        if self.begin_input(now, outbox) {
            self.transactions.on_request(&mut self.env.cx(now, outbox), &self.replica, &self.requests, from, transaction);
        }
    }

    /// Like [`Peer::handle`], for a consensus message.
    pub fn handle_consensus(
        &mut self,
        now: Now,
        from: MemberId,
        generation: Generation,
        message: ConsensusMessage,
        outbox: &mut Vec<Output>,
    ) {
        if self.begin_input(now, outbox) && self.env.cluster.is_linked(from, generation) && self.accepts_from(from, generation) {
            self.transactions.on_message(
                &mut self.env.cx(now, outbox),
                &mut self.replica,
                &mut self.requests,
                (from, generation),
                message,
            );
        }
    }

    /// Call this after every step or batch, and act on the result before the other outputs: the acknowledgement of a drain notice
    /// must not overtake a forwarded transaction.
    #[inline]
    pub fn take_transaction_outputs(&mut self) -> Vec<TransactionOutput> {
        self.transactions.take_outputs()
    }

    /// The metrics of transactions.
    pub fn transaction_stats(&self) -> TransactionStats {
        self.transactions.stats(&self.env.cluster, self.replica.store())
    }
}
