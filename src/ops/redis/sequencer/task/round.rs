//! One round of a sequencer: it runs a batch, confirms that its copy was current, and replies.
//!
//! A commit is that confirmation, since it is conditional on the head. A batch without effects needs a peek at the head instead,
//! which must begin after its last request has arrived.

use super::Sequencer;
use crate::abandonment::{Requester, SharedRequester};
use crate::broken::{invariant, mutant, unless_mutant};
use crate::limits::{LOCK_HOLD_MS_MAX, RESP_EXEC_ATTEMPTS_MAX, SERIAL_EFFECT_BYTES_MAX};
use crate::message::lock::LockNeed;
use crate::message::{Failure, FailureKind};
use crate::ops::Runtime;
use crate::ops::journal::Resolution;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::lock::Locked;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::functions;
use crate::ops::redis::sequencer::batch::{self, Batch, RequestResult, Scope};
use crate::ops::redis::sequencer::contention::lock_head;
use crate::ops::redis::sequencer::outage::{Outage, journal_unavailable, report_unknown};
use crate::ops::redis::sequencer::reads::OwnAppend;
use crate::ops::redis::sequencer::request::{Program, Request};
use crate::ops::redis::sequencer::time::await_checked_time;
use crate::serial::{Effect, Fragments, Head};
use bytes::Bytes;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a round looks for a report that it waits for.
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A batch that has lost within this time runs once more in the same turn, instead of waiting for all other writers again.
const SHORT_ATTEMPT: Duration = Duration::from_secs(1);
/// A turn that has been awaited for this long has a second batch, if the first has filled its entry early.
const LONG_QUEUE_TIME: Duration = Duration::from_secs(1);

#[derive(PartialEq)]
enum Attempt {
    Done,
    /// Nothing was written, and the batch must run again.
    Discarded,
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// After an error, nothing has been written for the requests that are still queued.
    pub(super) async fn run_round(&mut self) -> Result<(), Failure> {
        await_checked_time(self.env.backend(), &mut self.waiters).await;
        if let Some(delay) = self.evictor.retry_delay(&self.env, &self.queue) {
            self.await_peer(self.env.runtime().sleep(delay)).await;
        }
        self.await_first_reports().await;

        // A long load must not keep the other peers from writing.
        let mut is_current = false;
        if self.copy.is_behind() {
            self.catch_up().await?;
            is_current = !self.may_write();
            if !is_current {
                // A hold that has timed out may have been confirmed or renewed meanwhile.
                self.read_mail();
            }
        }

        let mut lock = None;
        let may_go_on = self.run_until_committed(is_current, &mut lock).await?;

        // The remaining writes would otherwise wait for all other turns again.
        if unless_mutant!(FullBatchQueuesAgain, may_go_on, false) && lock.is_some() && !self.is_backing_off {
            self.read_mail();
            if self.may_write() {
                self.run_until_committed(false, &mut lock).await?;
            }
        }
        Ok(())
    }

    /// Runs the first requests of the queue as one batch, and again whenever another writer has come first. Returns true if the
    /// turn may have a second batch.
    async fn run_until_committed(&mut self, mut is_current: bool, lock: &mut Option<Locked<B>>) -> Result<bool, Failure> {
        let queued_at = self.env.runtime().monotonic();
        let mut discarded_bytes = 0;
        let mut lost_at = None;
        let mut has_lost_in_turn = false;
        for attempt in 0..RESP_EXEC_ATTEMPTS_MAX {
            if attempt > 0 || (self.contention.is_expected(self.env.runtime().monotonic()) && self.may_write()) {
                *lock = self.take_turn(lock.take(), attempt, lost_at).await?;
                is_current = false;
            }

            let began = self.env.runtime().monotonic();
            let scope = if attempt > 0 || self.may_write() { Scope::WithUpkeep } else { Scope::Requests };
            let batch = self.run_current_batch(scope, is_current, lock).await?;
            debug_assert_eq!(batch.base, self.copy.head(), "a batch must run again once the copy has advanced");
            if batch.record.effects.is_empty() {
                self.finish(batch);
                return Ok(false);
            }

            let may_go_on = batch.results.has_filled_early && began >= queued_at + LONG_QUEUE_TIME;
            let bytes: usize = batch.record.effects.iter().map(Effect::bytes).sum();
            self.waiters.suspend_timeouts(batch.results.served.keys().copied());
            let had_turn = lock.is_some();
            lost_at = Some(self.copy.position());
            let result = self.commit(batch, lock).await;
            self.waiters.resume_timeouts();
            if result? == Attempt::Done {
                return Ok(may_go_on);
            }
            // A lock that a long record has only just got serves the next attempt.
            if had_turn {
                // The copy was stale, or the lock is gone, of which a holder is not told.
                let is_short = unless_mutant!(LostTurnQueuesAgain, self.env.runtime().monotonic() < began + SHORT_ATTEMPT, false);
                lock.take_if(|_| has_lost_in_turn || !is_short);
                has_lost_in_turn = lock.is_some();
                self.contention.on_missed_entry();
            }
            mutant!(LongRecordQueuesTwice, *lock = None);

            // On a very slow network a large record may be interrupted each time, and its entries still fill the journal.
            // It gets two attempts that have begun with the lock.
            discarded_bytes += bytes;
            if attempt > 1 && discarded_bytes > SERIAL_EFFECT_BYTES_MAX {
                break;
            }
        }

        Err(Failure::new(FailureKind::Overloaded, "other peers kept writing first; nothing was written"))
    }

    /// Waits for the lock, which only prevents wasted work, and checks the copy if that is in doubt. `lost_at` is the position at
    /// which the last attempt has run.
    async fn take_turn(
        &mut self,
        mut lock: Option<Locked<B>>,
        attempt: u32,
        lost_at: Option<u64>,
    ) -> Result<Option<Locked<B>>, Failure> {
        let runtime = self.env.runtime();
        let position = self.copy.position();
        let asked_at = runtime.monotonic();
        if lock.is_none() {
            lock = Some(self.await_beside_reads(lock_head(&self.env), None).await);
        }
        mutant!(LoserRunsUnlocked, drop(lock.take()));
        if attempt <= 1 {
            self.fill_gap().await?;
        }

        // Unless a notice has brought the entry to which the batch has lost, only a catch-up can tell why.
        if attempt > 1 || lost_at == Some(self.copy.position()) {
            self.copy.mark_behind();
        } else if (self.contention.begin_wary_turn(runtime.monotonic() - asked_at) || attempt > 0) && !self.copy.is_behind() {
            self.peeks.expect_no_notice();
            self.await_peek().await?;
            if self.copy.is_behind() {
                self.contention.on_missed_entry();
            }
        }
        self.read_mail();

        if self.copy.is_behind() || self.copy.position() != position {
            self.contention.on_rival(runtime.monotonic());
        }
        Ok(lock)
    }

    /// Brings the copy to the latest notice by plain reads. The round of a catch-up would take several syncs of the turn.
    async fn fill_gap(&mut self) -> Result<(), Failure> {
        mutant!(GapNeedsRound, return Ok(()));
        for notice in self.env.inbox().take_notices() {
            self.on_notice(notice);
        }

        let entries = self.waiters.time_out_during(self.env.runtime(), self.copy.read_gap(self.env.journal)).await?;
        for entry in entries {
            // An unreadable entry drops the copy.
            if self.copy.has_gap() {
                self.push_entry(&entry);
            }
        }
        Ok(())
    }

    fn may_write(&self) -> bool {
        self.needs_upkeep
            || self.queue.ready().iter().chain(self.waiters.ready(self.copy.dataset())).any(|request| request.may_write)
    }

    /// Holds up the rounds of a fast writer until it knows the limits of the peers that have just linked. Reads go on.
    async fn await_first_reports(&mut self) {
        while self.env.usage().awaits_report() {
            Box::pin(self.await_beside_reads(self.env.runtime().sleep(REPORT_POLL_INTERVAL), None)).await;
        }
    }

    /// Runs the queue as a batch that either has effects, or has run on a current copy. `is_current` is true if the copy has caught
    /// up since the last request joined the queue.
    async fn run_current_batch(
        &mut self,
        scope: Scope<'_>,
        mut is_current: bool,
        lock: &mut Option<Locked<B>>,
    ) -> Result<Batch, Failure> {
        if self.copy.is_behind() || (!is_current && matches!(scope, Scope::Requests)) {
            let closed_len = self.queue.ready().len();
            self.synchronize(lock).await?;
            is_current = true;
            mutant!(BatchClosedAfterRead, self.read_mail());
            invariant!(
                self.queue.ready().len() == closed_len,
                "no request may join a batch after its peek has left",
                unless BatchClosedAfterRead
            );
        }

        loop {
            let calls_function = self.queue.ready().iter().any(|request| request.program.calls_function());
            if unless_mutant!(StaleLibraries, calls_function, calls_function && !self.copy.has_own_entry()) {
                let engine = self.env.engine.clone();
                Box::pin(self.await_peer(functions::refresh(&engine, self.env.backend(), self.env.database()))).await;
            }

            self.queue.dismiss_abandoned(self.env.inbox());
            let batch = batch::run(self.view(), &self.queue, self.batch_time()?, scope).await;
            let has_replies = !batch.results.queued.is_empty() || !batch.results.served.is_empty();
            mutant!(IdleBatchUnconfirmed, return Ok(batch));
            if is_current || !has_replies || !batch.record.effects.is_empty() {
                return Ok(batch);
            }

            self.waiters.suspend_timeouts(batch.results.served.keys().copied());
            let result = self.synchronize(lock).await;
            self.waiters.resume_timeouts();
            result?;

            if self.copy.head() == batch.base {
                return Ok(batch);
            }
            is_current = true;
        }
    }

    /// Makes the copy include every entry from before the call.
    async fn synchronize(&mut self, lock: &mut Option<Locked<B>>) -> Result<(), Failure> {
        self.await_peek().await?;
        if self.copy.is_behind() { self.catch_up_in_turn(lock).await } else { Ok(()) }
    }

    /// Waits until the copy has every entry from before the call, or is known to be behind.
    async fn await_peek(&mut self) -> Result<(), Failure> {
        self.peeks.await_next();
        self.drive_peeks(None);
        loop {
            if let Some(result) = self.peeks.take_awaited() {
                return result;
            }
            self.attend_to_reads(None).await;
        }
    }

    /// Catches up, and releases the lock if that takes long, as a reload does. Unlike a batch, it loses nothing to other writers.
    async fn catch_up_in_turn(&mut self, lock: &mut Option<Locked<B>>) -> Result<(), Failure> {
        let runtime = self.env.runtime();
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

    async fn commit(&mut self, mut batch: Batch, lock: &mut Option<Locked<B>>) -> Result<Attempt, Failure> {
        if self.contention.yield_to_writer(&self.env, self.copy.replay(), &mut self.waiters).await? {
            return Ok(Attempt::Discarded);
        }

        let fragments = batch.record.fragments(self.env.journal.settings.fragment_bytes);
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
                mutant!(UnknownBatchKept, self.adopt(self.copy.head(), &batch));
                *lock = None;
                self.copy.mark_behind();

                let Sequencer { env, copy, queue, peeks, waiters, .. } = self;
                let outage = Outage { env, results: &batch.results, copy, queue, peeks, waiters };
                match Box::pin(outage.await_resolution(&fragments)).await {
                    Resolution::Committed(head) => Ok(self.finish_commit(head, batch, entry)),
                    Resolution::Discarded => Ok(Attempt::Discarded),
                    Resolution::Unknown => {
                        report_unknown(
                            batch.results,
                            &failure,
                            self.env.inbox(),
                            &mut self.queue,
                            &mut self.waiters,
                            &mut self.holds,
                        );
                        Err(journal_unavailable())
                    }
                }
            }
            // The peer has refused the commit for the sake of one client. The others run again without it.
            Err(_) if writers.has_given_up() => Ok(Attempt::Discarded),
            // A flush has another way.
            Err(failure) if failure.kind == FailureKind::Storage && !self.queue.ready().iter().any(Request::is_flush) => {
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
    ) -> Result<Option<Head>, Failure> {
        let backend = self.env.backend();
        let head = self.copy.head().then(&entry);
        let transaction = self.env.journal.append_transaction(self.copy.head(), head, entry);

        // The proposer takes the shared lock without a round trip. It lets a peer that has lost a race have its turn.
        let append = backend.on_behalf_of(writers, async {
            mutant!(AppendSkipsSharedLock, return backend.transact(transaction).await);
            if has_lock {
                backend.transact(transaction).await
            } else {
                backend.transact_locked(transaction, LockNeed::Progress).await
            }
        });

        let began = self.env.runtime().monotonic();
        let outcome = self.await_beside_reads(append, Some(&OwnAppend::new(Some(head), effects))).await?;
        self.peeks.on_transaction(self.env.runtime().monotonic() - began);
        Ok(outcome.succeeded().then_some(head))
    }

    /// Like [`Sequencer::append_entry`], for a record of several entries. It needs the lock, or any other writer would discard it.
    async fn append_fragments(
        &mut self,
        fragments: Fragments,
        effects: &[Effect],
        writers: SharedRequester,
        lock: &mut Option<Locked<B>>,
    ) -> Result<Option<Head>, Failure> {
        let journal = self.env.journal;
        let own = OwnAppend::new(None, effects);
        if lock.is_none() {
            *lock = Some(self.await_beside_reads(lock_head(&self.env), Some(&own)).await);
        }

        mutant!(LongRecordUnlocked, *lock = None);
        let append = journal.backend.on_behalf_of(writers, journal.append(self.copy.head(), fragments));
        self.await_beside_reads(append, Some(&own)).await
    }

    fn finish_commit(&mut self, head: Head, batch: Batch, entry: Option<Bytes>) -> Attempt {
        self.adopt(head, &batch);
        self.observers.on_commit(self.copy.replay(), &batch.record.effects);
        self.announce(entry, Vec::new());
        self.finish(batch)
    }

    /// Runs the batch again after full disks have refused it, so that only its writes fail.
    async fn serve_reads(&mut self, refusal: &Failure) -> Result<Attempt, Failure> {
        self.is_backing_off = true;
        self.evictor.on_failure();
        self.catch_up().await?;

        let batch = batch::run(self.view(), &self.queue, self.batch_time()?, Scope::ReadsOnly(refusal)).await;
        debug_assert!(batch.record.effects.is_empty(), "a batch that replies without a commit must have no effects");
        if self.queue.ready().iter().any(|request| request.may_write) {
            self.env.inbox().void_receipts();
        }
        Ok(self.finish(batch))
    }

    fn adopt(&mut self, head: Head, batch: &Batch) {
        self.env.usage().on_growth(batch.dataset.memory_bytes().saturating_sub(self.copy.dataset().memory_bytes()));
        self.copy.adopt(head, batch, self.env.runtime().monotonic());
        self.peeks.on_advance(head);
        self.holds.prune(self.copy.replay());
        if !batch.results.queued.is_empty() {
            // Otherwise a cache in another database would make room for the request's data a second time.
            self.evictor.end_wait();
        }
        self.view().report_usage();
    }

    fn finish(&mut self, Batch { record, mut results, .. }: Batch) -> Attempt {
        self.observers.on_batch(&record.effects, &mut results);

        for (id, no_room) in results.postponed {
            self.waiters.postpone(id, no_room);
        }
        for (id, outcome) in results.served {
            let request = self.waiters.remove(id);
            self.deliver(request, outcome);
        }
        let has_advanced = !results.queued.is_empty();
        for (request, outcome) in self.queue.take_first(results.queued.len()).into_iter().zip(results.queued) {
            self.deliver(request, outcome);
        }
        // An outage during the commit may have refused the deferred request.
        if let Some(position) = results.deferred_refusal
            && let Some(request) = self.queue.first_mut()
        {
            request.refused_at.get_or_insert(position);
        }

        // A command that has just blocked may have been followed by a push.
        self.waiters.set_changed_keys(results.unserved_keys);
        self.waiters.observe(self.copy.replay(), &record.effects);
        self.needs_upkeep = results.has_upkeep_left || self.copy.has_overdue_keys(record.time_ms);

        let next_to_evict = self.evictor.finish(&self.env, &mut self.queue, results.eviction, has_advanced);
        self.needs_upkeep |= self.evictor.is_due() && !self.is_backing_off;
        if let Some(database) = next_to_evict {
            self.request_eviction(database);
        }
        Attempt::Done
    }

    fn deliver(&mut self, request: Request, result: RequestResult) {
        let RequestResult { mut reply, messages, wait, hold, lookups, script_calls, .. } = result;
        if let Some(wait) = wait {
            return self.waiters.insert(request, wait, self.copy.position(), self.env.runtime().monotonic());
        }
        if let Program::Watch(watch) = &request.program {
            self.observers.watch(watch);
        }

        if let Some(id) = hold {
            let receipt = self.env.inbox().clone().issue_receipt(id);
            mutant!(PopConfirmedEarly, receipt.clone().confirm());
            reply.response = Response::Held(Box::new(reply.response), receipt);
        }
        self.env.engine.listener.reads.record(lookups);
        if !script_calls.is_empty() {
            self.env.engine.monitor().show_script_calls(self.env.runtime().wall_ms(), self.env.database(), &script_calls);
        }
        if !messages.is_empty() {
            request.sender.messages().extend(messages);
        }
        request.respond(reply);
    }
}
