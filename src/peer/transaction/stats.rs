//! Metrics of transactions.

use crate::message::{FailureKind, TransactionReply};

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
    /// Batches that it proposed.
    pub batches: u64,
    /// Its rounds that a higher ballot ended.
    pub preemptions: u64,
    /// Its batches whose fate it never learned. Each may leave a hole in a partition clock until this peer restarts.
    pub undecided: u64,
    /// Owned partitions in which it is not a voter.
    pub recovering_partitions: u64,
    /// Partitions whose register holds writes.
    pub unsettled_partitions: u64,
}

impl TransactionStats {
    pub(super) fn count(&mut self, reply: &TransactionReply) {
        *match reply {
            Ok(outcome) if outcome.succeeded() => &mut self.succeeded,
            Ok(_) => &mut self.condition_failed,
            Err(failure) if failure.kind == FailureKind::Unknown => &mut self.unknown,
            Err(_) => &mut self.failed,
        } += 1;
    }
}
