//! Metrics of transactions.

use crate::message::{FailureKind, TransactionResult};

/// Counters since startup, and two gauges. Outcomes are counted by the peer that the client contacted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct TransactionStats {
    /// Transactions whose conditions held.
    pub succeeded: u64,
    /// Transactions with a false condition.
    pub condition_failed: u64,
    /// Transactions that may or may not take effect.
    pub unknown: u64,
    /// Transactions that failed without effect.
    pub failed: u64,
    /// Paxos prepare phases that this peer began.
    pub prepares: u64,
    /// Batches that this peer proposed.
    pub batches: u64,
    /// Rounds of this peer that a higher ballot ended.
    pub preemptions: u64,
    /// Batches whose outcome this peer never learned. Each may leave a hole in a partition clock until this peer restarts.
    pub undecided: u64,
    /// Owned partitions in which this peer is not a voter.
    pub recovering_partitions: u64,
    /// Partitions whose register holds writes.
    pub unsettled_partitions: u64,
}

impl TransactionStats {
    pub(super) fn count(&mut self, reply: &TransactionResult) {
        match reply {
            Ok(outcome) if outcome.succeeded() => self.succeeded += 1,
            Ok(outcome) => match outcome.results.last().and_then(|result| result.outcome.as_ref()) {
                Some(Err(_)) => self.failed += 1,
                _ => self.condition_failed += 1,
            },
            Err(failure) if failure.kind == FailureKind::Unknown => self.unknown += 1,
            Err(_) => self.failed += 1,
        }
    }
}
