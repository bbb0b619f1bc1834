//! The requests that wait for a round.

use super::inbox::Inbox;
use super::request::{Request, Senders};
use crate::message::{Failure, FailureKind};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::Response;

/// A batch runs the first of the *ready* requests. New ones are *deferred*, so that they cannot join a batch that has been closed.
#[derive(Default)]
pub(super) struct Queue {
    /// Oldest first.
    ready: Vec<Request>,
    /// The requests that have arrived during a round, or whose connections are behind with earlier replies.
    deferred: Vec<Request>,
}

impl Queue {
    /// The requests for the next batch, oldest first.
    pub fn ready(&self) -> &[Request] {
        &self.ready
    }

    pub fn first_mut(&mut self) -> Option<&mut Request> {
        self.ready.first_mut()
    }

    /// The ready requests, and then the deferred ones.
    pub fn all(&self) -> impl Iterator<Item = &Request> {
        self.ready.iter().chain(&self.deferred)
    }

    pub fn defer(&mut self, requests: impl IntoIterator<Item = Request>) {
        self.deferred.extend(requests);
    }

    /// Makes all requests ready, except those of the connections that are paused.
    pub fn enqueue_deferred(&mut self) {
        self.ready.append(&mut self.deferred);

        // A connection may catch up meanwhile, but its later requests must not overtake a paused one.
        let mut paused_senders = Senders::default();
        self.deferred.extend(self.ready.extract_if(.., |request| {
            if request.is_paused() {
                paused_senders.insert(request);
            }
            paused_senders.contains(request)
        }));
    }

    /// Takes this many of the first ready requests.
    pub fn take_first(&mut self, count: usize) -> Vec<Request> {
        self.ready.drain(..count).collect()
    }

    /// Takes the ready requests that match, oldest first.
    pub fn take_ready(&mut self, mut matches: impl FnMut(&Request) -> bool) -> Vec<Request> {
        self.ready.extract_if(.., |request| matches(request)).collect()
    }

    /// Takes the deferred requests that match, oldest first.
    pub fn take_deferred(&mut self, matches: impl Fn(&Request) -> bool) -> Vec<Request> {
        self.deferred.extract_if(.., |request| matches(request)).collect()
    }

    /// Ends the ready requests whose clients have left.
    pub fn dismiss_abandoned(&mut self, inbox: &Inbox) {
        for request in self.ready.extract_if(.., |request| request.is_abandoned()) {
            if request.is_given_up_write() {
                inbox.void_receipts();
            }
            request.respond(ErrorCode::Unavailable.reply("the command was held up, and its client has left; nothing was written"));
        }
    }

    /// Answers the ready requests with a failure. If that is one of storage, it stops at the first FLUSHDB and returns it, since a
    /// reset of the journal can still succeed.
    pub fn refuse(&mut self, failure: &Failure) -> Option<Request> {
        let flush = self.ready.iter().position(Request::is_flush).filter(|_| failure.kind == FailureKind::Storage);
        for request in self.ready.drain(..flush.unwrap_or(self.ready.len())) {
            request.respond(Response::from(failure.clone()));
        }
        flush.map(|_| self.ready.remove(0))
    }
}
