//! Distinguishes corruption from a torn write by searching past a bad record for proof that it was durable.

use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError};
use crate::storage::io::window::Window;
use crate::storage::log::frame::{MARK_BYTES, UNIT, read_proof};
use crate::storage::log::segment::SegmentInfo;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::storage) struct Evidence {
    /// Offset of a mark or seal proving that the LSN was durable.
    pub proof: Option<u64>,
    /// Offset just past the last nonzero byte, or the start of the search if there is none.
    pub end: u64,
}

/// Searches from `from` to the end of the segment for a mark or seal that records `position` as durable.
///
/// Unsynced sectors reach the disk in any order, so a valid record after a bad one proves nothing. A mark does, because it was
/// created after the sync that it records.
pub(in crate::storage) fn search<D: Disk>(
    window: &mut Window<'_, D>,
    segment: SegmentInfo,
    from: u64,
    position: Lsn,
) -> Result<Evidence, DiskError> {
    let mut evidence = Evidence { proof: None, end: from };
    let mut at = from;
    while at < segment.size {
        // Chunks overlap by one mark so that none is missed at a boundary.
        let piece = window.get(at, PIECE_BYTES + MARK_BYTES)?;
        if piece.is_empty() {
            break;
        }

        if let Some(last) = piece.iter().rposition(|byte| *byte != 0) {
            evidence.end = at + last as u64 + 1;
            for begin in (0..PIECE_BYTES.min(piece.len())).step_by(UNIT) {
                let proof = read_proof(&piece[begin..], segment.salt, at + begin as u64);
                if proof.is_some_and(|(own, durable)| own > durable && durable >= position) {
                    evidence.proof = Some(at + begin as u64);
                    return Ok(evidence);
                }
            }
        }
        at += PIECE_BYTES as u64;
    }
    Ok(evidence)
}

/// Bytes searched at a time.
const PIECE_BYTES: usize = 64 << 10;
