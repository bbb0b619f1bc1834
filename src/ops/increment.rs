//! Increments of a value that may be a counter or a plain integer.
//!
//! A counter takes a plain write. An integer that was written whole has no amounts to add to, so the coordinator refuses that
//! write, and a transaction replaces the integer by the sum. Reading an integer and its amounts as their sum would need no
//! majority, but a put of the total misses any amounts that have been folded since its read, and they would count twice.

use super::attempts::Attempts;
use super::{Backend, Change, Consistency, Part, Read, SWAP_ATTEMPTS, WriteOptions, Written, invalid};
use crate::message::operation::{Edit, Operation};
use crate::message::{
    Condition, ETag, Expiry, Failure, FailureKind, Found, KeyStep, PlainWrite, Request, TransactionOutcome, TransactionRequest,
    Value, WriteExpiry,
};
use bytes::Bytes;
use std::time::Duration;

/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// An unconditional increment.
pub(super) struct Increment {
    pub key: Bytes,
    /// A dotted path; empty for the whole key.
    pub path: String,
    pub amount: i64,
    /// The expiry of the options, for a counter.
    pub expiry: WriteExpiry,
    pub options: WriteOptions,
}

impl Increment {
    pub async fn send(self, backend: &impl Backend) -> Result<Written, Failure> {
        let mut attempts = Attempts::proportional(SWAP_ATTEMPTS, PAUSE_MAX);
        while attempts.next(backend.runtime()).await {
            match Written::of(backend.call(self.to_request()).await) {
                Err(refusal) if refusal.is_of_plain_integer() => {}
                result => return result,
            }
            if let Some(outcome) = self.add_to_integer(backend).await? {
                return Ok(Written::Transacted(outcome));
            }
        }

        let message = format!("other clients changed the number during {SWAP_ATTEMPTS} attempts; nothing was written; try again");
        Err(Failure::new(FailureKind::TooManySiblings, message))
    }

    fn to_request(&self) -> Request {
        let WriteOptions { ref context, w, strict, deadline_ms, .. } = self.options;
        let change = Change::Increment { path: self.path.clone(), amount: self.amount };
        let write = PlainWrite::new(self.key.clone(), change, self.expiry);
        Request::Write(PlainWrite { context: context.clone(), w, strict, deadline_ms, wants_context: true, ..write })
    }

    /// The first result has the sum. `None` if nothing was written, because the value has changed or is gone.
    async fn add_to_integer(&self, backend: &impl Backend) -> Result<Option<TransactionOutcome>, Failure> {
        let expiry = self.options.expiry.unwrap_or(Expiry::Keep);
        // A missing value would become a string instead of a counter.
        let present = self.step().when(Condition::Present);

        match (self.path.is_empty(), expiry) {
            (true, Expiry::Keep) => self.transact(backend, [present.then(Operation::AddToValue(self.amount))]).await,
            (true, _) => {
                let expire = self.step().then(Edit { change: Change::Expire, expiry });
                self.transact(backend, [present.then(Operation::AddToValue(self.amount)), expire]).await
            }
            (false, Expiry::Keep) => {
                self.transact(backend, [present.then(Operation::AddAtPath(self.path.clone(), self.amount))]).await
            }
            (false, _) => self.swap_field(backend, expiry).await,
        }
    }

    /// A field gets an expiry of its own only together with a value, so the sum is computed here.
    async fn swap_field(&self, backend: &impl Backend, expiry: Expiry) -> Result<Option<TransactionOutcome>, Failure> {
        let deadline_ms = self.options.deadline_ms;
        let part = Part::Path(self.path.clone());
        let read = Read { part, consistency: Consistency::Linearizable, deadline_ms, ..Read::of(self.key.clone()) };
        let Some(Found { value: Some(Value::Json(json)), dots, .. }) = read.send(backend).await?.into_found() else {
            return Ok(None);
        };

        let text = String::from_utf8_lossy(&json);
        let digits = text.trim_matches('"');
        let Ok(before) = digits.parse::<i64>() else { return Ok(None) };
        let sum = before.checked_add(self.amount).ok_or_else(|| invalid("increment or decrement would overflow"))?;

        let change = Change::Set { path: self.path.clone(), json: text.replace(digits, &sum.to_string()).into() };
        let unchanged = self.step().when(Condition::Matches(vec![ETag::of(&dots, false)]));
        let mut outcome = self.transact(backend, [unchanged.then(Edit { change, expiry })]).await?;
        if let Some(result) = outcome.as_mut().and_then(|outcome| outcome.results.first_mut()) {
            result.number = Some(sum);
        }
        Ok(outcome)
    }

    fn step(&self) -> KeyStep {
        let part = if self.path.is_empty() { Part::Whole } else { Part::Path(self.path.clone()) };
        KeyStep::new(self.key.clone()).at(part)
    }

    async fn transact(
        &self,
        backend: &impl Backend,
        steps: impl IntoIterator<Item = KeyStep>,
    ) -> Result<Option<TransactionOutcome>, Failure> {
        let transaction = TransactionRequest { deadline_ms: self.options.deadline_ms, ..TransactionRequest::new(steps) };
        Ok(Some(backend.transact(transaction).await?).filter(TransactionOutcome::succeeded))
    }
}
