//! The frames that stream values of any size.
//!
//! An upload or download takes over its connection, which must have no request in flight, and the server closes it afterwards.
//!
//! ```text
//! Upload →   ← Ready   data… End →   ← Written | Transacted       `Transacted` or `Failed` may come at any earlier point
//! Download →   ← Sending data… End | Found | Missing              `Failed` may replace any frame
//! ```

use super::{ExtensionError, ExtensionKind, decode, decode_bounded, encode};
use crate::message::{Expiry, Failure, Found, KeyOperation, Manifest, Missing, ObjectId, Quorum, Receipt, TransactionOutcome};
use crate::object::ObjectUsage;
use crate::wire::frame::{HEADER_BYTES, write_numbered_frame};
use crate::wire::{Frame, WireError};
use bytes::{Buf, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A client's frame, other than data.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StreamRequest {
    /// Starts an upload. Data may follow without waiting for [`StreamReply::Ready`].
    Upload(Box<UploadRequest>),
    /// Ends an upload, optionally with the XXH3-64 hash of its data.
    End(Option<u64>),
    /// Starts a download.
    Download(Box<DownloadRequest>),
    /// Requests this peer's [`ObjectUsage`]. It is an ordinary request, which does not take over the connection.
    Usage,
}

/// Where and how to store a streamed value.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UploadRequest {
    /// The key, its conditions, and whether to return its previous value. See `Publication::operation` for the mutation.
    pub operation: KeyOperation,
    /// The content type; empty for none. A small value is stored as by `Body::of_type`.
    pub content_type: String,
    /// A TTL counts from the end of the upload.
    pub expiry: Expiry,
    /// The signed context whose versions are superseded. If empty, all are.
    pub context: Bytes,
    /// The length in bytes, if known. The data must then have exactly this length.
    pub length: Option<u64>,
    /// The write quorum of a small, unconditional value.
    pub w: Quorum,
    /// Whether that quorum is strict.
    pub strict: bool,
    /// The timeout for storing a small value, in milliseconds; 0 for the default.
    pub deadline_ms: u32,
}

/// A read of a whole key, followed by the data of the large object that it finds.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DownloadRequest {
    /// The key.
    pub key: Bytes,
    /// The sibling to send. With `None`, the key's value is sent unless it is in conflict.
    pub object: Option<ObjectId>,
    /// The bytes to send, cut off at the end of the object.
    pub range: Range<u64>,
    /// The read quorum of the lookup.
    pub r: Quorum,
    /// A signed context that the lookup must reflect; may be empty.
    pub session: Bytes,
    /// Whether conflicts are resolved by last-writer-wins. Ignored if `object` is set.
    pub last_writer_wins: bool,
    /// The timeout of the lookup, in milliseconds; 0 for the default.
    pub deadline_ms: u32,
}

/// A server's frame, other than data.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StreamReply {
    /// The upload passed the checks that precede its data.
    Ready,
    /// A small, unconditional value was stored.
    Written(Box<Receipt>),
    /// Any other upload was stored, or its condition was false. See `object::Published::outcome`.
    Transacted(TransactionOutcome),
    /// The result of the lookup, and the object whose data follows.
    Sending(Box<Found>, Manifest),
    /// No data follows: the value is small (and returned whole), is in conflict, or lacks the requested sibling.
    Found(Box<Found>),
    /// The key does not exist.
    Missing(Missing),
    /// All data has been sent.
    End,
    /// The response to [`StreamRequest::Usage`].
    Usage(ObjectUsage),
    /// The stream failed. An upload changed nothing unless the kind is `Unknown`.
    Failed(#[serde(with = "crate::message::bare_failure")] Failure),
}

impl UploadRequest {
    /// An unconditional upload of opaque bytes of unknown length.
    pub fn new(key: impl Into<Bytes>) -> UploadRequest {
        UploadRequest {
            operation: KeyOperation::new(key),
            content_type: String::new(),
            expiry: Expiry::Never,
            context: Bytes::new(),
            length: None,
            w: Quorum::Default,
            strict: false,
            deadline_ms: 0,
        }
    }
}

impl DownloadRequest {
    /// A download of the whole value.
    pub fn new(key: impl Into<Bytes>) -> DownloadRequest {
        DownloadRequest {
            key: key.into(),
            object: None,
            range: 0..u64::MAX,
            r: Quorum::Default,
            session: Bytes::new(),
            last_writer_wins: false,
            deadline_ms: 0,
        }
    }
}

/// Appends a stream request to a send buffer. The server's frames echo the `id` of the request that started the stream.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_stream_request(id: u64, request: &StreamRequest, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::StreamRequest, id, request, out)
}

/// Decodes a stream request. Its fields are not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_stream_request(frame: &Frame) -> Result<StreamRequest, ExtensionError> {
    decode_bounded(ExtensionKind::StreamRequest, frame)
}

/// Appends a stream reply to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_stream_reply(id: u64, reply: &StreamReply, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::StreamReply, id, reply, out)
}

/// Decodes a stream reply. Its manifest is not validated.
///
/// # Errors
/// If the frame has another kind or is malformed.
pub fn decode_stream_reply(frame: &Frame) -> Result<StreamReply, ExtensionError> {
    decode(ExtensionKind::StreamReply, frame)
}

/// Appends a piece of a stream's data to a send buffer. Pieces may have any size that fits a frame.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_stream_data(id: u64, data: &[u8], out: &mut BytesMut) -> Result<(), WireError> {
    write_numbered_frame(out, ExtensionKind::StreamData as u8, id, 0, |_| {}, data)
}

/// The data in a frame, without copying. `None` if it is not a data frame.
pub fn decode_stream_data(frame: &Frame) -> Option<Bytes> {
    (frame.kind() == ExtensionKind::StreamData as u8 && frame.body().is_empty()).then(|| frame.payload())
}

/// If a receive buffer starts with the header of a data frame, removes it and returns the length of the data that follows. The
/// receiver thus need not buffer the frame.
pub fn take_stream_data_header(buffer: &mut BytesMut) -> Option<usize> {
    let [l0, l1, l2, l3, kind, .., 0, 0, 0, 0] = *buffer.first_chunk::<HEADER_BYTES>()? else { return None };
    let length = (u32::from_be_bytes([l0, l1, l2, l3]) as usize).checked_sub(HEADER_BYTES - size_of::<u32>())?;
    if kind != ExtensionKind::StreamData as u8 {
        return None;
    }

    buffer.advance(HEADER_BYTES);
    Some(length)
}

#[cfg(test)]
mod tests;
