//! Encoding and decoding errors.

use super::{ExtensionKind, Kind, Versions};
use crate::message::{Failure, FailureKind};
use thiserror::Error;

/// A framing, decoding or encoding error.
#[derive(Debug, Error)]
pub enum WireError {
    /// A frame exceeds the size limit. When decoding, nothing was allocated for it and the stream is unusable. When encoding, the
    /// buffer's contents are unchanged and a smaller frame may be sent instead.
    #[error("a frame of {bytes} bytes is over the limit of {max} bytes; send less at once")]
    FrameTooLarge {
        /// Frame size in bytes, including the length field.
        bytes: u64,
        /// The limit, in bytes.
        max: usize,
    },
    /// The lengths in a frame header are inconsistent. The stream is corrupt or uses another protocol, and is unusable.
    #[error("a frame of {bytes} bytes cannot have a body of {body_bytes} bytes; this is not henge's protocol")]
    BrokenHeader {
        /// Frame size in bytes, including the length field.
        bytes: u64,
        /// Body size according to the header; 0 if the frame is too short to contain it.
        body_bytes: u64,
    },
    /// The frame's kind is unknown or not allowed here. The stream remains usable.
    #[error("a frame of kind {number}{} is not a valid {expected}; see spec/client-protocol.md for the kinds", name(*.number))]
    UnknownKind {
        /// The kind's number.
        number: u8,
        /// The expected category, such as "request" or "reply".
        expected: &'static str,
    },
    /// The body is invalid for its kind. The stream remains usable.
    #[error("the body of a {} frame is malformed: {what}", name_of(*.kind).unwrap_or_default())]
    Malformed {
        /// The number of the frame's kind.
        kind: u8,
        /// Which field, and what is wrong with it.
        what: String,
    },
    /// The two sides have no protocol version in common.
    #[error("the remote side supports protocol versions {theirs} and this side {ours}; update the older one")]
    Version {
        /// Versions supported locally.
        ours: Versions,
        /// Versions supported by the other side.
        theirs: Versions,
    },
    /// The connection failed.
    #[error("the connection failed: {0}")]
    Io(#[from] std::io::Error),
}

impl WireError {
    /// The failure to send to the client if framing is intact and only the frame's contents are invalid. `None` means the
    /// connection must be closed. A peer link is closed in either case.
    pub fn failure(&self) -> Option<Failure> {
        let usable = matches!(self, WireError::UnknownKind { .. } | WireError::Malformed { .. });
        usable.then(|| Failure::new(FailureKind::BadRequest, self.to_string()))
    }
}

/// The kind's name in parentheses; empty for an unknown kind.
fn name(number: u8) -> String {
    Kind::from_number(number).map(|kind| format!(" ({})", kind.name())).unwrap_or_default()
}

fn name_of(number: u8) -> Option<String> {
    let extension = || ExtensionKind::ALL.iter().find(|kind| **kind as u8 == number).map(|kind| format!("{kind:?}"));
    Kind::from_number(number).map(|kind| kind.name().to_string()).or_else(extension)
}
