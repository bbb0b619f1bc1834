//! A link's queue for frames that yield to others. They enter the send queue in fragments, one whenever that is empty.

use crate::limits::{BULK_SHARE_DIVISOR, FRAGMENT_BYTES};
use crate::wire::encode_fragment;
use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// The bulk frames of one link. A fragment carries at most `PIECE_BYTES` of a frame.
#[derive(Default)]
pub struct BulkQueue<const PIECE_BYTES: usize = FRAGMENT_BYTES> {
    /// Part of the first frame may be gone.
    frames: VecDeque<Queued>,
    bytes: usize,
    /// Bytes that the link has written since the last fragment, while another was waiting.
    overtaken_by: usize,
}

struct Queued {
    /// The rest of the encoded frame.
    frame: Bytes,
    /// True if it is sent in fragments.
    is_split: bool,
}

impl<const PIECE_BYTES: usize> BulkQueue<PIECE_BYTES> {
    /// The bytes that have yet to enter the send queue.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a frame.
    pub fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        let is_split = frame.len() > PIECE_BYTES;
        self.frames.push_back(Queued { frame, is_split });
    }

    /// Counts bytes of any frame that the link has written.
    pub fn on_written(&mut self, bytes: usize) {
        self.overtaken_by = if self.frames.is_empty() { 0 } else { self.overtaken_by + bytes };
    }

    /// Moves the next fragment to the send queue, if that is empty or other frames have had their share of the link.
    #[inline]
    pub fn refill(&mut self, queue: &mut BytesMut) {
        if self.frames.is_empty() || (!queue.is_empty() && self.overtaken_by < BULK_SHARE_DIVISOR * PIECE_BYTES) {
            return;
        }

        self.overtaken_by = 0;
        let end = queue.len() + PIECE_BYTES;
        while queue.len() < end
            && let Some(Queued { frame, is_split }) = self.frames.front_mut()
        {
            let piece = &frame[..if *is_split { frame.len().min(PIECE_BYTES) } else { frame.len() }];
            if *is_split {
                encode_fragment(piece, queue).expect("a fragment is far below the frame size limit");
            } else {
                queue.extend_from_slice(piece);
            }

            self.bytes -= piece.len();
            frame.advance(piece.len());
            self.frames.pop_front_if(|queued| queued.frame.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FRAME_BYTES_MAX;
    use crate::message::{Apply, OperationId};
    use crate::peer_message::PeerMessage;
    use crate::wire::{ExtensionKind, Reassembly, encode_message, take_frame};

    fn frame(id: u64, bytes: usize) -> Bytes {
        let mut out = BytesMut::new();
        encode_message(&PeerMessage::Apply(Apply::new(OperationId(id), "k".into(), vec![0; bytes].into())), &mut out).unwrap();
        out.freeze()
    }

    /// Sends three bulk frames over a link that takes 1,000 bytes at a time, and `urgent_bytes` of another frame with each write.
    /// Returns the bulk frames received, and the longest queue that another frame has met.
    fn transmit(urgent_bytes: usize) -> (Vec<Bytes>, usize) {
        let mut bulk = BulkQueue::<FRAGMENT_BYTES>::default();
        for frame in [frame(1, 500_000), frame(2, 10), frame(3, 100_000)] {
            bulk.push(frame);
        }

        let mut queue = BytesMut::new();
        let mut received = BytesMut::new();
        let mut longest = 0;
        while bulk.bytes() > 0 {
            longest = longest.max(queue.len());
            queue.extend_from_slice(&frame(0, urgent_bytes));
            for _ in 0..2 {
                bulk.refill(&mut queue);
                let written = queue.split_to(queue.len().min(500));
                bulk.on_written(written.len());
                received.extend_from_slice(&written);
            }
        }
        received.extend_from_slice(&queue);

        let mut reassembly = Reassembly::default();
        let frames = std::iter::from_fn(|| take_frame(&mut received, FRAME_BYTES_MAX).unwrap()).filter_map(|frame| {
            if frame.kind() == ExtensionKind::Fragment as u8 { reassembly.push(&frame).unwrap() } else { Some(frame) }
        });
        (frames.filter(|frame| frame.id() != 0).map(|frame| frame.bytes().clone()).collect(), longest)
    }

    #[test]
    fn other_frames_wait_for_a_fragment_or_two_and_cannot_starve_bulk_frames() {
        let expected = [frame(1, 500_000), frame(2, 10), frame(3, 100_000)];
        let (frames, longest) = transmit(10);
        assert!(frames == expected && longest < 2 * FRAGMENT_BYTES + 1_000, "{longest}");
        assert!(transmit(2_000).0 == expected, "the link is saturated");
    }
}
