//! Runs the waiting requests on a clone of a sequencer's copy. Nothing of the result is visible before it has been committed.

mod conclude;

use super::env::Env;
use super::holds::{self, RETURNED_BYTES_MAX};
use super::memory::eviction::EvictionResult;
use super::memory::reply_room::NoRoom;
use super::memory::room::{Excess, Room};
use super::new_entries::NewEntries;
use super::program::Runner;
use super::queue::Queue;
use super::request::{Program, Reply, Request};
use super::tracking::{TrackedRequest, Tracking};
use super::view::View;
use super::waiters::WaiterId;
use crate::abandonment::SharedRequester;
use crate::broken::mutant;
use crate::limits::SERIAL_REPLY_BYTES_MAX;
use crate::message::Failure;
use crate::message::channel::{ChannelCall, Published};
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::execution::scratch::{STRING_BYTES_MIN, Scratch};
use crate::ops::redis::execution::wait::Wait;
use crate::ops::redis::execution::workspace::{Lookups, Savepoint, Workspace};
use crate::ops::redis::monitor::ScriptCalls;
use crate::ops::redis::response::CommandResult;
use crate::ops::redis::script::{Detached, Fetched};
use crate::serial::{Dataset, Effect, Head, HoldId, Record};
use crate::vclock::CheckedTime;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// A batch takes no further request after this much processor time, since the other peers wait for its lock.
const TIME_MAX: Duration = Duration::from_millis(20);
/// A batch may be full long before the end of its queue, so it reserves room for only this many results.
const RESERVED_RESULTS_MAX: usize = 1_024;

/// The work that a batch may do.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    Requests,
    /// Besides running requests, the batch deletes expired keys, ends holds and evicts.
    WithUpkeep,
    /// A request that would write gets this error, and blocked commands keep waiting.
    ReadsOnly(&'a Failure),
}

pub(super) struct Batch {
    /// The head of the copy on which it has run.
    pub base: Head,
    pub record: Record,
    /// The state after the record.
    pub dataset: Dataset,
    pub results: Results,
}

#[derive(Default)]
pub(super) struct Results {
    /// For the first requests of the queue.
    pub queued: Vec<RequestResult>,
    /// For the blocked commands that have ended.
    pub served: BTreeMap<WaiterId, RequestResult>,
    /// The tracked ones among those, if they have been answered from an earlier state.
    pub outdated: Vec<TrackedRequest>,
    /// The blocked commands that could have ended, but whose replies have no memory yet.
    pub postponed: BTreeMap<WaiterId, NoRoom>,
    /// The changed keys whose waiters have not all had their turn.
    pub unserved_keys: BTreeSet<Bytes>,
    /// The clients of the requests that have effects.
    pub writers: Vec<SharedRequester>,
    pub returned_pops: u64,
    pub expired_keys: u64,
    /// The batch's position, if the next request of the queue has more jobs to return before it can be refused.
    pub deferred_refusal: Option<u64>,
    pub has_upkeep_left: bool,
    /// True if the size of its effects has ended the batch before its time was up.
    pub has_filled_early: bool,
    pub eviction: EvictionResult,
}

/// The result of one request.
pub(super) struct RequestResult {
    pub reply: Reply,
    /// The connection publishes them, so that they keep their place among its others.
    pub messages: Vec<Published>,
    /// If set, the command blocks instead of replying.
    pub wait: Option<Wait>,
    pub hold: Option<HoldId>,
    pub has_effects: bool,
    pub lookups: Lookups,
    /// Set if its connection has CLIENT TRACKING on.
    pub tracked: Option<Box<TrackedRequest>>,
    pub script_calls: ScriptCalls,
    refusal: Option<Box<Refusal>>,
}

/// The details of a request whose data has no memory.
struct Refusal {
    excess: Excess,
    /// The pops whose jobs the request would have recorded.
    unrecorded: Vec<HoldId>,
}

impl RequestResult {
    /// True if the request has effects that stay even if its client gets no reply, unlike a held pop.
    pub fn is_irrevocable(&self) -> bool {
        self.has_effects && self.hold.is_none()
    }
}

struct Builder<'s, 'a, B> {
    view: View<'s, 'a, B>,
    scope: Scope<'s>,
    workspace: Rc<RefCell<Workspace>>,
    results: Results,
    room: Room,
    next_hold: HoldId,
    /// The number of effects that `unserved_keys` reflects.
    observed_effects: usize,
    /// The numbers of receivers that PUBLISH has needed.
    fetched: Fetched,
    /// The database of the previous request, which has a copy of `fetched`.
    last_db: Option<Rc<Database<Detached>>>,
    new_entries: NewEntries,
    reply_bytes: usize,
    /// This thread's processor time at which the batch is full.
    deadline: Duration,
}

/// Runs the blocked commands that can proceed, and the ready requests until the batch is full.
pub(super) async fn run(view: View<'_, '_, impl RedisBackend>, queue: &Queue, time: CheckedTime, scope: Scope<'_>) -> Batch {
    let mut builder = Builder::new(view, time, scope);
    builder.results.queued.reserve(queue.ready().len().min(RESERVED_RESULTS_MAX));
    builder.results.unserved_keys = view.waiters.changed_keys().clone();
    if let Scope::WithUpkeep = scope {
        builder.run_upkeep(queue);
    }

    builder.serve_satisfied_reads(time).await;
    builder.serve_waiters().await;
    let awaits_eviction = builder.results.eviction.awaited_total.is_some();
    for request in queue.ready().iter().take_while(|request| !awaits_eviction && !request.is_paused()) {
        let Some(outcome) = builder.run_queued(request).await else { break };
        builder.results.queued.push(outcome);
        builder.serve_waiters().await;
        if builder.is_full() {
            builder.results.has_filled_early = builder.fills_entry() && !builder.is_late();
            break;
        }
    }

    builder.record_use();
    if let Scope::WithUpkeep = scope
        && !awaits_eviction
    {
        view.evictor.evict(view.env, &mut builder.workspace.borrow_mut(), &mut builder.results.eviction);
    }

    builder.make_record_unique();
    builder.results.expired_keys = builder.workspace.borrow().expired_keys();
    let (record, dataset) = builder.workspace.borrow_mut().finish();
    Batch { base: view.copy.head(), record, dataset, results: builder.results }
}

/// Runs keyed reads on the copy, outside a round.
pub(super) struct Reader<'s, 'a, B>(Builder<'s, 'a, B>);

impl<'s, 'a, B: RedisBackend> Reader<'s, 'a, B> {
    pub fn new(view: View<'s, 'a, B>, time: CheckedTime) -> Self {
        Reader(Builder::new(view, time, Scope::Requests))
    }

    /// `None` if the read needs a round, because it has found an expired key or must wait for memory or for its turn.
    pub fn run(&mut self, read: &Request) -> Option<RequestResult> {
        let Reader(builder) = self;
        if builder.is_full() || read.is_paused() {
            return None;
        }

        let start = builder.workspace.borrow().savepoint();
        let (response, _) = builder.attempt(read);
        mutant!(ReadExpiresLocally, builder.undo(start));
        if !builder.workspace.borrow().effects().is_empty() {
            builder.undo(start);
            return None;
        }
        builder.conclude(read, start, response).map_err(|no_room| read.reply_room.ask(no_room)).ok()
    }

    pub fn finish(self) {
        debug_assert!(self.0.workspace.borrow().effects().is_empty(), "a read with effects needs a round");
        self.0.record_use();
    }
}

impl<'s, 'a, B: RedisBackend> Builder<'s, 'a, B> {
    fn new(view: View<'s, 'a, B>, time: CheckedTime, scope: Scope<'s>) -> Self {
        let View { env, copy, evictor, .. } = view;
        let mut workspace = Workspace::new(copy.dataset().clone(), time);
        workspace.is_monitored = env.engine.monitor().is_on();
        workspace.hits = evictor.has_cache().then(Vec::new);

        // The room is calculated from the reported sizes.
        view.report_usage();
        Builder {
            view,
            scope,
            workspace: Rc::new(RefCell::new(workspace)),
            results: Results::default(),
            room: env.usage().room_of(env.database()),
            next_hold: HoldId { position: copy.position(), number: env.runtime().random_fraction().to_bits() },
            observed_effects: 0,
            fetched: Fetched::default(),
            last_db: None,
            new_entries: NewEntries::default(),
            reply_bytes: 0,
            deadline: env.clock.now().unwrap_or_default() + TIME_MAX,
        }
    }

    fn run_upkeep(&mut self, queue: &Queue) {
        let mut workspace = self.workspace.borrow_mut();
        workspace.sweep();
        self.results.returned_pops = self.view.holds.settle(&mut workspace);
        self.results.has_upkeep_left = workspace.effect_bytes() >= RETURNED_BYTES_MAX;
        self.view.evictor.evict_for_waiting(self.view.env, queue, &mut workspace, &mut self.results.eviction);
        // The sweep belongs to no request.
        workspace.take_outputs();
    }

    fn record_use(&self) {
        self.view.evictor.record_use(&self.workspace.borrow(), self.view.env.runtime());
    }

    fn is_full(&self) -> bool {
        self.fills_entry() || self.reply_bytes >= SERIAL_REPLY_BYTES_MAX || self.is_late()
    }

    fn fills_entry(&self) -> bool {
        self.workspace.borrow().effect_bytes() >= self.view.env.journal.settings.fragment_bytes / 4 * 3
    }

    fn is_late(&self) -> bool {
        self.view.env.clock.now().is_none_or(|now| now >= self.deadline)
    }

    /// Releases a hold that does not exist, and whose id is random. Two peers that run INCR in the same millisecond would otherwise
    /// build equal records, and after an unknown outcome each could take the other's for its own.
    fn make_record_unique(&self) {
        mutant!(EqualRecordsConfused, return);
        let mut workspace = self.workspace.borrow_mut();
        if !workspace.effects().is_empty() {
            workspace.apply(Effect::Release(self.next_hold));
        }
    }

    /// Runs each blocked XREAD on the first committed state that had entries for it.
    async fn serve_satisfied_reads(&mut self, time: CheckedTime) {
        for (id, request, dataset) in self.view.waiters.satisfied_reads() {
            let current = self.workspace.replace(Workspace::new(dataset.clone(), time.at_most(dataset.time_ms)));
            let outcome = self.run_blocked(id, request).await;
            self.workspace.replace(current);

            if let Some(mut outcome) = outcome {
                if let Some(tracked) = outcome.tracked.take() {
                    self.results.outdated.push(*tracked);
                }
                self.results.served.insert(id, RequestResult { wait: None, has_effects: false, ..outcome });
            }
            if self.is_full() {
                return;
            }
        }
    }

    /// Runs a blocked command. Returns `None`, and postpones the command, if its reply has no memory.
    async fn run_blocked(&mut self, id: WaiterId, request: &Request) -> Option<RequestResult> {
        match self.run(request).await {
            Ok(outcome) => Some(outcome),
            Err(no_room) => {
                self.results.postponed.insert(id, no_room);
                None
            }
        }
    }

    /// Runs a request of the queue. Returns `None`, and undoes the request, if it must wait for the next batch.
    async fn run_queued(&mut self, request: &Request) -> Option<RequestResult> {
        let start = self.workspace.borrow().savepoint();
        let outcome = self.run(request).await.map_err(|no_room| request.reply_room.ask(no_room)).ok()?;
        let mut workspace = self.workspace.borrow_mut();

        if let Some(Refusal { excess, unrecorded }) = outcome.refusal.as_deref() {
            if excess.fits_at.is_some() && self.view.evictor.may_await_eviction(self.view.env) {
                self.results.eviction.awaited_total = excess.fits_at;
                return None;
            }

            // The worker will confirm its pop after the refusal, so the job must have returned by then.
            self.results.returned_pops += holds::undo(&mut workspace, unrecorded);
            if unrecorded.iter().any(|id| workspace.dataset().holds().contains(id)) {
                self.results.deferred_refusal = Some(self.next_hold.position);
                return None;
            }
        }

        mutant!(BatchHidesEntries, return Some(outcome));
        let effects = &workspace.effects()[start.effects..];
        if self.new_entries.are_hidden_by(effects, workspace.dataset()) {
            workspace.roll_back(start);
            return None;
        }
        self.new_entries.record(effects, workspace.dataset());
        Some(outcome)
    }

    /// Runs the blocked commands whose keys have changed. They go before later requests, as in Redis.
    async fn serve_waiters(&mut self) {
        if let Scope::ReadsOnly(_) = self.scope {
            return;
        }

        while let Some(name) = self.next_changed_key() {
            for (awaited, queue) in self.view.waiters.queues_of(&name) {
                for (id, request) in queue {
                    if self.results.served.contains_key(&id) || self.results.postponed.contains_key(&id) {
                        continue;
                    }
                    if !awaited.holds(self.workspace.borrow().dataset(), &name) {
                        break;
                    }
                    let has_advanced = !self.results.served.is_empty() || !self.results.postponed.is_empty();
                    if has_advanced && self.is_full() {
                        self.results.unserved_keys.insert(name.clone());
                        return;
                    }

                    if let Some(outcome) = self.run_blocked(id, request).await
                        && outcome.wait.is_none()
                    {
                        self.results.served.insert(id, outcome);
                    }
                }
            }
        }
    }

    fn next_changed_key(&mut self) -> Option<Bytes> {
        let workspace = self.workspace.borrow();
        for effect in &workspace.effects()[self.observed_effects..] {
            self.results.unserved_keys.extend(self.view.waiters.affected_by(effect));
        }
        self.observed_effects = workspace.effects().len();
        self.results.unserved_keys.pop_first()
    }

    /// Runs a request, and undoes it unless both its data and its reply have memory.
    async fn run(&mut self, request: &Request) -> Result<RequestResult, NoRoom> {
        let start = self.workspace.borrow().savepoint();
        let (mut result, uncounted) = self.attempt(request);
        if !uncounted.is_empty() && self.count_receivers(uncounted).await {
            self.undo(start);
            (result, _) = self.attempt(request);
        }
        self.conclude(request, start, result)
    }

    fn undo(&self, start: Savepoint) {
        let mut workspace = self.workspace.borrow_mut();
        workspace.roll_back(start);
        workspace.take_outputs();
    }

    /// A pop inside a block or script is not held.
    fn hold_for(&self, request: &Request) -> Option<HoldId> {
        mutant!(PopNotHeld, return None);
        matches!(request.program, Program::Command(_)).then_some(self.next_hold)
    }

    /// Also returns the channels for which PUBLISH has replied 0, because their receivers had not been counted.
    fn attempt(&mut self, request: &Request) -> (CommandResult, Vec<Bytes>) {
        let db = self.database_for(request);
        let mut workspace = self.workspace.borrow_mut();
        workspace.next_hold = self.hold_for(request);
        workspace.tracks_reads = request.tracking.as_ref().is_some_and(Tracking::tracks_reads);
        // A client that has left makes no reservation.
        let reserved = if request.discards_reply() { None } else { request.reply_room.reserved_bytes() };
        let mut free_bytes = self.view.env.engine.usage().working_bytes().unwrap_or(usize::MAX);
        if request.may_write {
            // Every peer decodes the elements that a pop or a removal names.
            let elsewhere = self.room.free_at_smallest_peer(workspace.dataset().memory_bytes());
            free_bytes = free_bytes.min(elsewhere.max(STRING_BYTES_MIN));
        }
        workspace.scratch = Scratch::new(free_bytes, reserved);
        drop(workspace);

        let Env { engine, clock, .. } = self.view.env;
        let runner = Runner { engine, clock, workspace: &self.workspace, db };
        (runner.run(&request.program), runner.db.backend.uncounted.take())
    }

    /// The workspace with the rights of a request. Consecutive requests of one user share it.
    fn database_for(&mut self, request: &Request) -> Rc<Database<Detached>> {
        let time_ms = self.workspace.borrow().time_ms();
        if let Some(db) = &self.last_db
            && db.backend.acts_for(&request.authorizer)
            && db.backend.wall_ms() == time_ms
        {
            return db.clone();
        }

        let Env { journal, engine, .. } = self.view.env;
        let seed = self.view.env.runtime().random_fraction();
        let backend = Detached::new(request.authorizer.clone(), seed, time_ms, self.fetched.clone());
        let mode = Mode::Serial(self.workspace.clone());
        let db = Database { mode, selected: journal.database, ..Database::new(backend, engine.listener.clone()) };
        self.last_db.insert(Rc::new(db)).clone()
    }

    /// Returns true if any of the channels has a receiver.
    async fn count_receivers(&mut self, channels: Vec<Bytes>) -> bool {
        let call = ChannelCall::CountReceivers(channels.clone());
        let counts = self.view.env.journal.backend.call_channels(call).await.unwrap_or_default().counts;

        self.last_db = None;
        self.fetched.receivers.extend(channels.into_iter().zip(counts.iter().copied()));
        counts.iter().any(|count| *count > 0)
    }
}
