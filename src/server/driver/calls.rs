//! The admission of calls, whatever their kind and frontend, and the delivery of their responses.

use super::ring::departure_failure;
use super::{Driver, NATIVE, Phase, slot_key};
use crate::abandonment::{ConnectionWatch, SharedRequester};
use crate::auth::Action;
use crate::limits;
use crate::membership::AdminRequest;
use crate::message::changes::ChangesResult;
use crate::message::{Failure, FailureKind, Reply, Request, TransactionResult};
use crate::peer::{Call, Event, Origin, Response};
use crate::server::NoRoom;
use crate::server::clock::PauseDetector;
use crate::server::completions::Recipient;
use crate::wire::{self, WireError};
use bytes::BytesMut;
use std::sync::Arc;

impl Driver {
    /// Authorizes and admits a native client's call.
    #[inline]
    pub(in crate::server) fn on_client_call(&mut self, client: u64, watch: &Arc<ConnectionWatch>, id: u64, mut call: Call) {
        if matches!(call, Call::Admin(_)) {
            // The pending batch may detect a long pause, after which this client's input must be discarded.
            self.run_batch();
        }
        let Some(state) = self.clients.get_mut(slot_key(client)) else { return };
        if state.in_flight == 0 {
            watch.on_first_request();
        }
        watch.on_progress();
        let requester = (call.is_write() || matches!(call, Call::Changes(_))).then(|| watch.clone() as SharedRequester);

        state.in_flight += 1;
        let from = Origin { client, request: id };
        let authorized = match &mut call {
            Call::Request(request) => state.principal.authorize_request(request).inspect(|()| {
                if matches!(request, Request::Form(_)) {
                    tracing::info!(by = %state.principal.name(), address = %state.connection.address, "cluster formation requested");
                }
            }),
            Call::Transaction(transaction) => state.principal.authorize_transaction(transaction),
            Call::Changes(request) => state.principal.authorize(Action::of_subject(&request.subject)),
            Call::Admin(request) => {
                let principal = state.principal.clone();
                let address = state.connection.address.clone();
                self.authorize_admin(&principal, &address, request)
            }
            Call::Locked(_) | Call::Reads(_) | Call::Updates(_) | Call::Channels(_) => {
                unreachable!("no frame decodes to a frontend's call")
            }
        };
        if let Err(failure) = authorized {
            return self.refuse(from, &call, failure);
        }

        if let Call::Admin(request) = &call
            && let Some(reply) = self.answer_for_process(request)
        {
            return self.end_request(client, |out| wire::encode_admin_reply(id, &reply, out));
        }
        self.admit_for(requester, from, NATIVE, call);
    }

    pub(in crate::server) fn pause_detector(&self) -> PauseDetector {
        self.clock.pause_detector(self.peer.interruptions())
    }

    /// Like `admit_for`, for the next call of a port's batch.
    #[inline(always)]
    pub(in crate::server) fn admit(&mut self, from: Origin, frontend: &'static str, call: Call) {
        let requester = self.frontends.completions.take_requester(from);
        self.admit_for(requester, from, frontend, call);
    }

    /// Passes a call that has been authorized to the peer, or refuses it.
    #[inline(always)]
    fn admit_for(&mut self, requester: Option<SharedRequester>, from: Origin, frontend: &'static str, call: Call) {
        match self.check_call(from, &call) {
            Ok(()) if matches!(call, Call::Admin(_)) => self.step_alone(Event::Call { from, call }),
            Ok(()) => {
                self.frontends.completions.requesters.push(from, requester);
                self.enqueue_from(frontend, Event::Call { from, call });
            }
            Err(failure) => self.refuse(from, &call, failure),
        }
    }

    /// Fails if the peer is about to exit, and so starts no transaction or upload.
    pub(in crate::server) fn check_admission(&self) -> Result<(), Failure> {
        match self.phase {
            Phase::Serving if self.peer.is_departing() => Err(departure_failure()),
            Phase::Serving => Ok(()),
            Phase::Draining | Phase::Stopping => Err(Failure::stopping()),
        }
    }

    /// Like `check_admission`, with the exceptions for each kind of call.
    #[inline]
    fn check_call(&self, from: Origin, call: &Call) -> Result<(), Failure> {
        let is_accepted = match call {
            // Uploads must be published or aborted while the peer drains.
            _ if from.client == Origin::OBJECTS_CLIENT => self.is_running(),
            Call::Request(request) if self.phase == Phase::Serving => {
                return self.redirection(request).map_or(Ok(()), Err);
            }
            Call::Request(_)
            | Call::Transaction(_)
            | Call::Locked(_)
            | Call::Reads(_)
            | Call::Updates(_)
            | Call::Channels(_)
            | Call::Changes(_) => {
                return self.check_admission();
            }
            Call::Admin(request) => {
                self.is_running() && (self.phase == Phase::Serving || !matches!(**request, AdminRequest::Propose(_)))
            }
        };
        if is_accepted { Ok(()) } else { Err(Failure::stopping()) }
    }

    /// Fails a call, bypassing the peer.
    #[cold]
    fn refuse(&mut self, from: Origin, call: &Call, failure: Failure) {
        self.deliver(from, &mut call.fail(failure));
        self.signals.request_flush();
    }

    /// Responds to a native client's frame that never became a call.
    pub(in crate::server) fn answer(&mut self, client: u64, id: u64, mut response: Response) {
        self.begin_request(client);
        self.deliver(Origin { client, request: id }, &mut response);
        self.signals.request_flush();
    }

    /// Like `answer`, with a failure.
    pub(in crate::server) fn fail_request(&mut self, client: u64, id: u64, failure: Failure) {
        self.answer(client, id, Response::Request(Reply::Failed(failure)));
    }

    /// Counts a client's request that the server answers itself, with `end_request`.
    pub(in crate::server) fn begin_request(&mut self, client: u64) {
        if let Some(state) = self.clients.get_mut(slot_key(client)) {
            state.in_flight += 1;
        }
    }

    pub(in crate::server) fn end_request(&mut self, client: u64, encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) {
        self.queue_reply(client, |out| {
            if let Err(error) = encode(out) {
                tracing::error!(%error, "dropped a reply that exceeds the frame size limit");
            }
        });
        self.signals.request_flush();
    }

    /// Frees the places that ended requests have in their lanes. Otherwise a few writes that wait for a frozen peer would, with the
    /// rest of their calls, keep out all others.
    pub(super) fn report_partial_calls(&mut self) {
        for (origin, running) in self.peer.partly_ended_calls() {
            if let Some(to) = self.request_metrics.client_origin(origin) {
                self.frontends.completions.push_partial(to, running);
            }
        }
    }

    /// Passes a response to its caller. May move out of `response`, which must not be used afterwards.
    pub(super) fn deliver(&mut self, to: Origin, response: &mut Response) {
        if let Response::Request(Reply::Failed(failure)) | Response::Transaction(Err(failure)) = response
            && self.is_starting()
        {
            failure.mark_starting();
        }

        if let Some(recipient) = Recipient::of(to) {
            return self.frontends.completions.push(recipient, to.request, response);
        }
        // The flush of the response resumes the connection's reader.
        let Some(state) = self.clients.get_mut(slot_key(to.client)) else { return };
        let unsent_bytes = state.connection.queued_bytes();
        if !state.reservations.release(to.request) && !self.has_room_for(unsent_bytes, response) {
            *response = match response {
                Response::Changes(_) => Response::Changes(Box::new(Err(NoRoom.into()))),
                Response::Transaction(_) => Response::Transaction(Err(NoRoom.into())),
                _ => Response::Request(Reply::Failed(NoRoom.into())),
            };
        }

        match response {
            Response::Request(reply) => self.deliver_reply(to, reply),
            Response::Transaction(reply) => self.queue_reply(to.client, |out| encode_transaction_reply(to.request, reply, out)),
            Response::Admin(reply) => {
                self.complete_report(reply);
                self.end_request(to.client, |out| wire::encode_admin_reply(to.request, reply, out));
            }
            Response::Changes(result) => self.deliver_changes(to, result),
            Response::Locked { .. } | Response::Values(_) | Response::Updates(_) | Response::Channels(_) => {
                unreachable!("only frontends make such calls")
            }
        }
    }

    fn deliver_reply(&mut self, to: Origin, reply: &mut Reply) {
        let Some(state) = self.clients.get(slot_key(to.client)) else { return };
        state.principal.redact(reply);
        self.queue_reply(to.client, |out| encode_reply(to.request, reply, out));
    }

    fn deliver_changes(&mut self, to: Origin, result: &mut ChangesResult) {
        let Some(state) = self.clients.get(slot_key(to.client)) else { return };
        // The token may have been revoked during the wait.
        if let Err(denied) = state.principal.authorize(Action::Status) {
            *result = Err(denied);
        }
        // One connection may have hundreds of requests, each of which ends with a full page.
        if result.is_ok() && state.connection.queued_bytes() >= limits::CLIENT_PAUSE_BYTES {
            *result = Err(Failure::new(FailureKind::Overloaded, "the client has yet to read earlier responses; try again"));
        }
        self.queue_reply(to.client, |out| encode_changes_reply(to.request, result, out));
    }

    /// Ends one of a native client's requests with the frame that `encode` writes.
    fn queue_reply(&mut self, client: u64, encode: impl FnOnce(&mut BytesMut)) {
        let Some(state) = self.clients.get_mut(slot_key(client)) else { return };
        let paused = state.in_flight >= limits::CLIENT_IN_FLIGHT_MAX;
        state.in_flight = state.in_flight.saturating_sub(1);
        let connection = &state.connection;
        if connection.queue(encode) {
            self.unflushed.push(connection.clone());
        }
        if paused {
            connection.resume();
        }
        state.dismiss_if_drained(self.phase);
    }
}

/// Replaces a response that exceeds the frame limit with a `TooLarge` failure.
fn encode_reply(id: u64, reply: &Reply, out: &mut BytesMut) {
    if let Err(error) = wire::encode_reply(id, reply, out) {
        let message = format!("cannot send the response: {error}; read a path of the document, or a smaller page");
        let failed = Reply::Failed(Failure::new(FailureKind::TooLarge, message));
        wire::encode_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}

/// Like `encode_reply`, for a page of changes.
fn encode_changes_reply(id: u64, result: &ChangesResult, out: &mut BytesMut) {
    if let Err(error) = wire::encode_changes_reply(id, result, out) {
        let failed = Err(Failure::new(FailureKind::TooLarge, format!("cannot send the page: {error}; use a smaller limit")));
        wire::encode_changes_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}

/// Like `encode_reply`, but `TooLarge` would claim that nothing was written.
fn encode_transaction_reply(id: u64, reply: &TransactionResult, out: &mut BytesMut) {
    if let Err(error) = wire::encode_transaction_reply(id, reply, out) {
        let message = format!("cannot send the response: {error}; the transaction may have taken effect");
        let failed = Err(Failure::new(FailureKind::Unknown, message));
        wire::encode_transaction_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}
