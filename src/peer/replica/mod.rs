//! The replica role: applies writes and serves reads. Tasks for the same key run in order, even when one waits for the disk.

mod apply;
mod deletes;
mod expiry;
mod fetch;
mod losses;
mod maintenance;
mod object_sizes;
mod query;
mod reports;
mod steps;
#[cfg(test)]
mod tests;

pub(super) use apply::{Incoming, Method, refuse_write};
pub(super) use fetch::LocalCardinality;
pub(super) use reports::dots_to_report;

use super::cluster::ownership::NotServed;
use super::env::Cx;
use super::{Effect, Now};
use crate::anti_entropy::PulledItem;
use crate::broken::{mutant, unless_mutant};
use crate::membership::paxos::Ballot;
use crate::message::folders::FolderAsk;
use crate::message::{Apply, Failure, FailureKind, Fetch, Lsn, OperationId, is_internal_key};
use crate::peer::PeerMessage;
use crate::ring::{MemberId, PartitionId};
use crate::storage::{DedupEntry, DiskJob, IndexName, Location, Replacement, Store, StoreError};
use crate::vclock::{CheckedTime, DotSet, Selection};
use bytes::Bytes;
use expiry::ExpirySweep;
use losses::Losses;
use maintenance::Maintenance;
use query::DeferredQueries;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use steps::Steps;

/// The store, and the tasks waiting for records that are not in memory.
#[derive(Debug)]
pub(super) struct Replica {
    store: Store,
    /// Per-key task queues, each with the ticket of the disk read that its first task waits for.
    waiting: BTreeMap<(PartitionId, Bytes), (u64, VecDeque<Task>)>,
    tickets: BTreeMap<u64, (PartitionId, Bytes)>,
    last_ticket: u64,
    /// Earliest time for the next warning about a write from the future (monotonic milliseconds).
    next_warning_ms: u64,
    /// Scans waiting for a partition's index to load.
    deferred_scans: Vec<(MemberId, FolderAsk)>,
    deferred_queries: DeferredQueries,
    pub expiry: ExpirySweep,
    /// The coordinators of declined deadlines, from which pulls have yet to be requested.
    pub declined: Vec<(PartitionId, MemberId)>,
    /// The results of [`Replica::measure_objects`], in bytes.
    pub object_sizes: BTreeMap<Bytes, u64>,
    pub reported_amounts: deletes::ReportedAmounts,
    /// In each partition, the last ballot whose batch was refused for lack of space.
    pub refused_ballots: BTreeMap<PartitionId, Ballot>,
    maintenance: Maintenance,
    losses: Losses,
    steps: Steps,
}

/// The ticket of tasks waiting for their partition's index to load.
const LOADING: u64 = u64::MAX;

/// A unit of work on one key.
#[derive(Debug)]
pub(super) enum Task {
    /// Apply a write from this member. A local write brings the dedup entry to log with it.
    Apply(MemberId, Apply, Option<Box<DedupEntry>>, Method),
    Fetch(MemberId, Fetch, Option<Arc<Selection>>),
    /// Resume a write that this peer coordinates.
    Prepare(Bytes, OperationId),
    /// Send the entry to a member that has declined this write.
    SendWholeEntry(Bytes, MemberId, OperationId),
    /// Resume a read that this peer coordinates.
    Read(Bytes, OperationId),
    /// Continue a proposer's read.
    ReadForRound(Bytes, (MemberId, OperationId)),
    /// Deliver a hint under this operation id.
    DeliverHint(Bytes, OperationId),
    /// Drop the versions that expired by this time.
    Expire(Bytes, CheckedTime),
    MeasureObjects(Bytes),
    /// Update an index of a field.
    Index(Bytes, Box<IndexName>),
    /// Apply a pulled entry or context.
    ApplyPulled(OperationId, PulledItem),
    /// Read an entry for a pull: the key, the response id and the slot in the response.
    Serve(Bytes, u64, u16),
}

/// Why the local replica refuses work on a key. `name` is that of this peer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(transparent)]
    NotServed(#[from] NotServed),
    #[error("received a key of partition {} in an anti-entropy exchange for partition {}", actual.0, pulled.0)]
    WrongPartition { actual: PartitionId, pulled: PartitionId },
    #[error("{name} has missed writes, and has no memory left to catch up")]
    Lagging { name: String },
    #[error("{name} is being rebuilt, and may lack the values of a deadline")]
    Incomplete { name: String },
    #[error("the disk of {name} is full")]
    DiskFull { name: String },
    #[error("{name} has no memory left for new keys")]
    OutOfMemory { name: String },
    #[error("{name} is out of disk space")]
    RoundLacksSpace { name: String },
    #[error("{name} is out of memory")]
    RoundLacksMemory { name: String },
    #[error("hint storage on {name} is full; rejecting new hints")]
    HintsFull { name: String },
    /// The store's error types describe this only as text.
    #[error("{0}")]
    Unreadable(String),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        let kind = match refusal {
            Refusal::NotServed(_) | Refusal::WrongPartition { .. } | Refusal::Incomplete { .. } => FailureKind::Unavailable,
            Refusal::Lagging { .. } | Refusal::OutOfMemory { .. } | Refusal::RoundLacksMemory { .. } => FailureKind::OutOfMemory,
            Refusal::DiskFull { .. } | Refusal::RoundLacksSpace { .. } | Refusal::HintsFull { .. } | Refusal::Unreadable(_) => {
                FailureKind::Storage
            }
        };
        Failure::new(kind, refusal.to_string())
    }
}

/// Why work on a key cannot run now.
#[derive(Debug)]
pub(super) enum Blocked {
    /// Earlier tasks for the key are queued, or the partition's index is being loaded.
    NotReady,
    /// The task needs the steps that prepare this replacement.
    Unfinished(Box<Replacement>),
    Store(StoreError),
}

impl From<StoreError> for Blocked {
    fn from(error: StoreError) -> Blocked {
        Blocked::Store(error)
    }
}

impl Task {
    pub fn key(&self) -> &Bytes {
        match self {
            Task::Apply(_, Apply { key, .. }, ..) | Task::Fetch(_, Fetch { key, .. }, _) => key,
            Task::Prepare(key, _)
            | Task::SendWholeEntry(key, ..)
            | Task::Read(key, _)
            | Task::ReadForRound(key, _)
            | Task::DeliverHint(key, _)
            | Task::Expire(key, _)
            | Task::MeasureObjects(key)
            | Task::Index(key, _)
            | Task::Serve(key, ..) => key,
            Task::ApplyPulled(_, item) => item.key(),
        }
    }
}

impl Replica {
    pub fn new(mut store: Store, now: Now) -> Replica {
        store.search_in_steps();
        Replica {
            store,
            waiting: BTreeMap::new(),
            tickets: BTreeMap::new(),
            last_ticket: 0,
            next_warning_ms: 0,
            deferred_scans: Vec::new(),
            deferred_queries: DeferredQueries::default(),
            expiry: ExpirySweep::new(now),
            declined: Vec::new(),
            object_sizes: BTreeMap::new(),
            reported_amounts: Default::default(),
            refused_ballots: BTreeMap::new(),
            maintenance: Maintenance::new(now),
            losses: Losses::default(),
            steps: Steps::default(),
        }
    }

    /// True if a write from `member` is queued on disk I/O. Member 0 matches any sender.
    pub fn has_queued_write_from(&self, member: MemberId) -> bool {
        let is_from = |task: &Task| matches!(task, Task::Apply(from, ..) if *from == member || member == MemberId(0));
        self.waiting.values().any(|(_, tasks)| tasks.iter().any(is_from))
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Queues `tasks` and blocks later tasks for the key behind them.
    pub fn hold(&mut self, key_id: (PartitionId, Bytes), ticket: u64, tasks: VecDeque<Task>) {
        let (_, queue) = self.waiting.entry(key_id).or_insert_with(|| (ticket, VecDeque::new()));
        queue.extend(tasks);
    }

    /// The key of the disk read with this ticket.
    pub fn key_of(&self, ticket: u64) -> Option<&Bytes> {
        self.tickets.get(&ticket).map(|(_, key)| key)
    }

    /// True if the key has queued tasks.
    pub fn is_held(&self, key_id: &(PartitionId, Bytes)) -> bool {
        self.waiting.contains_key(key_id)
    }

    /// True if any key has queued tasks.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// True if a key of this partition has queued tasks.
    pub fn has_waiting_in(&self, partition: PartitionId) -> bool {
        self.waiting.range((partition, Bytes::new())..).next().is_some_and(|(key_id, _)| key_id.0 == partition)
    }

    /// Dequeues the tasks that were waiting for a partition to load, preserving per-key order.
    pub fn release_loaded(&mut self, partition: PartitionId) -> Vec<Task> {
        let in_partition = self.waiting.range((partition, Bytes::new())..).take_while(|(key_id, _)| key_id.0 == partition);
        let waiting = in_partition.filter(|(_, (ticket, _))| *ticket == LOADING);
        let keys: Vec<_> = waiting.map(|(key_id, _)| key_id.clone()).collect();
        keys.iter().flat_map(|key_id| self.release(key_id, LOADING)).collect()
    }

    /// Dequeues a key's tasks, in order, if they are waiting on `ticket`.
    pub fn release(&mut self, key_id: &(PartitionId, Bytes), ticket: u64) -> VecDeque<Task> {
        match self.waiting.get(key_id) {
            Some((awaited, _)) if *awaited == ticket => self.waiting.remove(key_id).map(|(_, tasks)| tasks).unwrap_or_default(),
            _ => VecDeque::new(),
        }
    }

    /// The LSN that must be durable before a read of the record at `lsn` is answered.
    pub fn read_barrier(&self, lsn: Lsn) -> Lsn {
        mutant!(ReadEarly, return Lsn(0));
        self.store.ack_barrier(lsn)
    }

    /// Whether this peer's responses for a partition count as those of a complete replica, one that has lost no data.
    pub fn counts_as_complete(&self, partition: PartitionId) -> bool {
        mutant!(IncompleteCounts, return true);
        self.store.is_complete(partition)
    }

    /// Whether there is disk space to coordinate a change. A full disk still accepts deletes for a while, since they free space.
    #[inline]
    pub fn has_disk_space(&self, adds_data: bool) -> bool {
        if adds_data { !self.store.is_full() } else { self.store.accepts_deletes() }
    }

    /// The LSN that an ack waits for. A sender that asks for a sync will drop its copy, so it relies on all state behind the ack,
    /// including clocks merged by anti-entropy. The whole WAL must then be synced. A chunk is also synced, because a synced
    /// manifest will refer to it.
    fn ack_barrier(&mut self, apply: &Apply, position: Lsn) -> Lsn {
        let store = &mut self.store;
        let is_chunk = unless_mutant!(ChunkUnsynced, is_internal_key(&apply.key), false);
        if !apply.needs_sync && !is_chunk {
            return store.ack_barrier(position);
        }

        store.want_sync(store.appended());
        store.appended()
    }

    /// Succeeds if work on a key may run now. Starts loading the partition's index if necessary.
    #[inline(always)]
    pub fn check_ready(&mut self, partition: PartitionId, key: &Bytes) -> Result<(), Blocked> {
        let has_queue = self.has_waiting() && self.is_held(&(partition, key.clone()));
        if !has_queue && self.store.ensure_loaded(partition) { Ok(()) } else { Err(Blocked::NotReady) }
    }

    /// Queues a task behind the earlier ones for its key or, if there are none, until its partition's index is loaded.
    fn enqueue(&mut self, partition: PartitionId, task: Task) {
        self.hold((partition, task.key().clone()), LOADING, VecDeque::from([task]));
    }

    /// Queues a task until the record at `location` is in memory. Returns the disk read that loads it.
    fn wait_for_record(&mut self, partition: PartitionId, task: Task, location: Location) -> DiskJob {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let key = task.key().clone();

        self.tickets.insert(ticket, (partition, key.clone()));
        self.waiting.insert((partition, key), (ticket, VecDeque::from([task])));
        DiskJob::Read(self.store.read_job(ticket, location))
    }

    /// Dequeues the tasks that were waiting for a disk read, and returns them with their key.
    pub fn release_read(&mut self, ticket: u64) -> Option<((PartitionId, Bytes), VecDeque<Task>)> {
        let key_id = self.tickets.remove(&ticket)?;
        let (_, tasks) = self.waiting.remove(&key_id)?;
        Some((key_id, tasks))
    }

    pub fn take_deferred_scans(&mut self) -> Vec<(MemberId, FolderAsk)> {
        std::mem::take(&mut self.deferred_scans)
    }

    pub fn losses(&self) -> &Losses {
        &self.losses
    }

    /// Records the dots that an unrepairable record may have held.
    pub fn record_loss(&mut self, key_id: &(PartitionId, Bytes), dots: &DotSet) {
        self.losses.add_record(key_id, dots, self.store.actor());
    }

    /// Drops the local copy of a partition. Returns the LSN that must be durable for that to take effect.
    pub fn drop_partition(&mut self, partition: PartitionId) -> Lsn {
        self.losses.add_partition(partition, self.store.clock(partition), self.store.actor());
        self.store.reset_partition(partition)
    }

    /// Responds to a coordinator, possibly this peer, once the WAL is durable up to `after`.
    pub fn respond(&self, cx: &mut Cx<'_>, to: MemberId, message: PeerMessage, after: Lsn) {
        if to == cx.cluster.me() {
            self.send_loopback(cx, message, after);
        } else {
            cx.outbox.push(Effect::send(to, message, after));
        }
    }

    /// Queues a loopback message for delivery once the WAL is durable up to `after`.
    pub fn send_loopback(&self, cx: &mut Cx<'_>, message: PeerMessage, after: Lsn) {
        cx.outgoing.send_loopback(message, after, self.store.durable());
    }

    /// Queues a task that cannot run now. If waiting would not help, returns the reason to reject it with.
    #[cold]
    pub fn defer(&mut self, cx: &mut Cx<'_>, partition: PartitionId, task: Task, blocked: Blocked) -> Result<(), Refusal> {
        match blocked {
            Blocked::NotReady => self.enqueue(partition, task),
            Blocked::Unfinished(replacement) => self.wait_for_step(cx.now, partition, task, replacement),
            Blocked::Store(StoreError::Cold(location)) => {
                let read = self.wait_for_record(partition, task, location);
                cx.outbox.push(Effect::Disk(read));
            }
            Blocked::Store(StoreError::Unreadable(reason)) => return Err(Refusal::Unreadable(reason)),
            Blocked::Store(StoreError::HintsFull) => {
                return Err(Refusal::HintsFull { name: cx.cluster.config().name.clone() });
            }
        }
        Ok(())
    }
}
