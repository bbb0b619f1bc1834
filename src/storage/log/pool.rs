//! The log's segment pool.
//!
//! Segments are prepared one at a time while the previous one is still being written, recycling an obsolete file where possible.

use super::frame::MARK_BYTES;
use super::job::{PrepareSegment, SegmentPrepared};
use super::segment::{HEADER_BYTES, SegmentInfo};
use super::writer::Resume;
use crate::message::Lsn;
use crate::storage::io::disk::{DiskError, Reason};
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// Tracks the log's segments and plans new ones.
#[derive(Debug)]
pub(super) struct SegmentPool {
    /// Existing and planned segments by ID.
    segments: BTreeMap<u32, SegmentInfo>,
    /// The total size of the segments, in bytes.
    bytes: u64,
    /// The first LSN of each segment that has been active.
    firsts: BTreeMap<u32, Lsn>,
    /// No segment above this ID has been dropped. Gaps in the IDs there are numbers that cold segments have taken.
    contiguous_from: u32,
    /// Obsolete segments kept for recycling.
    spare: Vec<SegmentInfo>,
    /// Upcoming segments in order, ready or not.
    upcoming: VecDeque<SegmentInfo>,
    /// Planned segments whose prepare job has not been issued.
    to_prepare: VecDeque<SegmentInfo>,
    /// The segment being prepared.
    preparing: Option<SegmentInfo>,
    /// When the last prepare job was issued, in monotonic milliseconds.
    issued_ms: u64,
    /// When to retry after a disk-full failure, in monotonic milliseconds.
    full_until: Option<u64>,
    /// The highest segment ID that is ready for writing.
    ready: u32,
    /// The number and size of the next segment to plan. A large record can increase the size.
    next: (u32, u64),
    /// The size from which segments start.
    bytes_min: u64,
    /// Segment sizes double up to this limit.
    bytes_max: u64,
    rng: ChaCha8Rng,
}

/// Retry delay on a full disk, since each attempt costs I/O.
const FULL_RETRY_MS: u64 = 1_000;
/// Maximum number of segments kept for recycling: one is prepared while another is written.
const SPARE_MAX: usize = 2;

impl SegmentPool {
    /// Builds the pool after recovery and returns it with the active segment. If none is ready, the disk is full and that segment
    /// is only planned.
    pub fn resume(resume: Resume) -> (SegmentPool, SegmentInfo) {
        let upcoming: VecDeque<SegmentInfo> = resume.ready.into();
        let next_size =
            upcoming.front().map_or(0, |current| current.size * 2).clamp(resume.segment_bytes_min, resume.segment_bytes_max);
        let mut pool = SegmentPool {
            bytes: resume.segments.iter().map(|segment| segment.size).sum(),
            segments: resume.segments.into_iter().map(|segment| (segment.id, segment)).collect(),
            firsts: resume.firsts,
            contiguous_from: resume.newest,
            spare: Vec::new(),
            ready: upcoming.back().map_or(resume.newest, |segment| segment.id),
            full_until: upcoming.is_empty().then_some(0),
            upcoming,
            to_prepare: VecDeque::new(),
            preparing: None,
            issued_ms: 0,
            next: (resume.newest + 1, next_size),
            bytes_min: resume.segment_bytes_min,
            bytes_max: resume.segment_bytes_max,
            rng: ChaCha8Rng::seed_from_u64(resume.seed),
        };

        let current = pool.activate_next(Lsn(resume.last.0 + 1), 0);
        (pool, current)
    }

    /// The segment with this number.
    pub fn get(&self, id: u32) -> Option<SegmentInfo> {
        self.segments.get(&id).copied()
    }

    /// The segments from `id` onwards, in order.
    pub fn starting_at(&self, id: u32) -> impl Iterator<Item = SegmentInfo> {
        self.segments.range(id..).map(|(_, segment)| *segment)
    }

    /// The segments in a range, in order, each with the last LSN it may contain. The one that ends it must have a first LSN.
    pub fn within(&self, ids: Range<u32>) -> impl DoubleEndedIterator<Item = (SegmentInfo, Lsn)> {
        self.segments.range(ids).map(|(id, segment)| {
            let (_, next_first) = self.firsts.range(id + 1..).next().expect("a later segment has been started");
            (*segment, Lsn(next_first.0 - 1))
        })
    }

    /// A segment's first LSN, if it has been active.
    pub fn first_of(&self, id: u32) -> Option<Lsn> {
        self.firsts.get(&id).copied()
    }

    /// True if a later segment exists and none in between can have been dropped.
    pub fn is_followed(&self, id: u32) -> bool {
        self.starting_at(id + 1).next().is_some_and(|next| next.id == id + 1 || id >= self.contiguous_from)
    }

    /// Records that recovery found every record after `position`, so that none of their segments is missing.
    pub fn note_replayed_after(&mut self, position: Lsn) {
        if let Some((id, _)) = self.firsts.iter().rfind(|(_, first)| first.0 <= position.0 + 1) {
            self.contiguous_from = *id;
        }
    }

    /// Total size of all segments, including spares.
    pub fn bytes(&self) -> u64 {
        self.bytes + self.spare.iter().map(|segment| segment.size).sum::<u64>()
    }

    /// The space for records in the segments before `id`, which must be one of the last.
    pub fn capacity_before(&self, id: u32) -> u64 {
        let later: u64 = self.starting_at(id).map(|segment| segment.size - HEADER_BYTES).sum();
        self.bytes - HEADER_BYTES * self.segments.len() as u64 - later
    }

    /// The limit up to which segment sizes double.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// The highest segment ID that is ready for writing.
    pub fn ready(&self) -> u32 {
        self.ready
    }

    /// True if the segment after the active one is ready.
    pub fn is_next_ready(&self) -> bool {
        self.upcoming.front().is_some_and(|next| next.id <= self.ready)
    }

    /// Plans a segment of the minimum size, from which sizes double again. Returns its ID.
    pub fn plan_smallest(&mut self) -> u32 {
        let id = self.next.0;
        self.next.1 = self.bytes_min;
        self.plan(0);
        id
    }

    /// Gives up the segments kept for recycling. The caller must delete their files.
    pub fn take_spares(&mut self) -> impl Iterator<Item = u32> {
        self.spare.drain(..).map(|segment| segment.id)
    }

    /// Allocates a number for a cold segment.
    pub fn take_number(&mut self) -> u32 {
        let number = self.next.0;
        self.next.0 += 1;
        number
    }

    /// Activates the next segment at LSN `first`. If none is planned, plans one that fits `bytes` of records.
    pub fn activate_next(&mut self, first: Lsn, bytes: usize) -> SegmentInfo {
        if self.upcoming.is_empty() {
            self.plan(bytes);
        }
        let next = self.upcoming.pop_front().expect("the segment was planned");
        self.firsts.insert(next.id, first);
        next
    }

    /// Plans a segment of twice the previous size, up to the limit, or larger if `bytes` of records need it.
    fn plan(&mut self, bytes: usize) {
        let (id, size) = self.next;
        let needed = (HEADER_BYTES + (2 * MARK_BYTES + bytes) as u64).next_power_of_two();
        let segment = SegmentInfo { id, salt: self.rng.next_u64(), size: size.max(needed) };

        self.next = (id + 1, (segment.size * 2).min(self.bytes_max));
        self.segments.insert(id, segment);
        self.bytes += segment.size;
        self.upcoming.push_back(segment);
        self.to_prepare.push_back(segment);
    }

    /// The next prepare job, if due: one at a time, and once a second on a full disk. `next_bytes` is what the segment after the
    /// active one must fit, once it is time to plan that.
    pub fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64, next_bytes: Option<usize>) -> Option<PrepareSegment> {
        if self.preparing.is_some() || self.full_until.is_some_and(|until| monotonic_ms < until) {
            return None;
        }

        if let Some(bytes) = next_bytes.filter(|_| self.upcoming.is_empty()) {
            self.plan(bytes);
        }

        self.issued_ms = monotonic_ms;
        self.preparing = self.to_prepare.pop_front();
        let segment = self.preparing?;

        let spare = self.spare.iter().position(|spare| spare.size == segment.size);
        let recycled = spare.map(|at| self.spare.swap_remove(at).id);
        Some(PrepareSegment { segment, wall_ms, of: recycled, leaves: 0, with_zeros: true })
    }

    /// Handles the result of a prepare job. A full disk loses nothing and is not an error.
    pub fn on_prepared(&mut self, done: SegmentPrepared) -> Result<(), DiskError> {
        let segment = self.preparing.take().expect("a segment is being prepared");
        assert!(done.id == segment.id && segment.id > self.ready, "segments are prepared one by one, in order");

        match done.result {
            Ok(()) => {
                self.ready = segment.id;
                self.full_until = None;
                Ok(())
            }
            Err(error) if error.reason == Reason::Full => {
                self.full_until = Some(self.issued_ms + FULL_RETRY_MS);
                self.to_prepare.push_front(segment);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// True while the disk has no space for the next segment.
    pub fn is_full(&self) -> bool {
        self.full_until.is_some()
    }

    /// When to retry on a full disk, in monotonic milliseconds.
    pub fn next_try(&self) -> Option<u64> {
        self.full_until.filter(|_| self.preparing.is_none())
    }

    /// Removes an obsolete segment. Returns true if it is kept for recycling, which `may_recycle` permits; otherwise the caller
    /// must delete its file.
    pub fn release(&mut self, id: u32, may_recycle: bool) -> bool {
        let segment = self.segments.remove(&id).expect("the segment exists");
        self.bytes -= segment.size;
        self.firsts.remove(&id);
        self.contiguous_from = self.contiguous_from.max(id);

        let is_kept = may_recycle && segment.size == self.bytes_max && self.spare.len() < SPARE_MAX;
        if is_kept {
            self.spare.push(segment);
        }
        is_kept
    }
}
