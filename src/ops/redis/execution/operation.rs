//! Runs an operation: chooses how its edit is committed, and turns its outcome into a reply.

use super::database::{Database, Mode};
use super::{document_limits, large_removal, objects};
use crate::broken::mutant;
use crate::message::operation::{Operation, OperationError, Outcome};
use crate::message::{Failure, FailureKind, Found, Part, TransactionRequest};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::CommandResult;
use crate::ops::redis::text::outcome_reply;
use crate::ops::{Backend, unexpected_reply};
use bytes::Bytes;

impl<B: RedisBackend> Database<B> {
    /// Runs an operation in the order of the key's writes, and returns its command's reply.
    pub(crate) async fn run(&self, key: &Bytes, mut operation: Operation) -> CommandResult {
        if let Some(mut workspace) = self.workspace() {
            return workspace.run(key, &operation);
        }
        document_limits::check(&operation)?;
        self.limit_expiry(&mut operation);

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
        mutant!(LinearizableWritePlain, return !self.is_on_copy());
        !self.is_on_copy() && !self.is_linearizable(key)
    }

    async fn run_atomically(&self, key: &Bytes, operation: Operation) -> CommandResult {
        let result = match &self.mode {
            Mode::Staged(staging) => staging.run(key, &operation),
            _ => self.propose(key, operation.clone()).await,
        };

        match (result, &operation) {
            (Ok((outcome, previous)), _) => {
                self.count_previous(&operation, previous.as_ref());
                outcome_reply(&operation, outcome, previous)
            }
            (Err(error), Operation::Append(suffix)) if is_too_large(&error) => Box::pin(objects::append(self, key, suffix)).await,
            (Err(error), _) if !self.is_on_copy() && is_too_large(&error) && operation.removed_names().is_some() => {
                Box::pin(large_removal::run(self, key, operation)).await
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Has the key's proposer evaluate and commit an operation. Also returns the previous value, if the reply needs it.
    async fn propose(&self, key: &Bytes, operation: Operation) -> Result<(Outcome, Option<Found>), OperationError> {
        let returns_previous = operation.returns_previous();
        let mut reply = self.transact(TransactionRequest::of_operation(key.clone(), operation)).await?;
        let mut result = reply.results.pop().ok_or_else(unexpected_reply)?;
        if reply.is_abridged && returns_previous {
            let previous = Box::pin(self.read_again(key, result.previous_digest)).await;
            result.previous = Some(previous.ok_or_else(|| Failure::reply_lost(true))?);
        }

        self.record_hidden(result.previous.as_ref());
        Ok((result.outcome.ok_or_else(unexpected_reply)??, result.previous))
    }

    /// A value that was too large to survive a failover, if the key still has it, as it does after GETEX.
    async fn read_again(&self, key: &Bytes, digest: Option<u64>) -> Option<Found> {
        let digest = digest?;
        self.peek(key, Part::Whole).await.ok()?.filter(|found| found.string_digest() == Some(digest))
    }
}

fn is_too_large(error: &OperationError) -> bool {
    matches!(error, OperationError::Failed(failure) if failure.kind == FailureKind::TooLarge)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::operation::{Action, Conditional, Returns};
    use crate::message::{Condition, Expiry, KeyResult, Reply, TransactionOutcome, Value};
    use crate::ops::redis::Policy;
    use crate::ops::redis::response::Response;
    use crate::ops::testing::{backend, found, run};

    #[test]
    fn a_value_that_a_failover_has_lost_is_returned_only_if_the_key_still_has_it() {
        let string = |text: &'static str| Found { value: Some(Value::Bytes(text.into())), ..found("", 0) };
        let previous_digest = string("old").string_digest();
        let results = vec![KeyResult { outcome: Some(Ok(Outcome::Stored)), previous_digest, ..KeyResult::default() }];
        let abridged = TransactionOutcome { results, failed_condition: None, fencing_token: 1, is_abridged: true };

        for (current, expected) in [("old", Ok(Response::Bulk("old".into()))), ("new", Err(Failure::reply_lost(true).into()))] {
            let db = Database::with_policy(backend([Reply::Found(string(current))], [Ok(abridged.clone())]), Policy::default());
            let getex = Conditional::new([Condition::Present], Action::Expire(Expiry::Never), Returns::Previous);
            assert_eq!(run(db.run(&"k".into(), getex.into())), expected);
        }
    }
}
