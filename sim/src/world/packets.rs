//! Passes the messages between peers through the server's link module.
//!
//! The simulated network delays, drops and repeats each message separately. So a Batch frame holds one record, and the fragments
//! of a frame travel together.

use bytes::{Bytes, BytesMut};
use henge::consensus::{ConsensusMessage, PROTOCOL_TRANSACTIONS};
use henge::limits::FRAME_BYTES_MAX;
use henge::ring::MemberId;
use henge::unstable::PeerMessage;
use henge::unstable::link::{self, BulkQueue, Decoded, Decoder, Priority, SendQueues};
use henge::wire::{BatchRecord, ExtensionKind, OpenBatch, WireError, take_frame};
use std::error::Error;

/// Far less than the server's fragments, so that the small values of a run are split.
const FRAGMENT_BYTES: usize = 256;

/// The unit that the simulated network carries.
pub(super) struct Packet {
    /// The message as it was sent, after any translation.
    pub message: PeerMessage,
    pub bytes: Bytes,
}

/// Encodes a message for a link of this protocol. A translation or a long list of consensus messages takes several packets.
pub(super) fn encode(message: &PeerMessage, protocol: u16, priority: Priority) -> Result<Vec<Packet>, WireError> {
    let mut queue = PacketQueue { protocol, ..PacketQueue::default() };
    link::send(&mut queue, &[MemberId(0)], message, priority);
    match queue.error {
        Some(error) => Err(error),
        None => Ok(queue.packets),
    }
}

/// Encodes a message that is known to take one packet.
pub(super) fn encode_one(message: &PeerMessage, protocol: u16, priority: Priority) -> Bytes {
    let mut packets = encode(message, protocol, priority).expect("the message fits a frame");
    assert_eq!(packets.len(), 1, "{message:?} takes one packet");
    packets.remove(0).bytes
}

/// Decodes a packet. A frame that the link's protocol lacks is an error.
pub(super) fn decode(bytes: Bytes, protocol: u16) -> Result<PeerMessage, Box<dyn Error>> {
    // A late duplicate may pass between peers that have never negotiated a protocol.
    let mut decoder = Decoder::new(protocol.max(PROTOCOL_TRANSACTIONS));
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
    protocol: u16,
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
    fn protocol(&self, _: MemberId) -> Option<u16> {
        Some(self.protocol)
    }

    fn record_buffer(&mut self) -> &mut BatchRecord {
        &mut self.record
    }

    fn queue_record(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        if ExtensionKind::Batch.is_in(self.protocol) {
            _ = OpenBatch::default().append(&self.record, &mut self.bytes);
        } else {
            self.queue_frame(to, encode);
        }
    }

    fn queue_frame(&mut self, _: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        if let Err(error) = encode(&mut self.bytes) {
            self.error = Some(error);
        }
    }

    /// The server drops a frame that the protocol lacks. Here it is sent, so that the recipient reports the peer's mistake.
    fn queue_extension(&mut self, _: ExtensionKind, to: &[MemberId], encode: &dyn Fn(&mut BytesMut) -> Result<(), WireError>) {
        self.queue_frame(to, encode);
    }

    fn queue_bulk(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        self.queue_frame(to, encode);
        let mut bulk = BulkQueue::<FRAGMENT_BYTES>::default();
        bulk.push(std::mem::take(&mut self.bytes).freeze(), ExtensionKind::Fragment.is_in(self.protocol));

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
    use henge::message::{Fetch, FetchMode, Message, OperationId};
    use henge::wire::Kind;

    #[test]
    fn a_message_travels_in_a_batch_or_in_fragments_if_its_link_has_them() {
        let key = Bytes::from(vec![b'k'; FRAGMENT_BYTES - 1]);
        let sent = Message::Fetch(Fetch { operation: OperationId(7), key, mode: FetchMode::Full, hash: 0 });
        for (protocol, priority, kind) in [
            (4, Priority::Urgent, Kind::Fetch as u8),
            (4, Priority::Bulk, Kind::Fetch as u8),
            (5, Priority::Urgent, ExtensionKind::Batch as u8),
            (5, Priority::Bulk, ExtensionKind::Fragment as u8),
        ] {
            let bytes = encode_one(&PeerMessage::Data(sent.clone()), protocol, priority);
            assert_eq!(bytes[size_of::<u32>()], kind);
            assert_eq!(decode(bytes.clone(), 4).is_ok(), protocol == 4);
            assert!(matches!(decode(bytes, protocol), Ok(PeerMessage::Data(received)) if received == sent));
        }
    }
}
