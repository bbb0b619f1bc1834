//! The frame of protocol 6 that lists folders. Its ID is the coordinator's operation ID.

use super::{ExtensionError, ExtensionKind, decode_body, encode_body};
use crate::message::folders::FolderAsk;
use crate::message::{OperationId, ScanAsk};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

/// Appends a scan of folders to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_folders(FolderAsk { scan, delimiter, wall_ms }: &FolderAsk, out: &mut BytesMut) -> Result<(), WireError> {
    let body = (&scan.partitions, &scan.prefix, &scan.after, scan.limit, delimiter, wall_ms);
    encode_body(ExtensionKind::Folders, scan.operation.0, &body, out)
}

/// Decodes a scan of folders.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_folders(frame: &Frame) -> Result<FolderAsk, ExtensionError> {
    let (partitions, prefix, after, limit, delimiter, wall_ms) = decode_body(ExtensionKind::Folders, frame)?;
    Ok(FolderAsk { scan: ScanAsk { operation: OperationId(frame.id()), partitions, prefix, after, limit }, delimiter, wall_ms })
}
