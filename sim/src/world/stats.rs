//! Run statistics.

use std::collections::BTreeMap;

/// Request and fault counts of a run.
#[derive(Clone, Default, Debug)]
pub struct Stats {
    /// Requests started during the fault phase.
    pub requests: u64,
    /// Requests in `requests` that succeeded.
    pub answered: u64,
    /// Requests started after healing.
    pub requests_healed: u64,
    /// Requests in `requests_healed` that succeeded.
    pub answered_healed: u64,
    /// Writes acknowledged.
    pub acked: u64,
    /// Acknowledged writes with a TTL.
    pub expiring: u64,
    /// Expired versions purged by the end of the run.
    pub dropped: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Responses with siblings.
    pub conflicts: u64,
    /// Most versions in one response.
    pub versions_max: u64,
    /// Retry attempts.
    pub retries: u64,
    /// Writes acknowledged after an uncertain attempt.
    pub retried: u64,
    /// Acknowledged writes that used a fallback node.
    pub fallback_writes: u64,
    /// Acknowledged increments and set updates.
    pub counted: u64,
    /// Ring changes that finished or were cancelled.
    pub ring_changes: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
}

impl Stats {
    /// Counts a fault.
    pub(crate) fn count_fault(&mut self, kind: &str) {
        match self.faults.get_mut(kind) {
            Some(count) => *count += 1,
            None => _ = self.faults.insert(kind.to_string(), 1),
        }
    }
}
