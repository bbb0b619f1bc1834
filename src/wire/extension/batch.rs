//! The frame that carries several small messages of client requests: forwarded requests and their replies, the
//! replication of increments and patches, and reads. The recipient handles them in order, as if each had had its own frame.

use super::{ExtensionKind, forwarding};
use crate::limits::{BATCHED_MESSAGE_BYTES_MAX, INPUTS_PER_BATCH_MAX};
use crate::message::OperationId;
use crate::peer_message::PeerMessage;
use crate::wire::contents::Contents;
use crate::wire::frame::{LENGTH_BYTES, write_numbered_frame};
use crate::wire::{Frame, Kind, WireError, peer};
use bytes::{Buf, BufMut, BytesMut};

/// A record starts with its kind, its operation ID minus that of the frame (`i32`), and the sizes of its body and payload (`u16`).
const RECORD_HEADER_BYTES: usize = 9;

/// A message, encoded for the batches of any number of links.
#[derive(Default, Debug)]
pub struct BatchRecord {
    kind: u8,
    id: u64,
    body_bytes: usize,
    /// The body, and then the payload.
    bytes: BytesMut,
}

/// The batch frame that a link's send buffer ended with. It must be reset to the default when bytes leave that buffer.
#[derive(Clone, Copy, Default, Debug)]
pub struct OpenBatch {
    /// The offsets in the buffer at which the frame starts and ends.
    start: usize,
    end: usize,
    id: u64,
    records: usize,
}

/// A message within a batch frame that has arrived.
struct Record<'a> {
    kind: u8,
    id: u64,
    body: &'a [u8],
    payload: &'a [u8],
}

const EXPECTED: &str = "message in a batch";

#[inline]
fn is_batched(kind: Kind) -> bool {
    use Kind::{Agreed, Applied, Apply, Confirm, Confirmed, Fetch, Fetched};
    matches!(kind, Apply | Applied | Fetch | Fetched | Agreed | Confirm | Confirmed)
}

impl BatchRecord {
    /// Replaces the contents. False if the message needs a frame of its own.
    #[inline]
    pub fn encode(&mut self, message: &PeerMessage) -> bool {
        if let PeerMessage::Forwarding(message) = message {
            let write_body = |out: &mut BytesMut| forwarding::write_body(message, out);
            return self.fill(ExtensionKind::Forwarding as u8, message.id, write_body, forwarding::payload(message));
        }

        let Some((kind, operation)) = peer::kind_and_id(message) else { return false };
        is_batched(kind) && self.fill(kind as u8, operation, |out| peer::write_body(message, out), peer::payload(message))
    }

    #[inline]
    fn fill(&mut self, kind: u8, operation: OperationId, write_body: impl FnOnce(&mut BytesMut), payload: &[u8]) -> bool {
        if payload.len() > BATCHED_MESSAGE_BYTES_MAX {
            return false;
        }

        self.bytes.clear();
        write_body(&mut self.bytes);
        if self.bytes.len() + payload.len() > BATCHED_MESSAGE_BYTES_MAX {
            self.bytes = BytesMut::new();
            return false;
        }

        self.kind = kind;
        self.id = operation.0;
        self.body_bytes = self.bytes.len();
        self.bytes.extend_from_slice(payload);
        true
    }
}

impl OpenBatch {
    /// Appends a record to this frame, or to a new one if it is full or another frame has followed it. Returns the frame used.
    #[inline]
    #[must_use]
    pub fn append(mut self, record: &BatchRecord, out: &mut BytesMut) -> OpenBatch {
        let is_open = self.end == out.len() && (1..INPUTS_PER_BATCH_MAX).contains(&self.records);
        let offset = match i32::try_from(record.id.wrapping_sub(self.id).cast_signed()) {
            Ok(offset) if is_open => offset,
            _ => {
                self = OpenBatch { start: out.len(), end: 0, id: record.id, records: 0 };
                write_numbered_frame(out, ExtensionKind::Batch as u8, record.id, 0, |_| {}, &[]).expect("an empty frame fits");
                0
            }
        };

        let mut header = [record.kind; RECORD_HEADER_BYTES];
        let mut fields = &mut header[1..];
        fields.put_i32(offset);
        // Both fit, as does the frame's length: a record has at most `BATCHED_MESSAGE_BYTES_MAX`.
        fields.put_u16(record.body_bytes as u16);
        fields.put_u16((record.bytes.len() - record.body_bytes) as u16);
        out.extend_from_slice(&header);
        out.extend_from_slice(&record.bytes);

        let length = (out.len() - self.start - LENGTH_BYTES) as u32;
        out[self.start..][..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        OpenBatch { end: out.len(), records: self.records + 1, ..self }
    }
}

/// Decodes the messages of a batch frame one by one. Keys and entries are slices of the frame. After an error there is no further
/// item, and the caller must close the link.
#[inline]
pub fn decode_batch(frame: &Frame) -> impl Iterator<Item = Result<PeerMessage, WireError>> {
    let (_, mut rest) = frame.parts();
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }

        let message = take_record(frame, &mut rest).and_then(|record| record.read_message(frame));
        if message.is_err() {
            rest = &[];
        }
        Some(message)
    })
}

#[inline]
fn take_record<'a>(frame: &'a Frame, rest: &mut &'a [u8]) -> Result<Record<'a>, WireError> {
    let available = rest.len() as u64;
    let truncated = |bytes: usize| WireError::BrokenHeader { bytes: available, body_bytes: bytes as u64 };
    let mut header = rest.split_off(..RECORD_HEADER_BYTES).ok_or_else(|| truncated(0))?;
    let kind = header.get_u8();
    let id = frame.id().wrapping_add_signed(header.get_i32().into());
    let body_bytes = usize::from(header.get_u16());
    let payload_bytes = usize::from(header.get_u16());

    let (body, payload) = rest.split_off(..body_bytes + payload_bytes).ok_or_else(|| truncated(body_bytes))?.split_at(body_bytes);
    Ok(Record { kind, id, body, payload })
}

impl Record<'_> {
    #[inline]
    fn read_message(&self, frame: &Frame) -> Result<PeerMessage, WireError> {
        if self.kind == ExtensionKind::Forwarding as u8 {
            return forwarding::read(frame, self.id, self.body, self.payload).map(PeerMessage::from);
        }

        let contents = Contents::within(frame, self.kind, self.body, self.payload, EXPECTED)?;
        if is_batched(contents.kind) { peer::read_message(self.id, &contents) } else { Err(contents.unexpected(EXPECTED)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FRAME_BYTES_MAX;
    use crate::message::Agreed;
    use crate::wire::testing::{self, Sample};
    use crate::wire::{decode_message, encode_message, take_frame};
    use rand::rngs::ChaCha8Rng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    /// Encodes messages as a link does.
    fn send(messages: impl IntoIterator<Item = PeerMessage>) -> BytesMut {
        let (mut out, mut record, mut batch) = (BytesMut::new(), BatchRecord::default(), OpenBatch::default());
        for message in messages {
            if record.encode(&message) {
                batch = batch.append(&record, &mut out);
            } else {
                encode_message(&message, &mut out).unwrap();
            }
        }
        out
    }

    /// The messages of each frame.
    fn receive(mut input: BytesMut) -> Vec<Vec<PeerMessage>> {
        let decode = |frame: Frame| {
            if frame.kind() != ExtensionKind::Batch as u8 {
                return vec![decode_message(&frame).unwrap()];
            }
            decode_batch(&frame).map(Result::unwrap).collect()
        };
        std::iter::from_fn(|| take_frame(&mut input, FRAME_BYTES_MAX).unwrap()).map(decode).collect()
    }

    fn agreed(id: u64) -> PeerMessage {
        PeerMessage::Agreed(Agreed { operation: OperationId(id), complete: true })
    }

    #[test]
    fn any_sequence_of_messages_arrives_unchanged_and_in_order() {
        let of_sample = |sample| if let Sample::Message(message) = sample { Some(message) } else { None };
        let (samples, mut rng) = (Vec::from_iter(testing::all().into_iter().filter_map(of_sample)), ChaCha8Rng::seed_from_u64(1));
        for _ in 0..200 {
            let sent = Vec::from_iter((0..rng.random_range(1..20)).map(|_| samples.choose(&mut rng).unwrap().clone()));
            assert_eq!(receive(send(sent.clone())).concat(), sent);
        }
    }

    #[test]
    fn a_batch_ends_when_it_is_full_or_an_id_is_too_far() {
        let sizes = |ids: &[u64]| Vec::from_iter(receive(send(ids.iter().copied().map(agreed))).iter().map(Vec::len));
        assert_eq!(sizes(&[5; INPUTS_PER_BATCH_MAX + 1]), [INPUTS_PER_BATCH_MAX, 1]);
        assert_eq!(sizes(&[0, u64::MAX, (1 << 31) - 1, 1 << 31, 0]), [3, 2]);
    }

    #[test]
    fn a_truncated_record_is_an_error_that_ends_the_batch() {
        let whole = send([agreed(1), agreed(2)]);
        for end in whole.len() - RECORD_HEADER_BYTES - 1..whole.len() {
            let mut cut = BytesMut::from(&whole[..end]);
            cut[..LENGTH_BYTES].copy_from_slice(&((end - LENGTH_BYTES) as u32).to_be_bytes());
            let frame = take_frame(&mut cut, FRAME_BYTES_MAX).unwrap().unwrap();
            assert_eq!(Vec::from_iter(decode_batch(&frame).map(Result::ok)), [Some(agreed(1)), None]);
        }
    }

    #[test]
    fn a_batch_matches_the_golden_file() {
        let line =
            format!("104 Batch {}\n", String::from_iter(send([agreed(7), agreed(6)]).iter().map(|byte| format!("{byte:02x}"))));
        assert!(include_str!("../../../tests/golden/frames-5.txt").contains(&line), "{line}");
    }
}
