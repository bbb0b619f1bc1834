//! One round of a sequencer: it runs a batch, confirms that its copy was current, and replies.
//!
//! A commit is that confirmation, since it is conditional on the head. A batch without effects needs a peek at the head instead,
//! which must begin after its last request has arrived.

use super::batch::{Batch, RequestResult, Scope};
use super::outage::journal_unavailable;
use super::reads::OwnAppend;
use super::request::{Program, Request};
use super::task::Sequencer;
use super::tracking::TrackedRequest;
use super::waiters::with_timeouts;
use crate::abandonment::{Requester, SharedRequester};
use crate::broken::mutant;
use crate::limits::{LOCK_HOLD_MS_MAX, RESP_EXEC_ATTEMPTS_MAX, SERIAL_EFFECT_BYTES_MAX};
use crate::message::journal_key::JournalKey;
use crate::message::lock::{LockMode, LockNeed};
use crate::message::{FailureKind, RequestError};
use crate::ops::Runtime;
use crate::ops::journal::Resolution;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::lock::Locked;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::functions;
use crate::serial::{Effect, Fragments, Head, Replay};
use bytes::Bytes;
use futures_util::future::{Either, select};
use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Rounds take the lock for this long after one has lost a race, or would have lost it without the lock.
const CONTENTION_PERIOD: Duration = Duration::from_secs(1);

#[derive(PartialEq)]
enum Attempt {
    Done,
    /// Nothing was written, and the batch must run again.
    Discarded,
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// After an error, nothing has been written for the requests that are still queued.
    pub(super) async fn run_round(&mut self) -> Result<(), RequestError> {
        self.await_checked_time().await;
        self.await_eviction().await;
        self.await_first_reports().await;

        // A long load must not keep the other peers from writing.
        let mut is_current = false;
        if self.is_behind {
            self.catch_up().await?;
            is_current = !self.may_write();
            if !is_current {
                // A hold that has timed out may have been confirmed or renewed meanwhile.
                self.read_mail();
            }
        }

        mutant!(ContentionForgotten, self.contended_until = Duration::ZERO);
        mutant!(UncontendedRoundLocks, self.contended_until = Duration::MAX);
        let mut discarded_bytes = 0;
        for attempt in 0..RESP_EXEC_ATTEMPTS_MAX {
            // The lock only prevents wasted work. Each attempt reacquires it, since a holder is not told when it loses it.
            let mut lock = None;
            if attempt > 0 || (self.runtime().monotonic() < self.contended_until && self.may_write()) {
                let position = self.copy.position();
                lock = Some(self.await_beside_reads(self.lock_head(), None).await);
                mutant!(LoserRunsUnlocked, drop(lock.take()));
                self.is_behind |= attempt > 0;
                self.read_mail();
                is_current = false;

                if self.is_behind || self.copy.position() != position {
                    self.contended_until = self.runtime().monotonic() + CONTENTION_PERIOD;
                }
            }

            let scope = if attempt > 0 || self.may_write() { Scope::WithUpkeep } else { Scope::Requests };
            let batch = self.run_current_batch(scope, is_current, &mut lock).await?;
            if batch.record.effects.is_empty() {
                self.finish(batch);
                return Ok(());
            }

            let bytes: usize = batch.record.effects.iter().map(Effect::bytes).sum();
            self.waiters.suspend_timeouts(batch.results.served.keys().copied());
            let result = self.commit(batch, &mut lock).await;
            self.waiters.resume_timeouts();
            if result? == Attempt::Done {
                return Ok(());
            }

            // On a very slow network a large record may be interrupted each time, and its entries still fill the journal.
            // It gets two attempts that have begun with the lock.
            discarded_bytes += bytes;
            if attempt > 1 && discarded_bytes > SERIAL_EFFECT_BYTES_MAX {
                break;
            }
        }

        Err(RequestError::new(FailureKind::Overloaded, "other peers kept writing first; nothing was written"))
    }

    fn may_write(&self) -> bool {
        self.needs_upkeep || self.queue.iter().chain(self.waiters.ready(&self.copy.dataset)).any(|request| request.may_write)
    }

    /// Waits for the exclusive lock of the head, which also holds off the peers that append without it.
    fn lock_head(&self) -> impl Future<Output = Locked<B>> + use<B> {
        let db = Database::new(self.journal.backend.clone(), self.engine.listener.clone());
        let key = JournalKey::Head.of(self.journal.database);
        async move {
            // The limits of blocks and scripts bound a batch, and one that lost its turn would only run again.
            let mut lock = db.lock_for_work([key], LockMode::Exclusive, u32::MAX).await;
            lock.count_commands(0);
            lock
        }
    }

    /// Runs the queue as a batch that either has effects, or has run on a current copy. `is_current` is true if the copy has caught
    /// up since the last request joined the queue.
    async fn run_current_batch(
        &mut self,
        scope: Scope<'_>,
        mut is_current: bool,
        lock: &mut Option<Locked<B>>,
    ) -> Result<Batch, RequestError> {
        if self.is_behind || (!is_current && matches!(scope, Scope::Requests)) {
            self.synchronize(lock).await?;
            is_current = true;
            mutant!(BatchClosedAfterRead, self.read_mail());
        }

        loop {
            let mut calls_function = self.queue.iter().any(|request| request.program.calls_function());
            mutant!(StaleLibraries, calls_function &= self.own_position == 0);
            if calls_function {
                let engine = self.engine.clone();
                Box::pin(self.await_peer(functions::refresh(&engine, self.journal.backend, self.journal.database))).await;
            }

            self.dismiss_abandoned();
            let batch = self.run_batch(self.batch_time()?, scope).await;
            let has_replies = !batch.results.queued.is_empty() || !batch.results.served.is_empty();
            mutant!(IdleBatchUnconfirmed, return Ok(batch));
            if is_current || !has_replies || !batch.record.effects.is_empty() {
                return Ok(batch);
            }

            let base = self.copy.head;
            self.waiters.suspend_timeouts(batch.results.served.keys().copied());
            let result = self.synchronize(lock).await;
            self.waiters.resume_timeouts();
            result?;

            if self.copy.head == base {
                return Ok(batch);
            }
            is_current = true;
        }
    }

    /// Makes the copy include every entry from before the call.
    async fn synchronize(&mut self, lock: &mut Option<Locked<B>>) -> Result<(), RequestError> {
        self.await_peek().await?;
        if self.is_behind { self.catch_up_in_turn(lock).await } else { Ok(()) }
    }

    /// Catches up, and releases the lock if that takes long, as a reload does. Unlike a batch, it loses nothing to other writers.
    async fn catch_up_in_turn(&mut self, lock: &mut Option<Locked<B>>) -> Result<(), RequestError> {
        let runtime = self.runtime();
        let mut catching_up = pin!(self.catch_up());
        mutant!(ReloadKeepsTurn, return catching_up.await);

        if lock.is_some() {
            let timeout = pin!(runtime.sleep(Duration::from_millis(LOCK_HOLD_MS_MAX)));
            if let Either::Left((result, _)) = select(catching_up.as_mut(), timeout).await {
                return result;
            }
            *lock = None;
        }
        catching_up.await
    }

    pub(super) async fn await_peer<T>(&mut self, call: impl Future<Output = T>) -> T {
        let runtime = self.runtime();
        with_timeouts(&RefCell::new(&mut self.waiters), runtime, call).await
    }

    fn dismiss_abandoned(&mut self) {
        let inbox = self.inbox();
        for request in self.queue.extract_if(.., |request| request.is_abandoned()) {
            if request.is_given_up_write() {
                inbox.void_receipts();
            }
            request.respond(ErrorCode::Unavailable.reply("the command was held up, and its client has left; nothing was written"));
        }
    }

    async fn commit(&mut self, mut batch: Batch, lock: &mut Option<Locked<B>>) -> Result<Attempt, RequestError> {
        let journal = self.journal;
        let base = self.copy.head;
        if self.copy.is_inside_record() && self.stalled_head != Some(base) {
            if self.await_peer(journal.yield_to_writer(base)).await? {
                return Ok(Attempt::Discarded);
            }
            self.stalled_head = Some(base);
        }

        let fragments = batch.record.fragments(journal.settings.fragment_bytes);
        let writers: Arc<Vec<SharedRequester>> = Arc::new(std::mem::take(&mut batch.results.writers));
        let entry = fragments.clone().into_only();
        let appended = match entry.clone() {
            Some(entry) => self.append_entry(entry, &batch.record.effects, writers.clone(), lock.is_some()).await,
            None => self.append_fragments(fragments.clone(), &batch.record.effects, writers.clone(), lock).await,
        };

        match appended {
            Ok(Some(head)) => Ok(self.finish_commit(head, batch, entry)),
            Ok(None) => Ok(Attempt::Discarded),
            Err(failure) if failure.kind == FailureKind::Unknown => {
                mutant!(UnknownBatchKept, self.adopt(self.copy.head, &batch));
                *lock = None;
                self.is_behind = true;

                match Box::pin(self.await_resolution(base, &fragments, &batch.results)).await {
                    Resolution::Committed(head) => Ok(self.finish_commit(head, batch, entry)),
                    Resolution::Discarded => Ok(Attempt::Discarded),
                    Resolution::Unknown => {
                        self.report_unknown(batch.results, &failure);
                        Err(journal_unavailable())
                    }
                }
            }
            // The peer has refused the commit for the sake of one client. The others run again without it.
            Err(_) if writers.has_given_up() => Ok(Attempt::Discarded),
            // A flush has another way.
            Err(failure) if failure.kind == FailureKind::Storage && !self.queue.iter().any(Request::is_flush) => {
                self.serve_reads(&failure).await
            }
            Err(failure) => Err(failure),
        }
    }

    /// Appends a record of one entry, and returns the new head. `None` if another writer has moved the head.
    async fn append_entry(
        &mut self,
        entry: Bytes,
        effects: &[Effect],
        writers: SharedRequester,
        has_lock: bool,
    ) -> Result<Option<Head>, RequestError> {
        let backend = self.journal.backend;
        let head = self.copy.head.then(&entry);
        let transaction = self.journal.append_transaction(self.copy.head, head, entry);

        // The proposer takes the shared lock without a round trip. It lets a peer that has lost a race have its turn.
        let append = backend.on_behalf_of(writers, async {
            mutant!(AppendSkipsSharedLock, return backend.transact(transaction).await);
            if has_lock {
                backend.transact(transaction).await
            } else {
                backend.transact_locked(transaction, LockNeed::Progress).await
            }
        });

        let began = self.runtime().monotonic();
        let outcome = self.await_beside_reads(append, Some(&OwnAppend::new(Some(head), effects))).await?;
        self.peeks.transaction_time = self.runtime().monotonic() - began;
        Ok(outcome.succeeded().then_some(head))
    }

    /// Like [`Sequencer::append_entry`], for a record of several entries. It needs the lock, or any other writer would discard it.
    async fn append_fragments(
        &mut self,
        fragments: Fragments,
        effects: &[Effect],
        writers: SharedRequester,
        lock: &mut Option<Locked<B>>,
    ) -> Result<Option<Head>, RequestError> {
        let journal = self.journal;
        let own = OwnAppend::new(None, effects);
        if lock.is_none() {
            *lock = Some(self.await_beside_reads(self.lock_head(), Some(&own)).await);
        }

        mutant!(LongRecordUnlocked, *lock = None);
        let append = journal.backend.on_behalf_of(writers, journal.append(self.copy.head, fragments));
        self.await_beside_reads(append, Some(&own)).await
    }

    fn finish_commit(&mut self, head: Head, batch: Batch, entry: Option<Bytes>) -> Attempt {
        self.adopt(head, &batch);
        self.notifier.on_commit(&self.copy, &batch.record.effects);
        self.announce(entry, Vec::new());
        self.finish(batch)
    }

    /// Runs the batch again after full disks have refused it, so that only its writes fail.
    async fn serve_reads(&mut self, refusal: &RequestError) -> Result<Attempt, RequestError> {
        self.is_backing_off = true;
        self.evictor.on_failure();
        self.catch_up().await?;

        let batch = self.run_batch(self.batch_time()?, Scope::ReadsOnly(refusal)).await;
        if self.queue.iter().any(|request| request.may_write) {
            self.inbox().void_receipts();
        }
        Ok(self.finish(batch))
    }

    fn adopt(&mut self, head: Head, batch: &Batch) {
        self.databases.usage.on_growth(batch.dataset.memory_bytes().saturating_sub(self.copy.dataset.memory_bytes()));
        self.copy = Replay::at(head, batch.dataset.clone());
        self.own_position = head.position;
        self.peeks.on_advance(head);
        self.confirmed_at = self.runtime().monotonic();
        self.returned_pops += batch.results.returned_pops;
        self.expired_keys += batch.results.expired_keys;
        self.holds.prune(&self.copy);
        if !batch.results.queued.is_empty() {
            // Otherwise a cache in another database would make room for the request's data a second time.
            self.evictor.end_wait();
        }
        self.report_usage();
    }

    fn finish(&mut self, Batch { record, mut results, .. }: Batch) -> Attempt {
        // A watch of this batch begins after all of its effects. Its client has sent nothing else meanwhile.
        for effect in &record.effects {
            self.watches.observe(effect);
        }

        // Before the replies, so that a writer gets its own invalidations with its reply.
        let outcomes = results.queued.iter_mut().chain(results.served.values_mut());
        let tracked = outcomes.filter_map(|outcome| outcome.tracked.take()).map(|tracked| *tracked).collect();
        self.tracked.borrow_mut().observe_batch(&record.effects, tracked);
        results.outdated.into_iter().for_each(TrackedRequest::invalidate_reads);

        for (id, no_room) in results.postponed {
            self.waiters.postpone(id, no_room);
        }
        for (id, outcome) in results.served {
            let request = self.waiters.remove(id);
            self.deliver(request, outcome);
        }
        let has_advanced = !results.queued.is_empty();
        for (request, outcome) in Vec::from_iter(self.queue.drain(..results.queued.len())).into_iter().zip(results.queued) {
            self.deliver(request, outcome);
        }
        // An outage during the commit may have refused the deferred request.
        if let Some(position) = results.deferred_refusal
            && let Some(request) = self.queue.first_mut()
        {
            request.refused_at.get_or_insert(position);
        }

        // A command that has just blocked may have been followed by a push.
        self.waiters.changed = results.unserved_keys;
        self.waiters.observe(&self.copy, &record.effects);
        self.needs_upkeep = results.has_upkeep_left || self.has_overdue_keys(record.time_ms);
        self.finish_eviction(results.eviction, has_advanced);
        Attempt::Done
    }

    fn deliver(&mut self, request: Request, result: RequestResult) {
        let RequestResult { mut reply, messages, wait, hold, lookups, script_calls, .. } = result;
        if let Some(wait) = wait {
            return self.waiters.insert(request, wait, self.copy.position(), self.runtime().monotonic());
        }
        if let Program::Watch(watch) = &request.program {
            self.watches.insert(watch);
        }

        if let Some(id) = hold {
            let receipt = self.inbox().clone().issue_receipt(id);
            mutant!(PopConfirmedEarly, receipt.clone().confirm());
            reply.response = Response::Held(Box::new(reply.response), receipt);
        }
        self.engine.listener.reads.record(lookups);
        if !script_calls.is_empty() {
            self.engine.monitor().show_script_calls(self.runtime().wall_ms(), self.journal.database, &script_calls);
        }
        if !messages.is_empty() {
            request.sender.messages().extend(messages);
        }
        request.respond(reply);
    }
}
