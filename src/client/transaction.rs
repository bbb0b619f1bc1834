//! Sending transactions. Peers do not deduplicate them, so one that may have taken effect is never sent again.

use super::channel::CallError;
use super::handle::{AttemptResult, Client, call_deadline, describe_call_error};
use super::request::{failure, resolve_timeout};
use super::routing::{Destination, Routed, Target};
use crate::limits::TRANSACTION_BYTES_MAX;
use crate::membership::PROTOCOL_AMENDMENTS;
use crate::message::journal_key::JournalKey;
use crate::message::{Failure, FailureKind, Transaction, TransactionOutcome, TransactionRequest, TransactionResult};
use tokio::time::Instant;

impl Client {
    /// Like [`Client::transact`], but returns large objects as their manifests.
    pub(super) async fn transact_with_manifests(&self, mut transaction: Transaction) -> Result<TransactionOutcome, Failure> {
        let bytes = transaction.bytes();
        if bytes > TRANSACTION_BYTES_MAX {
            let message = format!("a transaction of {bytes} bytes is over the limit of {TRANSACTION_BYTES_MAX}; nothing was done");
            return Err(failure(FailureKind::TooLarge, message));
        }

        let timeout = resolve_timeout(&mut transaction.deadline_ms, self.options().deadline);
        self.route(&mut transaction, timeout).await
    }
}

impl Transaction {
    fn is_on_journal(&self) -> bool {
        self.key().is_some_and(|key| JournalKey::database(key).is_some())
    }
}

impl Routed for Transaction {
    type Output = TransactionOutcome;

    fn key(&self) -> Option<&[u8]> {
        self.operations.first().map(|operation| &operation.key[..])
    }

    fn destination(&self) -> Destination<'_> {
        self.key().map_or(Destination::NearestMember, Destination::FirstOwner)
    }

    async fn attempt(&mut self, client: &Client, target: Target<'_>, deadline: Instant) -> AttemptResult<TransactionResult> {
        let Target { endpoint, channel, .. } = target;
        let address = endpoint.address();
        let is_write = !self.is_read_only();
        // An older peer would close the connection, which leaves the outcome unknown.
        if channel.protocol < PROTOCOL_AMENDMENTS && TransactionRequest::from(self.clone()).needs_amendments() {
            return AttemptResult::Response(Err(Failure::needs_upgrade()));
        }

        let started = Instant::now();
        // The peer must give up before the client does, also after a failover.
        self.deadline_ms = deadline.saturating_duration_since(started).as_millis().max(1) as u32;
        endpoint.on_request(started);
        let result = channel.transact(self, call_deadline(is_write, started, deadline)).await;
        match result {
            Ok(_) => endpoint.on_response(started.elapsed()),
            Err(_) => client.refresh_ring(),
        }

        let reason = match result {
            Ok(Ok(outcome)) if !outcome.answers(self.operations.len()) => format!("{address} sent an invalid response"),
            // Only a peer with the serial port can check an append, and any member may be the one that has it.
            Ok(Err(refusal)) if refusal.kind == FailureKind::Unavailable && is_write && self.is_on_journal() => {
                endpoint.on_failure(&refusal);
                return AttemptResult::FailOver(refusal.message);
            }
            Ok(reply) => return AttemptResult::Response(reply),
            Err(error @ (CallError::Lost | CallError::TimedOut)) => describe_call_error(address, &error),
            Err(unsent) => return AttemptResult::without_effect(address, &unsent),
        };
        if !is_write {
            return AttemptResult::FailOver(reason);
        }

        let message =
            format!("{reason} after the write was sent there; it may or may not take effect; check with a linearizable read");
        AttemptResult::Response(Err(failure(FailureKind::Unknown, message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::testing::{Action, MockPeer, failed, three_peers};
    use crate::client::tests::{connect, key};
    use crate::message::{KeyOperation, Mutation};

    fn append(bytes: usize) -> Transaction {
        Transaction::new([KeyOperation::new(key()).then(Mutation::Append(vec![0; bytes].into()))])
    }

    fn received(peers: &[MockPeer]) -> Vec<usize> {
        peers.iter().map(MockPeer::transactions).collect()
    }

    #[tokio::test]
    async fn a_transaction_is_resent_only_if_it_had_no_effect() {
        let fail = |kind| Action::Reply(failed(kind, 1));
        for (transaction, action, error, attempts) in [
            (append(1), fail(FailureKind::Overloaded), None, [2, 0, 0]),
            (append(1), fail(FailureKind::Unavailable), None, [1, 1, 0]),
            (append(1), fail(FailureKind::Unknown), Some(FailureKind::Unknown), [1, 0, 0]),
            (append(1), Action::Disconnect, Some(FailureKind::Unknown), [1, 0, 0]),
            (Transaction::new([KeyOperation::new(key())]), Action::Disconnect, None, [1, 1, 0]),
            (append(TRANSACTION_BYTES_MAX), Action::Disconnect, Some(FailureKind::TooLarge), [0, 0, 0]),
        ] {
            let peers = three_peers().await;
            peers[0].script([action]);
            assert_eq!(connect(&peers).await.transact(transaction).await.err().map(|failure| failure.kind), error);
            assert_eq!(received(&peers), attempts);
        }
    }
}
