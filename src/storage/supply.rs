//! The segments of a log: those that are there, and new ones in time.
//!
//! One is asked for while the one before it is still being written to, one at a time, and made of one that nobody needs any more where there is such a one.

use super::disk::{DiskError, Reason};
use super::frame::MARK_BYTES;
use super::job::{PrepareSegment, SegmentPrepared};
use super::log::Resume;
use super::segment::{HEADER_BYTES, SegmentInfo};
use crate::message::Position;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, VecDeque};

/// The segments of a log, and how new ones come.
#[derive(Debug)]
pub(super) struct Supply {
    /// Those that can be read or written, by number.
    segments: BTreeMap<u32, SegmentInfo>,
    /// The first record of each that has been begun.
    firsts: BTreeMap<u32, Position>,
    /// Those that nobody needs any more, to be made new ones of.
    spare: Vec<SegmentInfo>,
    /// Those in which the log will go on, in order, ready or not.
    ahead: VecDeque<SegmentInfo>,
    /// Those that the disk still has to be asked for.
    to_prepare: VecDeque<SegmentInfo>,
    /// The one that the disk has been asked for.
    preparing: Option<SegmentInfo>,
    /// When the disk was last asked for one (monotonic milliseconds).
    asked_ms: u64,
    /// One could not be prepared because the disk is full: when that is tried again (monotonic milliseconds).
    full_until: Option<u64>,
    /// Up to this one they are ready to be written to.
    ready: u32,
    /// The number of the next one to be made, and its size if nothing large needs more.
    next: (u32, u64),
    /// The size up to which they grow (bytes).
    bytes_max: u64,
    random: ChaCha8Rng,
}

/// How long to wait before a full disk is tried again (milliseconds): making a segment is not free.
const FULL_RETRY_MS: u64 = 1_000;
/// So many segments that nobody needs are kept to make new ones of: one is made while another is written to.
const SPARE_MAX: usize = 2;

impl Supply {
    /// What recovery has found, and the segment in which the log goes on. If none is ready, the disk is full and that segment is only planned.
    pub fn resume(resume: Resume) -> (Supply, SegmentInfo) {
        let ahead: VecDeque<SegmentInfo> = resume.ready.into();
        let next_size =
            ahead.front().map_or(0, |current| current.size * 2).clamp(resume.segment_bytes_min, resume.segment_bytes_max);
        let mut supply = Supply {
            segments: resume.segments.into_iter().map(|segment| (segment.id, segment)).collect(),
            firsts: resume.firsts,
            spare: Vec::new(),
            ready: ahead.back().map_or(resume.newest, |segment| segment.id),
            full_until: ahead.is_empty().then_some(0),
            ahead,
            to_prepare: VecDeque::new(),
            preparing: None,
            asked_ms: 0,
            next: (resume.newest + 1, next_size),
            bytes_max: resume.segment_bytes_max,
            random: ChaCha8Rng::seed_from_u64(resume.seed),
        };
        let current = supply.go_on(Position(resume.last.0 + 1), 0);
        (supply, current)
    }

    /// The segment with this number.
    pub fn get(&self, id: u32) -> Option<SegmentInfo> {
        self.segments.get(&id).copied()
    }

    /// Those from this number on, in order.
    pub fn from(&self, id: u32) -> impl Iterator<Item = SegmentInfo> {
        self.segments.range(id..).map(|(_, segment)| *segment)
    }

    /// Those before this one, which has been begun, in order, each with the last record that may lie in it.
    pub fn before(&self, id: u32) -> impl Iterator<Item = (SegmentInfo, Position)> {
        self.segments.range(..id).map(|(id, segment)| {
            let next = self.firsts.range(id + 1..).next().expect("a later one has been begun");
            (*segment, Position(next.1.0 - 1))
        })
    }

    /// The first record of a segment, if it has been begun.
    pub fn first_of(&self, id: u32) -> Option<Position> {
        self.firsts.get(&id).copied()
    }

    /// Bytes of all of them together.
    pub fn bytes(&self) -> u64 {
        self.segments.values().chain(&self.spare).map(|segment| segment.size).sum()
    }

    /// The size up to which they grow (bytes).
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Up to this one they are ready to be written to.
    pub fn ready(&self) -> u32 {
        self.ready
    }

    /// True if the one behind the present one is ready.
    pub fn is_next_ready(&self) -> bool {
        self.ahead.front().is_some_and(|next| next.id <= self.ready)
    }

    /// Takes the next number, for a segment that is none of the log.
    pub fn take_number(&mut self) -> u32 {
        let number = self.next.0;
        self.next.0 += 1;
        number
    }

    /// The log goes on in the next segment from this record on. If none has been asked for yet, it is made for a record of so many bytes.
    pub fn go_on(&mut self, first: Position, bytes: usize) -> SegmentInfo {
        if self.ahead.is_empty() {
            self.plan(bytes);
        }
        let next = self.ahead.pop_front().expect("it has been planned");
        self.firsts.insert(next.id, first);
        next
    }

    /// Decides on one more. It doubles the last one's size, unless a record of this many bytes needs more.
    fn plan(&mut self, bytes: usize) {
        let (id, size) = self.next;
        let needed = (HEADER_BYTES + (2 * MARK_BYTES + bytes) as u64).next_power_of_two();
        let segment = SegmentInfo { id, salt: self.random.next_u64(), size: size.max(needed) };
        self.next = (id + 1, (segment.size * 2).min(self.bytes_max));
        self.segments.insert(id, segment);
        self.ahead.push_back(segment);
        self.to_prepare.push_back(segment);
    }

    /// What the disk is to be asked for, if it is time: one at a time; on a full disk, one a second. `is_half_full`: the present one is.
    pub fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64, is_half_full: bool) -> Option<PrepareSegment> {
        if self.preparing.is_some() || self.full_until.is_some_and(|until| monotonic_ms < until) {
            return None;
        }
        if is_half_full && self.ahead.is_empty() {
            self.plan(0);
        }
        self.asked_ms = monotonic_ms;
        self.preparing = self.to_prepare.pop_front();
        let segment = self.preparing?;
        let spare = self.spare.iter().position(|spare| spare.size == segment.size);
        let of = spare.map(|at| self.spare.swap_remove(at).id);
        Some(PrepareSegment { segment, wall_ms, of, leaves: 0, with_zeros: true })
    }

    /// Takes in what became of it. A full disk is no error, since nothing is lost.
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
                self.full_until = Some(self.asked_ms + FULL_RETRY_MS);
                self.to_prepare.push_front(segment);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// True while the disk is too full for the next one.
    pub fn is_full(&self) -> bool {
        self.full_until.is_some()
    }

    /// When a full disk is tried again (monotonic milliseconds).
    pub fn next_try(&self) -> Option<u64> {
        self.full_until.filter(|_| self.preparing.is_none())
    }

    /// Forgets one that nobody needs any more. True if a new one will be made of it, if it `may_serve`; else its file is to be dropped.
    pub fn release(&mut self, id: u32, may_serve: bool) -> bool {
        let segment = self.segments.remove(&id).expect("it is there");
        self.firsts.remove(&id);
        let is_kept = may_serve && segment.size == self.bytes_max && self.spare.len() < SPARE_MAX;
        if is_kept {
            self.spare.push(segment);
        }
        is_kept
    }
}
