//! One round of a sequencer: it runs a batch, confirms that its copy was current, and replies.
//!
//! A commit is that confirmation, since it is conditional on the head. A batch without effects needs a read of the head instead,
//! which must begin after its last request has arrived.

use super::batch::{Batch, RequestResult, Scope};
use super::outage::journal_unavailable;
use super::request::{Program, Request};
use super::sequencer::Sequencer;
use super::waiters::with_timeouts;
use crate::abandonment::{Requester, SharedRequester};
use crate::broken::mutant;
use crate::limits::{LOCK_HOLD_MS_MAX, RESP_EXEC_ATTEMPTS_MAX, SERIAL_EFFECT_BYTES_MAX};
use crate::message::journal_key::JournalKey;
use crate::message::lock::LockMode;
use crate::message::{FailureKind, RequestError};
use crate::ops::Runtime;
use crate::ops::journal::Resolution;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::lock::Locked;
use crate::ops::redis::response::Response;
use crate::serial::{Effect, Fragments, Head, Replay};
use futures_util::future::{Either, select};
use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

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

        // A long load must not keep the other peers from writing.
        if self.is_behind {
            self.catch_up().await?;
        }

        let db = Database::new(self.journal.backend.clone(), self.shared.listener.clone());
        let may_write = self.queue.iter().chain(self.waiters.ready(&self.copy.dataset)).any(|request| request.may_write);
        let mut discarded_bytes = 0;
        for attempt in 0..RESP_EXEC_ATTEMPTS_MAX {
            // The lock only prevents wasted work. Each attempt reacquires it, since a holder is not told when it loses it.
            let needs_lock = may_write || self.needs_upkeep || attempt > 0;
            let mut lock = None;
            if needs_lock {
                // The limits of blocks and scripts bound a batch, and one that lost its turn would only run again.
                let locking = db.lock_for_work([JournalKey::Head.of(self.journal.database)], LockMode::Exclusive, u32::MAX);
                lock.insert(self.await_peer(locking).await).count_commands(0);
            }

            // This closes the batch.
            self.read_mail();
            let is_current = !needs_lock || attempt > 0 || self.is_behind;
            if is_current {
                self.catch_up_in_turn(&mut lock).await?;
                mutant!(BatchClosedAfterRead, self.read_mail());
            }

            self.dismiss_abandoned();
            let batch = self.run_batch(self.batch_time()?, if needs_lock { Scope::WithUpkeep } else { Scope::Requests }).await;
            let bytes: usize = batch.record.effects.iter().map(Effect::bytes).sum();

            self.waiters.suspend_timeouts(batch.results.served.keys().copied());
            let result = if batch.record.effects.is_empty() {
                self.confirm(batch, is_current, &mut lock).await
            } else {
                self.commit(batch, &mut lock).await
            };
            self.waiters.resume_timeouts();
            if result? == Attempt::Done {
                return Ok(());
            }

            // On a very slow network a large record may be interrupted each time, and its entries still fill the journal.
            discarded_bytes += bytes;
            if attempt > 0 && discarded_bytes > SERIAL_EFFECT_BYTES_MAX {
                break;
            }
        }

        Err(RequestError::new(FailureKind::Overloaded, "other peers kept writing first; nothing was written"))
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

    /// Ends a batch without effects. `is_current` is true if the copy has caught up since the batch was closed.
    async fn confirm(&mut self, batch: Batch, is_current: bool, lock: &mut Option<Locked<B>>) -> Result<Attempt, RequestError> {
        let head = self.copy.head;
        let has_replies = !batch.results.queued.is_empty() || !batch.results.served.is_empty();
        mutant!(IdleBatchUnconfirmed, return Ok(self.finish(batch)));
        if has_replies && !is_current {
            self.catch_up_in_turn(lock).await?;
        }
        Ok(if self.copy.head == head { self.finish(batch) } else { Attempt::Discarded })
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
        let append = journal.backend.on_behalf_of(writers.clone(), journal.append(base, fragments.clone()));

        match self.await_peer(append).await {
            Ok(Some(head)) => Ok(self.finish_commit(head, batch, fragments)),
            Ok(None) => Ok(Attempt::Discarded),
            Err(failure) if failure.kind == FailureKind::Unknown => {
                mutant!(UnknownBatchKept, self.adopt(self.copy.head, &batch));
                *lock = None;
                self.is_behind = true;

                match Box::pin(self.await_resolution(base, &fragments, &batch.results)).await {
                    Resolution::Committed(head) => Ok(self.finish_commit(head, batch, fragments)),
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

    fn finish_commit(&mut self, head: Head, batch: Batch, fragments: Fragments) -> Attempt {
        self.adopt(head, &batch);
        self.notifier.on_commit(&self.copy, &batch.record.effects);
        self.announce(fragments.into_only(), Vec::new());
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
        self.copy = Replay::at(head, batch.dataset.clone());
        self.confirmed_at = self.runtime().monotonic();
        self.returned_pops += batch.results.returned_pops;
        self.expired_keys += batch.results.expired_keys;
        self.holds.prune(&self.copy);
        self.report_usage();
    }

    fn finish(&mut self, Batch { record, results, .. }: Batch) -> Attempt {
        // A watch of this batch begins after all of its effects. Its client has sent nothing else meanwhile.
        for effect in &record.effects {
            self.watches.observe(effect);
        }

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
        self.needs_upkeep = results.has_upkeep_left || self.copy.dataset.has_expired_keys(record.time_ms);
        self.finish_eviction(results.eviction, has_advanced);
        Attempt::Done
    }

    fn deliver(&mut self, request: Request, RequestResult { mut reply, wait, hold, lookups, .. }: RequestResult) {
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
        self.shared.listener.reads.record(lookups);
        request.respond(reply);
    }
}
