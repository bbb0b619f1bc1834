//! The frame that carries a piece of another, so that urgent frames can be sent between the pieces.

use super::ExtensionKind;
use crate::limits::FRAME_BYTES_MAX;
use crate::wire::frame::write_numbered_frame;
use crate::wire::{Frame, WireError, declared_frame_bytes, take_frame};
use bytes::BytesMut;

/// Appends the next piece of a frame to a send buffer. The pieces of two frames must not be mixed.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_fragment(piece: &[u8], out: &mut BytesMut) -> Result<(), WireError> {
    write_numbered_frame(out, ExtensionKind::Fragment as u8, 0, 0, |_| {}, piece)
}

/// Joins the fragments that arrive on one link.
#[derive(Default, Debug)]
pub struct Reassembly {
    buffer: BytesMut,
}

impl Reassembly {
    /// Adds a fragment, and returns the frame that it completes.
    ///
    /// # Errors
    /// If the pieces are not exactly one frame of a permitted size. The caller must close the link.
    pub fn push(&mut self, fragment: &Frame) -> Result<Option<Frame>, WireError> {
        let (_, piece) = fragment.parts();
        if self.buffer.is_empty() {
            // A buffer of exactly the frame's size is never copied, and its slices keep nothing else alive.
            let bytes = declared_frame_bytes(piece).filter(|bytes| *bytes <= FRAME_BYTES_MAX as u64);
            self.buffer = BytesMut::with_capacity(bytes.unwrap_or(0) as usize);
        }
        self.buffer.extend_from_slice(piece);

        let Some(frame) = take_frame(&mut self.buffer, FRAME_BYTES_MAX)? else { return Ok(None) };
        match std::mem::take(&mut self.buffer).len() {
            0 => Ok(Some(frame)),
            excess => {
                let bytes = frame.bytes().len();
                Err(WireError::FrameTooLarge { bytes: (bytes + excess) as u64, max: bytes })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Fetch, FetchMode, OperationId};
    use crate::peer_message::PeerMessage;
    use crate::wire::{decode_message, encode_message};

    fn push(reassembly: &mut Reassembly, piece: &[u8]) -> Result<Option<Frame>, WireError> {
        let mut out = BytesMut::new();
        encode_fragment(piece, &mut out).unwrap();
        reassembly.push(&take_frame(&mut out, FRAME_BYTES_MAX).unwrap().unwrap())
    }

    #[test]
    fn a_frame_survives_every_fragment_size_and_excess_bytes_are_refused() {
        let message = PeerMessage::Fetch(Fetch { operation: OperationId(7), key: "key".into(), mode: FetchMode::Full, hash: 0 });
        let (mut encoded, reassembly) = (BytesMut::new(), &mut Reassembly::default());
        encode_message(&message, &mut encoded).unwrap();
        for size in 1..=encoded.len() {
            let frames = Vec::from_iter(encoded.chunks(size).filter_map(|piece| push(reassembly, piece).unwrap()));
            assert_eq!(Vec::from_iter(frames.iter().map(|frame| decode_message(frame).unwrap())), std::slice::from_ref(&message));
        }
        assert!(push(reassembly, &[&encoded[..], b"x"].concat()).is_err());
        assert!(matches!(push(reassembly, &[0xff; 4]), Err(WireError::FrameTooLarge { .. })));
    }

    #[test]
    fn a_fragment_matches_the_golden_file() {
        let mut out = BytesMut::new();
        encode_fragment(b"piece", &mut out).unwrap();
        let line = format!("103 Fragment {}\n", String::from_iter(out.iter().map(|byte| format!("{byte:02x}"))));
        assert!(include_str!("../../../tests/golden/frames-5.txt").contains(&line), "{line}");
    }
}
