//! Frame layout.
//!
//! ```text
//! 0        4      5                13                17            17 + body
//! | length | kind | request id     | body length     | body ...    | payload ...      |
//! | u32    | u8   | u64            | u32             | MessagePack | raw, to the end  |
//! ```
//!
//! Numbers are big-endian, as in MessagePack. The length counts all that follows it.

use super::WireError;
use crate::limits::FRAME_BYTES_MAX;
use bytes::{BufMut, Bytes, BytesMut};

/// Size of the length field.
pub(super) const LENGTH_BYTES: usize = 4;
/// Size of the header, including the length field.
pub(crate) const HEADER_BYTES: usize = 17;

/// A received frame. Its body and payload are slices of the receive buffer.
///
/// Each slice keeps that whole buffer alive, so copy any key or value that outlives the request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    kind: u8,
    id: u64,
    /// The whole frame with its header.
    bytes: Bytes,
    /// Where the body ends and the payload begins; never beyond `bytes`.
    body_end: usize,
}

impl Frame {
    /// The kind number, which may be unknown to this version.
    pub fn kind(&self) -> u8 {
        self.kind
    }

    /// The request id; in messages between peers, the coordinator's operation.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The MessagePack body.
    pub fn body(&self) -> &[u8] {
        &self.bytes[HEADER_BYTES..self.body_end]
    }

    /// The raw bytes after the body, without copying.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(self.body_end..)
    }

    /// Body and payload.
    #[inline]
    pub(super) fn parts(&self) -> (&[u8], &[u8]) {
        self.bytes[HEADER_BYTES..].split_at(self.body_end - HEADER_BYTES)
    }

    /// The whole encoded frame.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

/// The size of the first frame in a receive buffer, according to its length field.
#[inline]
pub(crate) fn declared_frame_bytes(buffer: &[u8]) -> Option<u64> {
    Some(u64::from(u32::from_be_bytes(*buffer.first_chunk()?)) + LENGTH_BYTES as u64)
}

/// Removes the first frame from a receive buffer if it is complete. `max` limits the frame size, in bytes.
///
/// Copies nothing and reserves no space for an incomplete frame, so a declared length alone cannot consume memory.
///
/// # Errors
/// `FrameTooLarge` or `BrokenHeader`, as soon as the header reveals it. The buffer is unchanged and the stream is unusable.
#[inline]
pub fn take_frame(buffer: &mut BytesMut, max: usize) -> Result<Option<Frame>, WireError> {
    let Some(bytes) = declared_frame_bytes(buffer) else { return Ok(None) };
    if bytes > max as u64 {
        return Err(WireError::FrameTooLarge { bytes, max });
    }
    if bytes < HEADER_BYTES as u64 {
        return Err(WireError::BrokenHeader { bytes, body_bytes: 0 });
    }

    let Some(header) = buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let [_, _, _, _, kind, id @ .., b0, b1, b2, b3] = *header;
    let body_bytes = u64::from(u32::from_be_bytes([b0, b1, b2, b3]));
    if HEADER_BYTES as u64 + body_bytes > bytes {
        return Err(WireError::BrokenHeader { bytes, body_bytes });
    }

    if (buffer.len() as u64) < bytes {
        return Ok(None);
    }
    // Both fit a usize: neither is above `max`.
    let taken = buffer.split_to(bytes as usize).freeze();
    Ok(Some(Frame { kind, id: u64::from_be_bytes(id), bytes: taken, body_end: HEADER_BYTES + body_bytes as usize }))
}

/// Appends a frame to a send buffer, encoding the body in place and filling in the header's lengths afterwards. `body_bytes` is an
/// estimate, used to reserve space once.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
#[inline]
pub(super) fn write_frame(
    out: &mut BytesMut,
    kind: super::Kind,
    id: u64,
    body_bytes: usize,
    body: impl FnOnce(&mut BytesMut),
    payload: &[u8],
) -> Result<(), WireError> {
    write_numbered_frame(out, kind as u8, id, body_bytes, body, payload)
}

/// Like `write_frame`, for any kind number.
#[inline]
pub(super) fn write_numbered_frame(
    out: &mut BytesMut,
    kind: u8,
    id: u64,
    body_bytes: usize,
    body: impl FnOnce(&mut BytesMut),
    payload: &[u8],
) -> Result<(), WireError> {
    let start = out.len();
    out.reserve(HEADER_BYTES + body_bytes + payload.len());
    let mut header = [0; HEADER_BYTES];
    header[LENGTH_BYTES] = kind;
    header[LENGTH_BYTES + 1..HEADER_BYTES - 4].copy_from_slice(&id.to_be_bytes());
    out.put_slice(&header);
    body(out);

    let body_bytes = out.len() - start - HEADER_BYTES;
    let bytes = out.len() - start + payload.len();
    if bytes > FRAME_BYTES_MAX {
        out.truncate(start);
        return Err(WireError::FrameTooLarge { bytes: bytes as u64, max: FRAME_BYTES_MAX });
    }

    out.put_slice(payload);
    // Both fit a u32: they are at most FRAME_BYTES_MAX.
    let header = &mut out[start..start + HEADER_BYTES];
    header[..LENGTH_BYTES].copy_from_slice(&((bytes - LENGTH_BYTES) as u32).to_be_bytes());
    header[HEADER_BYTES - 4..].copy_from_slice(&(body_bytes as u32).to_be_bytes());
    Ok(())
}

const _: () = assert!(FRAME_BYTES_MAX <= u32::MAX as usize, "a frame's length fits its field");
