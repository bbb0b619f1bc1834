//! The replica role: applies writes and serves reads. Tasks for the same key run in order, even when one waits for the disk.

mod apply;
pub(super) mod expiry;
mod fetch;
#[cfg(test)]
mod tests;

use super::{Now, Output, Peer};
use crate::anti_entropy::Taking;
use crate::broken::{Rule, is_broken};
use crate::message::{Apply, Fetch, Fetched, Message, OperationId, Position};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{DiskJob, Store, StoreError, Unread};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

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
}

/// The ticket of tasks waiting for their partition's index to load.
const LOADING: u64 = u64::MAX;

/// A unit of work on one key.
#[derive(Debug)]
pub(super) enum Task {
    Apply(MemberId, Apply),
    Fetch(MemberId, Fetch),
    View(Bytes, OperationId),
    /// Deliver a hint under this operation id.
    DeliverHint(Bytes, OperationId),
    /// Drop the versions that expired by this time (Unix milliseconds).
    Expire(Bytes, u64),
    /// Apply a pulled entry or context.
    ApplyPulled(OperationId, Taking),
    /// Read an entry for a pull: the key, the response id and the slot in the response.
    Serve(Bytes, u64, u16),
}

impl Task {
    fn key(&self) -> &Bytes {
        match self {
            Task::Apply(_, Apply { key, .. }) | Task::Fetch(_, Fetch { key, .. }) => key,
            Task::View(key, _) | Task::DeliverHint(key, _) | Task::Expire(key, _) | Task::Serve(key, ..) => key,
            Task::ApplyPulled(_, taking) => taking.key(),
        }
    }
}

impl Replica {
    pub fn new(store: Store) -> Replica {
        Replica { store, waiting: BTreeMap::new(), tickets: BTreeMap::new(), last_ticket: 0, next_warning_ms: 0 }
    }

    /// True if a write from `member` is queued on disk I/O. Member 0 matches any sender.
    pub fn has_queued_write_from(&self, member: MemberId) -> bool {
        let is_of = |task: &Task| matches!(task, Task::Apply(from, _) if *from == member || member == MemberId(0));
        self.waiting.values().any(|(_, tasks)| tasks.iter().any(is_of))
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Queues `tasks` and blocks later tasks for the key behind them.
    pub fn hold(&mut self, place: (PartitionId, Bytes), ticket: u64, tasks: VecDeque<Task>) {
        self.waiting.entry(place).or_insert_with(|| (ticket, VecDeque::new())).1.extend(tasks);
    }

    /// The key of the disk read with this ticket.
    pub fn key_of(&self, ticket: u64) -> Option<&Bytes> {
        self.tickets.get(&ticket).map(|(_, key)| key)
    }

    /// True if the key has queued tasks.
    pub fn is_held(&self, place: &(PartitionId, Bytes)) -> bool {
        self.waiting.contains_key(place)
    }

    /// True if any key has queued tasks.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Dequeues the tasks that were waiting for a partition to load, preserving per-key order.
    pub fn release_loaded(&mut self, partition: PartitionId) -> Vec<Task> {
        let of_partition = self.waiting.range((partition, Bytes::new())..).take_while(|(place, _)| place.0 == partition);
        let waiting = of_partition.filter(|(_, (ticket, _))| *ticket == LOADING);
        let places: Vec<_> = waiting.map(|(place, _)| place.clone()).collect();
        places.iter().flat_map(|place| self.release(place, LOADING)).collect()
    }

    /// Dequeues a key's tasks, in order, if they are waiting on `ticket`.
    pub fn release(&mut self, place: &(PartitionId, Bytes), ticket: u64) -> VecDeque<Task> {
        match self.waiting.get(place) {
            Some((of, _)) if *of == ticket => self.waiting.remove(place).map(|(_, tasks)| tasks).unwrap_or_default(),
            _ => VecDeque::new(),
        }
    }
}

impl Peer {
    /// True if no key is waiting for the disk, and neither disk space nor memory is low.
    pub(super) fn has_no_backpressure(&self) -> bool {
        let store = &self.replica.store;
        !self.replica.has_waiting() && !store.is_full() && !store.is_short_of_memory() && !store.is_out_of_memory()
    }

    /// The LSN that must be durable before a read of the record at `position` is answered.
    pub(super) fn read_barrier(&self, position: Position) -> Position {
        if is_broken(Rule::ReadEarly) {
            return Position(0);
        }
        self.replica.store.promise(position)
    }

    /// Resumes a key's tasks after a disk read.
    pub(super) fn on_record(&mut self, now: Now, ticket: u64, record: Result<(), Unread>, outbox: &mut Vec<Output>) {
        let Some(place) = self.replica.tickets.remove(&ticket) else { return };
        let Some((_, tasks)) = self.replica.waiting.remove(&place) else { return };
        let (partition, key) = place;
        match record {
            Ok(()) => tasks.into_iter().for_each(|task| self.run_in_order(now, partition, task, outbox)),
            Err(unread) if unread.is_damaged => self.repair_record(now, (partition, key), tasks, &unread.reason, outbox),
            Err(unread) => tasks.into_iter().for_each(|task| self.reject_task(now, task, &unread.reason, outbox)),
        }
    }

    pub(super) fn run_in_order(&mut self, now: Now, partition: PartitionId, task: Task, outbox: &mut Vec<Output>) {
        if !self.replica.waiting.is_empty()
            && let Some((_, tasks)) = self.replica.waiting.get_mut(&(partition, task.key().clone()))
        {
            tasks.push_back(task);
            return;
        }
        if !self.replica.store.ensure_loaded(partition) {
            return self.replica.hold((partition, task.key().clone()), LOADING, VecDeque::from([task]));
        }
        let done = match &task {
            Task::Apply(from, apply) => self.try_apply(now, partition, *from, apply),
            Task::Fetch(from, fetch) => self.try_fetch(partition, *from, fetch, outbox),
            Task::View(key, id) => self.try_view(now, partition, key, *id, outbox),
            Task::DeliverHint(_, id) => self.try_deliver_hint(now, *id, outbox),
            Task::Expire(key, by_ms) => self.replica.store.expire(partition, key, *by_ms),
            Task::ApplyPulled(pull, taking) => self.try_apply_pulled(now, partition, *pull, taking),
            Task::Serve(key, answer, place) => self.try_serve(partition, key, *answer, *place, outbox),
        };
        match done {
            Ok(()) => {}
            Err(StoreError::Cold(location)) => {
                self.replica.last_ticket += 1;
                let (ticket, key) = (self.replica.last_ticket, task.key().clone());
                self.replica.tickets.insert(ticket, (partition, key.clone()));
                self.replica.waiting.insert((partition, key), (ticket, VecDeque::from([task])));
                let job = DiskJob::Read(self.replica.store.read_job(ticket, location));
                outbox.push(Output::Disk(job));
            }
            Err(StoreError::Unreadable(reason)) => self.reject_task(now, task, &reason, outbox),
            Err(StoreError::HintsFull) => {
                let name = &self.cluster.config().name;
                let reason = format!("hint storage on {name} is full; rejecting new hints");
                self.reject_task(now, task, &reason, outbox);
            }
        }
    }

    pub(super) fn reject_task(&mut self, now: Now, task: Task, reason: &str, outbox: &mut Vec<Output>) {
        match task {
            Task::Apply(from, apply) => {
                self.reject_write(from, apply.operation, reason.to_string());
            }
            Task::Fetch(from, fetch) => {
                // Empty bytes mean that the key exists but is unreadable.
                let fetched =
                    Fetched { operation: fetch.operation, entry: Bytes::new(), mode: fetch.mode, complete: false, holding: None };
                self.respond(from, Message::Fetched(fetched), Default::default(), outbox);
            }
            Task::View(_, id) => self.on_view(now, id, Err(reason.to_string()), outbox),
            Task::DeliverHint(_, id) => self.on_hint_unreadable(now, id, reason),
            // The expired version stays hidden, and a later sweep retries.
            Task::Expire(..) => {}
            Task::ApplyPulled(pull, _) => self.reject_pulled(pull, reason.to_string()),
            Task::Serve(_, answer, place) => self.reject_serve(answer, place, outbox),
        }
    }

    /// Whether this peer's responses for a partition count as those of a complete replica, one that has lost no data.
    pub(super) fn counts_as_complete(&self, partition: PartitionId) -> bool {
        if is_broken(Rule::IncompleteCounts) {
            return true;
        }
        self.replica.store.is_complete(partition)
    }
}
