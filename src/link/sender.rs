//! Chooses the frames for a message, and translates it for a link of an older protocol.

use crate::broken::mutant;
use crate::consensus::ConsensusMessage;
use crate::message::Lsn;
use crate::message::forwarding::ForwardMessage;
use crate::peer::{Peer, PeerMessage};
use crate::ring::MemberId;
use crate::wire::{self, BatchRecord, ExtensionKind, WireError};
use bytes::BytesMut;
use std::cell::Cell;
use std::slice;

/// The send queues of a driver's links. An `encode` argument appends one frame to a buffer, so that it can write straight into a
/// queue. Recipients without a link are skipped.
pub trait SendQueues {
    /// The negotiated protocol of the link to a member, if there is one.
    fn protocol(&self, member: MemberId) -> Option<u16>;

    /// The buffer in which a small message is encoded once for all its recipients.
    fn record_buffer(&mut self) -> &mut BatchRecord;

    /// Appends the record buffer to each link's Batch frame. A link whose protocol has none gets the frame of `encode`.
    fn queue_record(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>);

    /// Queues a frame that all the links can carry.
    fn queue_frame(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>);

    /// Queues a frame that needs a protocol with `kind`.
    fn queue_extension(&mut self, kind: ExtensionKind, to: &[MemberId], encode: &dyn Fn(&mut BytesMut) -> Result<(), WireError>);

    /// Adds a frame to each link's [`BulkQueue`](super::BulkQueue).
    fn queue_bulk(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>);

    /// Reports the message, after any translation, that has just been queued. Not called for consensus messages.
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
        let is_bulk = match message {
            PeerMessage::Data(message) => peer.take_is_bulk(to, message),
            PeerMessage::Forwarding(message) => peer.take_is_bulk_forwarding(to, message),
            _ => false,
        };
        if is_bulk { Priority::Bulk } else { Priority::Urgent }
    }
}

/// The LSN up to which a peer's messages and responses may leave. A driver holds later ones in a `DurabilityQueue`.
#[inline]
pub fn released_lsn(peer: &Peer) -> Lsn {
    mutant!(EffectReleasedEarly, return Lsn(u64::MAX));
    peer.durable_lsn()
}

/// Queues a message for its recipients, in frames that their links can carry.
pub fn send(queues: &mut impl SendQueues, to: &[MemberId], message: &PeerMessage, priority: Priority) {
    use ExtensionKind as Kind;

    match message {
        PeerMessage::Consensus(messages) => return send_consensus(queues, to, messages),
        PeerMessage::Forwarding(forward) if !all_links(queues, to, |protocol| forward.is_in(protocol)) => {
            return send_released_forwarding(queues, to, forward, priority);
        }
        PeerMessage::Refusal(refusal) if !all_links(queues, to, |protocol| Kind::WriteRefusal.is_in(protocol)) => {
            return send(queues, to, &PeerMessage::Data(refusal.clone().into_client_form()), priority);
        }

        PeerMessage::Data(data) => {
            send_batchable(queues, to, priority, |record| record.encode(data), |out| wire::encode_message(data, out))
        }
        PeerMessage::Forwarding(forward) => send_batchable(
            queues,
            to,
            priority,
            |record| record.encode_forwarding(forward),
            |out| wire::encode_forwarding(forward, out),
        ),
        PeerMessage::Writes(writes) => queues.queue_extension(Kind::Writes, to, &|out| wire::encode_writes(writes, out)),
        PeerMessage::Refusal(refusal) => queues.queue_extension(Kind::WriteRefusal, to, &|out| wire::encode_refusal(refusal, out)),
        PeerMessage::PartialFetch(fetch) => {
            queues.queue_extension(Kind::PartialFetch, to, &|out| wire::encode_partial_fetch(fetch, out))
        }
        PeerMessage::Lock(lock) => queues.queue_extension(Kind::Lock, to, &|out| wire::encode_lock(lock, out)),
        PeerMessage::Values(values) => queues.queue_extension(Kind::Values, to, &|out| wire::encode_values(values, out)),
        PeerMessage::Heartbeat(beat) => queues.queue_extension(Kind::Heartbeat, to, &|out| wire::encode_heartbeat(beat, out)),
        PeerMessage::Folders(scan) => queues.queue_extension(Kind::Folders, to, &|out| wire::encode_folders(scan, out)),
        PeerMessage::Retired(objects) => queues.queue_extension(Kind::Retired, to, &|out| wire::encode_retired(objects, out)),
        PeerMessage::Channels(envelope) => queues.queue_extension(Kind::Channels, to, &|out| wire::encode_channels(envelope, out)),
        PeerMessage::Feed(message) => queues.queue_extension(Kind::Feed, to, &|out| wire::encode_feed(message, out)),
        PeerMessage::Control(control) => queues.queue_extension(Kind::Control, to, &|out| wire::encode_control(control, out)),
    }
    queues.on_queued(to, message);
}

/// True if the protocols of all linked recipients can carry a message as it is.
#[inline]
fn all_links(queues: &impl SendQueues, to: &[MemberId], can_carry: impl Fn(u16) -> bool) -> bool {
    mutant!(TranslationSkipped, return true);
    to.iter().filter_map(|member| queues.protocol(*member)).all(can_carry)
}

/// Queues a message that may share a Batch frame. `encode_record` returns false if the message needs a frame of its own.
#[inline]
fn send_batchable(
    queues: &mut impl SendQueues,
    to: &[MemberId],
    priority: Priority,
    encode_record: impl FnOnce(&mut BatchRecord) -> bool,
    encode_frame: impl Fn(&mut BytesMut) -> Result<(), WireError>,
) {
    if priority == Priority::Bulk {
        queues.queue_bulk(to, encode_frame);
    } else if encode_record(queues.record_buffer()) {
        queues.queue_record(to, encode_frame);
    } else {
        queues.queue_frame(to, encode_frame);
    }
}

#[cold]
fn send_released_forwarding(queues: &mut impl SendQueues, to: &[MemberId], message: &ForwardMessage, priority: Priority) {
    let (announcement, message) = message.clone().into_client_form();
    if let Some(announcement) = announcement {
        send(queues, to, &PeerMessage::Lock(Box::new(announcement)), Priority::Urgent);
    }
    send(queues, to, &PeerMessage::Data(message), priority);
}

fn send_consensus(queues: &mut impl SendQueues, to: &[MemberId], messages: &[ConsensusMessage]) {
    if all_links(queues, to, |protocol| ExtensionKind::Rounds.is_in(protocol)) {
        send_rounds(queues, to, messages);
    } else if to.len() > 1 {
        // The newer links still get shared frames.
        for member in to {
            send_consensus(queues, slice::from_ref(member), messages);
        }
    } else {
        for message in messages {
            queues.queue_extension(ExtensionKind::Consensus, to, &|out| wire::encode_consensus(message, out));
            queues.on_consensus_queued(to, slice::from_ref(message));
        }
    }
}

fn send_rounds(queues: &mut impl SendQueues, to: &[MemberId], mut messages: &[ConsensusMessage]) {
    while !messages.is_empty() {
        // Without an open link nothing is encoded, and all the messages are dropped.
        let count = Cell::new(messages.len());
        queues.queue_extension(ExtensionKind::Rounds, to, &|out| wire::encode_rounds(messages, out).map(|sent| count.set(sent)));

        let (sent, rest) = messages.split_at(count.get());
        queues.on_consensus_queued(to, sent);
        messages = rest;
    }
}
