//! Runs a transaction only once, although its client may repeat it at any peer.
//!
//! A [receipt](crate::consensus::receipts) covers the retries of one peer, and every round writes it again. A client retries for
//! much longer, so the same bytes also go to a [reply record](crate::message::idempotency), an ordinary key with an expiry.

use super::Evaluator;
use crate::broken::mutant;
use crate::consensus::receipts::{decode_reply, encode_whole, has_written};
use crate::evaluate::Current;
use crate::limits::{ROUND_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{Detail, Failure, FailureKind, KeyStep, StepWrite, TransactionOutcome, TransactionRequest, TransactionResult};
use crate::vclock::{Entry, Path};
use bytes::Bytes;

/// The part of a round that is set aside for a record (bytes). A reply without values takes less than half of it.
const RESERVED_BYTES: usize = 64 << 10;

impl Evaluator<'_> {
    /// True if [`Evaluator::run`] would only return a recorded reply. Unlike a receipt, that is whole up to the size of a value.
    pub fn has_recorded(&self, transaction: &TransactionRequest) -> bool {
        let record = transaction.reply_record().and_then(|key| self.keys.get(key));
        record.is_some_and(|record| self.recorded_in(&record.entry).is_some())
    }

    fn recorded_in(&self, record: &Entry) -> Option<Bytes> {
        mutant!(RecordedReplyIgnored, return None);
        Current::at(record, &Path::ROOT, self.env.time.unix_ms(), true).bytes()
    }

    pub(super) fn run_once(&mut self, transaction: &TransactionRequest, record: &Bytes) -> TransactionResult {
        let entry = self.stabilize(record)?;
        if let Some(encoded) = self.recorded_in(&entry) {
            return decode_reply(&encoded, false);
        }

        self.changes.reserve(RESERVED_BYTES)?;
        let reply = self.run_steps(transaction, transaction.own_steps());
        let bytes_max = record_bytes_max(self.changes.bytes);
        self.changes.bytes -= RESERVED_BYTES;

        // Even a false condition is recorded, or a delayed copy of the request could find it true after the client has gone on.
        mutant!(
            IdleReplyUnrecorded,
            if !has_written(&reply) {
                return reply;
            }
        );
        let encoded = encode_record(&reply, bytes_max).or_else(|| encode_whole(&Ok(without_values(&reply)?), bytes_max));
        let step = KeyStep::writing(record.clone()).then(StepWrite::Record(encoded.unwrap_or_default()));
        let recording = TransactionRequest::new([step]).with_detail(Detail::Values);
        self.run_steps(&recording, &recording.steps).map_err(|_| Failure::reply_lost(has_written(&reply)))?;
        reply
    }
}

/// Refuses a transaction whose repetitions could not get its reply. `round_bytes` is the size of the round with it and the reserve.
pub(super) fn check_recordable(reply: &TransactionResult, round_bytes: usize) -> Result<(), Failure> {
    let bytes_max = record_bytes_max(round_bytes);
    if encode_record(reply, bytes_max).is_none() {
        let message = format!(
            "the reply would exceed the {bytes_max} bytes that an idempotency key can keep; nothing was written. Return fewer \
             or smaller values"
        );
        return Err(Failure::new(FailureKind::TooLarge, message));
    }
    Ok(())
}

/// A wide document has a dot for each field. Those may go, since a response has the tags and contexts that are made of them.
fn encode_record(reply: &TransactionResult, bytes_max: usize) -> Option<Bytes> {
    encode_whole(reply, bytes_max).or_else(|| {
        let mut outcome = reply.as_ref().ok()?.clone();
        for result in &mut outcome.results {
            if let Some(found) = &mut result.previous {
                found.dots.clear();
            }
            // The first of each list still shows that there were some.
            if let Some(receipt) = &mut result.receipt {
                receipt.dots.truncate(1);
                receipt.covered.truncate(1);
            }
        }
        encode_whole(&Ok(outcome), bytes_max)
    })
}

fn record_bytes_max(round_bytes: usize) -> usize {
    VALUE_BYTES_MAX.min(ROUND_BYTES_MAX - round_bytes + RESERVED_BYTES / 2)
}

/// The caller of a transaction with a false condition needs only the tags.
fn without_values(reply: &TransactionResult) -> Option<TransactionOutcome> {
    let mut outcome = reply.as_ref().ok().filter(|outcome| !outcome.succeeded())?.clone();
    outcome.results.iter_mut().for_each(|result| result.previous = None);
    Some(outcome)
}
