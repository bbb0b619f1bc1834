//! The frames of the scans of folders, and of those in reverse.

use super::{ExtensionError, ExtensionKind, decode_body, encode_body};
use crate::message::folders::{Direction, FolderAsk};
use crate::message::{List, OperationId, ScanAsk};
use crate::wire::{Frame, WireError};
use bytes::{Bytes, BytesMut};

/// Appends a scan for an owner to a send buffer. The frame's ID is the coordinator's operation ID.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_folders(FolderAsk { scan, delimiter, wall_ms, direction }: &FolderAsk, out: &mut BytesMut) -> Result<(), WireError> {
    let ScanAsk { operation, partitions, prefix, after, limit } = scan;
    match direction {
        Direction::Forward => {
            encode_body(ExtensionKind::Folders, operation.0, &(partitions, prefix, after, limit, delimiter, wall_ms), out)
        }
        Direction::Reverse => {
            encode_body(ExtensionKind::Folders, operation.0, &(partitions, prefix, after, limit, delimiter, wall_ms, true), out)
        }
    }
}

/// Decodes a scan for an owner.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_folders(frame: &Frame) -> Result<FolderAsk, ExtensionError> {
    #[derive(serde::Deserialize)]
    struct Body(Vec<u16>, Bytes, Bytes, u32, Bytes, u64, #[serde(default)] bool);

    let Body(partitions, prefix, after, limit, delimiter, wall_ms, is_reverse) = decode_body(ExtensionKind::Folders, frame)?;
    let scan = ScanAsk { operation: OperationId(frame.id()), partitions, prefix, after, limit };
    let direction = if is_reverse { Direction::Reverse } else { Direction::Forward };
    Ok(FolderAsk { scan, delimiter, wall_ms, direction })
}

/// Appends a client's request for the keys before the list's `after`, in descending order. The reply echoes `id`.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_reverse_list(id: u64, list: &List, out: &mut BytesMut) -> Result<(), WireError> {
    encode_body(ExtensionKind::ReverseList, id, list, out)
}

/// Decodes such a request. Its limits are not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_reverse_list(frame: &Frame) -> Result<List, ExtensionError> {
    decode_body(ExtensionKind::ReverseList, frame)
}
