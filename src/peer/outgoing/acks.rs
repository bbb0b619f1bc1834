//! Write acks. Within a batch, compatible acks for the same coordinator are coalesced into one message.

use crate::message::{Applied, Message, OperationId, Position};
use crate::peer::{Output, Peer};
use crate::ring::MemberId;
use crate::vclock::Dots;
use smallvec::smallvec;

/// A pending response to one or more writes.
#[derive(Debug)]
pub(in crate::peer) struct Acknowledgement {
    to: MemberId,
    applied: Applied,
    /// The LSN that must be durable before it is sent.
    after: Position,
    /// Whether it can be coalesced: it has no per-write payload and waits for no forced sync.
    joins: bool,
}

impl Peer {
    /// Queues the ack of an applied write. `relief` means that the sender will drop its copy on receiving the ack.
    pub(in crate::peer) fn acknowledge(
        &mut self,
        to: MemberId,
        operation: OperationId,
        (uncovered, complete): (Dots, bool),
        (after, relief): (Position, bool),
    ) {
        let joins = uncovered.is_empty() && !relief;
        let applied = Applied { operations: smallvec![operation], sync: self.sync_mode(), uncovered, refused: None, complete };
        if to == self.me {
            return self.tell_itself(Message::Applied(applied), after);
        }
        // Coalesce only with the latest ack, so that two responses to one operation stay in order.
        match self.acknowledgements.iter_mut().rfind(|last| last.to == to) {
            Some(last) if joins && last.joins && last.applied.complete == complete => {
                last.applied.operations.push(operation);
                last.after = last.after.max(after);
            }
            _ => self.acknowledgements.push(Acknowledgement { to, applied, after, joins }),
        }
    }

    /// Queues the rejection of a write, with a human-readable reason.
    pub(in crate::peer) fn refuse_write(&mut self, to: MemberId, operation: OperationId, reason: String) {
        let (operations, sync) = (smallvec![operation], self.sync_mode());
        let applied = Applied { operations, sync, uncovered: Dots::new(), refused: Some(reason), complete: false };
        match to == self.me {
            true => self.tell_itself(Message::Applied(applied), Position(0)),
            false => self.acknowledgements.push(Acknowledgement { to, applied, after: Position(0), joins: false }),
        }
    }

    /// Sends the acks and rejections queued in this batch.
    pub(in crate::peer) fn send_acknowledgements(&mut self, outbox: &mut Vec<Output>) {
        let message = |Acknowledgement { to, applied, after, .. }| Output::Send {
            to: smallvec![to],
            message: Message::Applied(applied),
            after,
        };
        outbox.extend(self.acknowledgements.drain(..).map(message));
    }
}
