//! The frame of protocol 5, which carries the locks of Redis commands.

use super::{ExtensionError, ExtensionKind, decode, encode};
use crate::message::lock::LockMessage;
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

/// Appends a lock message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_lock(message: &LockMessage, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Lock, 0, message, out)
}

/// Decodes a lock message. Its keys are not validated. It shares no memory with the receive buffer.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_lock(frame: &Frame) -> Result<LockMessage, ExtensionError> {
    decode(ExtensionKind::Lock, frame)
}
