//! Keeps workers and their jobs while a journal does not respond.
//!
//! If the majority goes during a commit, no reply is harmless: workers exit on `-UNKNOWN`, and libraries resend a command whose
//! connection closes. So the batch waits until the journal can tell whether it has the record.

use super::batch::Results;
use super::holds::Fate;
use super::request::{Request, Senders};
use super::task::Sequencer;
use crate::broken::mutant;
use crate::message::{FailureKind, RequestError};
use crate::ops::Runtime;
use crate::ops::journal::Resolution;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::{Fragments, Head};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a writer waits whose connection the peer is closing. A Sentinel client may find a majority elsewhere.
const CLOSING_WAIT_MAX: Duration = Duration::from_secs(30);

/// The error for the requests that are known to have had no effect.
pub(super) fn journal_unavailable() -> RequestError {
    RequestError::new(FailureKind::Unavailable, "the journal did not respond in time; nothing was written")
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// Finds out whether an append after `base` has committed. Tries for as long as a client waits for one of its writes.
    pub(super) async fn await_resolution(&mut self, base: Head, fragments: &Fragments, results: &Results) -> Resolution {
        let journal = self.journal;
        let time_ms = self.copy.dataset.time_ms;
        let started = self.runtime().monotonic();
        mutant!(UnknownCommitReported, return Resolution::Unknown);

        while self.has_waiting_writer(results, started) && !self.databases.is_peer_stopping() {
            match self.await_peer(journal.resolve(base, fragments, time_ms)).await {
                Ok(resolution) => return resolution,
                // The owners respond, so the database can still serve reads.
                Err(failure) if matches!(failure.kind, FailureKind::Storage | FailureKind::OutOfMemory) => break,
                Err(_) => {}
            }

            self.refuse_others(results);
            self.await_peer(self.runtime().sleep(RETRY_INTERVAL)).await;
        }
        Resolution::Unknown
    }

    fn has_waiting_writer(&self, results: &Results, since: Duration) -> bool {
        let is_late = self.runtime().monotonic() >= since + CLOSING_WAIT_MAX;
        let waits = |request: &Request| if is_late { request.may_wait() } else { !request.is_abandoned() };

        let queued = self.queue.iter().zip(&results.queued);
        let served = results.served.iter().map(|(id, outcome)| (self.waiters.get(*id), outcome));
        queued.chain(served).any(|(request, outcome)| outcome.is_irrevocable() && waits(request))
    }

    /// Refuses the requests of the connections that have none in the batch. The rest of a pipeline waits with its start.
    fn refuse_others(&mut self, results: &Results) {
        let batch_size = results.queued.len();
        let batch = self.queue[..batch_size].iter().chain(results.served.keys().map(|id| self.waiters.get(*id)));
        let senders = Senders::from_iter(batch);
        let is_other = |request: &mut Request| !senders.contains(request);

        let mut refused = Vec::from_iter(self.queue.extract_if(batch_size.., is_other));
        self.cancel_peeks();
        refused.extend(self.deferred.extract_if(.., is_other));
        self.refreshes.clear();
        self.inbox().update(|mail| {
            refused.extend(mail.requests.extract_if(.., is_other));
            mail.refreshes.clear();
        });

        self.waiters.dismiss_closing(|id| !results.served.contains_key(id));
        if !refused.is_empty() {
            self.inbox().void_receipts();
        }
        for request in refused {
            request.respond(Response::from(journal_unavailable()));
        }
    }

    /// Answers the requests whose effects may have been committed. A pop counts as not run, since its elements will return.
    pub(super) fn report_unknown(&mut self, results: Results, failure: &RequestError) {
        let holds = results.queued.iter().chain(results.served.values()).filter_map(|outcome| outcome.hold);
        self.holds.record(&Vec::from_iter(holds), Fate::Undelivered);

        let inbox = self.inbox();
        let mut outcomes = results.queued.iter();
        let queued = self.queue.extract_if(.., |_| outcomes.next().is_some_and(|outcome| outcome.is_irrevocable()));
        let served = results.served.iter().filter(|(_, outcome)| outcome.is_irrevocable());
        for request in queued.chain(served.map(|(id, _)| self.waiters.remove(*id))) {
            inbox.void_receipts();
            request.respond(Response::from(failure.clone()));
        }
    }
}
