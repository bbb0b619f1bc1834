//! Reads verified records during a sequential scan of a segment.

use super::frame::{self, BadFrame, FRAME_BYTES};
use super::segment::SegmentInfo;
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError};
use crate::storage::io::window::Window;

/// Reads the record at offset `at` and verifies its length, checksum and LSN.
pub(in crate::storage) fn read_record<'w, D: Disk>(
    window: &'w mut Window<'_, D>,
    info: SegmentInfo,
    at: u64,
    expected: Lsn,
) -> Result<Result<&'w [u8], BadFrame>, DiskError> {
    let head = window.get(at, FRAME_BYTES)?;
    if head.len() < FRAME_BYTES {
        return Ok(Err(BadFrame::Length(0)));
    }

    let position = u64::from_le_bytes(head[8..16].try_into().expect("eight bytes"));
    let size = match frame::size(head, info.size - at) {
        Ok(size) => size,
        Err(bad) => return Ok(Err(bad)),
    };

    let bytes = window.get(at, size)?;
    if bytes.len() < size {
        return Ok(Err(BadFrame::Length(size as u32)));
    }

    if let Err(bad) = frame::verify(bytes, info.salt, at) {
        return Ok(Err(bad));
    }
    if position != expected.0 {
        return Ok(Err(BadFrame::Position(position)));
    }
    Ok(Ok(bytes))
}
