//! Transactions that a frontend composes of the changes of plain writes.

use super::attempts::{Attempts, Backoff};
use super::{Backend, Change, Part, SWAP_ATTEMPTS, unexpected_reply};
use crate::message::operation::{Edit, Operation};
use crate::message::{
    Body, Condition, Expiry, FailureKind, KeyStep, RequestError, StepWrite, TransactionOutcome, TransactionRequest,
};
use bytes::Bytes;
use std::time::Duration;

/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Tests a key, or a path of its document, and then changes the key.
#[derive(Debug)]
pub(crate) struct Step {
    pub key: Bytes,
    /// A dotted path; empty for the whole key.
    pub path: String,
    pub conditions: Vec<Condition>,
    /// An increment keeps the expiry of its number.
    pub edit: Option<Edit>,
}

/// Runs the steps in order, and all or none of them. The result of an increment has its sum.
///
/// A transaction adds to a missing value as Redis does, by making a string. So each increment first requires its value to exist. If
/// that alone fails, the transaction starts over with a step that creates the number.
pub(crate) async fn transact(backend: &impl Backend, steps: &[Step], deadline_ms: u32) -> Result<TransactionOutcome, RequestError> {
    let mut is_new = vec![false; steps.len()];
    let mut attempts = Attempts::new(SWAP_ATTEMPTS, Backoff::ProportionalUpTo(PAUSE_MAX));
    while attempts.next(backend.runtime()).await {
        loop {
            let key_steps = steps.iter().zip(&is_new).map(|(step, is_new)| step.to_key_step(*is_new));
            let mut outcome = backend.transact(TransactionRequest { deadline_ms, ..TransactionRequest::new(key_steps) }).await?;
            let last = outcome.results.len().checked_sub(1).filter(|last| *last < steps.len()).ok_or_else(unexpected_reply)?;

            if outcome.failed_condition != Some(steps[last].conditions.len() as u32) {
                for (step, result) in steps.iter().zip(&mut outcome.results) {
                    result.number = result.number.or(step.amount());
                }
                return Ok(outcome);
            }

            // Only another client can have created a number that was missing.
            is_new[last] = !is_new[last];
            if !is_new[last] {
                break;
            }
        }
    }

    let message = format!("other clients kept creating and deleting a number during {SWAP_ATTEMPTS} attempts; nothing was written");
    Err(RequestError::new(FailureKind::TooManySiblings, message))
}

impl Step {
    fn amount(&self) -> Option<i64> {
        if let Some(Edit { change: Change::Increment { amount, .. }, .. }) = self.edit { Some(amount) } else { None }
    }

    /// `is_new` tells an increment whether to expect its number to be missing.
    fn to_key_step(&self, is_new: bool) -> KeyStep {
        let path = self.path.clone();
        let part = if path.is_empty() { Part::Whole } else { Part::Path(path.clone()) };
        let step = KeyStep { part, conditions: self.conditions.clone(), ..KeyStep::new(self.key.clone()) };
        let Some(amount) = self.amount() else { return KeyStep { write: self.edit.clone().map(StepWrite::from), ..step } };

        let json = Bytes::from(amount.to_string());
        match (is_new, path.is_empty()) {
            (false, true) => step.when(Condition::Present).then(Operation::AddToValue(amount)),
            (false, false) => step.when(Condition::Present).then(Operation::AddAtPath(path, amount)),
            (true, true) => {
                step.when(Condition::Absent).then(Edit { change: Change::Put(Body::Json(json)), expiry: Expiry::Never })
            }
            (true, false) => step.when(Condition::Absent).then(Edit { change: Change::Set { path, json }, expiry: Expiry::Keep }),
        }
    }
}
