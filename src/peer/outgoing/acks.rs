//! Write acks. Within a batch, compatible acks for the same coordinator are coalesced into one message.

use super::Outgoing;
use crate::message::{Applied, Lsn, Message};
use crate::peer::Effect;
use crate::ring::MemberId;

/// A pending response to one or more writes.
#[derive(Debug)]
pub(in crate::peer) struct PendingAck {
    to: MemberId,
    applied: Applied,
    /// The LSN that must be durable before it is sent.
    after: Lsn,
    /// Whether it can be coalesced: it has no per-write payload and waits for no forced sync.
    can_coalesce: bool,
}

impl Outgoing {
    /// Queues the response to one write, for sending once the WAL is durable up to `after`.
    #[inline(always)]
    pub fn queue_ack(&mut self, to: MemberId, applied: Applied, after: Lsn, can_coalesce: bool) {
        // Coalesce only with the latest ack, so that two responses to one operation stay in order.
        match self.acks.iter_mut().rfind(|last| last.to == to) {
            Some(last) if can_coalesce && last.can_coalesce && last.applied.complete == applied.complete => {
                last.applied.operations.push(applied.operations[0]);
                last.after = last.after.max(after);
            }
            _ => self.acks.push(PendingAck { to, applied, after, can_coalesce }),
        }
    }

    /// Sends the acks and rejections queued in this batch.
    pub fn flush_acks(&mut self, outbox: &mut Vec<Effect>) {
        let message = |PendingAck { to, applied, after, .. }| Effect::send(to, Message::Applied(applied), after);
        outbox.extend(self.acks.drain(..).map(message));
    }
}
