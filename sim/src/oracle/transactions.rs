//! Transaction oracle, for histories: transactions are linearizable, their fencing tokens rise, and leases end on time and for
//! good.
//!
//! The sequential specification has no clock. A lease is recorded as a permanent value, and its expiry as a delete of that value
//! which is invoked at the earliest legal time and never returns. A key's lease values must be unique.

use super::Violation;
use crate::linearizability::{CallId, Recorder};
use crate::workload::leases::lease_of;
use bytes::Bytes;
use henge::message::{Body, Condition, Expiry, KeyOperation, Mutation, Transaction, Value};
use henge::unstable::message::TransactionResult;
use std::collections::BTreeMap;

/// The resolution of the peers' clocks, plus the error of setting one (microseconds).
const CLOCK_ERROR: u64 = 2_000;

/// A history of transactions. Times are true times in microseconds.
#[derive(Default, Debug)]
pub struct TransactionHistory {
    recorder: Recorder,
    /// If set, a lease may end at any time.
    has_clock_faults: bool,
    /// The expiries that are not due yet, each with its earliest time.
    expiries: Vec<(u64, Transaction)>,
    /// The latest end of each granted lease, by key and value.
    lease_ends: BTreeMap<(Bytes, Bytes), u64>,
    overdue: Vec<String>,
}

/// A recorded invocation.
#[derive(Debug)]
pub struct Invocation {
    id: CallId,
    time: u64,
    /// The transaction.
    pub transaction: Transaction,
}

impl TransactionHistory {
    /// Stops judging when leases end. They must still end at most once.
    pub fn allow_clock_faults(&mut self) {
        self.has_clock_faults = true;
    }

    /// Records a transaction. Its outcome is unknown until it gets a reply.
    pub fn invoke(&mut self, transaction: Transaction, time: u64) -> Invocation {
        let mut recorded = transaction.clone();
        for operation in &mut recorded.operations {
            let Some((value, ttl_ms)) = lease_of(operation) else { continue };
            let expiry = KeyOperation::new(operation.key.clone()).when(Condition::Equals(value.clone()));
            let earliest = (time + ttl_ms * 1_000).saturating_sub(CLOCK_ERROR);
            self.expiries.push((earliest, Transaction::new([expiry.then(Mutation::Delete(String::new()))])));
            operation.mutation = Some(Mutation::Put(Body::Bytes(value.clone()), Expiry::Never));
        }
        Invocation { id: self.recorder.invoke(&recorded), time, transaction }
    }

    /// Records a reply.
    pub fn reply(&mut self, invocation: &Invocation, reply: &TransactionResult, time: u64) {
        for (_, expiry) in self.expiries.extract_if(.., |(earliest, _)| self.has_clock_faults || *earliest <= time) {
            self.recorder.invoke(&expiry);
        }
        self.recorder.reply(invocation.id, reply);
        let (Ok(outcome), false) = (reply, self.has_clock_faults) else { return };
        for (operation, result) in invocation.transaction.operations.iter().zip(&outcome.results) {
            if let Some(Value::Bytes(value)) = result.previous.as_ref().and_then(|found| found.value.as_ref())
                && let Some(end) =
                    self.lease_ends.get(&(operation.key.clone(), value.clone())).filter(|end| **end < invocation.time)
            {
                self.overdue.push(format!("the lease {value:?} was read {} ms after its end", (invocation.time - end) / 1_000));
            }
            if let Some((value, ttl_ms)) = lease_of(operation).filter(|_| outcome.succeeded()) {
                self.lease_ends.insert((operation.key.clone(), value.clone()), time + ttl_ms * 1_000 + CLOCK_ERROR);
            }
        }
    }

    /// Checks the history so far. One that exceeds the checker's budget does not pass.
    pub fn check(&self) -> Vec<Violation> {
        let report = self.recorder.check();
        let undecided = (report.undecided > 0).then(|| format!("the linearizability check ran out of steps: {report}"));
        report.violations.iter().chain(&self.overdue).chain(&undecided).map(|what| Violation::new("transaction", what)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::message::{ETag, Found, KeyResult, TransactionOutcome};

    fn outcome(was_held: bool, is_held: bool) -> TransactionResult {
        let found = Found {
            value: Some(Value::Bytes("holder".into())),
            conflicts: Vec::new(),
            hidden: 0,
            context: Bytes::new(),
            answered: 2,
            agreed: 2,
            dots: Default::default(),
            stood_in: 0,
            expiry_ms: 0,
        };
        let (mut result, tag) = (KeyResult::default(), ETag::of(&[], false));
        (result.previous, result.previous_etag, result.etag) =
            (was_held.then_some(found), was_held.then_some(tag), is_held.then_some(tag));
        let mut outcome: TransactionOutcome = serde_json::from_str(r#"{"results": [], "fencing_token": 0}"#).unwrap();
        (outcome.results, outcome.fencing_token) = (vec![result], u64::from(was_held != is_held));
        Ok(outcome)
    }

    /// A lease of 100 ms is granted between 0 and 20 ms. Each read has a time in milliseconds, and finds it held or not.
    fn passes(has_clock_faults: bool, reads: &[(u64, bool)]) -> bool {
        let mut history = TransactionHistory { has_clock_faults, ..TransactionHistory::default() };
        let read = KeyOperation::new("lease").returning_value();
        let acquire = read.clone().then(Mutation::Put(Body::Bytes("holder".into()), Expiry::After(100)));
        let invocation = history.invoke(Transaction::new([acquire]), 0);
        history.reply(&invocation, &outcome(false, true), 20_000);
        for &(time_ms, is_held) in reads {
            let invocation = history.invoke(Transaction::new([read.clone()]), time_ms * 1_000);
            history.reply(&invocation, &outcome(is_held, is_held), time_ms * 1_000);
        }
        history.check().is_empty()
    }

    #[test]
    fn only_clock_faults_excuse_an_early_or_late_expiry() {
        for read in [(90, false), (130, true)] {
            assert!(!passes(false, &[read]) && passes(true, &[read]), "{read:?}");
        }
    }

    #[test]
    fn an_expired_lease_never_returns() {
        for has_clock_faults in [false, true] {
            assert!(passes(has_clock_faults, &[(105, true), (115, false)]));
            assert!(!passes(has_clock_faults, &[(105, false), (115, true)]));
        }
    }
}
