//! The coordinator role: admits and routes client requests, and drives their quorum state machines.
//!
//! Every write passes through `admit`, `route`, `prepare` and `write` (local apply, replication and reply). Every read passes
//! through `admit`, `route`, `batched_read` and, unless equal hashes settle it, `read`.
//!
//! * An *owner* is a peer that replicates the key. A peer that should not coordinate a request *forwards* it to an owner.
//! * A *plain* request uses quorums alone. One that turns out to need consensus is *diverted* to `peer::transaction`.
//! * An *operation* is a request in flight, and its *machine* is its state. A *round* is one exchange of messages with the
//!   replicas.
//! * A *batch* is the input that the peer handles in one turn, before it sends the resulting messages.
//! * A write's *intent* is the change that the client asks for. Its *draft* has the new values and the versions that they replace.
//!   *Preparing* it gives each value a *dot*, the unique id of a version.
//! * A write is *suspended* while it waits, for example for a *prior read*, which updates the local replica from other owners.
//! * The *dedup table* remembers recent writes, so that a client's retry is not applied twice.
//! * A counter is a sum of *amounts*, and an increment may *fold* earlier ones into its own. So a delete first *probes* the owners,
//!   which report their amounts and stop folding them.
//! * An *epoch* is one configuration of the ring. A stopping peer *drains*: it asks the others to forward nothing more to it.

pub(super) mod admit;
mod batched_read;
mod cardinality;
mod counter_delete;
mod cut_off;
mod drain;
mod expired;
mod feed;
mod folding;
pub(super) mod forward;
mod hedge;
pub(super) mod large_read;
mod late_delete;
mod local_entry;
mod local_read;
pub(super) mod locked;
pub(super) mod operation;
mod ordered_delete;
mod partial_write;
pub(super) mod pending_transaction;
mod prepare;
mod prior_read;
mod query;
mod quorum;
mod read;
mod read_mode;
mod read_reply;
mod retry;
mod route;
mod scan;
mod slow_owners;
pub(super) mod table;
#[cfg(test)]
mod tests;
mod waiting_read;
mod why;
mod write;

use super::Now;
use super::env::Cx;
use super::eviction::EvictionPolicy;
use super::replica::Replica;
use crate::base::prefetch::{prefetch, prefetch_bytes};
use crate::base::recency::RecentReads;
use crate::coordinator::{CounterCompaction, DedupTable};
use crate::hedging::Budget;
use crate::limits::{REQUESTS_IN_FLIGHT_MAX, RESEND_BURST, RESEND_PERCENT};
use crate::message::{OperationId, TransactionRequest};
use crate::storage::DedupEntry;
use batched_read::{BatchedReads, PartitionHashes};
use bytes::Bytes;
use drain::Drain;
use large_read::LargeReplies;
use operation::{ActiveOperation, Caller, Machine};
use ordered_delete::OrderedDelete;
use pending_transaction::PendingCall;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use retry::recorded_write;
use slow_owners::SkippedChunks;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use table::OperationTable;
use waiting_read::WaitingReads;

/// The requests that this peer coordinates or has forwarded.
#[derive(Debug)]
pub(super) struct Requests {
    operations: OperationTable,
    /// When each operation is next checked for a timeout or a retransmission, earliest first.
    checks: VecDeque<(u64, OperationId)>,
    /// Retransmission budget.
    resend_budget: Budget,
    dedup: DedupTable,
    counter_compaction: CounterCompaction,
    pub hashes: PartitionHashes,
    pub eviction_policy: EvictionPolicy,
    pub recent_reads: RecentReads,
    /// True while uploads must wait for the chunks of evicted objects to be deleted.
    pub defers_chunks: bool,
    skipped_chunks: SkippedChunks,
    batched_reads: BatchedReads,
    waiting_reads: WaitingReads,
    large_replies: LargeReplies,
    /// Random salt, drawn per batch, that selects the replicas its reads query.
    batch_salt: u128,
    rng: ChaCha8Rng,
    drain: Drain,
    /// Deletes in their probe round, with the dedup entries to log when they take effect.
    probes: BTreeMap<(Bytes, OperationId), Option<DedupEntry>>,
    ordered_deletes: BTreeMap<OperationId, OrderedDelete>,
    late_deletes: BTreeMap<OperationId, ActiveOperation>,
    diverted: Vec<Diverted>,
    /// How many of the operations are transactions, which `peer::transaction` counts and limits.
    forwarded_transactions: usize,
    /// Operations that were in flight when the current epoch began, and may use the owners of an earlier one.
    earlier_epochs: BTreeSet<OperationId>,
    /// When a partial read may next start a read repair (monotonic milliseconds).
    next_repair_ms: u64,
}

/// A call that continues in `peer::transaction` at the end of the batch.
#[derive(Debug)]
pub(super) enum Diverted {
    /// A plain request that has to be ordered.
    Request(Caller, TransactionRequest),
    /// An [ordered delete](ordered_delete), whose result returns to `Requests`.
    Delete(Caller, OperationId, TransactionRequest),
    /// A forwarded transaction whose proposer has not responded.
    Unanswered(PendingCall),
}

impl Requests {
    /// `persisted` holds the dedup entries recovered from the WAL.
    pub fn new(persisted: impl IntoIterator<Item = DedupEntry>, seed: u64, now: Now) -> Requests {
        let mut dedup = DedupTable::default();
        for entry in persisted {
            dedup.insert(now.monotonic_ms, entry.session, entry.number, recorded_write(&entry, 0));
        }

        Requests {
            operations: OperationTable::new(),
            checks: VecDeque::new(),
            resend_budget: Budget::new(RESEND_PERCENT, RESEND_BURST),
            dedup,
            counter_compaction: CounterCompaction::with_seed(seed),
            hashes: PartitionHashes::default(),
            eviction_policy: EvictionPolicy::default(),
            recent_reads: RecentReads::default(),
            defers_chunks: false,
            skipped_chunks: SkippedChunks::default(),
            batched_reads: BatchedReads::default(),
            waiting_reads: WaitingReads::default(),
            large_replies: LargeReplies::default(),
            batch_salt: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
            drain: Drain::default(),
            probes: BTreeMap::new(),
            ordered_deletes: BTreeMap::new(),
            late_deletes: BTreeMap::new(),
            diverted: Vec::new(),
            forwarded_transactions: 0,
            earlier_epochs: BTreeSet::new(),
            next_repair_ms: 0,
        }
    }

    /// The number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.operations.len() - self.forwarded_transactions + self.batched_reads.len() + self.waiting_reads.len()
    }

    /// Prefetches the state of operations that are about to receive a response.
    #[inline]
    pub fn prefetch<'a>(&self, operations: impl Iterator<Item = &'a OperationId> + Clone) {
        let operations = operations.filter_map(|operation| self.operations.get(operation));
        for operation in operations.clone() {
            prefetch(&operation.deadline_ms);
        }

        for operation in operations {
            match &operation.machine {
                // A digest match completes the read, which then returns the local value.
                Machine::Read { read, .. } if let Some(value) = read.local_value() => prefetch_bytes(value),
                Machine::Write { write, .. } => write.prefetch(),
                _ => {}
            }
        }
    }

    /// The next operation check, read timeout or announcement of reads (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.checks
            .front()
            .map(|check| check.0)
            .into_iter()
            .chain(self.batched_reads.next_wake())
            .chain(self.waiting_reads.next_wake())
            .chain(self.recent_reads.next_wake())
            .min()
    }

    /// Called before a new configuration takes effect. Operations keep the owners that they have, and hold up the next phase.
    pub fn end_epoch(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        self.abandon_read_rounds(cx, replica, |_| true);
        self.end_waiting_reads(cx, replica, u64::MAX);
        self.late_deletes.clear();
        self.earlier_epochs = self.operations.iter().map(|(id, _)| id).collect();
    }

    pub fn has_requests_of_earlier_epochs(&mut self) -> bool {
        self.earlier_epochs.retain(|id| self.operations.contains_key(id));
        !self.earlier_epochs.is_empty()
    }

    /// A new id for an operation's next round, so that late responses to the last one are ignored.
    fn renumber(&mut self, cx: &mut Cx<'_>, id: OperationId) -> OperationId {
        let next = cx.next_operation_id();
        if self.earlier_epochs.remove(&id) {
            self.earlier_epochs.insert(next);
        }
        next
    }

    #[inline]
    pub fn has_diverted(&self) -> bool {
        !self.diverted.is_empty()
    }

    pub fn take_diverted(&mut self) -> Vec<Diverted> {
        std::mem::take(&mut self.diverted)
    }

    pub fn draw_batch_salt(&mut self) {
        self.batch_salt = self.rng.random();
    }

    /// True while new requests are rejected.
    #[inline]
    pub fn is_overloaded(&self, replica: &Replica) -> bool {
        self.in_flight() >= REQUESTS_IN_FLIGHT_MAX || replica.store().is_write_backlog_full()
    }

    pub fn dedup_table(&self) -> &DedupTable {
        &self.dedup
    }
}
