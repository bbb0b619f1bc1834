//! Chooses the frames for a message.

use crate::broken::mutant;
use crate::consensus::ConsensusMessage;
use crate::message::Lsn;
use crate::peer::Peer;
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::wire::{self, BatchRecord, WireError};
use bytes::BytesMut;
use std::cell::Cell;

/// The send queues of a driver's links. An `encode` argument appends one frame to a buffer, so that it can write straight into a
/// queue. Recipients without a link are skipped.
pub trait SendQueues {
    /// The buffer in which a small message is encoded once for all its recipients.
    fn record_buffer(&mut self) -> &mut BatchRecord;

    /// Appends the record buffer to each link's Batch frame.
    fn queue_record(&mut self, to: &[MemberId]);

    /// Queues a frame on each link.
    fn queue_frame(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>);

    /// Adds a frame to each link's [`BulkQueue`](super::BulkQueue).
    fn queue_bulk(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>);

    /// Reports the message that has just been queued. Not called for consensus messages.
    fn on_queued(&mut self, to: &[MemberId], message: &PeerMessage);

    /// Reports the consensus messages of the frame that has just been queued.
    fn on_consensus_queued(&mut self, to: &[MemberId], messages: &[ConsensusMessage]);
}

/// Whether a message keeps its place on a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// No later message overtakes the message.
    Urgent,
    /// Later urgent messages may overtake the message, which is sent in fragments if it is large.
    Bulk,
}

impl Priority {
    /// Classifies a message. Call this once for each, since the peer then forgets the request that the message answers.
    #[inline]
    pub fn take(peer: &mut Peer, to: &[MemberId], message: &PeerMessage) -> Priority {
        if peer.take_is_bulk(to, message) { Priority::Bulk } else { Priority::Urgent }
    }
}

/// The LSN up to which a peer's messages and responses may leave. A driver holds later ones in a `DurabilityQueue`.
#[inline]
pub fn released_lsn(peer: &Peer) -> Lsn {
    mutant!(EffectReleasedEarly, return Lsn(u64::MAX));
    peer.durable_lsn()
}

/// Queues a message for its recipients.
pub fn send(queues: &mut impl SendQueues, to: &[MemberId], message: &PeerMessage, priority: Priority) {
    if let PeerMessage::Consensus(messages) = message {
        return send_rounds(queues, to, messages);
    }

    let encode = |out: &mut BytesMut| wire::encode_message(message, out);
    if priority == Priority::Bulk {
        queues.queue_bulk(to, encode);
    } else if queues.record_buffer().encode(message) {
        queues.queue_record(to);
    } else {
        queues.queue_frame(to, encode);
    }
    queues.on_queued(to, message);
}

fn send_rounds(queues: &mut impl SendQueues, to: &[MemberId], mut messages: &[ConsensusMessage]) {
    while !messages.is_empty() {
        // Without an open link nothing is encoded, and all the messages are dropped.
        let count = Cell::new(messages.len());
        queues.queue_frame(to, |out| wire::encode_rounds(messages, out).map(|sent| count.set(sent)));

        let (sent, rest) = messages.split_at(count.get());
        queues.on_consensus_queued(to, sent);
        messages = rest;
    }
}
