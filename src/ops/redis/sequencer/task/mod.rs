//! The task that serves one database at one peer. It decides what happens next, and passes events between the sequencer's parts.
//!
//! The database is stored as a replicated log, the *journal*, whose *head* names its last entry. Each peer replays the journal into
//! a *copy* in memory. A copy that may lack entries is *behind*, and *catches up* by reading them.
//!
//! * A *round* runs the waiting requests as one *batch* on the copy, and appends their changes, or *effects*, if the head has not
//!   moved. It also does *upkeep*: it deletes expired keys, ends holds and evicts.
//! * A *peek* reads only the head from a majority. Once the copy has that head, it can answer the reads that arrived before the
//!   peek.
//! * A *notice* tells the other peers of a new entry, which saves them a catch-up. It may be lost, which leaves a *gap* before
//!   the next.
//! * *Mail* is whatever other tasks have put into the sequencer's inbox, such as requests and notices.
//! * A *hold* keeps the elements of a pop until its connection *confirms* their delivery with the reply's *receipt*. If the receipt
//!   is *voided* or the hold times out, they return to their key.
//! * *Waiters* are blocked commands, such as BLPOP. *Observers* use WATCH, CLIENT TRACKING or keyspace notifications.
//! * An *offer* passes the current copy to the compactor, which writes snapshots so that the journal can be trimmed.

mod round;

use super::compaction::{Offers, compact};
use super::contention::Contention;
use super::copy::LocalCopy;
use super::env::Env;
use super::holds::{HoldOutcome, Holds};
use super::inbox::Mail;
use super::memory::eviction::Evictor;
use super::notice::{Notice, Outbox, Report};
use super::observers::Observers;
use super::peeks::Peeks;
use super::queue::Queue;
use super::reads::{self, OwnAppend};
use super::recovery::Recovery;
use super::request::Request;
use super::time;
use super::view::View;
use super::waiters::{Waiters, with_timeouts};
use crate::broken::mutant;
use crate::message::{DatabaseId, Failure, FailureKind};
use crate::ops::Runtime;
use crate::ops::journal::{CatchUpError, Step};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::{Catalog, Effect, HoldId, Replay};
use crate::vclock::CheckedTime;
use bytes::Bytes;
use futures_util::future::{Either, select};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::{pending, poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The interval of upkeep. While clients are blocked or cache keys, it is also that of peeks, in case a notice was lost.
const TICK: Duration = Duration::from_millis(250);
/// A copy that has not advanced for this long catches up. Unlike a peek, that notices if the owners have lost some of their keys.
const IDLE_POLL: Duration = Duration::from_secs(5);
/// The processor time after which a sequencer yields.
const TIME_SLICE: Duration = Duration::from_millis(5);

pub(super) struct Sequencer<'a, B> {
    env: Env<'a, B>,
    copy: LocalCopy,
    queue: Queue,
    peeks: Peeks<'a>,
    waiters: Waiters,
    observers: Observers,
    holds: Holds,
    evictor: Evictor,
    contention: Contention,
    recovery: Recovery,
    outbox: Outbox<'a>,
    /// This thread's processor time when the sequencer last yielded.
    yielded_at: Duration,
    /// True if keys are to be deleted or holds to be ended, even if no request writes.
    needs_upkeep: bool,
    /// Set by a failure. Until the next tick, only a new request starts a round.
    is_backing_off: bool,
    is_stopping: bool,
}

impl<'a, B: RedisBackend> Sequencer<'a, B> {
    pub fn new(env: Env<'a, B>) -> Self {
        Sequencer {
            copy: LocalCopy::default(),
            queue: Queue::default(),
            peeks: Peeks::default(),
            waiters: Waiters::default(),
            evictor: Evictor::new(&env.databases.settings, env.database(), env.runtime().monotonic()),
            observers: Observers::new(&env),
            holds: Holds::default(),
            contention: Contention::default(),
            recovery: Recovery::default(),
            outbox: Outbox::default(),
            yielded_at: Duration::ZERO,
            needs_upkeep: false,
            is_backing_off: false,
            is_stopping: false,
            env,
        }
    }

    pub async fn run(mut self) {
        // A database that nobody uses causes no traffic.
        self.env.inbox().wait().await;

        let copies = Offers::default();
        let engine = self.env.engine.clone();
        let compaction = pin!(compact(self.env.journal, self.env.usage(), &engine, &copies));
        let observation = pin!(self.observers.run(self.env.journal));
        select(pin!(self.serve(&copies)), select(compaction, observation)).await;
    }

    async fn serve(&mut self, compactor: &Offers) {
        let mut next_tick = Duration::ZERO;
        while !self.is_stopping {
            self.yield_if_due().await;
            self.read_mail();
            let now = self.env.runtime().monotonic();
            self.waiters.time_out(now);
            // Before the tick, whose offer to the compactor shares the whole copy.
            self.copy.defragment(self.env.usage().waste(), now);
            if now >= next_tick {
                next_tick = now + TICK;
                self.tick(now, compactor);
            }
            self.evictor.announce_reads(&self.env, &mut self.outbox, now);
            self.observers.tracked().confirm(self.copy.confirmed_at());
            self.view().report_usage();

            match self.work().await {
                // A round of eviction may not have waited for anything, and so not have polled the peeks.
                Some(Ok(())) => self.await_event(ready(()), None).await,
                Some(Err(failure)) => self.fail(failure).await,
                None if self.is_stopping => {}
                None => self.sleep(next_tick).await,
            }
        }

        self.accept_confirmations();
        if self.holds.has_outcomes() {
            self.needs_upkeep = true;
            // After a failure, the holds time out at the other peers.
            _ = self.run_round().await;
        }
    }

    /// `None` if there is nothing to do.
    async fn work(&mut self) -> Option<Result<(), Failure>> {
        // If the catch-up fails, the reads fail with it instead of waiting for another.
        if self.copy.is_behind() {
            self.peeks.cancel(&mut self.queue);
            self.queue.enqueue_deferred();
        }

        if self.queue.ready().is_empty() && (self.is_backing_off || self.is_stopping || !self.env.backend().is_in_cluster()) {
            return None;
        }

        if !self.queue.ready().is_empty() || self.needs_upkeep || self.waiters.ready(self.copy.dataset()).next().is_some() {
            return Some(self.run_round().await);
        }
        self.waiters.set_changed_keys(BTreeSet::new());
        if self.copy.is_behind() { Some(self.catch_up().await) } else { None }
    }

    async fn sleep(&mut self, next_tick: Duration) {
        let has_observers = self.waiters.len() > 0 || self.observers.has_keys();
        let needs_ticks = self.copy.position() > 0 || has_observers || self.copy.is_behind();
        let deadlines = [
            needs_ticks.then_some(next_tick),
            self.evictor.next_announcement(),
            self.copy.next_defragmentation(),
            self.peeks.catch_up_at(self.copy.position()),
        ];
        self.await_event(self.env.inbox().wait(), deadlines.into_iter().flatten().min()).await;
    }

    async fn fail(&mut self, failure: Failure) {
        self.is_backing_off = true;
        self.copy.mark_behind();
        self.needs_upkeep = false;
        self.evictor.on_failure();

        // A request that has not been read yet is about to fail too, by which time the confirmations behind it have been read.
        self.peeks.cancel(&mut self.queue);
        if self.queue.all().next().is_some() || self.env.inbox().has_unread_requests() {
            self.env.inbox().void_receipts();
        }

        if let Some(request) = self.queue.refuse(&failure) {
            self.flush_by_reset(request).await;
        }
    }

    /// A reset neither reads the journal nor adds to it, so it works if that is damaged or the disks are full.
    async fn flush_by_reset(&mut self, request: Request) {
        let journal = self.env.journal;
        let requester = Arc::new(Vec::from_iter(request.requester.clone()));
        let result = self.await_peer(journal.backend.on_behalf_of(requester, journal.reset())).await;
        request.respond(result.map_or_else(Response::from, |()| Response::OK));
    }

    fn tick(&mut self, now: Duration, compactor: &Offers) {
        self.is_backing_off = !self.copy.has_refreshes() && self.recovery.is_pausing(now);
        self.waiters.dismiss_closing(|_| true);
        self.observers.prune();
        self.outbox.poll();
        self.holds.prune(self.copy.replay());
        self.holds.renew(self.env.inbox().confirmations().waiting());

        self.needs_upkeep |=
            self.holds.review(self.copy.dataset(), now, self.env.databases.settings.hold_timeout, self.copy.upkeep_delay());
        self.needs_upkeep |= self.batch_time().is_ok_and(|time| self.copy.has_overdue_keys(time.unix_ms()));
        if let Some(database) = self.evictor.review(&self.env, &self.queue, self.copy.dataset()) {
            self.request_eviction(database);
        }

        if self.copy.position() > 0 && !self.copy.is_behind() && !compactor.is_busy.get() {
            compactor.inbox.update(|offer| {
                offer.copy = self.copy.replay().clone();
                offer.transaction_time = self.peeks.transaction_time();
                offer.damaged_snapshot = self.recovery.take_report().or(offer.damaged_snapshot.take());
            });
        }

        let unconfirmed = now.saturating_sub(self.copy.confirmed_at());
        if unconfirmed >= IDLE_POLL && self.copy.position() > 0 {
            // This also tells a peer that has just started which databases to load.
            self.announce(None, Vec::new());
        }
        mutant!(WaitersNeedNotice, return);
        if unconfirmed >= IDLE_POLL {
            self.copy.mark_behind();
        }
        let mut is_tracked = self.observers.tracked().is_in_use();
        mutant!(TrackersNeedNotice, {
            is_tracked = false;
            self.observers.tracked().confirm(now);
        });
        if (self.waiters.len() > 0 || is_tracked) && unconfirmed >= TICK / 2 && !self.copy.is_behind() && self.peeks.is_empty() {
            self.peeks.unsent();
            self.peeks.send(self.env.journal, self.copy.head());
        }
    }

    fn request_eviction(&mut self, database: DatabaseId) {
        if database == self.env.database() {
            self.evictor.on_picked();
            self.needs_upkeep = true;
        } else {
            self.env.databases.inboxes[database.index()].update(|mail| mail.wants_eviction = true);
        }
    }

    fn read_mail(&mut self) {
        let Mail {
            requests,
            notices,
            renewed,
            undelivered,
            reads: announced_reads,
            wants_eviction,
            wants_refresh,
            refreshes,
            unblocks,
            wants_stop,
            ..
        } = self.env.inbox().take();
        reads::admit(requests, &mut self.peeks, &mut self.queue);
        if wants_refresh {
            self.copy.mark_behind();
        }
        for refresh in refreshes {
            self.copy.request_refresh(refresh);
        }
        self.is_stopping |= wants_stop;
        for notice in notices {
            self.on_notice(notice);
        }
        self.drive_peeks(None);
        self.queue.enqueue_deferred();

        for hashes in announced_reads {
            self.evictor.on_announced_reads(&hashes, self.env.runtime().monotonic());
        }
        if wants_eviction {
            self.request_eviction(self.env.database());
        }

        for unblock in unblocks {
            self.waiters.unblock(unblock);
        }
        self.waiters.resume_postponed(self.copy.dataset());

        self.needs_upkeep |= !undelivered.is_empty();
        self.holds.record(&undelivered, HoldOutcome::Undelivered);
        self.holds.renew(renewed);
        self.accept_confirmations();
    }

    fn accept_confirmations(&mut self) {
        // The dismissal of such a write will void them, even if it arrived later: a freeze reorders connections.
        if self.queue.all().any(Request::is_given_up_write) {
            return;
        }

        let delivered = self.env.inbox().take_confirmations(self.queue.all().chain(self.peeks.reads()));
        if !delivered.is_empty() {
            self.holds.record(&delivered, HoldOutcome::Delivered);
            // If this peer dies before its next commit, the others need not deliver these again.
            self.announce(None, delivered);
        }
    }

    fn on_notice(&mut self, Notice { head, entry, delivered, report, .. }: Notice) {
        if let Some(Report::Damaged(snapshot)) = report {
            self.recovery.on_report(snapshot);
            // Only a copy that matches the head may replace the snapshot.
            self.copy.mark_behind();
        }

        self.holds.record(&delivered, HoldOutcome::Delivered);
        if head.position <= self.copy.position() {
            return;
        }

        match entry {
            Some(entry) if self.copy.head().then(&entry) == head => self.push_entry(&entry),
            entry => self.copy.mark_gap(head, entry),
        }
    }

    /// Advances the copy by another peer's committed entry.
    fn push_entry(&mut self, entry: &Bytes) {
        let head = self.copy.head().then(entry);
        let effects = self.copy.push(entry, self.env.runtime()).unwrap_or_else(|| {
            self.observers.tracked().observe(Step::Reload);
            vec![Effect::Flush]
        });
        self.peeks.on_advance(head);
        self.waiters.observe(self.copy.replay(), &effects);
        self.observers.on_step(self.copy.replay(), Step::Entry(entry, &effects));
        self.evictor.on_writes(&effects, self.env.runtime());
    }

    fn announce(&mut self, entry: Option<Bytes>, delivered: Vec<HoldId>) {
        let notice = Notice { entry, delivered, ..Notice::new(self.env.database(), self.copy.head()) };
        self.outbox.send(self.env.backend(), &notice);
    }

    async fn catch_up(&mut self) -> Result<(), Failure> {
        self.peeks.cancel(&mut self.queue);
        let began = self.env.runtime().monotonic();
        let result = self.read_journal().await;
        self.peeks.on_transaction(self.env.runtime().monotonic() - began);

        let has_responded = !matches!(&result, Err(CatchUpError::Failed(failure)) if failure.kind != FailureKind::Storage);
        let refreshes = self.copy.take_refreshes();
        if has_responded && !refreshes.is_empty() {
            self.view().report_usage();
            for refresh in refreshes {
                // The caller may have stopped waiting.
                _ = refresh.send(());
            }
        }

        match &result {
            Ok(()) => self.recovery.on_loaded(&self.env),
            Err(CatchUpError::Damaged(_, catalog)) => {
                let catalog = Catalog::clone(catalog);
                Box::pin(self.recovery.on_damaged(&self.env, &self.copy, &mut self.outbox, &mut self.waiters, catalog)).await;
            }
            Err(CatchUpError::Failed(_)) => self.recovery.on_failure(),
        }
        Ok(result?)
    }

    async fn read_journal(&mut self) -> Result<(), CatchUpError> {
        let waiters = RefCell::new(&mut self.waiters);
        let runtime = self.env.runtime();
        let mut observer = |copy: &Replay, step: Step<'_>| {
            waiters.borrow_mut().observe(copy, step.effects());
            self.observers.on_step(copy, step);
            self.evictor.on_writes(step.effects(), runtime);
        };
        with_timeouts(&waiters, runtime, self.copy.catch_up(self.env.journal, &mut observer)).await?;
        self.observers.on_caught_up(self.copy.replay());
        Ok(())
    }

    /// Answers the reads that can be answered now, and sends the next peek.
    fn drive_peeks(&mut self, append: Option<&OwnAppend<'_>>) {
        if self.peeks.is_empty() {
            return;
        }

        let now = self.env.runtime().monotonic();
        self.peeks.share_progress();
        if self.peeks.is_first_reached() {
            self.observers.tracked().confirm(now);
        }
        if !self.copy.is_behind() {
            self.answer_reads(append);
        }

        if let Some((due, head)) = self.peeks.first_unreached(self.copy.position())
            && due <= now
            && append.is_none()
        {
            self.copy.mark_gap(head, None);
        }
        if self.copy.is_behind() {
            self.peeks.cancel(&mut self.queue);
        }
        self.peeks.prune();
        self.peeks.send(self.env.journal, self.copy.head());
    }

    fn answer_reads(&mut self, append: Option<&OwnAppend<'_>>) {
        let time = self.batch_time();
        let Sequencer { env, copy, waiters, observers, holds, evictor, peeks, queue, .. } = self;
        match time {
            Ok(time) => reads::answer(View { env, copy, waiters, observers, holds, evictor }, peeks, queue, time, append),
            // The round waits for the clock to be confirmed, or reports that it is not.
            Err(_) => queue.defer(peeks.take_reads(|_| true)),
        }
    }

    fn view(&self) -> View<'_, 'a, B> {
        let Sequencer { env, copy, waiters, observers, holds, evictor, .. } = self;
        View { env, copy, waiters, observers, holds, evictor }
    }

    fn batch_time(&self) -> Result<CheckedTime, Failure> {
        time::batch_time(self.env.backend(), self.copy.dataset())
    }

    /// Awaits a call to the peer. Only the timeouts of blocked commands are handled meanwhile.
    async fn await_peer<T>(&mut self, call: impl Future<Output = T>) -> T {
        self.waiters.time_out_during(self.env.runtime(), call).await
    }

    /// Awaits a call to the peer, and answers reads meanwhile. Unless the call is part of an append, notices advance the copy.
    async fn await_beside_reads<T>(&mut self, call: impl Future<Output = T>, append: Option<&OwnAppend<'_>>) -> T {
        let mut call = pin!(call);
        loop {
            if let Either::Left((result, _)) = select(call.as_mut(), pin!(self.attend_to_reads(append))).await {
                return result;
            }
        }
    }

    /// Waits for one event that concerns reads or timeouts, and handles it. The queue stays as it is. Cancelling it loses nothing.
    async fn attend_to_reads(&mut self, append: Option<&OwnAppend<'_>>) {
        let inbox = self.env.inbox();
        let takes_notices = append.is_none();
        let catch_up_at = if takes_notices { self.peeks.catch_up_at(self.copy.position()) } else { None };
        self.yield_if_due().await;
        self.await_event(inbox.wait_for_reads(takes_notices), catch_up_at).await;

        self.waiters.time_out(self.env.runtime().monotonic());
        reads::admit(inbox.take_requests(), &mut self.peeks, &mut self.queue);
        if takes_notices {
            for notice in inbox.take_notices() {
                self.on_notice(notice);
            }
        }
        self.drive_peeks(append);
    }

    /// Lets the other tasks of the thread run. Under load, a sequencer always finds its next event ready.
    async fn yield_if_due(&mut self) {
        let now = self.env.clock.now().unwrap_or_default();
        if now >= self.yielded_at + TIME_SLICE {
            self.yielded_at = now;
            self.env.runtime().yield_now().await;
        }
    }

    /// Waits for `mail`, for the answer to a peek, for the timeout of a blocked command, or until a monotonic time.
    async fn await_event(&mut self, mail: impl Future<Output = ()> + Unpin, until: Option<Duration>) {
        let runtime = self.env.runtime();
        let deadline = until.into_iter().chain(self.waiters.next_deadline()).min();
        let timeout = pin!(async {
            match deadline {
                Some(deadline) => runtime.sleep(deadline.saturating_sub(runtime.monotonic())).await,
                None => pending().await,
            }
        });
        let answer = poll_fn(|context| self.peeks.poll(context, || runtime.monotonic()));
        select(answer, select(mail, timeout)).await;
    }
}
