//! The frames beyond those of [`Kind`](super::Kind). The number 97 is retired.

pub(super) mod access;
pub(super) mod addresses;
pub(super) mod batch;
pub(crate) mod browse;
pub(crate) mod changes;
pub(super) mod channels;
pub(super) mod folders;
pub(crate) mod forwarding;
pub(super) mod fragment;
pub(super) mod lock;
pub(super) mod partial_fetch;
pub(crate) mod query;
pub(super) mod retired;
pub(crate) mod rounds;
pub(super) mod stream;
pub(super) mod transaction;
pub(super) mod values;
pub(crate) mod writes;

use super::frame::write_numbered_frame;
use super::{Frame, WireError, positional, printable};
use crate::base::msgpack::skip_bounded;
use crate::limits::{
    CREDENTIAL_BODY_BYTES_MAX, FRAME_BYTES_MAX, MEMBERSHIP_BODY_BYTES_MAX, REQUEST_FRAME_BYTES_MAX, TRANSACTION_ELEMENTS_MAX,
};
use crate::membership::{AdminReply, AdminRequest, Control, Impairments, Slowness};
use crate::message::heartbeat::{Heartbeat, Pace};
use bytes::BytesMut;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A frame type with a codec of its own. It shares its number space with [`Kind`](super::Kind).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
#[non_exhaustive]
pub enum ExtensionKind {
    /// The dialler's [credentials](super::Authenticate), in the handshake.
    Authenticate = 4,
    /// The acceptor's response to them.
    Authenticated = 5,
    /// An [`AccessRequest`](crate::auth::AccessRequest), on a client connection.
    AccessRequest = 6,
    /// An [`AccessReply`](crate::auth::AccessReply), on a client connection.
    AccessReply = 7,
    /// An [`AdminRequest`], on a client connection.
    AdminRequest = 27,
    /// A [`Transaction`](crate::message::Transaction), on a client connection.
    Transaction = 28,
    /// A [`StreamRequest`](super::StreamRequest), on a client connection.
    StreamRequest = 29,
    /// A piece of an upload or download, on a client connection.
    StreamData = 30,
    /// A read of the serial databases, on a client connection.
    BrowseRequest = 31,
    /// An [`AdminReply`], on a client connection.
    AdminReply = 42,
    /// A [`TransactionResult`](crate::message::TransactionResult), on a client connection.
    TransactionReply = 43,
    /// A [`StreamReply`](super::StreamReply), on a client connection.
    StreamReply = 44,
    /// The result of a read of the serial databases, on a client connection.
    BrowseReply = 45,
    /// A request for keys in descending order, on a client connection.
    ReverseList = 46,
    /// A request for a page of the change feed, on a client connection.
    ChangesRequest = 47,
    /// Its result, on a client connection.
    ChangesReply = 48,
    /// A request for a round of a query, on a client connection.
    Query = 49,
    /// Its result, on a client connection.
    Queried = 50,
    /// A [`Control`] message, on a link.
    Control = 96,
    /// The sender's advertised HTTP and Redis addresses, on a link.
    HttpAddress = 98,
    /// A [`TokenSync`](crate::auth::TokenSync) message, on a link.
    TokenSync = 99,
    /// A [`PartialFetch`](crate::message::PartialFetch), on a link.
    PartialFetch = 100,
    /// The locks of Redis commands, on a link.
    Lock = 101,
    /// A sign of life, with the sender's faults, on a link.
    Heartbeat = 102,
    /// A piece of a frame that yields to others, on a link.
    Fragment = 103,
    /// Several small messages, on a link.
    Batch = 104,
    /// A batch of reads for an owner, or its answers, on a link.
    Values = 105,
    /// A scan with a delimiter or in reverse, on a link.
    Folders = 106,
    /// Objects whose chunks are becoming garbage, on a link.
    Retired = 107,
    /// Subscriptions and published messages.
    Channels = 108,
    /// A forwarded request, its reply or a drain notice, on a link.
    Forwarding = 109,
    /// Consensus messages of any number of partitions, on a link.
    Rounds = 110,
    /// Writes for an owner, on a link.
    Writes = 111,
    /// A replica's refusal of a write, on a link.
    WriteRefusal = 112,
    /// A client's request to be told whether the peer has stepped back, or such a notice.
    Slow = 113,
    /// A question, an answer or a notice of the change feed, on a link.
    Feed = 114,
    /// A query for an owner, or its answer, on a link.
    QueryRound = 115,
}

impl ExtensionKind {
    /// Every kind, in numeric order.
    pub const ALL: &[ExtensionKind] = &[
        Self::Authenticate,
        Self::Authenticated,
        Self::AccessRequest,
        Self::AccessReply,
        Self::AdminRequest,
        Self::Transaction,
        Self::StreamRequest,
        Self::StreamData,
        Self::BrowseRequest,
        Self::AdminReply,
        Self::TransactionReply,
        Self::StreamReply,
        Self::BrowseReply,
        Self::ReverseList,
        Self::ChangesRequest,
        Self::ChangesReply,
        Self::Query,
        Self::Queried,
        Self::Control,
        Self::HttpAddress,
        Self::TokenSync,
        Self::PartialFetch,
        Self::Lock,
        Self::Heartbeat,
        Self::Fragment,
        Self::Batch,
        Self::Values,
        Self::Folders,
        Self::Retired,
        Self::Channels,
        Self::Forwarding,
        Self::Rounds,
        Self::Writes,
        Self::WriteRefusal,
        Self::Slow,
        Self::Feed,
        Self::QueryRound,
    ];

    fn body_bytes_max(self) -> usize {
        match self {
            Self::AdminRequest | Self::AdminReply | Self::Control | Self::HttpAddress => MEMBERSHIP_BODY_BYTES_MAX,
            Self::AccessReply | Self::TokenSync | Self::Heartbeat => MEMBERSHIP_BODY_BYTES_MAX,
            Self::Authenticate | Self::Authenticated | Self::AccessRequest | Self::Values | Self::Slow => CREDENTIAL_BODY_BYTES_MAX,
            Self::StreamData | Self::Fragment | Self::Batch => 0,
            Self::BrowseRequest | Self::ReverseList | Self::ChangesRequest | Self::Query => REQUEST_FRAME_BYTES_MAX,
            Self::BrowseReply | Self::ChangesReply | Self::Feed | Self::Queried | Self::QueryRound => FRAME_BYTES_MAX,
            Self::Transaction | Self::StreamRequest | Self::Channels | Self::Retired | Self::Folders => REQUEST_FRAME_BYTES_MAX,
            Self::TransactionReply | Self::StreamReply | Self::PartialFetch | Self::Lock => FRAME_BYTES_MAX,
            Self::Forwarding | Self::Rounds | Self::Writes | Self::WriteRefusal => FRAME_BYTES_MAX,
        }
    }
}

impl From<ExtensionKind> for u8 {
    #[inline]
    fn from(kind: ExtensionKind) -> u8 {
        kind as u8
    }
}

/// A frame is not a valid one of the expected [`ExtensionKind`]. The stream remains usable.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid {kind:?} frame: {what}")]
pub struct ExtensionError {
    kind: ExtensionKind,
    what: String,
}

/// Appends a control message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_control(message: &Control, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Control, 0, message, out)
}

/// Decodes a control message. The configurations in it are not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_control(frame: &Frame) -> Result<Control, ExtensionError> {
    decode(ExtensionKind::Control, frame)
}

/// Appends a heartbeat to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_heartbeat(heartbeat: &Heartbeat, out: &mut BytesMut) -> Result<(), WireError> {
    let Heartbeat { time_ms, echo_ms, faults, stages, is_idle, pace } = heartbeat;
    if *pace == Pace::default() {
        return encode_body(ExtensionKind::Heartbeat, 0, heartbeat, out);
    }
    // Fields are positional, so none before the pace may be left out.
    encode_body(ExtensionKind::Heartbeat, 0, &(time_ms, echo_ms, faults, stages, is_idle, pace), out)
}

/// Decodes a heartbeat.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_heartbeat(frame: &Frame) -> Result<Heartbeat, ExtensionError> {
    decode_body(ExtensionKind::Heartbeat, frame)
}

/// Appends a [`ExtensionKind::Slow`] frame to a send buffer. A client's says whether it wants notices, and a peer's whether it has
/// stepped back.
pub fn encode_slow(flag: bool, out: &mut BytesMut) {
    encode(ExtensionKind::Slow, 0, &flag, out).expect("a flag fits a frame");
}

/// Decodes the flag of a [`ExtensionKind::Slow`] frame.
pub fn decode_slow(frame: &Frame) -> Result<bool, ExtensionError> {
    decode(ExtensionKind::Slow, frame)
}

/// Appends an admin request to a send buffer. The reply echoes `id`.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_admin_request(id: u64, request: &AdminRequest, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::AdminRequest, id, request, out)
}

/// Decodes an admin request. Its command or snapshot is not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_admin_request(frame: &Frame) -> Result<AdminRequest, ExtensionError> {
    decode(ExtensionKind::AdminRequest, frame)
}

/// Appends the reply to admin request `id` to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_admin_reply(id: u64, reply: &AdminReply, out: &mut BytesMut) -> Result<(), WireError> {
    match reply {
        AdminReply::Report(report) if let Some(impairments) = &report.reported_impairments => {
            // Only the outermost array may gain a field: a decoder ignores unknown ones only there.
            if let Some(slowness) = impairments.slowness {
                let body = (reply, &report.database_keys, impairments, impairments.is_repairing_log, slowness);
                return encode_body(ExtensionKind::AdminReply, id, &body, out);
            }
            if impairments.is_repairing_log {
                return encode_body(ExtensionKind::AdminReply, id, &(reply, &report.database_keys, impairments, true), out);
            }
            encode_body(ExtensionKind::AdminReply, id, &(reply, &report.database_keys, impairments), out)
        }
        AdminReply::Report(report) if !report.database_keys.is_empty() => {
            encode_body(ExtensionKind::AdminReply, id, &(reply, &report.database_keys), out)
        }
        _ => encode(ExtensionKind::AdminReply, id, reply, out),
    }
}

/// Decodes an admin reply. Its snapshot is not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_admin_reply(frame: &Frame) -> Result<AdminReply, ExtensionError> {
    #[derive(serde::Deserialize)]
    struct Body(
        AdminReply,
        #[serde(default)] Vec<(u16, u8, u32)>,
        #[serde(default)] Option<Impairments>,
        #[serde(default)] bool,
        #[serde(default)] Option<Slowness>,
    );

    let Body(mut reply, database_keys, impairments, is_repairing_log, slowness) = decode_body(ExtensionKind::AdminReply, frame)?;
    if let AdminReply::Report(report) = &mut reply {
        report.database_keys = database_keys;
        report.reported_impairments = impairments.map(|others| Impairments { is_repairing_log, slowness, ..others });
    }
    Ok(reply)
}

/// The value is the first element of an array, so that the body can gain fields like any other.
pub(super) fn encode(kind: ExtensionKind, id: u64, value: &impl Serialize, out: &mut BytesMut) -> Result<(), WireError> {
    encode_body(kind, id, &(value,), out)
}

fn encode_body(kind: ExtensionKind, id: u64, body: &impl Serialize, out: &mut BytesMut) -> Result<(), WireError> {
    write_numbered_frame(out, kind as u8, id, 0, |out| positional::write(out, body), &[])
}

/// Like `decode`, for a client's operations, whose elements take far more memory decoded than encoded.
fn decode_bounded<T: DeserializeOwned>(kind: ExtensionKind, frame: &Frame) -> Result<T, ExtensionError> {
    check_elements(kind, frame)?;
    decode(kind, frame)
}

fn check_elements(kind: ExtensionKind, frame: &Frame) -> Result<(), ExtensionError> {
    if skip_bounded(frame.body(), 1, TRANSACTION_ELEMENTS_MAX).is_none() {
        let what = format!("its body is malformed, or has more than {TRANSACTION_ELEMENTS_MAX} elements");
        return Err(ExtensionError { kind, what });
    }
    Ok(())
}

pub(super) fn decode<T: DeserializeOwned>(kind: ExtensionKind, frame: &Frame) -> Result<T, ExtensionError> {
    decode_body(kind, frame).map(|(value,)| value)
}

fn decode_body<T: DeserializeOwned>(kind: ExtensionKind, frame: &Frame) -> Result<T, ExtensionError> {
    // Serde quotes unknown variant names in full.
    let invalid = |what: &str| ExtensionError { kind, what: printable(what) };
    if frame.kind() != kind as u8 {
        return Err(invalid(&format!("it has kind {}", frame.kind())));
    }

    let (body, payload) = frame.parts();
    if body.len() > kind.body_bytes_max() {
        return Err(invalid(&format!("its body exceeds {} bytes", kind.body_bytes_max())));
    }
    if !payload.is_empty() {
        return Err(invalid("unexpected payload"));
    }

    positional::parse(body).map_err(|error| invalid(&error.to_string()))
}

#[cfg(test)]
mod tests;
