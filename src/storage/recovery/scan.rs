//! Log recovery: reads the log in order and, at the first bad record, determines whether it was ever durable.
//!
//! * **Corruption** (`LogCorruption`): a later mark or seal records it as durable, or a later segment has records (its predecessor
//!   was synced first). Recovery changes nothing and returns an error with the file and offset.
//! * **Torn tail**: there is no such proof. The write was interrupted and never reported as durable, so it is discarded. The log
//!   continues in a *new* segment, whose first record reuses the first discarded LSN. That LSN defines the end of the old segment
//!   from then on; the torn bytes stay on disk and are ignored.
//!
//! Corruption that was repaired online is skipped (see `repair_marker`), but only the exact range in the repair record, and only if
//! replay reaches that record with the same state that the store had when writing it.
//!
//! After a process crash, records in the last segment that no mark proves durable may exist only in the page cache. After a failed
//! sync their pages may even be marked clean and never reach the disk. Recovery therefore rewrites them unchanged and syncs. A
//! crash during recovery does not change the result of the next one.

use super::repair_marker::{RepairMarkers, find_markers};
use crate::broken::mutant;
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError, Mode};
use crate::storage::io::window::Window;
use crate::storage::log::corrupt_range::CorruptRange;
use crate::storage::log::error::{LogCorruption, RecoveryError};
use crate::storage::log::frame::{self, BadFrame, MARK_BYTES};
use crate::storage::log::location::Location;
use crate::storage::log::reader::read_record;
use crate::storage::log::record::{Malformed, Record};
use crate::storage::log::segment::{
    BadHeader, HEADER_BYTES, LOG_DIR, SegmentInfo, decode_header, is_reused, parse_file_name, segment_path,
};
use crate::storage::log::torn_write::{Evidence, search};
use crate::vclock::Generation;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The result of log recovery.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Recovered {
    /// The last LSN.
    pub last: Lsn,
    /// Number of records passed to the visitor.
    pub records: u64,
    /// Bytes of all records, marks and seals included.
    pub bytes: u64,
    /// Bytes of the torn tail that was dropped; 0 if there was none.
    pub cut_bytes: u64,
    /// The generation whose clean-shutdown mark ends the log, if any.
    pub clean: Option<Generation>,
    /// The newest generation that wrote a mark, if any.
    pub last_start: Option<Generation>,
    /// The segments, in order.
    pub segments: Vec<SegmentInfo>,
    /// The first LSN of each segment that has records.
    pub firsts: BTreeMap<u32, Lsn>,
    /// Trailing segments that were prepared but never written. Excludes recycled segments, for which this cannot be determined.
    pub unused: Vec<SegmentInfo>,
    /// Files in the log directory that are not segments. They are left alone.
    pub strangers: Vec<String>,
    /// Corrupt ranges that were skipped because they have been repaired.
    pub gaps: Vec<CorruptRange>,
}

/// Facts about the log from the identity and the checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::storage) struct ScanBounds {
    /// The newest segment recorded in the identity, which must exist; 0 for none.
    pub newest_segment: u32,
    /// The checkpoint includes all records up to this LSN, so replay can start at the segment containing the next one.
    pub reflected: Lsn,
    /// The log is known to have been durable up to this LSN.
    pub proven: Lsn,
}

/// Reads the log and passes each record except marks and seals to `visit`, in order.
pub(in crate::storage) fn read_log<D: Disk>(
    disk: &D,
    known: ScanBounds,
    visit: &mut dyn FnMut(ScannedRecord<'_>),
) -> Result<ScannedLog, RecoveryError> {
    let newest_known = known.newest_segment;
    let (segments, foreign_files) = find_segments(disk)?;
    let found = Recovered { strangers: foreign_files, ..Recovered::default() };
    let mut scanner = Scanner { disk, visit, found, tail: None, markers: None, skipped: Vec::new(), repaired: BTreeSet::new() };
    scanner.found.segments = segments.iter().map(|found| found.info).collect();

    if newest_known > 0 && scanner.is_missing(newest_known) {
        let named_by = "it was part of the log at the previous startup".into();
        return Err(RecoveryError::Missing { file: segment_path(newest_known), named_by });
    }

    scanner.found.firsts = segments.iter().filter_map(|found| Some((found.info.id, found.first?))).collect();
    let segments = &segments[first_to_replay(&segments, known.reflected)..];
    if known.reflected > Lsn(0)
        && let Some(SegmentHead { first: Some(first), .. }) = segments.first()
    {
        if first.0 > known.reflected.0 + 1 {
            let named_by =
                format!("replay must start at record {}, but the log begins with record {}", known.reflected.0 + 1, first.0);
            return Err(RecoveryError::Missing { file: LOG_DIR.into(), named_by });
        }
        scanner.found.last = Lsn(first.0.saturating_sub(1));
    }

    let blank = segments.iter().take_while(|segment| segment.first.is_none()).count();
    if segments.len() > blank {
        scanner.check_never_durable(&segments[..blank])?;
    }
    for (index, segment) in segments.iter().enumerate() {
        let Some(first) = segment.first else { continue };
        let later = &segments[index + 1..];
        let blank = later.iter().take_while(|later| later.first.is_none()).count();
        let next = later.get(blank).map(|next| (next.info.id, next.first.expect("the segment is not empty")));
        scanner.segment(segment.info, first, next, &later[..blank])?;
    }

    scanner.found.cut_bytes = scanner.classify_tail(segments)?;
    scanner.check_not_truncated(known.proven)?;
    let Scanner { found, tail, skipped, repaired, .. } = scanner;
    Ok(ScannedLog { found, tail, skipped, repaired })
}

/// A record passed to the recovery visitor.
pub(in crate::storage) struct ScannedRecord<'a> {
    pub location: Location,
    pub position: Lsn,
    pub record: Record<'a>,
    /// The raw bytes from which [`Record::read`] decoded `position` and `record`.
    pub bytes: &'a [u8],
}

/// A log that has been read to its end and not yet modified.
pub(in crate::storage) struct ScannedLog {
    found: Recovered,
    /// The segment that was read last.
    tail: Option<Tail>,
    /// Skipped corrupt ranges, each with the error to return if its repair is not confirmed.
    skipped: Vec<(CorruptRange, LogCorruption)>,
    /// Ranges whose repair records were reached.
    repaired: BTreeSet<CorruptRange>,
}

impl ScannedLog {
    /// Finishes recovery. `matches_digest` is true if the replayed state matched the digest in the last repair record.
    pub(in crate::storage) fn finish<D: Disk>(mut self, disk: &D, matches_digest: bool) -> Result<Recovered, RecoveryError> {
        // A skipped range is an error unless replay confirmed its repair.
        if let Some((_, corruption)) = self.skipped.iter().find(|(range, _)| !matches_digest || !self.repaired.contains(range)) {
            return Err(RecoveryError::Rot(Box::new(corruption.clone())));
        }

        self.found.gaps = self.skipped.iter().map(|(range, _)| *range).collect();
        mutant!(TailUnsynced, self.tail = None);
        if let Some(tail) = self.tail {
            tail.rewrite(disk)?;
        }
        Ok(self.found)
    }
}

/// A segment file and its first LSN, if the first record is an intact mark or seal.
struct SegmentHead {
    info: SegmentInfo,
    first: Option<Lsn>,
    /// True if recycled. Stale data then follows its records, so the size of a torn tail is unknown.
    is_reused: bool,
}

/// The index of the segment where replay starts: the one containing the record after `reflected`, judging by each segment's first
/// LSN.
fn first_to_replay(segments: &[SegmentHead], reflected: Lsn) -> usize {
    let first_lsn = |segment: &SegmentHead| segment.first.filter(|first| first.0 > 0);
    if reflected == Lsn(0) {
        return 0;
    }

    let ahead = segments.iter().position(|segment| first_lsn(segment).is_some_and(|first| first.0 - 1 > reflected.0));
    segments[..ahead.unwrap_or(segments.len())].iter().rposition(|segment| first_lsn(segment).is_some()).unwrap_or(0)
}

/// Reads the header and the first record of every segment, in order.
fn find_segments<D: Disk>(disk: &D) -> Result<(Vec<SegmentHead>, Vec<String>), RecoveryError> {
    let mut ids = Vec::new();
    let mut foreign_files = Vec::new();
    for name in disk.list(LOG_DIR)? {
        match parse_file_name(&name) {
            Some(id) => ids.push(id),
            None => foreign_files.push(name),
        }
    }

    ids.sort_unstable();
    let segments = ids.into_iter().map(|id| find_segment(disk, id)).collect::<Result<_, _>>()?;
    Ok((segments, foreign_files))
}

fn find_segment<D: Disk>(disk: &D, id: u32) -> Result<SegmentHead, RecoveryError> {
    let path = segment_path(id);
    let file = disk.open(&path, Mode::Read)?;
    let size = disk.size(&file)?;
    let mut head = vec![0; HEADER_BYTES as usize + MARK_BYTES];
    let count = disk.read_at(&file, 0, &mut head)?;
    head.truncate(count);

    let info = decode_header(&head, id).map_err(|bad| match bad {
        BadHeader::Version(_) => RecoveryError::Newer { file: path.clone(), offset: 0, found: bad.to_string() },
        BadHeader::Corrupt | BadHeader::Misplaced(_) => RecoveryError::Header { file: path.clone(), found: bad.to_string() },
    })?;
    if size != info.size {
        let found = format!("it has {size} bytes, but its header specifies {}", info.size);
        return Err(RecoveryError::Header { file: path, found });
    }

    let first = head.get(HEADER_BYTES as usize..).and_then(|bytes| frame::read_proof(bytes, info.salt, HEADER_BYTES));
    Ok(SegmentHead { info, first: first.map(|(position, _)| position), is_reused: is_reused(&head) })
}

struct Scanner<'a, D: Disk> {
    disk: &'a D,
    visit: &'a mut dyn FnMut(ScannedRecord<'_>),
    found: Recovered,
    /// The segment that was replayed last.
    tail: Option<Tail>,
    /// Repair records located after the first corruption; `None` until corruption is encountered.
    markers: Option<RepairMarkers>,
    /// Skipped corrupt ranges, each with the error to return if its repair is not confirmed.
    skipped: Vec<(CorruptRange, LogCorruption)>,
    /// Ranges whose repair records were reached.
    repaired: BTreeSet<CorruptRange>,
}

/// The last replayed segment and where replay stopped.
struct Tail {
    info: SegmentInfo,
    /// Where its last record ends.
    end: u64,
    /// Why there is no valid record at `end`.
    bad: BadFrame,
    /// The offset from which no mark proves the records durable.
    unproven: u64,
}

impl Tail {
    /// Rewrites and syncs the unproven records, which may exist only in the page cache.
    fn rewrite<D: Disk>(&self, disk: &D) -> Result<(), DiskError> {
        let file = disk.open(&segment_path(self.info.id), Mode::Write)?;
        let mut window = Window::new(disk, &file, self.end);
        let mut at = self.unproven;
        while at < self.end {
            let bytes = window.get(at, REWRITE_BYTES)?;
            disk.write_at(&file, at, bytes)?;
            at += bytes.len() as u64;
        }
        disk.sync(&file)
    }
}

impl<D: Disk> Scanner<'_, D> {
    fn is_missing(&self, id: u32) -> bool {
        self.found.segments.binary_search_by_key(&id, |segment| segment.id).is_err()
    }

    fn expected(&self) -> Lsn {
        Lsn(self.found.last.0 + 1)
    }

    /// Replays a segment whose first LSN is `first`. `next` is the ID and first LSN of the next segment with records; `blank` are
    /// the segments in between, which have no valid first record.
    fn segment(
        &mut self,
        info: SegmentInfo,
        first: Lsn,
        next: Option<(u32, Lsn)>,
        blank: &[SegmentHead],
    ) -> Result<(), RecoveryError> {
        if first != self.expected() {
            let found = format!("record {}", first.0);
            let proof = "a segment is started only after all earlier records are durable".into();
            return Err(self.corruption(info.id, HEADER_BYTES, found, proof));
        }
        // First LSNs strictly increase, except after an interrupted log rebuild; see `rebuild`.
        if let Some((id, next_first)) = next.filter(|next| next.1 <= first) {
            let found = format!("record {}", next_first.0);
            let proof = format!("{} begins with record {}", segment_path(info.id), first.0);
            return Err(self.corruption(id, HEADER_BYTES, found, proof));
        }

        let path = segment_path(info.id);
        let file = self.disk.open(&path, Mode::Read)?;
        let mut window = Window::new(self.disk, &file, info.size);
        let mut at = HEADER_BYTES;
        let mut marks = Marks::new(first);
        let bad = loop {
            if next.is_some_and(|(_, first)| first == self.expected()) {
                break BadFrame::Length(0);
            }
            match read_record(&mut window, info, at, self.expected())? {
                Err(bad) => match self.skip_repaired(info, at, bad, next)? {
                    Some(to) => at = to,
                    None => break bad,
                },
                Ok(bytes) => {
                    let size = bytes.len();
                    self.record(info, at, bytes, &mut marks)?;
                    at += size as u64;
                }
            }
        };

        if let Some((id, first)) = next
            && first > self.expected()
        {
            let written = self.check_never_durable(blank)?;
            let proof = format!("{} begins with record {}", segment_path(id), first.0);
            // If this segment simply ends here, the corruption is in the following segment that was written to.
            if bad == BadFrame::Length(0)
                && let Some((info, _)) = written.iter().find(|(_, written)| written.is_some_and(|written| written > 0))
            {
                return Err(self.corruption(info.id, HEADER_BYTES, "no mark".into(), proof));
            }
            return Err(self.corruption(info.id, at, bad.to_string(), proof));
        }

        self.tail = Some(Tail { info, end: at, bad, unproven: marks.unproven() });
        Ok(())
    }

    fn record(&mut self, info: SegmentInfo, at: u64, bytes: &[u8], marks: &mut Marks) -> Result<(), RecoveryError> {
        let file = || segment_path(info.id);
        let (position, record) = Record::read(bytes).map_err(|bad| match bad {
            Malformed::Unknown { .. } => RecoveryError::Newer { file: file(), offset: at, found: bad.to_string() },
            Malformed::Body { .. } => RecoveryError::Malformed { file: file(), offset: at, found: bad },
        })?;

        self.found.clean = None;
        match record {
            Record::Mark { durable, generation, clean } => {
                marks.add(position, at, durable);
                self.found.last_start = self.found.last_start.max(Some(generation));
                self.found.clean = clean.then_some(generation);
            }
            Record::Seal { durable, next } => {
                marks.add(position, at, durable);
                if self.is_missing(next) {
                    let named_by = format!("{} continues in it", file());
                    return Err(RecoveryError::Missing { file: segment_path(next), named_by });
                }
            }
            _ => {
                if let Record::Repaired { range, .. } = record {
                    self.repaired.insert(range);
                }
                (self.visit)(ScannedRecord { location: Location::new(info.id, at, bytes.len()), position, record, bytes });
                self.found.records += 1;
            }
        }

        self.found.last = position;
        self.found.bytes += bytes.len() as u64;
        Ok(())
    }

    /// If the bad record starts a repaired corrupt range, returns the offset at which the log resumes.
    fn skip_repaired(
        &mut self,
        info: SegmentInfo,
        at: u64,
        bad: BadFrame,
        next: Option<(u32, Lsn)>,
    ) -> Result<Option<u64>, RecoveryError> {
        let position = self.expected();
        let proof = match (next, self.search(info, at, position)?.proof) {
            (Some((id, first)), _) => format!("{} begins with record {}", segment_path(id), first.0),
            (None, Some(mark)) => format!("the mark at byte {mark} shows that it was durable"),
            (None, None) => return Ok(None),
        };

        if self.markers.is_none() {
            let from = self.found.segments.partition_point(|segment| segment.id < info.id);
            self.markers = Some(find_markers(self.disk, &self.found.segments[from..], at)?);
        }
        let known = self.markers.as_ref().and_then(|markers| markers.get(&(info.id, at, position)));
        let Some(range) = known.copied().filter(|range| range.to <= info.size) else { return Ok(None) };

        let RecoveryError::Rot(corruption) = self.corruption(info.id, at, bad.to_string(), proof) else { return Ok(None) };
        self.skipped.push((range, *corruption));
        self.found.last = Lsn(range.next.0 - 1);
        self.found.clean = None;
        Ok(Some(range.to))
    }

    /// Classifies the bytes after the last record. Returns the size of the torn tail, or an error for corruption.
    fn classify_tail(&mut self, segments: &[SegmentHead]) -> Result<u64, RecoveryError> {
        let mut torn = 0;
        let position = self.expected();
        if let Some(Tail { info, end, bad, .. }) = self.tail {
            let evidence = self.search(info, end, position)?;
            if let Some(at) = evidence.proof {
                let proof = format!("the mark at byte {at} shows that it was durable");
                return Err(self.corruption(info.id, end, bad.to_string(), proof));
            }
            let is_reused = segments.iter().any(|segment| segment.info.id == info.id && segment.is_reused);
            torn += if is_reused { 0 } else { evidence.end - end };
        }

        let last = self.tail.as_ref().map_or(0, |tail| tail.info.id);
        let after = segments.partition_point(|segment| segment.info.id <= last);
        for (info, written) in self.check_never_durable(&segments[after..])? {
            if written == Some(0) {
                self.found.unused.push(info);
            }
            torn += written.unwrap_or(0);
        }
        Ok(torn)
    }

    /// Fails if the log ends before an LSN known to have been durable.
    fn check_not_truncated(&self, proven: Lsn) -> Result<(), RecoveryError> {
        if self.found.last >= proven {
            return Ok(());
        }

        let (segment, offset) = self.tail.as_ref().map_or((1, HEADER_BYTES), |tail| (tail.info.id, tail.end));
        let found = self.tail.as_ref().map_or("nothing".to_string(), |tail| tail.bad.to_string());
        let proof = format!("the checkpoint was made when the log was durable up to record {}", proven.0);
        Err(self.corruption(segment, offset, found, proof))
    }

    /// Fails if one of these segments, which have no valid first record, contains proof that the log continued in it. Otherwise
    /// returns the bytes written to each, where known.
    fn check_never_durable(&self, blank: &[SegmentHead]) -> Result<Vec<(SegmentInfo, Option<u64>)>, RecoveryError> {
        let check = |&SegmentHead { info, is_reused, .. }: &SegmentHead| {
            let evidence = self.search(info, HEADER_BYTES, self.expected())?;
            if let Some(at) = evidence.proof {
                let proof = format!("the mark at byte {at} shows that it was durable");
                return Err(self.corruption(info.id, HEADER_BYTES, "no mark".into(), proof));
            }
            Ok((info, (!is_reused).then_some(evidence.end - HEADER_BYTES)))
        };
        blank.iter().map(check).collect()
    }

    fn search(&self, info: SegmentInfo, from: u64, position: Lsn) -> Result<Evidence, DiskError> {
        let file = self.disk.open(&segment_path(info.id), Mode::Read)?;
        search(&mut Window::new(self.disk, &file, info.size), info, from, position)
    }

    fn corruption(&self, id: u32, offset: u64, found: String, proof: String) -> RecoveryError {
        RecoveryError::Rot(Box::new(LogCorruption { file: segment_path(id), offset, position: self.expected(), found, proof }))
    }
}

/// Bytes rewritten at a time.
const REWRITE_BYTES: usize = 1 << 20;

/// Tracks a segment's marks to find the suffix that none proves durable.
struct Marks {
    durable: Lsn,
    /// LSN and offset of the marks after `durable`, in order.
    later: VecDeque<(Lsn, u64)>,
    /// Offset of the last mark at or before the first unproven LSN.
    from: u64,
}

impl Marks {
    /// Starts a segment at LSN `first`; all earlier records are durable.
    fn new(first: Lsn) -> Marks {
        Marks { durable: Lsn(first.0 - 1), later: VecDeque::new(), from: HEADER_BYTES }
    }

    fn add(&mut self, position: Lsn, at: u64, durable: Lsn) {
        self.durable = self.durable.max(durable);
        self.later.push_back((position, at));
        while let Some((_, offset)) = self.later.front().copied().filter(|(own, _)| own.0 <= self.durable.0.saturating_add(1)) {
            self.from = offset;
            self.later.pop_front();
        }
    }

    fn unproven(&self) -> u64 {
        self.from
    }
}
