//! The frame in which a collector announces retired objects.

use super::{ExtensionError, ExtensionKind, decode_body, encode_body};
use crate::message::key_group::Retirements;
use crate::wire::{Frame, WireError};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A decoder ignores unknown fields here, but rejects them inside the first.
#[derive(Serialize, Deserialize)]
struct Body<T> {
    retirements: T,
    #[serde(default, skip_serializing_if = "Bytes::is_empty")]
    read_hashes: Bytes,
}

/// Appends an announcement to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_retired(retirements: &Retirements, out: &mut BytesMut) -> Result<(), WireError> {
    encode_body(ExtensionKind::Retired, 0, &Body { retirements, read_hashes: retirements.read_hashes.clone() }, out)
}

/// Decodes an announcement.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_retired(frame: &Frame) -> Result<Retirements, ExtensionError> {
    let Body { retirements, read_hashes } = decode_body(ExtensionKind::Retired, frame)?;
    Ok(Retirements { read_hashes, ..retirements })
}
