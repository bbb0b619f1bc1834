//! Answers reads beside the sequencer's rounds, as soon as a peek shows that the copy is current for them.
//!
//! A connection's open requests either all wait for peeks or all wait for rounds, so they cannot pass each other. A read that cannot
//! simply be answered, for example because it finds an expired key, joins the next round.

use super::batch::Reader;
use super::peeks::PeekState;
use super::request::{Request, Senders};
use super::task::Sequencer;
use crate::broken::mutant;
use crate::message::RequestError;
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::{Effect, Head};
use crate::vclock::CheckedTime;
use futures_util::future::{Either, select};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::time::Duration;

/// The processor time after which a sequencer yields.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// A record that this peer is appending. The copy must stay at its base meanwhile.
pub(super) struct OwnAppend<'a> {
    /// The head after the record, if that is a single entry.
    head: Option<Head>,
    effects: &'a [Effect],
    /// The names of the changed keys, or `None` after a flush.
    changed: OnceCell<Option<BTreeSet<&'a [u8]>>>,
}

impl<'a> OwnAppend<'a> {
    pub fn new(head: Option<Head>, effects: &'a [Effect]) -> OwnAppend<'a> {
        OwnAppend { head, effects, changed: OnceCell::new() }
    }

    /// True if the read must wait for the outcome. Another peer may already have shown the new value.
    fn affects(&self, read: &Request) -> bool {
        mutant!(ReadPassesOwnAppend, return false);
        mutant!(ReadAwaitsAnyAppend, return true);
        let changed = self.changed.get_or_init(|| {
            let mut flushes = self.effects.iter().any(|effect| matches!(effect, Effect::Flush));
            mutant!(ReadPassesOwnFlush, flushes = false);
            if flushes { None } else { Some(self.effects.iter().flat_map(Effect::keys).map(|name| &name[..]).collect()) }
        });
        changed.as_ref().is_none_or(|changed| read.program.key_names().any(|name| changed.contains(name)))
    }
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// Gives each new request to the next peek, or leaves it for the next round.
    pub(super) fn admit(&mut self, requests: Vec<Request>) {
        if requests.is_empty() || (self.peeks.reads().next().is_none() && !requests.iter().any(|request| request.is_keyed_read)) {
            return self.deferred.extend(requests);
        }

        let others = requests.iter().filter(|request| !request.is_keyed_read);
        let in_rounds = Senders::from_iter(self.queue.iter().chain(&self.deferred).chain(others));
        let none = Senders::default();
        let mut overtaking = &in_rounds;
        mutant!(WritePassesRead, overtaking = &none);
        self.defer_reads_of(overtaking);

        for request in requests {
            let mut needs_round = in_rounds.contains(&request);
            mutant!(ReadPassesWrite, needs_round = !request.is_keyed_read);
            if needs_round {
                self.deferred.push(request);
            } else {
                self.peeks.unsent().reads.push(request);
            }
        }
    }

    fn defer_reads_of(&mut self, senders: &Senders) {
        if !senders.is_empty() {
            self.deferred.extend(self.peeks.take_reads(|read| senders.contains(read)));
        }
    }

    /// Leaves all reads for the next round, which catches up or reports why it cannot.
    pub(super) fn cancel_peeks(&mut self) {
        self.deferred.extend(self.peeks.all.drain(..).flat_map(|peek| peek.reads));
    }

    /// Answers the reads that can be answered now, and sends the next peek.
    pub(super) fn drive_peeks(&mut self, append: Option<&OwnAppend<'_>>) {
        if self.peeks.all.is_empty() {
            return;
        }

        let now = self.runtime().monotonic();
        self.peeks.share_progress();
        if self.peeks.all.front().is_some_and(|peek| matches!(peek.state, PeekState::Reached)) {
            self.tracked.borrow_mut().confirm(now);
        }
        if !self.is_behind {
            match self.batch_time() {
                Ok(time) => self.answer_reads(time, append),
                Err(_) => self.deferred.extend(self.peeks.take_reads(|_| true)),
            }
        }

        self.is_behind |= append.is_none() && self.peeks.catch_up_at(self.copy.position()).is_some_and(|due| due <= now);
        if self.is_behind {
            self.cancel_peeks();
        }
        self.peeks.prune();
        self.peeks.send(self.journal, self.copy.head);
    }

    fn answer_reads(&mut self, time: CheckedTime, append: Option<&OwnAppend<'_>>) {
        let mut peeks = std::mem::take(&mut self.peeks.all);
        let mut reader = None;
        let mut waiting = Senders::default();
        let mut needing_round = Senders::default();

        for peek in &mut peeks {
            mutant!(
                RivalTakenForOwnAppend,
                if let PeekState::Unreached { head, .. } = &mut peek.state {
                    *head = append.and_then(|append| append.head).filter(|own| own.position == head.position).unwrap_or(*head);
                }
            );
            let uncertain = match &peek.state {
                PeekState::Reached => None,
                PeekState::Unreached { head, .. } if append.is_some_and(|append| append.head == Some(*head)) => append,
                PeekState::Failed(failure) => {
                    self.refuse_reads(std::mem::take(&mut peek.reads), failure);
                    continue;
                }
                _ => break,
            };

            for read in std::mem::take(&mut peek.reads) {
                mutant!(ReadPassesRead, waiting = Senders::default());
                if !waiting.contains(&read) && !uncertain.is_some_and(|append| append.affects(&read)) {
                    if let Some(result) = reader.get_or_insert_with(|| Reader::new(self, time)).run(&read) {
                        if let Some(tracked) = result.tracked {
                            self.tracked.borrow_mut().insert_reads(*tracked);
                        }
                        self.engine.listener.reads.record(result.lookups);
                        read.respond(result.reply);
                        continue;
                    }
                    needing_round.insert(&read);
                }
                waiting.insert(&read);
                peek.reads.push(read);
            }
        }

        if let Some(reader) = reader {
            reader.finish();
        }
        self.peeks.all = peeks;
        self.defer_reads_of(&needing_round);
    }

    fn refuse_reads(&self, reads: Vec<Request>, failure: &RequestError) {
        for read in reads {
            self.inbox().void_receipts();
            read.respond(Response::from(failure.clone()));
        }
    }

    /// Waits until the copy has every entry from before the call, or is known to be behind.
    pub(super) async fn await_peek(&mut self) -> Result<(), RequestError> {
        self.peeks.unsent().is_awaited = true;
        self.drive_peeks(None);

        while let Some(peek) = self.peeks.all.iter_mut().find(|peek| peek.is_awaited) {
            let result = match &peek.state {
                PeekState::Reached => Ok(()),
                PeekState::Failed(failure) => Err(failure.clone()),
                _ => {
                    self.attend_to_reads(None).await;
                    continue;
                }
            };
            peek.is_awaited = false;
            self.peeks.prune();
            return result;
        }
        Ok(())
    }

    /// Awaits a call to the peer, and answers reads meanwhile. Unless the call is part of an append, notices advance the copy.
    pub(super) async fn await_beside_reads<T>(&mut self, call: impl Future<Output = T>, append: Option<&OwnAppend<'_>>) -> T {
        let mut call = pin!(call);
        loop {
            if let Either::Left((result, _)) = select(call.as_mut(), pin!(self.attend_to_reads(append))).await {
                return result;
            }
        }
    }

    /// Waits for one event that concerns reads or timeouts, and handles it. The queue stays as it is. Cancelling it loses nothing.
    async fn attend_to_reads(&mut self, append: Option<&OwnAppend<'_>>) {
        let inbox = self.inbox();
        let takes_notices = append.is_none();
        let catch_up_at = if takes_notices { self.peeks.catch_up_at(self.copy.position()) } else { None };
        self.yield_if_due().await;
        self.await_event(inbox.wait_for_reads(takes_notices), catch_up_at).await;

        self.waiters.time_out(self.runtime().monotonic());
        self.admit(inbox.take_requests());
        if takes_notices {
            for notice in inbox.take_notices() {
                self.on_notice(notice);
            }
        }
        self.drive_peeks(append);
    }

    /// Lets the other tasks of the thread run. Under load, a sequencer always finds its next event ready.
    pub(super) async fn yield_if_due(&mut self) {
        let now = self.clock.now().unwrap_or_default();
        if now >= self.yielded_at + TIME_SLICE {
            self.yielded_at = now;
            self.runtime().yield_now().await;
        }
    }

    /// Waits for `mail`, for the answer to a peek, for the timeout of a blocked command, or until a monotonic time.
    pub(super) async fn await_event(&mut self, mail: impl Future<Output = ()> + Unpin, until: Option<Duration>) {
        let runtime = self.runtime();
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
