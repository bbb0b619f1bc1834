//! Scans whole segments, continuing past corruption.

use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError, Mode};
use crate::storage::io::window::Window;
use crate::storage::log::frame::{self, FRAME_BYTES, MARK_BYTES, UNIT};
use crate::storage::log::reader::read_record;
use crate::storage::log::record::Record;
use crate::storage::log::segment::{
    HEADER_BYTES, LOG_DIR, SegmentInfo, cold_segments, decode_header, header_copies, number, parse_file_name, segment_path,
};
use crate::storage::log::torn_write::search;
use crate::storage::maintenance::compaction::ColdSegment;
use crate::storage::maintenance::compaction::cold::for_each_record;

/// The result of scanning a segment.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct CheckedSegment {
    /// The file's path.
    pub file: String,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// Number of intact records, including marks and seals.
    pub records: u64,
    /// First and last LSN; `None` for an unwritten or cold segment.
    pub positions: Option<(u64, u64)>,
    /// Byte offset of the end of the last intact record.
    pub end: u64,
    /// Corrupt ranges: start offset, end offset and reason.
    pub damage: Vec<(u64, u64, String)>,
}

/// A segment with an intact header, and the LSN of its first record if that is readable.
struct Readable {
    at: usize,
    info: SegmentInfo,
    first: Option<Lsn>,
}

/// Scans all cold segments. Corruption is not reported here: either the per-key check finds it, or it is crash debris.
pub(super) fn check_cold<D: Disk>(disk: &D, segments: &[ColdSegment]) -> Result<Vec<CheckedSegment>, DiskError> {
    let check = |segment: &ColdSegment| {
        let mut checked = CheckedSegment { file: segment_path(segment.info.id), bytes: segment.end, ..CheckedSegment::default() };
        for_each_record(disk, segment, |at, _, _, size| {
            checked.records += 1;
            checked.end = at + size as u64;
        })?;
        Ok(checked)
    };
    segments.iter().map(check).collect()
}

/// Scans all WAL segments. Compaction may have left gaps in the sequence.
pub(super) fn check_segments<D: Disk>(disk: &D) -> Result<Vec<CheckedSegment>, DiskError> {
    let mut ids: Vec<u32> = disk.list(LOG_DIR)?.iter().filter_map(|name| parse_file_name(name)).collect();
    ids.sort_unstable();
    // Cold and WAL segments share one number sequence.
    let cold: Vec<u32> = cold_segments(disk)?.into_iter().map(number).collect();

    let mut checked = Vec::new();
    let mut readable = Vec::new();
    for (at, id) in ids.into_iter().enumerate() {
        let file = disk.open(&segment_path(id), Mode::Read)?;
        let bytes = disk.size(&file)?;
        let mut head = vec![0; HEADER_BYTES as usize + MARK_BYTES];
        let count = disk.read_at(&file, 0, &mut head)?;
        head.truncate(count);

        let mut corrupt_ranges = Vec::new();
        match decode_header(&head, id) {
            Ok(info) if info.size == bytes => {
                let first = head.get(HEADER_BYTES as usize..).and_then(|bytes| frame::read_proof(bytes, info.salt, HEADER_BYTES));
                readable.push(Readable { at, info, first: first.map(|(position, _)| position) });
                if header_copies(&head) < 2 {
                    corrupt_ranges.push((0, HEADER_BYTES, "one of the two copies of its header is corrupt".to_string()));
                }
            }
            Ok(info) => corrupt_ranges.push((0, bytes, format!("it has {bytes} bytes, but its header specifies {}", info.size))),
            Err(bad) => corrupt_ranges.push((0, bytes, bad.to_string())),
        }

        checked.push(CheckedSegment {
            file: segment_path(id),
            bytes,
            damage: corrupt_ranges,
            end: HEADER_BYTES,
            ..CheckedSegment::default()
        });
    }

    let mut expected = Lsn(1);
    let mut was_contiguous = true;
    for (index, segment) in readable.iter().enumerate() {
        // If compaction dropped the segments in between, this segment's last LSN is unknown, so bytes after its last record may be
        // a torn write.
        let next_written = readable[index + 1..].iter().find(|later| later.first.is_some());
        let exists = |number| cold.binary_search(&number).is_ok() || readable.iter().any(|other| other.info.id == number);
        let is_contiguous = next_written.is_none_or(|next| (segment.info.id + 1..next.info.id).all(exists));
        let next = next_written.and_then(|later| later.first).filter(|_| is_contiguous);
        let was_contiguous = std::mem::replace(&mut was_contiguous, is_contiguous);

        let info = segment.info;
        let report = &mut checked[segment.at];
        let begin = match (segment.first, next) {
            (Some(first), _) => Some((HEADER_BYTES, first)),
            // The segment is unwritten or entirely torn, unless an intact record turns up further in.
            (None, Some(next)) if was_contiguous => find_record(disk, info, Lsn(expected.0 - 1), next)?,
            (None, _) => None,
        };
        let Some((at, first)) = begin else { continue };
        if at > HEADER_BYTES {
            report.damage.push((HEADER_BYTES, at, "its first record is corrupt".to_string()));
        }

        // Records missing from the end may belong to a following segment whose start is corrupt.
        let is_followed =
            is_contiguous && readable.get(index + 1).is_some_and(|next| next.at == segment.at + 1 && next.first.is_some());
        expected = scan_records(disk, info, at, first, next, is_followed, report)?;
    }
    Ok(checked)
}

/// Returns the offset and LSN of the first intact record with an LSN strictly between `after` and `limit`.
fn find_record<D: Disk>(disk: &D, info: SegmentInfo, after: Lsn, limit: Lsn) -> Result<Option<(u64, Lsn)>, DiskError> {
    let file = disk.open(&segment_path(info.id), Mode::Read)?;
    next_intact_record(&mut Window::new(disk, &file, info.size), info, HEADER_BYTES, after, limit)
}

/// Scans from offset `at` up to `next`, the following segment's first LSN. Returns the next expected LSN.
fn scan_records<D: Disk>(
    disk: &D,
    info: SegmentInfo,
    mut at: u64,
    first: Lsn,
    next: Option<Lsn>,
    is_followed: bool,
    checked: &mut CheckedSegment,
) -> Result<Lsn, DiskError> {
    let file = disk.open(&segment_path(info.id), Mode::Read)?;
    let mut window = Window::new(disk, &file, info.size);

    let mut expected = first;
    while next != Some(expected) && at < info.size {
        let bad = match read_record(&mut window, info, at, expected)? {
            Ok(bytes) => match Record::read(bytes) {
                Ok(_) => {
                    checked.records += 1;
                    checked.positions = Some((checked.positions.map_or(expected.0, |(first, _)| first), expected.0));
                    at += bytes.len() as u64;
                    checked.end = at;
                    expected = Lsn(expected.0 + 1);
                    continue;
                }
                Err(bad) => bad.to_string(),
            },
            Err(bad) => bad.to_string(),
        };

        let limit = match next {
            Some(next) if expected < next => next,
            // A bad record at the WAL's tail may be a torn write, unless a later mark proves that it was durable.
            None if search(&mut window, info, at, expected)?.proof.is_some() => Lsn(u64::MAX),
            _ => break,
        };
        let found = next_intact_record(&mut window, info, at + UNIT as u64, expected, limit)?;
        match found {
            Some((to, position)) => {
                checked.damage.push((at, to, bad));
                at = to;
                expected = position;
            }
            None if is_followed => {
                checked.damage.push((at, info.size, bad));
                return Ok(limit);
            }
            None => break,
        }
    }
    Ok(expected)
}

/// Returns the offset and LSN of the next intact record after a corrupt range.
fn next_intact_record<D: Disk>(
    window: &mut Window<'_, D>,
    info: SegmentInfo,
    from: u64,
    expected: Lsn,
    limit: Lsn,
) -> Result<Option<(u64, Lsn)>, DiskError> {
    for at in (from..info.size).step_by(UNIT) {
        let head = window.get(at, FRAME_BYTES)?;
        if head.len() < FRAME_BYTES {
            break;
        }

        let position = Lsn(u64::from_le_bytes(head[8..16].try_into().expect("eight bytes")));
        let is_likely = position > expected && position < limit;
        if is_likely && read_record(window, info, at, position)?.is_ok() {
            return Ok(Some((at, position)));
        }
    }
    Ok(None)
}
