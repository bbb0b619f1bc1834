//! Cold segments hold the live records that compaction has copied.
//!
//! They are never appended to after a restart. Startup does not scan them: checkpoints and `Moved` WAL records give the locations
//! of their records.

use super::job::{FIRST_RECORD_OFFSET, GatherRecords, gather};
use crate::limits::COMPACTION_STEP_BYTES;
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError, Mode};
use crate::storage::log::error::RecoveryError;
use crate::storage::log::job::OpenFiles;
use crate::storage::log::record::Record;
use crate::storage::log::segment::{BadHeader, HEADER_BYTES, SegmentInfo, cold_segments, decode_header, segment_path};

/// A cold segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ColdSegment {
    /// The segment's id, salt and size.
    pub info: SegmentInfo,
    /// Byte offset of the end of the last record.
    pub end: u64,
}

impl ColdSegment {
    /// A placeholder for a segment whose file is missing.
    pub(in crate::storage) fn missing(id: u32) -> ColdSegment {
        ColdSegment { info: SegmentInfo { id, salt: 0, size: FIRST_RECORD_OFFSET }, end: FIRST_RECORD_OFFSET }
    }

    /// A scan job starting with the record at byte offset `from`.
    pub(in crate::storage) fn piece_from(&self, from: u64) -> GatherRecords {
        GatherRecords { segment: self.info, from, to: self.end, last: Lsn(u64::MAX), bytes: COMPACTION_STEP_BYTES }
    }
}

/// Lists the cold segments in id order.
///
/// A segment with a corrupt header gets a dummy salt, so each of its records fails its checksum when read and is repaired.
pub(in crate::storage) fn find<D: Disk>(disk: &D) -> Result<Vec<ColdSegment>, RecoveryError> {
    let mut found = Vec::new();
    for id in cold_segments(disk)? {
        let path = segment_path(id);
        let file = disk.open(&path, Mode::Read)?;
        let end = disk.size(&file)?.max(FIRST_RECORD_OFFSET);
        let mut head = vec![0; HEADER_BYTES as usize];
        let count = disk.read_at(&file, 0, &mut head)?;

        let info = match decode_header(&head[..count], id) {
            Ok(info) => info,
            Err(bad @ BadHeader::Version(_)) => {
                return Err(RecoveryError::Newer { file: path, offset: 0, found: bad.to_string() });
            }
            Err(bad) => {
                tracing::warn!("{path}: {bad}; repairing its records from the other owners");
                SegmentInfo { id, salt: 0, size: end }
            }
        };
        found.push(ColdSegment { info: SegmentInfo { size: info.size.max(end), ..info }, end });
    }
    Ok(found)
}

/// Passes each intact record to `visit` with its offset, LSN and size. Returns true if the segment also contains corrupt bytes.
pub(in crate::storage) fn for_each_record<D: Disk>(
    disk: &D,
    segment: &ColdSegment,
    mut visit: impl FnMut(u64, Lsn, &Record<'_>, usize),
) -> Result<bool, DiskError> {
    let mut files = OpenFiles::default();
    let mut from = Some(FIRST_RECORD_OFFSET);
    let mut is_corrupt = false;
    while let Some(begin) = from.filter(|begin| *begin < segment.end) {
        let piece = gather(disk, &mut files, &segment.piece_from(begin))?;
        for (at, size) in &piece.records {
            let bytes = &piece.bytes[*at as usize..][..*size as usize];
            match Record::read(bytes) {
                Ok((position, record)) => visit(piece.from + u64::from(*at), position, &record, bytes.len()),
                Err(_) => is_corrupt = true,
            }
        }

        is_corrupt |= piece.is_damaged;
        from = piece.next;
    }
    Ok(is_corrupt)
}
