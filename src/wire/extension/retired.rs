//! The frame of protocol 6 in which a collector announces retired objects.

use super::{ExtensionError, ExtensionKind, decode, encode};
use crate::message::key_group::Retirements;
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

/// Appends an announcement to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_retired(retirements: &Retirements, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Retired, 0, retirements, out)
}

/// Decodes an announcement.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_retired(frame: &Frame) -> Result<Retirements, ExtensionError> {
    decode(ExtensionKind::Retired, frame)
}
