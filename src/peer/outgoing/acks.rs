//! Write acks. Within a batch, compatible acks for the same coordinator are coalesced into one message.

use super::Outgoing;
use crate::message::writes::WriteRefusal;
use crate::message::{Applied, Lsn, Message};
use crate::peer::{Effect, PeerMessage};
use crate::ring::MemberId;

/// A pending response to one or more writes.
#[derive(Debug)]
pub(in crate::peer) struct PendingAck {
    to: MemberId,
    message: PeerMessage,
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
        if class != AckClass::Alone
            && let Some(last) = self.acks.iter_mut().rfind(|last| last.to == to)
            && let PeerMessage::Data(Message::Applied(earlier)) = &mut last.message
            && last.class == class
            && earlier.complete == applied.complete
        {
            earlier.operations.push(applied.operations[0]);
            last.after = last.after.max(after);
        } else {
            self.acks.push(PendingAck { to, message: PeerMessage::Data(Message::Applied(applied)), after, class });
        }
    }

    pub fn queue_refusal(&mut self, to: MemberId, refusal: Box<WriteRefusal>) {
        self.acks.push(PendingAck { to, message: PeerMessage::Refusal(refusal), after: Lsn(0), class: AckClass::Alone });
    }

    /// Sends the acks and rejections queued in this batch.
    pub fn flush_acks(&mut self, outbox: &mut Vec<Effect>) {
        outbox.extend(self.acks.drain(..).map(|ack| Effect::send(ack.to, ack.message, ack.after)));
    }
}
