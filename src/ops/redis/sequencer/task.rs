//! The task that serves one database at one peer. It keeps its copy up to date, and runs a `round` whenever there is work.

use super::compaction::{Offers, compact};
use super::holds::{Fate, Holds};
use super::inbox::{Inbox, Mail};
use super::memory::defragmenter::Defragmenter;
use super::memory::eviction::Evictor;
use super::notice::{Notice, Outbox, Report};
use super::notifier::{self, Notifier};
use super::peeks::Peeks;
use super::recovery::Damage;
use super::request::{Request, Senders};
use super::tracking::{self, TrackedKeys};
use super::waiters::{Waiters, with_timeouts};
use super::watches::Watches;
use super::{DatabaseUsage, SerialDatabases};
use crate::broken::mutant;
use crate::message::journal_key::PROTOCOL_SERIAL;
use crate::message::{DatabaseId, FailureKind, RequestError};
use crate::ops::Runtime;
use crate::ops::journal::{CatchUpError, Journal, Step};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::Clock;
use crate::ops::redis::script::Engine;
use crate::serial::{Catalog, Effect, Head, HoldId, Replay, Snapshot};
use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::select;
use std::cell::RefCell;
use std::future::ready;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The interval of upkeep. While clients are blocked or cache keys, it is also that of peeks, in case a notice was lost.
const TICK: Duration = Duration::from_millis(250);
/// A copy that has not advanced for this long catches up. Unlike a peek, that notices if the owners have lost some of their keys.
const IDLE_POLL: Duration = Duration::from_secs(5);
/// How long expired keys and ended holds are left to the peer that has appended last. Idle peers would otherwise race with it.
const UPKEEP_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Sequencer<'a, B> {
    pub databases: &'a SerialDatabases,
    pub journal: Journal<'a, B>,
    pub engine: Rc<Engine>,
    /// The processor time of this thread.
    pub clock: Rc<dyn Clock>,
    /// This peer's copy of the database, which has only committed entries.
    pub copy: Replay,
    /// True if the copy is known or likely to lack entries.
    pub is_behind: bool,
    /// The monotonic time at which the copy last advanced or caught up.
    pub confirmed_at: Duration,
    /// Where the writer of an unfinished record was last found to have stalled. On full disks, the journal stays there.
    pub stalled_head: Option<Head>,
    /// The requests that have not run, oldest first.
    pub queue: Vec<Request>,
    /// The requests that have arrived during a round, or whose connections are behind with earlier replies.
    pub deferred: Vec<Request>,
    pub peeks: Peeks<'a>,
    /// On `clock`.
    pub yielded_at: Duration,
    /// The position of this peer's last entry.
    pub own_position: u64,
    /// Until this monotonic time, other peers are expected to write too, so a round begins by taking the lock.
    pub contended_until: Duration,
    pub waiters: Waiters,
    pub watches: Watches,
    pub tracked: Rc<RefCell<TrackedKeys>>,
    pub holds: Holds,
    pub evictor: Evictor,
    defragmenter: Defragmenter,
    pub notifier: Notifier,
    pub outbox: Outbox<'a>,
    /// The callers that wait for the copy to catch up.
    pub refreshes: Vec<oneshot::Sender<()>>,
    /// Set while the journal cannot be loaded.
    pub damage: Option<Damage>,
    /// The copy that could not be continued, until another has been loaded.
    pub earlier_copy: Option<Replay>,
    /// A snapshot from which another peer cannot reach the head, until the compactor has been told.
    damaged_snapshot: Option<Snapshot>,
    /// True if keys are to be deleted or holds to be ended, even if no request writes.
    pub needs_upkeep: bool,
    pub returned_pops: u64,
    pub expired_keys: u64,
    /// Set by a failure. Until the next tick, only a new request starts a round.
    pub is_backing_off: bool,
    is_stopping: bool,
}

impl<'a, B: RedisBackend> Sequencer<'a, B> {
    pub fn new(
        databases: &'a SerialDatabases,
        database: DatabaseId,
        backend: &'a B,
        engine: Rc<Engine>,
        clock: Rc<dyn Clock>,
    ) -> Self {
        Sequencer {
            databases,
            journal: Journal {
                backend,
                database,
                settings: databases.settings.journal,
                loaded_bytes: Some(&databases.usage.loaded_bytes[database.index()]),
            },
            engine,
            clock,
            copy: Replay::default(),
            is_behind: true,
            confirmed_at: Duration::ZERO,
            stalled_head: None,
            queue: Vec::new(),
            deferred: Vec::new(),
            peeks: Peeks::default(),
            yielded_at: Duration::ZERO,
            own_position: 0,
            contended_until: Duration::ZERO,
            waiters: Waiters::default(),
            watches: Watches::default(),
            tracked: Rc::new(RefCell::new(TrackedKeys::new(database, databases.trackers.clone()))),
            holds: Holds::default(),
            evictor: Evictor::new(&databases.settings, database, backend.runtime().monotonic()),
            defragmenter: Defragmenter::default(),
            notifier: Notifier::new(backend.runtime().wall_ms()),
            outbox: Outbox::default(),
            refreshes: Vec::new(),
            damage: None,
            earlier_copy: None,
            damaged_snapshot: None,
            needs_upkeep: false,
            returned_pops: 0,
            expired_keys: 0,
            is_backing_off: false,
            is_stopping: false,
        }
    }

    pub fn runtime(&self) -> &'a B::Runtime {
        self.journal.backend.runtime()
    }

    pub fn inbox(&self) -> &'a Arc<Inbox> {
        &self.databases.inboxes[self.journal.database.index()]
    }

    pub async fn run(mut self) {
        // A database that nobody uses causes no traffic.
        self.inbox().wait().await;

        let journal = self.journal;
        let copies = Offers::default();
        let backlog = self.notifier.backlog.clone();
        let engine = self.engine.clone();
        let compaction = pin!(compact(journal, &self.databases.usage, &engine, &copies));
        let notification = pin!(notifier::deliver(journal.backend, journal.database, &backlog));
        let tracked = self.tracked.clone();
        let guard = pin!(tracking::guard(&tracked, self.runtime()));
        select(pin!(self.serve(&copies)), select(compaction, select(notification, guard))).await;
    }

    async fn serve(&mut self, compactor: &Offers) {
        let mut next_tick = Duration::ZERO;
        while !self.is_stopping {
            self.yield_if_due().await;
            self.read_mail();
            let now = self.runtime().monotonic();
            self.waiters.time_out(now);
            // Before the tick, whose offer to the compactor shares the whole copy.
            self.defragmenter.advance(&mut self.copy.dataset, self.databases.usage.waste(), now);
            if now >= next_tick {
                next_tick = now + TICK;
                self.tick(now, compactor);
            }
            self.announce_reads(now);
            self.tracked.borrow_mut().confirm(self.confirmed_at);
            self.report_usage();

            match self.work().await {
                // A round of eviction may not have waited for anything, and so not have polled the peeks.
                Some(Ok(())) => self.await_event(ready(()), None).await,
                Some(Err(failure)) => self.fail(failure).await,
                None if self.is_stopping => {}
                None => self.sleep(next_tick).await,
            }
        }

        self.accept_confirmations();
        if self.holds.has_fates() {
            self.needs_upkeep = true;
            // After a failure, the holds time out at the other peers.
            _ = self.run_round().await;
        }
    }

    /// `None` if there is nothing to do.
    async fn work(&mut self) -> Option<Result<(), RequestError>> {
        // If the catch-up fails, the reads fail with it instead of waiting for another.
        if self.is_behind {
            self.cancel_peeks();
            self.enqueue_deferred();
        }

        let is_upgraded = self.journal.backend.cluster_protocol().is_some_and(|protocol| protocol >= PROTOCOL_SERIAL);
        if self.queue.is_empty() && (self.is_backing_off || self.is_stopping || !is_upgraded) {
            return None;
        }

        if !self.queue.is_empty() || self.needs_upkeep || self.waiters.ready(&self.copy.dataset).next().is_some() {
            return Some(self.run_round().await);
        }
        self.waiters.changed.clear();
        if self.is_behind { Some(self.catch_up().await) } else { None }
    }

    async fn sleep(&mut self, next_tick: Duration) {
        let has_observers = self.waiters.len() > 0 || !self.watches.is_empty() || self.tracked.borrow().is_in_use();
        let needs_ticks = self.copy.position() > 0 || has_observers || self.is_behind;
        let deadlines = [
            needs_ticks.then_some(next_tick),
            self.evictor.next_announcement(),
            self.defragmenter.next_step_at(),
            self.peeks.catch_up_at(self.copy.position()),
        ];
        self.await_event(self.inbox().wait(), deadlines.into_iter().flatten().min()).await;
    }

    async fn fail(&mut self, failure: RequestError) {
        self.is_backing_off = true;
        self.is_behind = true;
        self.needs_upkeep = false;
        self.evictor.on_failure();

        // A request that has not been read yet is about to fail too, by which time the confirmations behind it have been read.
        self.cancel_peeks();
        if !self.queue.is_empty() || !self.deferred.is_empty() || self.inbox().has_unread_requests() {
            self.inbox().void_receipts();
        }

        let flush = self.queue.iter().position(Request::is_flush).filter(|_| failure.kind == FailureKind::Storage);
        for request in self.queue.drain(..flush.unwrap_or(self.queue.len())) {
            request.respond(Response::from(failure.clone()));
        }
        if flush.is_some() {
            let request = self.queue.remove(0);
            self.flush_by_reset(request).await;
        }
    }

    /// A reset neither reads the journal nor adds to it, so it works if that is damaged or the disks are full.
    async fn flush_by_reset(&mut self, request: Request) {
        let journal = self.journal;
        let requester = Arc::new(Vec::from_iter(request.requester.clone()));
        let result = self.await_peer(journal.backend.on_behalf_of(requester, journal.reset())).await;
        request.respond(result.map_or_else(Response::from, |()| Response::OK));
    }

    fn tick(&mut self, now: Duration, compactor: &Offers) {
        self.is_backing_off = self.refreshes.is_empty() && self.damage.as_ref().is_some_and(|damage| now < damage.retry_at);
        self.waiters.dismiss_closing(|_| true);
        self.watches.prune();
        self.tracked.borrow_mut().prune();
        self.outbox.poll();
        self.holds.prune(&self.copy);
        self.holds.renew(self.inbox().confirmations().waiting());

        self.needs_upkeep |= self.holds.review(&self.copy.dataset, now, self.databases.settings.hold_timeout, self.upkeep_delay());
        self.needs_upkeep |= self.batch_time().is_ok_and(|time| self.has_overdue_keys(time.unix_ms()));
        self.review_eviction();

        if self.copy.position() > 0 && !self.is_behind && !compactor.is_busy.get() {
            compactor.inbox.update(|offer| {
                offer.copy = self.copy.clone();
                offer.damaged_snapshot = self.damaged_snapshot.take().or(offer.damaged_snapshot.take());
            });
        }

        let unconfirmed = now.saturating_sub(self.confirmed_at);
        if unconfirmed >= IDLE_POLL && self.copy.position() > 0 {
            // This also tells a peer that has just started which databases to load.
            self.announce(None, Vec::new());
        }
        mutant!(WaitersNeedNotice, return);
        self.is_behind |= unconfirmed >= IDLE_POLL;
        let mut is_tracked = self.tracked.borrow().is_in_use();
        mutant!(TrackersNeedNotice, {
            is_tracked = false;
            self.tracked.borrow_mut().confirm(now);
        });
        if (self.waiters.len() > 0 || is_tracked) && unconfirmed >= TICK / 2 && !self.is_behind && self.peeks.all.is_empty() {
            self.peeks.unsent();
            self.peeks.send(self.journal, self.copy.head);
        }
    }

    fn upkeep_delay(&self) -> Duration {
        mutant!(IdlePeerRunsUpkeep, return Duration::ZERO);
        if self.own_position == self.copy.position() { Duration::ZERO } else { UPKEEP_DELAY }
    }

    /// True if it is this peer's turn to delete keys that have expired by this Unix time.
    pub fn has_overdue_keys(&self, time_ms: u64) -> bool {
        self.copy.dataset.has_expired_keys(time_ms.saturating_sub(self.upkeep_delay().as_millis() as u64))
    }

    pub fn read_mail(&mut self) {
        let Mail {
            requests,
            notices,
            renewed,
            undelivered,
            reads,
            wants_eviction,
            wants_refresh,
            refreshes,
            unblocks,
            wants_stop,
            ..
        } = self.inbox().take();
        self.admit(requests);
        self.is_behind |= wants_refresh || !refreshes.is_empty();
        self.refreshes.extend(refreshes);
        self.is_stopping |= wants_stop;
        for notice in notices {
            self.on_notice(notice);
        }
        self.drive_peeks(None);
        self.enqueue_deferred();

        for hashes in reads {
            self.evictor.on_announced_reads(&hashes, self.runtime().monotonic());
        }
        if wants_eviction {
            self.request_eviction(self.journal.database);
        }

        for unblock in unblocks {
            self.waiters.unblock(unblock);
        }
        self.waiters.resume_postponed(&self.copy.dataset);

        self.needs_upkeep |= !undelivered.is_empty();
        self.holds.record(&undelivered, Fate::Undelivered);
        self.holds.renew(renewed);
        self.accept_confirmations();
    }

    fn accept_confirmations(&mut self) {
        // The dismissal of such a write will void them, even if it arrived later: a freeze reorders connections.
        if self.queue.iter().chain(&self.deferred).any(Request::is_given_up_write) {
            return;
        }

        let delivered = self.inbox().take_confirmations(self.queue.iter().chain(&self.deferred).chain(self.peeks.reads()));
        if !delivered.is_empty() {
            self.holds.record(&delivered, Fate::Delivered);
            // If this peer dies before its next commit, the others need not deliver these again.
            self.announce(None, delivered);
        }
    }

    fn enqueue_deferred(&mut self) {
        self.queue.append(&mut self.deferred);

        // A connection may catch up meanwhile, but its later requests must not overtake a paused one.
        let mut paused_senders = Senders::default();
        self.deferred.extend(self.queue.extract_if(.., |request| {
            if request.is_paused() {
                paused_senders.insert(request);
            }
            paused_senders.contains(request)
        }));
    }

    pub fn on_notice(&mut self, Notice { head, entry, delivered, report, .. }: Notice) {
        if let Some(Report::Damaged(snapshot)) = report {
            self.damaged_snapshot = Some(snapshot);
            // Only a copy that matches the head may replace the snapshot.
            self.is_behind = true;
        }

        self.holds.record(&delivered, Fate::Delivered);
        if head.position <= self.copy.position() {
            return;
        }

        let Some(entry) = entry.filter(|entry| self.copy.head.then(entry) == head) else {
            self.is_behind = true;
            return;
        };
        let effects = self.copy.push(&entry).unwrap_or_else(|_| {
            // The reload reports the error.
            self.copy = Replay::default();
            self.is_behind = true;
            self.tracked.borrow_mut().observe(Step::Reload);
            vec![Effect::Flush]
        });
        self.peeks.on_advance(head);
        self.confirmed_at = self.runtime().monotonic();
        observe(&mut self.waiters, &mut self.watches, &self.copy, &effects);
        self.tracked.borrow_mut().observe(Step::Entry(&effects));
        self.notifier.observe(&self.copy, &effects);
        self.evictor.on_writes(&effects, self.runtime());
    }

    pub fn announce(&mut self, entry: Option<Bytes>, delivered: Vec<HoldId>) {
        let notice = Notice { entry, delivered, ..Notice::new(self.journal.database, self.copy.head) };
        self.outbox.send(self.journal.backend, &notice);
    }

    pub async fn catch_up(&mut self) -> Result<(), RequestError> {
        self.cancel_peeks();
        let began = self.runtime().monotonic();
        let result = self.read_journal().await;
        self.peeks.transaction_time = self.runtime().monotonic() - began;

        let has_responded = !matches!(&result, Err(CatchUpError::Failed(failure)) if failure.kind != FailureKind::Storage);
        let refreshes = std::mem::take(&mut self.refreshes);
        if has_responded && !refreshes.is_empty() {
            self.report_usage();
            for refresh in refreshes {
                // The caller may have stopped waiting.
                _ = refresh.send(());
            }
        }

        match &result {
            Ok(()) => self.set_damage(None),
            Err(CatchUpError::Damaged(_, catalog)) => Box::pin(self.recover(Catalog::clone(catalog))).await,
            Err(CatchUpError::Failed(_)) => self.postpone_truncation(),
        }
        Ok(result?)
    }

    async fn read_journal(&mut self) -> Result<(), CatchUpError> {
        let waiters = RefCell::new(&mut self.waiters);
        let mut observer = |copy: &Replay, step: Step<'_>| {
            let effects = step.effects();
            observe(&mut waiters.borrow_mut(), &mut self.watches, copy, effects);
            self.tracked.borrow_mut().observe(step);
            self.notifier.observe(copy, effects);
            self.evictor.on_writes(effects, self.journal.backend.runtime());
        };
        let catching_up = self.journal.catch_up_keeping(&mut self.copy, &mut self.earlier_copy, &mut observer);
        with_timeouts(&waiters, self.journal.backend.runtime(), catching_up).await?;

        self.earlier_copy = None;
        self.notifier.on_caught_up(&self.copy);
        self.is_behind = false;
        self.confirmed_at = self.runtime().monotonic();
        Ok(())
    }

    pub fn report_usage(&self) {
        let dataset = &self.copy.dataset;
        let usage = DatabaseUsage {
            keys: dataset.keys().len(),
            expiring_keys: dataset.expiring_keys(),
            memory_bytes: dataset.memory_bytes(),
            temporary_bytes: dataset.held_bytes() + self.copy.unfinished_bytes() + self.tracked.borrow().memory_bytes(),
            evictable_bytes: if self.copy.position() == 0 { 0 } else { self.evictor.evictable_bytes() },
            awaited_total: self.evictor.awaited_total(),
            evicted_keys: self.evictor.evicted_keys,
            expired_keys: self.expired_keys,
            blocked_clients: self.waiters.len(),
            held_pops: dataset.holds().len(),
            returned_pops: self.returned_pops,
            position: self.copy.position(),
        };
        self.databases.usage.report(self.journal.database, usage);
        self.databases.usage.offer_copy(self.journal.database, dataset);
    }
}

/// Handles the effects that another peer has committed.
fn observe(waiters: &mut Waiters, watches: &mut Watches, copy: &Replay, effects: &[Effect]) {
    waiters.observe(copy, effects);
    for effect in effects {
        mutant!(WatchMissesOtherPeers, continue);
        watches.observe(effect);
    }
}
