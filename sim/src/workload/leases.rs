//! The lease workload: clients acquire, renew, release and read a key whose values have a TTL.

use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::{Body, Condition, Expiry, KeyOperation, Mutation, Transaction, TransactionOutcome};

/// Transactions on one key. Short histories are cheap to check.
const KEY_TRANSACTIONS: u64 = 40;

/// Generates transactions with unique values. A few clients share one.
#[derive(Debug)]
pub struct LeaseWorkload {
    tag: String,
    issued: u64,
    /// The last value that is known to have been written.
    holder: Bytes,
}

impl LeaseWorkload {
    /// All keys have this hash tag.
    pub fn new(tag: &str) -> LeaseWorkload {
        LeaseWorkload { tag: tag.to_string(), issued: 0, holder: Bytes::new() }
    }

    /// The next transaction.
    pub fn generate(&mut self, rng: &mut SimRng) -> Transaction {
        self.issued += 1;
        let read = self.read(self.issued / KEY_TRANSACTIONS);
        let put = Mutation::Put(Body::Bytes(format!("holder {}", self.issued).into()), Expiry::After(rng.log_uniform(20, 3_000)));
        let is_held = Condition::Equals(self.holder.clone());
        Transaction::new([match rng.weighted(&[4, 2, 1, 3]) {
            0 => read.when(Condition::Absent).then(put),
            1 => read.when(is_held).then(put),
            2 => read.when(is_held).then(Mutation::Delete(String::new())),
            _ => read,
        }])
    }

    /// Remembers the holder for later conditions.
    pub fn observe(&mut self, transaction: &Transaction, outcome: &TransactionOutcome) {
        if let Some((value, _)) = transaction.operations.iter().find_map(lease_of).filter(|_| outcome.succeeded()) {
            self.holder = value.clone();
        }
    }

    /// Reads and deletes every key used so far.
    pub fn final_deletes(&self) -> Vec<Transaction> {
        let delete = |number| Transaction::new([self.read(number).then(Mutation::Delete(String::new()))]);
        (0..=self.issued / KEY_TRANSACTIONS).map(delete).collect()
    }

    fn read(&self, number: u64) -> KeyOperation {
        KeyOperation::new(format!("{{{}}}/{number}/lease", self.tag)).returning_value()
    }
}

/// The value and the TTL in milliseconds, if the operation writes a lease.
pub fn lease_of(operation: &KeyOperation) -> Option<(&Bytes, u64)> {
    match &operation.mutation {
        Some(Mutation::Put(Body::Bytes(value), Expiry::After(ttl_ms))) => Some((value, *ttl_ms)),
        _ => None,
    }
}
