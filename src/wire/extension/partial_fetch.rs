//! The frame that reads part of a key. Its ID is the coordinator's operation ID.

use super::{ExtensionError, ExtensionKind, decode, encode};
use crate::message::{Fetch, OperationId, PartialFetch};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;
use std::sync::Arc;

/// Appends a partial fetch to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_partial_fetch(PartialFetch { fetch, selection }: &PartialFetch, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::PartialFetch, fetch.operation.0, &(&fetch.key, fetch.mode, fetch.hash, &**selection), out)
}

/// Decodes a partial fetch. Its key is not validated.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_partial_fetch(frame: &Frame) -> Result<PartialFetch, ExtensionError> {
    let (key, mode, hash, selection) = decode(ExtensionKind::PartialFetch, frame)?;
    Ok(PartialFetch { fetch: Fetch { operation: OperationId(frame.id()), key, mode, hash }, selection: Arc::new(selection) })
}
