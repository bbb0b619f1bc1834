//! Run statistics.

use henge::message::FailureKind;
use henge::unstable::message::TransactionResult;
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
    /// Heartbeats sent.
    pub heartbeats: u64,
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
    /// Acknowledged changes of a collection's expiry.
    pub expiry_changes: u64,
    /// Reads that the collection oracle checked.
    pub collection_reads: u64,
    /// Ring changes that finished or were cancelled.
    pub ring_changes: u64,
    /// The times that all members have restarted from an old protocol level.
    pub old_level_restarts: u64,
    /// The outcomes of transactions.
    pub transactions: TransactionCounts,
    /// Large objects that were published.
    pub uploads: u64,
    /// Downloads that completed.
    pub downloads: u64,
    /// Acknowledged S3 writes, deletes, completions and aborts.
    pub s3_writes: u64,
    /// The completions among them.
    pub s3_completions: u64,
    /// S3 downloads that were compared with the written bytes.
    pub s3_reads: u64,
    /// S3 listings that were recorded.
    pub s3_listings: u64,
    /// Redis commands and blocks that ended.
    pub redis_requests: u64,
    /// Redis commands and blocks that were neither refused nor unknown.
    pub redis_replies: u64,
    /// Pops of the serial database that the oracle has checked.
    pub serial_jobs: u64,
    /// Keys of a serial database that clients have found evicted.
    pub serial_evictions: u64,
    /// Writes that a full serial database without a cache has refused.
    pub serial_refusals: u64,
    /// Serial pipelines of reads and writes whose order was checked.
    pub serial_pipelines: u64,
    /// Cached values that a tracking client has dropped because an invalidation named their key.
    pub serial_invalidations: u64,
    /// Hash fields that clients have found expired.
    pub serial_field_expiries: u64,
    /// Peeks at the head of a journal.
    pub peeks: u64,
    /// Tentative replies to appends.
    pub tentative_replies: u64,
    /// Tentative replies during a ring change.
    pub appends_in_ring_changes: u64,
    /// Tentative replies after the loss of a disk.
    pub appends_after_lost_disks: u64,
    /// Registers of a journal's partition that were unsettled when all peers lost power.
    pub unsettled_in_blackouts: u64,
    /// Histories of plain Redis commands whose order was checked.
    pub ordered_histories: u64,
    /// Checked histories of keys with a linearizable prefix.
    pub linearizable_histories: u64,
    /// Replies on plain racing keys that were checked in a run with faults.
    pub plain_replies_under_faults: u64,
    /// The reads among them that overlapped a write.
    pub racing_reads_under_faults: u64,
    /// Histories of either kind that were checked in a database other than 0.
    pub database_histories: u64,
    /// Writes that were given up before they began, while their peer was paused.
    pub abandoned_in_pauses: u64,
    /// Writes that were given up before they began, while their peer was cut off.
    pub abandoned_in_cuts: u64,
    /// Messages that subscribers have received.
    pub deliveries: u64,
    /// S3 objects whose tags were replaced.
    pub s3_taggings: u64,
    /// S3 objects that a lifecycle rule has deleted.
    pub s3_expiries: u64,
    /// Acknowledged compare-and-swaps and patches of array elements.
    pub swaps_and_patches: u64,
    /// Acknowledged increments of integers that a put has written.
    pub integer_increments: u64,
    /// Acknowledged renewals of the expiry of a whole key.
    pub renewals: u64,
    /// Completed scans with a filter.
    pub filtered_scans: u64,
    /// Queries that were compared with the model.
    pub queries: u64,
    /// Completed deletes of a prefix.
    pub prefix_deletes: u64,
    /// Copies of a partition that have closed.
    pub closed_copies: u64,
    /// Replies to consumers of the change feed.
    pub feed_pages: u64,
    /// The events in them.
    pub feed_events: u64,
    /// Those that told a consumer to start again.
    pub feed_resets: u64,
    /// The times that a slow peer has stepped back.
    pub step_backs: u64,
    /// Scans that the Redis oracle checked.
    pub scans: u64,
    /// Commands with R = W = 1 that had to be answered within their site.
    pub local_commands: u64,
    /// Commands with R = W = 1 that began while their site was cut off.
    pub cut_off_commands: u64,
    /// Majority commands that had to succeed although a zone was lost.
    pub surviving_commands: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
}

/// Transactions by outcome.
#[derive(Clone, Copy, Default, Debug)]
pub struct TransactionCounts {
    /// All conditions held.
    pub succeeded: u64,
    /// A condition was false.
    pub condition_failed: u64,
    /// The transactions may have taken effect.
    pub unknown: u64,
    /// The transactions failed without effect.
    pub refused: u64,
}

impl TransactionCounts {
    /// The number of transactions that returned a result.
    pub fn evaluated(&self) -> u64 {
        self.succeeded + self.condition_failed
    }

    /// All of them.
    pub fn sent(&self) -> u64 {
        self.evaluated() + self.unknown + self.refused
    }

    pub(crate) fn count(&mut self, reply: &TransactionResult) {
        match reply {
            Ok(outcome) if outcome.succeeded() => self.succeeded += 1,
            Ok(_) => self.condition_failed += 1,
            Err(failure) if failure.kind == FailureKind::Unknown => self.unknown += 1,
            Err(_) => self.refused += 1,
        }
    }

    pub(crate) fn add(&mut self, other: &TransactionCounts) {
        self.succeeded += other.succeeded;
        self.condition_failed += other.condition_failed;
        self.unknown += other.unknown;
        self.refused += other.refused;
    }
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
