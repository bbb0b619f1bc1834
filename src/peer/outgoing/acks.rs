//! Write acks. Within a batch, compatible acks for the same coordinator are coalesced into one message.

use crate::message::{Applied, Message, OperationId, Position};
use crate::peer::{Output, Peer};
use crate::ring::MemberId;
use crate::vclock::Dots;
use smallvec::smallvec;

/// A pending response to one or more writes.
#[derive(Debug)]
pub(in crate::peer) struct PendingAck {
    to: MemberId,
    applied: Applied,
    /// The LSN that must be durable before it is sent.
    after: Position,
    /// Whether it can be coalesced: it has no per-write payload and waits for no forced sync.
    can_coalesce: bool,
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
        let can_coalesce = uncovered.is_empty() && !relief;
        let applied = Applied { operations: smallvec![operation], sync: self.sync_mode(), uncovered, refused: None, complete };
        if to == self.cluster.me() {
            return self.send_loopback(Message::Applied(applied), after);
        }
        // Coalesce only with the latest ack, so that two responses to one operation stay in order.
        match self.acks.iter_mut().rfind(|last| last.to == to) {
            Some(last) if can_coalesce && last.can_coalesce && last.applied.complete == complete => {
                last.applied.operations.push(operation);
                last.after = last.after.max(after);
            }
            _ => self.acks.push(PendingAck { to, applied, after, can_coalesce }),
        }
    }

    /// Queues the rejection of a write, with a human-readable reason.
    pub(in crate::peer) fn reject_write(&mut self, to: MemberId, operation: OperationId, reason: String) {
        let (operations, sync) = (smallvec![operation], self.sync_mode());
        let applied = Applied { operations, sync, uncovered: Dots::new(), refused: Some(reason), complete: false };
        match to == self.cluster.me() {
            true => self.send_loopback(Message::Applied(applied), Position(0)),
            false => self.acks.push(PendingAck { to, applied, after: Position(0), can_coalesce: false }),
        }
    }

    /// Sends the acks and rejections queued in this batch.
    pub(in crate::peer) fn flush_acks(&mut self, outbox: &mut Vec<Output>) {
        let message =
            |PendingAck { to, applied, after, .. }| Output::Send { to: smallvec![to], message: Message::Applied(applied), after };
        outbox.extend(self.acks.drain(..).map(message));
    }
}
