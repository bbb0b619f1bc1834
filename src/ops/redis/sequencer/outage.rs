//! Keeps workers and their jobs while a journal does not respond.
//!
//! If the majority goes during a commit, no reply is harmless: workers exit on `-UNKNOWN`, and libraries resend a command whose
//! connection closes. So the batch waits until the journal can tell whether it has the record.

use super::batch::Results;
use super::copy::LocalCopy;
use super::env::Env;
use super::holds::{HoldOutcome, Holds};
use super::inbox::Inbox;
use super::peeks::Peeks;
use super::queue::Queue;
use super::request::{Request, Senders};
use super::waiters::Waiters;
use crate::broken::mutant;
use crate::message::{Failure, FailureKind};
use crate::ops::Runtime;
use crate::ops::journal::Resolution;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::Fragments;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a writer waits whose connection the peer is closing. A Sentinel client may find a majority elsewhere.
const CLOSING_WAIT_MAX: Duration = Duration::from_secs(30);

/// The error for the requests that are known to have had no effect.
pub(super) fn journal_unavailable() -> Failure {
    Failure::new(FailureKind::Unavailable, "the journal did not respond in time; nothing was written")
}

/// A batch whose append has an unknown outcome, and the places where requests wait meanwhile.
pub(super) struct Outage<'s, 'a, B> {
    pub env: &'s Env<'a, B>,
    pub results: &'s Results,
    pub copy: &'s mut LocalCopy,
    pub queue: &'s mut Queue,
    pub peeks: &'s mut Peeks<'a>,
    pub waiters: &'s mut Waiters,
}

impl<B: RedisBackend> Outage<'_, '_, B> {
    /// Finds out whether the fragments follow the copy's head. Tries for as long as a client waits for one of their writes.
    pub async fn await_resolution(mut self, fragments: &Fragments) -> Resolution {
        let journal = self.env.journal;
        let runtime = self.env.runtime();
        let base = self.copy.head();
        let time_ms = self.copy.dataset().time_ms;
        let started = runtime.monotonic();
        mutant!(UnknownCommitReported, return Resolution::Unknown);

        while self.has_waiting_writer(started) && !self.env.databases.is_peer_stopping() {
            match self.waiters.time_out_during(runtime, journal.resolve(base, fragments, time_ms)).await {
                Ok(resolution) => return resolution,
                // The owners respond, so the database can still serve reads.
                Err(failure) if matches!(failure.kind, FailureKind::Storage | FailureKind::OutOfMemory) => break,
                Err(_) => {}
            }

            self.refuse_others();
            self.waiters.time_out_during(runtime, runtime.sleep(RETRY_INTERVAL)).await;
        }
        Resolution::Unknown
    }

    fn has_waiting_writer(&self, since: Duration) -> bool {
        let is_late = self.env.runtime().monotonic() >= since + CLOSING_WAIT_MAX;
        let waits = |request: &Request| if is_late { request.may_wait() } else { !request.is_abandoned() };

        let queued = self.queue.ready().iter().zip(&self.results.queued);
        let served = self.results.served.iter().map(|(id, outcome)| (self.waiters.get(*id), outcome));
        queued.chain(served).any(|(request, outcome)| outcome.is_irrevocable() && waits(request))
    }

    /// Refuses the requests of the connections that have none in the batch. The rest of a pipeline waits with its start.
    fn refuse_others(&mut self) {
        let Results { queued, served, .. } = self.results;
        let batch = self.queue.ready()[..queued.len()].iter().chain(served.keys().map(|id| self.waiters.get(*id)));
        let senders = Senders::from_iter(batch);
        let is_other = |request: &Request| !senders.contains(request);

        let mut refused = self.queue.take_ready(is_other);
        self.peeks.cancel(self.queue);
        refused.extend(self.queue.take_deferred(is_other));
        drop(self.copy.take_refreshes());
        self.env.inbox().update(|mail| {
            refused.extend(mail.requests.extract_if(.., |request| is_other(request)));
            mail.refreshes.clear();
        });

        self.waiters.dismiss_closing(|id| !served.contains_key(id));
        if !refused.is_empty() {
            self.env.inbox().void_receipts();
        }
        for request in refused {
            request.respond(Response::from(journal_unavailable()));
        }
    }
}

/// Answers the requests whose effects may have been committed. A pop counts as not run, since its elements will return.
pub(super) fn report_unknown(
    results: Results,
    failure: &Failure,
    inbox: &Inbox,
    queue: &mut Queue,
    waiters: &mut Waiters,
    holds: &mut Holds,
) {
    let pops = results.queued.iter().chain(results.served.values()).filter_map(|outcome| outcome.hold);
    holds.record(&Vec::from_iter(pops), HoldOutcome::Undelivered);

    let mut outcomes = results.queued.iter();
    let queued = queue.take_ready(|_| outcomes.next().is_some_and(|outcome| outcome.is_irrevocable()));
    let served = results.served.iter().filter(|(_, outcome)| outcome.is_irrevocable());
    for request in queued.into_iter().chain(served.map(|(id, _)| waiters.remove(*id))) {
        inbox.void_receipts();
        request.respond(Response::from(failure.clone()));
    }
}
