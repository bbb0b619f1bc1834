//! Passes the messages between peers through the server's link module.
//!
//! The simulated network delays, drops and repeats each message separately. So a Batch frame holds one record, and the fragments
//! of a frame travel together.

use bytes::{Bytes, BytesMut};
use henge::message::MemberId;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::limits::FRAME_BYTES_MAX;
use henge::unstable::link;
use henge::unstable::link::{BulkQueue, Decoded, Decoder, Priority, SendQueues};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::wire::{BatchRecord, OpenBatch, WireError, take_frame};
use std::error::Error;

/// Far less than the server's fragments, so that the small values of a run are split.
const FRAGMENT_BYTES: usize = 256;

/// The unit that the simulated network carries.
pub(super) struct Packet {
    /// The message that it carries.
    pub message: PeerMessage,
    pub bytes: Bytes,
}

/// Encodes a message for a link. A long list of consensus messages takes several packets.
pub(super) fn encode(message: &PeerMessage, priority: Priority) -> Result<Vec<Packet>, WireError> {
    let mut queue = PacketQueue::default();
    link::send(&mut queue, &[MemberId(0)], message, priority);
    match queue.error {
        Some(error) => Err(error),
        None => Ok(queue.packets),
    }
}

/// Encodes a message that is known to take one packet.
pub(super) fn encode_one(message: &PeerMessage, priority: Priority) -> Bytes {
    let mut packets = encode(message, priority).expect("the message fits a frame");
    assert_eq!(packets.len(), 1, "{message:?} takes one packet");
    packets.remove(0).bytes
}

/// Decodes a packet.
pub(super) fn decode(bytes: Bytes) -> Result<PeerMessage, Box<dyn Error>> {
    let mut decoder = Decoder::default();
    let mut buffer = BytesMut::from(bytes);
    let frame = loop {
        let next = take_frame(&mut buffer, FRAME_BYTES_MAX)?.ok_or("the frame is truncated")?;
        if let Some(whole) = decoder.reassemble(next)? {
            break whole;
        }
    };
    if !buffer.is_empty() {
        return Err(format!("{} trailing bytes after the frame", buffer.len()).into());
    }

    match decoder.decode(&frame)? {
        Decoded::Message(message) => Ok(message),
        Decoded::Batch(mut messages) => match (messages.next(), messages.next()) {
            (Some(message), None) => Ok(message?),
            _ => Err("the batch does not hold exactly one message".into()),
        },
    }
}

/// The send queue of a single link, which ignores the recipients' ids.
#[derive(Default)]
struct PacketQueue {
    record: BatchRecord,
    /// The frames of the next packet.
    bytes: BytesMut,
    packets: Vec<Packet>,
    error: Option<WireError>,
}

impl PacketQueue {
    fn end_packet(&mut self, message: PeerMessage) {
        let bytes = std::mem::take(&mut self.bytes).freeze();
        self.packets.push(Packet { message, bytes });
    }
}

impl SendQueues for PacketQueue {
    fn record_buffer(&mut self) -> &mut BatchRecord {
        &mut self.record
    }

    fn queue_record(&mut self, _: &[MemberId]) {
        _ = OpenBatch::default().append(&self.record, &mut self.bytes);
    }

    fn queue_frame(&mut self, _: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        if let Err(error) = encode(&mut self.bytes) {
            self.error = Some(error);
        }
    }

    fn queue_bulk(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        self.queue_frame(to, encode);
        let mut bulk = BulkQueue::<FRAGMENT_BYTES>::default();
        bulk.push(std::mem::take(&mut self.bytes).freeze());

        let mut fragment = BytesMut::new();
        while bulk.bytes() > 0 {
            bulk.refill(&mut fragment);
            self.bytes.extend_from_slice(&fragment);
            fragment.clear();
        }
    }

    fn on_queued(&mut self, _: &[MemberId], message: &PeerMessage) {
        self.end_packet(message.clone());
    }

    fn on_consensus_queued(&mut self, _: &[MemberId], messages: &[ConsensusMessage]) {
        self.end_packet(PeerMessage::Consensus(messages.to_vec()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::unstable::message::{Fetch, FetchMode, OperationId};
    use henge::unstable::wire::ExtensionKind;

    #[test]
    fn a_message_travels_in_a_batch_or_in_fragments() {
        let key = Bytes::from(vec![b'k'; FRAGMENT_BYTES - 1]);
        let sent = PeerMessage::Fetch(Fetch { operation: OperationId(7), key, mode: FetchMode::Full, hash: 0 });
        for (priority, kind) in [(Priority::Urgent, ExtensionKind::Batch), (Priority::Bulk, ExtensionKind::Fragment)] {
            let bytes = encode_one(&sent, priority);
            assert_eq!(bytes[size_of::<u32>()], kind as u8);
            assert_eq!(decode(bytes).ok().as_ref(), Some(&sent));
        }
    }
}
