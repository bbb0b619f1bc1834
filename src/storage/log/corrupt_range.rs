//! Corrupt ranges of the log, each bounded by readable records, and the online segment scan that finds them.
//!
//! A range includes the LSNs of the lost records, and thus where the log resumes. Once their live data has been rewritten, a
//! [`Record::Repaired`](crate::storage::Record::Repaired) is logged, which lets recovery skip exactly that range.

use super::frame::{self, FRAME_BYTES, MARK_BYTES, UNIT};
use super::location::Location;
use super::reader::read_record;
use super::record::kind;
use super::segment::{HEADER_BYTES, SegmentInfo, header_copies, segment_path};
use super::torn_write::search;
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::io::window::Window;

/// A corrupt range of a segment, containing no intact record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CorruptRange {
    /// The segment ID.
    pub segment: u32,
    /// Byte offset of the first bad record.
    pub from: u64,
    /// Byte offset of the next intact record, or the segment size if that record starts a later segment.
    pub to: u64,
    /// LSN of the first lost record.
    pub first: Lsn,
    /// LSN of the next intact record.
    pub next: Lsn,
}

impl CorruptRange {
    /// True if `location` is inside the range.
    pub(in crate::storage) fn contains(&self, location: Location) -> bool {
        location.segment == self.segment && (self.from..self.to).contains(&location.byte())
    }

    /// True if the range is aligned, starts after the segment's first record, and is large enough for the records it reports lost.
    pub(in crate::storage) fn is_plausible(&self) -> bool {
        let is_aligned = self.from.is_multiple_of(UNIT as u64) && self.to.is_multiple_of(UNIT as u64);
        let available = self.to.saturating_sub(self.from) / frame::padded(FRAME_BYTES) as u64;
        let lost = self.next.0.saturating_sub(self.first.0);
        is_aligned && self.from >= HEADER_BYTES + MARK_BYTES as u64 && (1..=available).contains(&lost)
    }
}

/// A job that scans one slice of a segment for corrupt ranges.
#[derive(Clone, PartialEq, Debug)]
pub struct ScanSegment {
    /// The segment.
    pub segment: SegmentInfo,
    /// The following segments, in order. The first one with records determines where this one ends.
    pub later: Vec<SegmentInfo>,
    /// True if the log continued in the first of `later`. Otherwise a segment in between may be gone, and a bad record counts
    /// as corrupt only if a later mark proves that it was durable.
    pub is_followed: bool,
    /// The durable LSN. Later records are ignored, since they may be partly written.
    pub until: Lsn,
    /// Where the previous slice ended; `None` for the first slice.
    pub from: Option<SegmentScanCursor>,
    /// Approximate slice size.
    pub bytes_max: u64,
}

/// The cursor of a segment scan.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SegmentScanCursor {
    /// LSN of the segment's first record.
    first: Lsn,
    /// The next byte offset.
    at: u64,
    /// The next expected LSN.
    expected: Lsn,
    /// Start of a corrupt range whose end has not been found yet.
    bad_from: Option<u64>,
}

impl SegmentScanCursor {
    /// Offset of the first unscanned byte.
    pub fn byte(&self) -> u64 {
        self.at
    }
}

/// The completion of a segment scan job.
#[derive(Clone, PartialEq, Debug)]
pub struct SegmentScanned {
    /// The segment ID.
    pub segment: u32,
    /// The findings, or an I/O error.
    pub result: Result<SegmentFindings, DiskError>,
}

/// The findings in one slice of a segment.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SegmentFindings {
    /// Corrupt ranges with known ends, in order.
    pub gaps: Vec<CorruptRange>,
    /// Where to resume; `None` if the segment is finished.
    pub next: Option<SegmentScanCursor>,
    /// True if there is corruption of unknown extent: in the first record, which fixes the segment's place in the log, or in the
    /// last records.
    pub is_open: bool,
    /// True if a copy of the segment header is corrupt.
    pub is_header_worn: bool,
}

/// Scans one slice of a segment.
pub(in crate::storage) fn scan_segment<D: Disk>(disk: &D, job: &ScanSegment) -> Result<SegmentFindings, DiskError> {
    let segment = job.segment;
    let mut findings = SegmentFindings::default();
    let file = disk.open(&segment_path(segment.id), Mode::Read)?;

    let mut cursor = match job.from {
        Some(from) => from,
        None => {
            let mut head = vec![0; HEADER_BYTES as usize];
            let count = disk.read_at(&file, 0, &mut head)?;
            findings.is_header_worn = header_copies(&head[..count]) < 2;

            match first_position(disk, segment)? {
                Some(first) => SegmentScanCursor { first, at: HEADER_BYTES, expected: first, bad_from: None },
                None => {
                    // Unless the second record is valid and in range, the segment is unused, or its first write was torn and the
                    // log continued elsewhere.
                    let (end, _) = end_of(disk, job, Lsn(0))?;
                    let at = HEADER_BYTES + MARK_BYTES as u64;
                    let mut window = Window::new(disk, &file, segment.size);
                    let Some(second) = intact_record_at(&mut window, segment, at, Lsn(1), end)? else { return Ok(findings) };
                    findings.is_open = true;
                    SegmentScanCursor { first: Lsn(second.0 - 1), at, expected: second, bad_from: None }
                }
            }
        }
    };

    let (end, next_segment) = end_of(disk, job, cursor.first)?;
    let limit = cursor.at.saturating_add(job.bytes_max);
    let mut window = Window::new(disk, &file, segment.size);
    while cursor.expected < end {
        if cursor.at >= limit && cursor.at < segment.size {
            findings.next = Some(cursor);
            return Ok(findings);
        }

        let first = cursor.expected;
        let range =
            |from, to, next| Some(CorruptRange { segment: segment.id, from, to, first, next }).filter(CorruptRange::is_plausible);
        match cursor.bad_from {
            None => match read_record(&mut window, segment, cursor.at, cursor.expected)? {
                Ok(bytes) => {
                    let is_seal = bytes[FRAME_BYTES - 1] == kind::SEAL;
                    cursor.at += bytes.len() as u64;
                    cursor.expected.0 += 1;
                    if is_seal {
                        break;
                    }
                }
                Err(_) => {
                    // If the segment in which the log continued has been dropped, these bytes may never have been durable.
                    let is_end_known = job.is_followed || job.later.is_empty();
                    if !is_end_known && search(&mut window, segment, cursor.at, cursor.expected)?.proof.is_none() {
                        break;
                    }

                    cursor.bad_from = Some(cursor.at);
                    cursor.at += UNIT as u64;
                }
            },
            Some(from) if cursor.at >= segment.size => {
                match next_segment {
                    Some(next) => findings.gaps.extend(range(from, segment.size, next)),
                    None => findings.is_open = true,
                }
                break;
            }
            Some(from) => match intact_record_at(&mut window, segment, cursor.at, cursor.expected, end)? {
                Some(next) => {
                    findings.gaps.extend(range(from, cursor.at, next));
                    cursor.expected = next;
                    cursor.bad_from = None;
                }
                None => cursor.at += UNIT as u64,
            },
        }
    }
    Ok(findings)
}

/// The segment's exclusive end LSN, and the first LSN of the next segment if that has records.
fn end_of<D: Disk>(disk: &D, job: &ScanSegment, first: Lsn) -> Result<(Lsn, Option<Lsn>), DiskError> {
    let end = Lsn(job.until.0.saturating_add(1));
    for later in &job.later {
        if let Some(later_first) = first_position(disk, *later)?
            && later_first > first
        {
            return Ok((end.min(later_first), Some(later_first).filter(|later_first| *later_first <= end)));
        }
    }
    Ok((end, None))
}

/// The LSN of the record at offset `at`, if it is intact and strictly between `expected` and `end`.
fn intact_record_at<D: Disk>(
    window: &mut Window<'_, D>,
    segment: SegmentInfo,
    at: u64,
    expected: Lsn,
    end: Lsn,
) -> Result<Option<Lsn>, DiskError> {
    let head = window.get(at, FRAME_BYTES)?;
    if head.len() < FRAME_BYTES {
        return Ok(None);
    }

    let position = Lsn(u64::from_le_bytes(head[8..16].try_into().expect("eight bytes")));
    let is_likely = position > expected && position < end;
    Ok((is_likely && read_record(window, segment, at, position)?.is_ok()).then_some(position))
}

/// The LSN of a segment's first record, if that is an intact mark or seal.
fn first_position<D: Disk>(disk: &D, segment: SegmentInfo) -> Result<Option<Lsn>, DiskError> {
    let path = segment_path(segment.id);
    let file = match disk.open(&path, Mode::Read) {
        // The segment is planned but not yet created.
        Err(error) if error.reason == Reason::NotFound => return Ok(None),
        opened => opened?,
    };

    let mut head = [0; MARK_BYTES];
    let count = disk.read_at(&file, HEADER_BYTES, &mut head)?;
    Ok(frame::read_proof(&head[..count], segment.salt, HEADER_BYTES).map(|(position, _)| position))
}
