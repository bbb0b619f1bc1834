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
    class: AckClass,
}

/// Only acks of one class are coalesced, so that none waits for a sync that it does not need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum AckClass {
    Plain,
    /// It waits for a sync in every sync mode.
    Synced,
    /// It has a payload of its own, or paces an upload.
    Alone,
}

impl Outgoing {
    /// Queues the response to one write, for sending once the WAL is durable up to `after`.
    #[inline(always)]
    pub fn queue_ack(&mut self, to: MemberId, applied: Applied, after: Lsn, class: AckClass) {
        // Coalesce only with the latest ack, so that two responses to one operation stay in order.
        match self.acks.iter_mut().rfind(|last| last.to == to) {
            Some(last) if class != AckClass::Alone && last.class == class && last.applied.complete == applied.complete => {
                last.applied.operations.push(applied.operations[0]);
                last.after = last.after.max(after);
            }
            _ => self.acks.push(PendingAck { to, applied, after, class }),
        }
    }

    /// Sends the acks and rejections queued in this batch.
    pub fn flush_acks(&mut self, outbox: &mut Vec<Effect>) {
        let message = |PendingAck { to, applied, after, .. }| Effect::send(to, Message::Applied(applied), after);
        outbox.extend(self.acks.drain(..).map(message));
    }
}
