//! The replica role: applies writes and serves reads. Tasks for the same key run in order, even when one waits for the disk.

use super::handoff::Capacity;
use super::{Now, Output, Peer};
use crate::anti_entropy::Taking;
use crate::broken::{Rule, is_broken};
use crate::coordinator::Own;
use crate::limits::{CLOCK_AHEAD_MS_MAX, KEY_BYTES_MAX};
use crate::message::{
    Agreed, Apply, Fetch, FetchMode, Fetched, Holding, Message, Naming, OperationId, Position, ScanAsk, ScanItem, ScanPage, Scope,
    Uncovered,
};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{DiskJob, Held, Listed, Store, StoreError, Taken, Unread, Whereabouts};
use crate::vclock::{Dots, Entry, Kind, Path, Plain, Seen, Version, pack, pack_bare, unpack};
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

/// A skewed clock affects every write, so the warning about it is rate-limited.
const CLOCK_WARNING_INTERVAL_MS: u64 = 60_000;

/// The ticket of tasks waiting for their partition's index to load.
const LOADING: u64 = u64::MAX;

/// A unit of work on one key.
#[derive(Debug)]
pub(super) enum Task {
    Apply(MemberId, Apply),
    Fetch(MemberId, Fetch),
    View(Bytes, OperationId),
    /// Deliver a hint under this operation id.
    Pay(Bytes, OperationId),
    /// Drop the versions that expired by this time (Unix milliseconds).
    Expire(Bytes, u64),
    /// Apply a pulled entry or context.
    Take(OperationId, Taking),
    /// Read an entry for a pull: the key, the response id and the slot in the response.
    Serve(Bytes, u64, u16),
}

impl Task {
    fn key(&self) -> &Bytes {
        match self {
            Task::Apply(_, Apply { key, .. }) | Task::Fetch(_, Fetch { key, .. }) => key,
            Task::View(key, _) | Task::Pay(key, _) | Task::Expire(key, _) | Task::Serve(key, ..) => key,
            Task::Take(_, taking) => taking.key(),
        }
    }
}

impl Replica {
    pub(super) fn new(store: Store) -> Replica {
        Replica { store, waiting: BTreeMap::new(), tickets: BTreeMap::new(), last_ticket: 0, next_warning_ms: 0 }
    }

    /// True if a write from `member` is queued on disk I/O. Member 0 matches any sender.
    pub(super) fn waits_with_words_of(&self, member: MemberId) -> bool {
        let is_of = |task: &Task| matches!(task, Task::Apply(from, _) if *from == member || member == MemberId(0));
        self.waiting.values().any(|(_, tasks)| tasks.iter().any(is_of))
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Queues `tasks` and blocks later tasks for the key behind them.
    pub(super) fn hold(&mut self, place: (PartitionId, Bytes), ticket: u64, tasks: VecDeque<Task>) {
        self.waiting.entry(place).or_insert_with(|| (ticket, VecDeque::new())).1.extend(tasks);
    }

    /// The key of the disk read with this ticket.
    pub(super) fn key_of(&self, ticket: u64) -> Option<&Bytes> {
        self.tickets.get(&ticket).map(|(_, key)| key)
    }

    /// True if the key has queued tasks.
    pub(super) fn is_held(&self, place: &(PartitionId, Bytes)) -> bool {
        self.waiting.contains_key(place)
    }

    /// True if any key has queued tasks.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Dequeues the tasks that were waiting for a partition to load, preserving per-key order.
    pub(super) fn release_loaded(&mut self, partition: PartitionId) -> Vec<Task> {
        let of_partition = self.waiting.range((partition, Bytes::new())..).take_while(|(place, _)| place.0 == partition);
        let waiting = of_partition.filter(|(_, (ticket, _))| *ticket == LOADING);
        let places: Vec<_> = waiting.map(|(place, _)| place.clone()).collect();
        places.iter().flat_map(|place| self.release(place, LOADING)).collect()
    }

    /// Dequeues a key's tasks, in order, if they are waiting on `ticket`.
    pub(super) fn release(&mut self, place: &(PartitionId, Bytes), ticket: u64) -> VecDeque<Task> {
        match self.waiting.get(place) {
            Some((of, _)) if *of == ticket => self.waiting.remove(place).map(|(_, tasks)| tasks).unwrap_or_default(),
            _ => VecDeque::new(),
        }
    }
}

impl Peer {
    pub(super) fn on_apply(&mut self, now: Now, from: MemberId, apply: Apply, outbox: &mut Vec<Output>) {
        let capacity = self.capacity_for(&apply.key, &apply.owed).and_then(|(partition, _)| match from == self.me {
            true => Ok(partition),
            false => self.room_for(partition, &apply.key, &apply.entry).map(|()| partition),
        });
        match capacity {
            Ok(partition) => self.run_in_order(now, partition, Task::Apply(from, apply), outbox),
            Err(reason) => {
                self.refuse_write(from, apply.operation, reason);
            }
        }
    }

    /// Applies a batch of replicated writes in order. `found` holds the prefetched lookups, if any.
    pub(super) fn apply_all(
        &mut self,
        now: Now,
        from: MemberId,
        (all, found): (&[Apply], &[Whereabouts]),
        outbox: &mut Vec<Output>,
    ) {
        let mut found = found.iter().copied();
        for apply in all {
            if !self.apply_at_once(now, from, apply, found.next().unwrap_or_default()) {
                self.on_apply(now, from, apply.clone(), outbox);
            }
        }
    }

    /// Fast path for a replicated write: a plain value that supersedes everything stored for the key. Returns false, with no
    /// effect, if the write needs the general path. `found` is the prefetched lookup, if any.
    pub(super) fn apply_at_once(&mut self, now: Now, from: MemberId, apply: &Apply, found: Whereabouts) -> bool {
        let partition = found.partition.unwrap_or_else(|| self.partition_of(&apply.key));
        let is_usual = from != self.me && apply.owed.is_empty() && !apply.relief && (1..=KEY_BYTES_MAX).contains(&apply.key.len());
        if !is_usual || !self.is_at_ease() || !self.is_owner(partition) || !self.replica.store.ensure_loaded(partition) {
            return false;
        }
        let Some(taken) = self.replica.store.take_plain(partition, (&apply.key, found), &apply.entry, None) else { return false };
        self.tell_taken(now, from, (apply, &taken), self.counts_for(partition));
        true
    }

    /// True if no key is waiting for the disk, and neither disk space nor memory is low.
    pub(super) fn is_at_ease(&self) -> bool {
        let store = &self.replica.store;
        !self.replica.has_waiting() && !store.is_full() && !store.is_short_of_memory() && !store.is_out_of_memory()
    }

    /// Rejects an entry from another peer if the disk is full, or if the key is new and memory is exhausted. Deletes free space, so
    /// they are accepted as long as they can be logged.
    pub(super) fn room_for(&self, partition: PartitionId, key: &Bytes, packed: &Bytes) -> Result<(), String> {
        let store = self.replica.store();
        let brings_something = || unpack(packed).is_ok_and(|entry| !entry.versions().is_empty());
        if store.has_no_room() || (store.is_full() && brings_something()) {
            return Err(format!("the disk of {} is full", self.config.name));
        }
        if store.is_out_of_memory() && !store.knows(partition, key) && brings_something() {
            return Err(format!("{} has no memory left for new keys", self.config.name));
        }
        Ok(())
    }

    pub(super) fn on_fetch(&mut self, now: Now, from: MemberId, fetch: Fetch, outbox: &mut Vec<Output>) {
        // A peer that cannot serve the key sends no response, and the coordinator queries another.
        if let Ok(partition) = self.partition_to_serve(&fetch.key) {
            self.run_in_order(now, partition, Task::Fetch(from, fetch), outbox);
        }
    }

    /// True if this peer owns the key and can read it immediately, with no queued task or pending loopback write.
    fn is_at_hand(&mut self, partition: PartitionId, key: &Bytes) -> bool {
        let is_held = self.replica.has_waiting() && self.replica.is_held(&(partition, key.clone()));
        !is_held
            && self.is_owner(partition)
            && !self.words.has_write_of(partition, key)
            && self.replica.store.ensure_loaded(partition)
    }

    /// Reads a key locally, if it holds a plain value that is available immediately. `found` is the prefetched lookup.
    pub(super) fn plain_at_hand(&mut self, partition: PartitionId, key: &Bytes, found: Whereabouts) -> Option<(Plain, Bytes)> {
        if !self.is_at_hand(partition, key) {
            return None;
        }
        let (plain, value, position) = self.replica.store.read_plain(partition, key, found)?;
        (self.told_after(position) <= self.released()).then_some((plain, value))
    }

    /// Reads an owned key locally, if its entry is available immediately.
    pub(super) fn at_hand(&mut self, partition: PartitionId, key: &Bytes) -> Option<Own> {
        if !self.is_at_hand(partition, key) {
            return None;
        }
        let (mut entry, position, hash) = self.replica.store.read_with_hash(partition, key).ok()?;
        if self.told_after(position) > self.released() {
            return None;
        }
        entry.fill(self.replica.store.clock(partition));
        Some(Own { entry, hash, complete: self.counts_for(partition) })
    }

    /// The LSN that must be durable before a read of the record at `position` is answered.
    pub(super) fn told_after(&self, position: Position) -> Position {
        if is_broken(Rule::ReadEarly) { Position(0) } else { self.replica.store.promise(position) }
    }

    /// Reads the local state of the key for a write that this peer coordinates, and passes it to [`Peer::on_view`].
    pub(super) fn view_for(&mut self, now: Now, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(drafting) = self.drafting(id) else { return };
        let (partition, key) = (drafting.partition, drafting.key.clone());
        self.run_in_order(now, partition, Task::View(key, id), outbox);
    }

    /// Responds with a page of this replica's keys in the requested partitions.
    pub(super) fn on_scan_ask(&mut self, from: MemberId, ask: &ScanAsk, outbox: &mut Vec<Output>) {
        if !self.can_scan(from, ask) {
            return;
        }
        let store = self.replica.store();
        let (items, more) = store.scan_page(ask, self.now.wall_ms);
        let item = |Listed { key, hash, hidden_ms }: Listed| ScanItem { key: key.into(), hash, hidden_ms };
        let items = items.into_iter().map(item).collect();
        let incomplete: Vec<u16> =
            ask.partitions.iter().copied().filter(|partition| !self.counts_for(PartitionId(*partition))).collect();
        let page = ScanPage { operation: ask.operation, items, more, complete: incomplete.is_empty(), incomplete };
        let after = store.promise(store.appended());
        self.respond(from, Message::ScanPage(page), after, outbox);
    }

    /// Drops the key's versions that expired by `by_ms`.
    pub(super) fn expire(&mut self, now: Now, place: (PartitionId, Bytes), by_ms: u64, outbox: &mut Vec<Output>) {
        self.run_in_order(now, place.0, Task::Expire(place.1, by_ms), outbox);
    }

    /// Resumes a key's tasks after a disk read.
    pub(super) fn on_record(&mut self, now: Now, ticket: u64, record: Result<(), Unread>, outbox: &mut Vec<Output>) {
        let Some(place) = self.replica.tickets.remove(&ticket) else { return };
        let Some((_, tasks)) = self.replica.waiting.remove(&place) else { return };
        let (partition, key) = place;
        match record {
            Ok(()) => tasks.into_iter().for_each(|task| self.run_in_order(now, partition, task, outbox)),
            Err(unread) if unread.is_damaged => self.heal(now, (partition, key), tasks, &unread.reason, outbox),
            Err(unread) => tasks.into_iter().for_each(|task| self.refuse(now, task, &unread.reason, outbox)),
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
            Task::Pay(_, id) => self.try_pay(now, *id, outbox),
            Task::Expire(key, by_ms) => self.replica.store.expire(partition, key, *by_ms),
            Task::Take(pull, taking) => self.try_take(now, partition, *pull, taking),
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
            Err(StoreError::Unreadable(reason)) => self.refuse(now, task, &reason, outbox),
            Err(StoreError::HintsFull) => {
                let name = &self.config.name;
                let reason = format!("hint storage on {name} is full; rejecting new hints");
                self.refuse(now, task, &reason, outbox);
            }
        }
    }

    fn try_apply(&mut self, now: Now, partition: PartitionId, from: MemberId, apply: &Apply) -> Result<(), StoreError> {
        // For a non-owner, `on_apply` has already validated the hint targets.
        let capacity = if self.is_owner(partition) { Capacity::Owner } else { Capacity::StandIn };
        let retry = match from == self.me && capacity == Capacity::Owner {
            true => self.operations.get(&apply.operation).and_then(|operation| operation.retry.clone()),
            false => None,
        };
        let store = &mut self.replica.store;
        let taken = match capacity {
            Capacity::Owner => store.take(partition, &apply.key, &apply.entry, retry.as_deref())?,
            Capacity::StandIn => store.take_hint(partition, &apply.key, &apply.entry, &apply.owed, now.wall_ms)?,
        };
        if retry.is_some()
            && let Some(operation) = self.operations.get_mut(&apply.operation)
        {
            // The dedup entry is logged, so a retransmission need not log it again.
            operation.retry = None;
        }
        self.tell_taken(now, from, (apply, &taken), capacity == Capacity::Owner && self.counts_for(partition));
        Ok(())
    }

    /// Advances the hybrid clock and acknowledges an applied entry. `complete` means that this peer is an owner that has lost no
    /// data.
    fn tell_taken(&mut self, now: Now, from: MemberId, (apply, taken): (&Apply, &Taken), complete: bool) {
        if !self.clock.follow(taken.newest, now.wall_ms, CLOCK_AHEAD_MS_MAX) && now.monotonic_ms >= self.replica.next_warning_ms {
            self.replica.next_warning_ms = now.monotonic_ms + CLOCK_WARNING_INTERVAL_MS;
            tracing::warn!(from = ?from, ahead_ms = taken.newest.wall_ms() - now.wall_ms, "a write has a timestamp in the future; check the clocks");
        }
        if apply.operation != OperationId(0) {
            let after = self.promise_of(apply, taken);
            self.acknowledge(from, apply.operation, (uncovered(apply, taken), complete), (after, apply.relief));
        }
    }

    /// The LSN that an ack waits for. With `relief` the sender will drop its copy, so it relies on all state behind the ack,
    /// including clocks merged by anti-entropy. The whole WAL must then be synced.
    fn promise_of(&mut self, apply: &Apply, taken: &Taken) -> Position {
        let store = &mut self.replica.store;
        if !apply.relief {
            return store.promise(taken.position);
        }
        store.want_sync(store.appended());
        store.appended()
    }

    fn try_fetch(
        &mut self,
        partition: PartitionId,
        from: MemberId,
        fetch: &Fetch,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let is_owner = self.is_owner(partition);
        let complete = is_owner && self.counts_for(partition);
        if is_owner && let Some(position) = self.replica.store.agrees(partition, &fetch.key, fetch.hash) {
            let agreed = Agreed { operation: fetch.operation, complete };
            self.respond(from, Message::Agreed(agreed), self.told_after(position), outbox);
            return Ok(());
        }
        let (mut entry, position) = match fetch.mode {
            // A fallback node serves its hint with the explicit context only, because it keeps no trace of delivered hints.
            _ if !is_owner => self.replica.store.read_hint(partition, &fetch.key)?.unwrap_or_default(),
            FetchMode::Full | FetchMode::Explain => self.replica.store.read(partition, &fetch.key)?,
            FetchMode::Dots => self.replica.store.read_dots(partition, &fetch.key)?,
        };
        let holding = (fetch.mode == FetchMode::Explain).then(|| {
            let owed = if is_owner { Vec::new() } else { self.replica.store.hint_owed(partition, &fetch.key) };
            Box::new(Holding { context_intervals: entry.context().interval_count() as u32, owed })
        });
        if is_owner {
            entry.fill(self.replica.store.clock(partition));
        }
        let after = self.told_after(position);
        let entry = match fetch.mode {
            FetchMode::Full | FetchMode::Explain => pack(&entry),
            FetchMode::Dots => pack_bare(&entry),
        };
        let fetched = Fetched { operation: fetch.operation, entry, mode: fetch.mode, complete, holding };
        self.respond(from, Message::Fetched(fetched), after, outbox);
        Ok(())
    }

    fn try_view(
        &mut self,
        now: Now,
        partition: PartitionId,
        key: &Bytes,
        id: OperationId,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let entry = match (self.is_owner(partition), self.drafting_needs_values(id)) {
            (true, true) => self.replica.store.read(partition, key)?.0,
            (true, false) => self.replica.store.read_dots(partition, key)?.0,
            // A fallback node has only its hint for the key.
            (false, _) => self.replica.store.read_hint(partition, key)?.map(|held| held.0).unwrap_or_default(),
        };
        self.on_view(now, id, Ok(entry), outbox);
        Ok(())
    }

    pub(super) fn refuse(&mut self, now: Now, task: Task, reason: &str, outbox: &mut Vec<Output>) {
        match task {
            Task::Apply(from, apply) => {
                self.refuse_write(from, apply.operation, reason.to_string());
            }
            Task::Fetch(from, fetch) => {
                // Empty bytes mean that the key exists but is unreadable.
                let fetched =
                    Fetched { operation: fetch.operation, entry: Bytes::new(), mode: fetch.mode, complete: false, holding: None };
                self.respond(from, Message::Fetched(fetched), Default::default(), outbox);
            }
            Task::View(_, id) => self.on_view(now, id, Err(reason.to_string()), outbox),
            Task::Pay(_, id) => self.on_hint_unreadable(now, id, reason),
            // The expired version stays hidden, and a later sweep retries.
            Task::Expire(..) => {}
            Task::Take(pull, _) => self.refuse_take(pull, reason.to_string()),
            Task::Serve(_, answer, place) => self.refuse_serve(answer, place, outbox),
        }
    }

    /// Whether this peer's responses for a partition count as those of a complete replica, one that has lost no data.
    pub(super) fn counts_for(&self, partition: PartitionId) -> bool {
        self.replica.store.is_complete(partition) || is_broken(Rule::IncompleteCounts)
    }

    /// The key's partition, or an error if the key is invalid or this peer does not own it.
    pub(super) fn serves(&self, key: &[u8]) -> Result<PartitionId, String> {
        let partition = self.partition_to_serve(key)?;
        if self.owners_of(partition).contains(&self.me) {
            Ok(partition)
        } else {
            Err(format!("{} does not own partition {}", self.config.name, partition.0))
        }
    }

    /// The key's partition, owned or not. Fails if the key is invalid or the cluster is not formed.
    fn partition_to_serve(&self, key: &[u8]) -> Result<PartitionId, String> {
        let Some(placement) = &self.placement else {
            return Err(format!("{} belongs to no cluster yet", self.config.name));
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(format!("a key must be 1 to {KEY_BYTES_MAX} bytes, got {}", key.len()));
        }
        Ok(placement.partition(key))
    }
}

/// The live dots that a write without a context should have superseded here but did not. They are reported to the coordinator.
fn uncovered(apply: &Apply, taken: &Taken) -> Dots {
    // The key is empty or holds only this write.
    let Held::Entry(entry) = &taken.held else { return Dots::new() };
    match &apply.naming {
        Naming::Nothing => Dots::new(),
        Naming::Rest => unpack(&apply.entry).map_or_else(|_| Dots::new(), |written| name_in(&Uncovered::by_whole(&written), entry)),
        Naming::Of(naming) => name_in(naming, entry),
    }
}

fn name_in(naming: &Uncovered, entry: &Entry) -> Dots {
    let live: Seen = entry.dots().collect();
    if !naming.dots.iter().all(|dot| live.contains(*dot)) {
        return Dots::new();
    }
    let written: Seen = naming.dots.iter().copied().collect();
    let is_before = |version: &Version| match naming.dots.first() {
        Some(first) => (version.time, version.dot) < (naming.before, *first),
        None => version.time < naming.before,
    };
    let named = entry
        .versions()
        .iter()
        .filter(|version| !written.contains(version.dot) && replaces(&naming.scope, &version.path, version.kind))
        .filter(|version| is_before(version));
    named.map(|version| version.dot).collect()
}

/// True if a write of this scope replaces a version of this path and kind.
fn replaces(scope: &Scope, path: &Path, kind: Kind) -> bool {
    let holds = |paths: &[Path], path: &Path| paths.binary_search(path).is_ok();
    let lies_above_one_of = |paths: &[Path]| {
        let at = paths.partition_point(|other| other < path);
        paths.get(at).is_some_and(|other| path.contains(other))
    };
    // A coordinator that sets a path inside an array has not seen that array, which must survive as a sibling.
    (if kind == Kind::Array { holds(&scope.set, path) } else { lies_above_one_of(&scope.set) })
        || holds(&scope.removed, path)
        || path.ancestors().any(|above| holds(&scope.set, &above) || holds(&scope.removed, &above))
        || (kind != Kind::EmptyMap && lies_above_one_of(&scope.objects))
}
