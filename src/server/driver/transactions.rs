//! The driver's part in transactions. They and their consensus messages share batches with all other inputs.

use super::batch::Queued;
use super::ring::departure_failure;
use super::{Driver, FRONTEND_CLIENT_ID, NATIVE, Phase, shutdown_failure, slot_key};
use crate::consensus::ConsensusMessage;
use crate::message::{Failure, FailureKind, Transaction, TransactionReply};
use crate::peer::{Origin, TransactionOutput};
use crate::ring::MemberId;
use crate::vclock::Generation;
use crate::wire::{self, ExtensionKind};
use bytes::BytesMut;

impl Driver {
    /// Queues a native client's transaction, or rejects one that could not be decoded.
    pub(in crate::server) fn on_transaction(&mut self, client: u64, id: u64, decoded: Result<Transaction, Failure>) {
        let Some(state) = self.clients.get_mut(slot_key(client)) else { return };
        state.in_flight += 1;
        let authorized = decoded.and_then(|transaction| state.principal.authorize_transaction(&transaction).map(|()| transaction));
        self.admit(Origin { client, request: id }, NATIVE, authorized);
    }

    /// Queues a transaction from the HTTP or RESP frontend.
    pub(in crate::server) fn on_frontend_transaction(&mut self, id: u64, frontend: &'static str, transaction: Transaction) {
        self.admit(Origin { client: FRONTEND_CLIENT_ID, request: id }, frontend, Ok(transaction));
    }

    /// Queues a consensus message received on a link.
    pub(in crate::server) fn on_consensus(&mut self, from: MemberId, generation: Generation, message: ConsensusMessage) {
        self.enqueue(Queued::Consensus(from, generation, Some(message)));
    }

    /// Fails if the peer is about to exit, and so starts no transaction or upload.
    pub(in crate::server) fn check_admission(&self) -> Result<(), Failure> {
        match self.phase {
            Phase::Serving if self.peer.is_departing() => Err(departure_failure(FailureKind::Unavailable)),
            Phase::Serving => Ok(()),
            Phase::Draining | Phase::Stopping => Err(shutdown_failure()),
        }
    }

    fn admit(&mut self, from: Origin, frontend: &'static str, decoded: Result<Transaction, Failure>) {
        let failure = match decoded.and_then(|transaction| self.check_admission().map(|()| transaction)) {
            Err(failure) => failure,
            Ok(transaction) => return self.enqueue(Queued::Transaction(from, frontend, Some(transaction))),
        };
        self.deliver_transaction_reply(from, Err(failure));
        self.signals.request_flush();
    }

    /// Executes the peer's transaction outputs, which it releases only once they are durable.
    pub(super) fn execute_transaction_outputs(&mut self) {
        for output in self.peer.take_transaction_outputs() {
            match output {
                TransactionOutput::Send { mut to, message } => {
                    to.retain(|member| self.links.get(member).is_some_and(|link| ExtensionKind::Consensus.is_in(link.protocol)));
                    self.send_frame(&to, |out| wire::encode_consensus(&message, out));
                }
                TransactionOutput::Reply { to, reply } => {
                    if let Some(from) = self.request_metrics.end_transaction(to, &reply) {
                        self.deliver_transaction_reply(from, reply);
                    }
                }
            }
        }
    }

    fn deliver_transaction_reply(&mut self, to: Origin, reply: TransactionReply) {
        if matches!(to.client, FRONTEND_CLIENT_ID | Origin::OBJECTS_CLIENT) {
            return self.frontends.reply_to_transaction(to, reply);
        }
        self.queue_reply(to.client, |out| encode_reply(to.request, &reply, out));
    }
}

/// Replaces a response that exceeds the frame limit with a failure. `TooLarge` would claim that nothing was written.
fn encode_reply(id: u64, reply: &TransactionReply, out: &mut BytesMut) {
    if let Err(error) = wire::encode_transaction_reply(id, reply, out) {
        let message = format!("cannot send the response: {error}; the transaction may have taken effect");
        let failed = Err(Failure { kind: FailureKind::Unknown, message, retry_after_ms: 0 });
        wire::encode_transaction_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}
