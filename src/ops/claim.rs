//! The claim of an idempotency key by one request. Its record has the request's digest, and later perhaps its response.

use super::{Backend, Part, unexpected_reply};
use crate::broken::unless_mutant;
use crate::message::idempotency::RecordId;
use crate::message::{Condition, Detail, Failure, KeyStep, StepWrite, TransactionOutcome, TransactionRequest, Value};
use bytes::Bytes;

#[derive(Clone, Copy, Debug)]
pub struct Claim {
    pub key: RecordId,
    pub request: RecordId,
    /// 0 for the default.
    pub deadline_ms: u32,
}

impl Claim {
    /// Returns the stored response, which is empty if there is none yet. `None` if another request has the key.
    pub async fn take(self, backend: &impl Backend) -> Result<Option<Bytes>, Failure> {
        let digest = self.digest();
        let step = self.step().when(Condition::Absent).returning_value().then(StepWrite::Record(digest.clone()));
        let mut outcome = self.transact(backend, step).await?;

        match outcome.results.pop().ok_or_else(unexpected_reply)?.previous.map(|found| found.value) {
            None => Ok(Some(Bytes::new())),
            Some(Some(Value::Bytes(record))) => {
                let is_own = unless_mutant!(ClaimIgnoresRequest, record.starts_with(&digest), true);
                Ok(is_own.then(|| record.slice(digest.len()..)))
            }
            Some(_) => Err(unexpected_reply()),
        }
    }

    /// Stores the response, unless a concurrent attempt has done so.
    pub async fn complete(self, backend: &impl Backend, response: &[u8]) -> Result<(), Failure> {
        let record = [&self.digest(), response].concat().into();
        self.transact(backend, self.step().when(Condition::Equals(self.digest())).then(StepWrite::Record(record))).await.map(drop)
    }

    fn digest(self) -> Bytes {
        Bytes::copy_from_slice(&self.request.0.to_be_bytes())
    }

    fn step(self) -> KeyStep {
        KeyStep::on(self.key.claim_key(), Part::Whole)
    }

    async fn transact(self, backend: &impl Backend, step: KeyStep) -> Result<TransactionOutcome, Failure> {
        let transaction = TransactionRequest::new([step]).with_detail(Detail::Values);
        backend.transact(TransactionRequest { deadline_ms: self.deadline_ms, ..transaction }).await
    }
}
