//! The frame of protocol 6 for subscriptions and published messages.

use super::{ExtensionError, ExtensionKind, decode_bounded, encode};
use crate::message::channel::ChannelEnvelope;
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

/// Appends a message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_channels(message: &ChannelEnvelope, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Channels, 0, message, out)
}

/// Decodes a message.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_channels(frame: &Frame) -> Result<ChannelEnvelope, ExtensionError> {
    decode_bounded(ExtensionKind::Channels, frame)
}
