//! Event batching. The events of a batch share the peer's deferred work, a WAL write and a write to each socket.

use super::{Driver, NATIVE, Phase};
use crate::consensus::{ConsensusMessage, Proposal};
use crate::limits;
use crate::message::OperationOwner;
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::message::values::ValueMessage;
use crate::peer::{Effect, Event, LookupHints, PeerMessage};
use crate::ring::MemberId;
use crate::server::metrics::RequestId;
use crate::storage::DiskDone;
use std::time::Instant;

impl Driver {
    /// Adds an event to the pending batch, and runs the batch if it is full.
    #[inline]
    pub(in crate::server) fn enqueue(&mut self, event: Event) {
        self.enqueue_from(NATIVE, event);
    }

    /// Like `enqueue`. A call is counted under the name of its frontend.
    #[inline(always)]
    pub(super) fn enqueue_from(&mut self, frontend: &'static str, event: Event) {
        self.batch_size += match &event {
            Event::Call { call, .. } => call.weight(),
            Event::Message { message: PeerMessage::Values(ValueMessage::Queries(_, queries)), .. } => queries.len(),
            Event::Message { message: PeerMessage::Consensus(messages), .. } => messages.len(),
            _ => event.parts(),
        };
        self.batch_responses += match &event {
            Event::Message { message: PeerMessage::Applied(applied), .. } => applied.operations.len(),
            // It serves some of the reads of one batch.
            Event::Message { message: PeerMessage::Confirmed(_), .. } => limits::INPUTS_PER_BATCH_MAX / 2,
            Event::Message { message: PeerMessage::Values(ValueMessage::Answers(_, answers)), .. } => answers.len(),
            _ => 0,
        };

        self.inbox.push((event, frontend));
        let has_room = self.batch_size < limits::INPUTS_PER_BATCH_MAX && self.batch_responses < limits::RESPONSES_PER_BATCH_MAX;
        if has_room { self.signals.request_flush() } else { self.run_full_batch() }
    }

    /// A turn of the event loop can hold all requests in flight. If the disk and the other peers got none of them before its end,
    /// they and this thread would work in turns.
    fn run_full_batch(&mut self) {
        self.run_batch();
        self.full_batches += 1;
        if self.full_batches >= limits::FULL_BATCHES_PER_WRITE {
            self.start_writes();
        }
    }

    /// Whether the pending batch is non-empty but small enough to be worth a brief wait for more.
    pub(in crate::server) fn has_small_batch(&self) -> bool {
        (1..limits::SMALL_BATCH_INPUTS).contains(&self.batch_size)
    }

    /// Adds an event and runs the batch immediately.
    pub(in crate::server) fn step(&mut self, event: Event) {
        self.inbox.push((event, NATIVE));
        self.run_batch();
    }

    /// Runs the pending batch, and then an event that must be alone in its batch.
    pub(in crate::server) fn step_alone(&mut self, event: Event) {
        self.run_batch();
        self.step(event);
    }

    /// Runs one batch: the peer handles each pending event in order, and then their effects are executed together.
    pub(super) fn run_batch(&mut self) {
        let mut inbox = std::mem::take(&mut self.inbox);
        let batch_size = std::mem::take(&mut self.batch_size);
        self.batch_responses = 0;
        if self.phase == Phase::Stopping {
            // Nothing may be appended after the clean-shutdown marker, so keep only the WAL's own completions.
            inbox.retain(|(event, _)| matches!(event, Event::Disk(DiskDone::Written(_) | DiskDone::Prepared(_))));
        }

        if !inbox.is_empty() && self.signals.halted.borrow().is_none() {
            let now = self.clock.now();
            let began = Instant::now();
            self.request_metrics.refresh_clock();
            let mut hints = match batch_size {
                0..=1 => LookupHints::default(),
                _ => self.peer.prefetch_batch(inbox.iter().map(|(event, _)| event)),
            };

            for (event, frontend) in &mut inbox {
                match event {
                    Event::Call { from, call } => {
                        let requester = self.frontends.completions.requesters.take(*from);
                        *from = self.request_metrics.begin(*from, frontend, call, self.peer.upcoming_operation());
                        if let Some(requester) = requester {
                            self.peer.set_requester(*from, requester);
                        }
                    }
                    Event::Message { from, message, .. } if tracing::enabled!(tracing::Level::DEBUG) => self.trace(*from, message),
                    _ => {}
                }

                self.step_metrics.add_event(event);
                self.peer.handle_event(now, event, &mut hints, &mut self.outbox);
                if matches!(self.outbox.last(), Some(Effect::Halt { .. })) {
                    // Events after a halt must get no response.
                    break;
                }
            }

            self.peer.finish_batch(now, &mut self.outbox);
            self.execute_effects();
            self.step_metrics.end_step(began.elapsed(), self.peer.take_costly_key().as_deref());
        }

        self.frontends.completions.requesters.clear();
        inbox.clear();
        self.inbox = inbox;
    }

    /// The ID of the next request that the peer handles.
    fn upcoming_request(&self) -> RequestId {
        RequestId { member: self.me, operation: self.peer.upcoming_operation() }
    }

    /// Logs a message that belongs to a client request, under the coordinator's request ID.
    fn trace(&self, from: MemberId, message: &PeerMessage) {
        match message {
            PeerMessage::Forwarding(message) => self.trace_forwarding(from, message),
            PeerMessage::Consensus(messages) => messages.iter().for_each(|message| self.trace_consensus(from, message)),
            _ => self.trace_data(from, message),
        }
    }

    fn trace_data(&self, from: MemberId, message: &PeerMessage) {
        let Some((kind, coordinator, operations)) = message.client_operations() else { return };
        let member = if coordinator == OperationOwner::Sender { from } else { self.me };
        for operation in operations {
            let request = RequestId { member, operation };
            tracing::debug!(%request, ?from, "{kind}");
        }
    }

    fn trace_forwarding(&self, from: MemberId, message: &ForwardMessage) {
        let request = |member| RequestId { member, operation: message.id };
        match message.body {
            ForwardBody::Request(..) => {
                tracing::debug!(request = %request(from), ?from, goes_on_as = %self.upcoming_request(), "forward")
            }
            ForwardBody::Reply(_) => tracing::debug!(request = %request(self.me), ?from, "forwarded"),
            ForwardBody::Drain | ForwardBody::Drained => {}
        }
    }

    /// A round serves many requests, so only forwarding is logged.
    fn trace_consensus(&self, from: MemberId, message: &ConsensusMessage) {
        let request = |member, operation| RequestId { member, operation };
        match message {
            ConsensusMessage::Propose(Proposal { id, .. }) => {
                tracing::debug!(request = %request(from, *id), ?from, "forward")
            }
            ConsensusMessage::Forwarded { id, .. } => tracing::debug!(request = %request(self.me, *id), ?from, "forwarded"),
            ConsensusMessage::Failed(failed) => {
                let event = if failed.is_declined { "declined" } else { "forwarded" };
                tracing::debug!(request = %request(self.me, failed.id), ?from, "{event}");
            }
            _ => {}
        }
    }
}
