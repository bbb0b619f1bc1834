//! Random transactions whose history is cheap to check.

use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::{Body, Condition, ETag, Expiry, KeyOperation, Mutation, Transaction, TransactionOutcome, Value};

/// Transactions on one pair of keys.
const PAIR_TRANSACTIONS: u64 = 40;

/// Generates transactions on a pair of keys, a number and a text, and moves to a new pair regularly. A few clients share one.
#[derive(Clone, Debug)]
pub struct Workload {
    tag: String,
    issued: u64,
    /// The last tag and value seen for each key of the pair.
    seen: [(Option<ETag>, Bytes); 2],
}

impl Workload {
    /// All keys have this hash tag, and so share a partition.
    pub fn new(tag: impl Into<String>) -> Workload {
        Workload { tag: tag.into(), issued: 0, seen: Default::default() }
    }

    /// The next transaction, on one key or both.
    pub fn generate(&mut self, rng: &mut SimRng) -> Transaction {
        self.issued += 1;
        let first = rng.below(2) as usize;
        let second = rng.chance(0.25).then_some(1 - first);
        Transaction::new([first].into_iter().chain(second).map(|slot| self.operation(slot, rng)))
    }

    /// Remembers tags and values for later conditions. The outcome must already be recorded.
    pub fn observe(&mut self, transaction: &Transaction, outcome: &TransactionOutcome) {
        for (operation, result) in transaction.operations.iter().zip(&outcome.results) {
            let Some(slot) = (0..2).find(|&slot| self.key(self.pair(), slot) == operation.key) else { continue };
            let (tag, value) = &mut self.seen[slot];
            *tag = if outcome.succeeded() { result.etag } else { result.previous_etag };
            match (&operation.mutation, result.previous.as_ref().and_then(|found| found.value.as_ref())) {
                (Some(Mutation::Put(Body::Bytes(written), _)), _) if outcome.succeeded() => *value = written.clone(),
                (_, Some(Value::Bytes(read))) => *value = read.clone(),
                _ => {}
            }
        }
    }

    /// A read of every pair used so far. At the end of a run, these expose lost writes.
    pub fn final_reads(&self) -> Vec<Transaction> {
        let read = |pair| Transaction::new([0, 1].map(|slot| KeyOperation::new(self.key(pair, slot)).returning_value()));
        (0..=self.pair()).map(read).collect()
    }

    fn pair(&self) -> u64 {
        self.issued / PAIR_TRANSACTIONS
    }

    fn key(&self, pair: u64, slot: usize) -> Bytes {
        format!("{{{}}}/{pair}/{}", self.tag, ["number", "text"][slot]).into()
    }

    /// Written values are distinct and every operation returns the previous one, so a wrong order fails at its first step.
    fn operation(&self, slot: usize, rng: &mut SimRng) -> KeyOperation {
        let read = KeyOperation::new(self.key(self.pair(), slot)).returning_value();
        let put = Mutation::Put(Body::Bytes(format!("{}000000", self.issued).into()), Expiry::Never);
        let update = match slot {
            0 => Mutation::Add(self.issued as i64),
            _ => Mutation::Append(format!(",{}", self.issued).into()),
        };
        let (tag, value) = self.seen[slot].clone();
        let condition = match (rng.below(8), tag) {
            (0, _) => Condition::Present,
            (1, _) => Condition::Differs(value),
            (2, _) => Condition::Equals(value),
            (3, _) | (_, None) => Condition::Absent,
            (4, Some(tag)) => Condition::NoneMatches(vec![tag]),
            (_, Some(tag)) => Condition::Matches(vec![tag]),
        };
        match rng.below(10) {
            0..2 => read,
            2..5 => read.then(update),
            5 => read.then(put),
            6 => read.when(condition).then(Mutation::Delete(String::new())),
            _ => read.when(condition).then(put),
        }
    }
}
