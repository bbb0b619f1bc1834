//! The records that let a client repeat a request. They are internal keys, which expire after `limits::IDEMPOTENCY_MS`.
//!
//! ```text
//! INTERNAL_PREFIX | 'x' | '{' tag '}' | id [u8; 16]
//! ```
//!
//! A *claim* ties a client's idempotency key to one request, and is placed by its own id. A *reply record* holds the reply of a
//! transaction. It is in that transaction's partition, so that one round chooses both.

use super::key_group::{KeyGroup, slot_of};
use super::{INTERNAL_PREFIX, KeyStep, ObjectId, StepWrite, TransactionRequest};
use bytes::Bytes;

/// It sorts after the kinds of large objects, so that their collector can stop before it.
const KIND: u8 = b'x';

/// A digest of an idempotency key, or of that and its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordId(pub u128);

impl RecordId {
    /// The key of the claim with this id.
    #[cfg(feature = "server")]
    pub(crate) fn claim_key(self) -> Bytes {
        self.key_beside(&self.0.to_be_bytes())
    }

    fn key_beside(self, key: &[u8]) -> Bytes {
        KeyGroup::new(ObjectId(self.0), slot_of(key)).key(KIND, &[])
    }
}

#[inline]
pub(crate) fn is_idempotency_record(key: &[u8]) -> bool {
    key.strip_prefix(INTERNAL_PREFIX).is_some_and(|rest| rest.first() == Some(&KIND))
}

impl TransactionRequest {
    /// With an id, it runs only once, and a repetition gets the first reply.
    pub(crate) fn once(mut self, id: Option<RecordId>) -> TransactionRequest {
        if let Some((id, first)) = id.zip(self.steps.first()) {
            self.steps.push(KeyStep::new(id.key_beside(&first.key)).then(StepWrite::RecordReply));
        }
        self
    }

    /// The key of its reply record, if it has one.
    pub(crate) fn reply_record(&self) -> Option<&Bytes> {
        self.steps.last().filter(|step| matches!(step.write, Some(StepWrite::RecordReply))).map(|step| &step.key)
    }

    /// The steps that have results, and that count towards `limits::TRANSACTION_OPERATIONS_MAX`.
    pub(crate) fn own_steps(&self) -> &[KeyStep] {
        &self.steps[..self.steps.len() - usize::from(self.reply_record().is_some())]
    }
}

impl KeyStep {
    /// True if it writes a record. No client's frame can express that, so only a frontend does it, for a request that it has
    /// allowed.
    pub(crate) fn writes_record(&self) -> bool {
        matches!(self.write, Some(StepWrite::Record(_) | StepWrite::RecordReply)) && is_idempotency_record(&self.key)
    }
}
