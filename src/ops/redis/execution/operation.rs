//! Runs an operation: chooses how its edit is committed, and turns its outcome into a reply.

use super::database::{Database, Mode};
use super::{objects, older_proposer};
use crate::broken::mutant;
use crate::message::operation::{Operation, OperationError, Outcome};
use crate::message::{FailureKind, Found, Transaction};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::CommandResult;
use crate::ops::redis::text::outcome_reply;
use crate::ops::{Backend, unexpected_reply};
use bytes::Bytes;

impl<B: RedisBackend> Database<B> {
    /// Runs an operation in the order of the key's writes, and returns its command's reply.
    pub(crate) async fn run(&self, key: &Bytes, operation: Operation) -> CommandResult {
        // The rare branches are boxed, so that the future of a plain write stays small.
        if objects::is_large(&operation) {
            Box::pin(objects::run(self, key, operation)).await
        } else if operation.is_plain() && self.writes_plainly(key) {
            self.update(key, operation).await
        } else {
            Box::pin(self.run_atomically(key, operation)).await
        }
    }

    fn writes_plainly(&self, key: &[u8]) -> bool {
        mutant!(LinearizableWritePlain, return !self.is_staged());
        !self.is_staged() && !self.is_linearizable(key)
    }

    async fn run_atomically(&self, key: &Bytes, operation: Operation) -> CommandResult {
        let result = match &self.mode {
            Mode::Staged(stage) => stage.run(key, &operation),
            _ => self.propose(key, operation.clone()).await,
        };

        match (result, &operation) {
            (Ok((outcome, previous)), _) => {
                self.count_previous(&operation, previous.as_ref());
                outcome_reply(&operation, outcome, previous)
            }
            (Err(error), Operation::Append(suffix)) if is_too_large(&error) => Box::pin(objects::append(self, key, suffix)).await,
            (Err(error), _) if !self.is_staged() && needs_block(&error, &operation) => {
                Box::pin(older_proposer::run(self, key, operation)).await
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Has the key's proposer evaluate and commit an operation. Also returns the previous value, if the reply needs it.
    async fn propose(&self, key: &Bytes, operation: Operation) -> Result<(Outcome, Option<Found>), OperationError> {
        let mut results = self.transact(Transaction::of_operation(key.clone(), operation)).await?.results;
        let result = results.pop().ok_or_else(unexpected_reply)?;

        self.record_hidden(result.previous.as_ref());
        Ok((result.outcome.ok_or_else(unexpected_reply)??, result.previous))
    }
}

fn is_too_large(error: &OperationError) -> bool {
    matches!(error, OperationError::Failed(failure) if failure.kind == FailureKind::TooLarge)
}

/// A removal may name more members than fit a transaction. A block sends only those that exist.
fn needs_block(error: &OperationError, operation: &Operation) -> bool {
    *error == OperationError::OlderProposer || (is_too_large(error) && operation.removed_names().is_some())
}
