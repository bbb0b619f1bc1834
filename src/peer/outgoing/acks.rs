//! Write acks. Within a batch, compatible acks for the same coordinator are coalesced into one message.

use crate::message::writes::WriteRefusal;
use crate::message::{Applied, Lsn};
use crate::peer::{Effect, PeerMessage};
use crate::ring::MemberId;

/// The responses to the writes of one batch.
#[derive(Debug, Default)]
pub(in crate::peer) struct PendingAcks(Vec<PendingAck>);

/// A pending response to one or more writes.
#[derive(Debug)]
struct PendingAck {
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
    /// The ack waits for a sync in every sync mode.
    Synced,
    /// The ack has a payload of its own, or paces an upload.
    Alone,
}

impl PendingAcks {
    /// Queues the response to one write, for sending once the WAL is durable up to `after`.
    #[inline(always)]
    pub fn push(&mut self, to: MemberId, applied: Applied, after: Lsn, class: AckClass) {
        // Coalesce only with the latest ack, so that two responses to one operation stay in order.
        if class != AckClass::Alone
            && let Some(last) = self.0.iter_mut().rfind(|last| last.to == to)
            && let PeerMessage::Applied(earlier) = &mut last.message
            && last.class == class
            && earlier.complete == applied.complete
        {
            earlier.operations.push(applied.operations[0]);
            last.after = last.after.max(after);
        } else {
            self.0.push(PendingAck { to, message: PeerMessage::Applied(applied), after, class });
        }
    }

    pub fn push_refusal(&mut self, to: MemberId, refusal: Box<WriteRefusal>) {
        self.0.push(PendingAck { to, message: PeerMessage::Refusal(refusal), after: Lsn(0), class: AckClass::Alone });
    }

    /// Takes the messages, each with the LSN that it waits for.
    #[inline]
    pub fn drain(&mut self) -> impl Iterator<Item = (Lsn, PeerMessage)> {
        self.0.drain(..).map(|ack| (ack.after, ack.message))
    }

    /// Sends the acks and rejections queued in this batch.
    pub fn flush(&mut self, outbox: &mut Vec<Effect>) {
        outbox.extend(self.0.drain(..).map(|ack| Effect::send(ack.to, ack.message, ack.after)));
    }
}
