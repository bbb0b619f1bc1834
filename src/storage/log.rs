//! The log as the core sees it: records go in, batches for the disk come out. No I/O happens here.
//!
//! There is no timer: while a batch is being written, whatever is appended waits, and is the next batch (group commit). A
//! batch never crosses the end of a segment: a full one ends with a seal and is synced, whatever the sync mode, before
//! anything is written to the next. So the first record of a segment is proof that all before it was durable.

use super::disk::DiskError;
use super::frame::{self, MARK_BYTES};
use super::gap::SurveySegment;
use super::job::{LogDone, LogWrite, PrepareSegment, ReadRecord, SegmentPrepared};
use super::location::Location;
use super::recent::Recent;
use super::record::Record;
use super::segment::{HEADER_BYTES, SegmentInfo};
use super::supply::Supply;
use crate::broken::{Rule, is_broken};
use crate::limits::{RECORD_BYTES_MAX, SURVEY_BYTES};
use crate::message::Position;
use crate::vclock::Start;
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};

/// The end of the log: appends to it, and knows how far it is written and durable.
#[derive(Debug)]
pub struct Log {
    start: Start,
    /// Its segments, and new ones in time.
    pub(super) supply: Supply,
    /// The segment that takes the next record.
    current: SegmentInfo,
    /// Where in it.
    offset: u64,
    /// What waits for the disk, in order: all but the last one end with a seal.
    pending: VecDeque<Chunk>,
    pending_bytes: usize,
    in_flight: Option<Flight>,
    /// Bytes that have been appended since the start.
    appended_bytes: u64,
    /// The last record that was appended, or was there at the start.
    last: Position,
    written: Position,
    durable: Position,
    /// The last record that a mark is known to cover, or that needs none.
    marked: Position,
    stop: Stop,
    failed: bool,
    /// What was written last, and memory for what comes next.
    pub(super) recent: Recent,
}

#[derive(Debug)]
/// A batch that is being collected. It begins with a mark, or is a seal alone.
struct Chunk {
    segment: SegmentInfo,
    offset: u64,
    bytes: BytesMut,
    first: Position,
    last: Position,
    /// The segment that its seal names, if it ends with one.
    sealed: Option<u32>,
}

#[derive(Debug)]
/// A batch on its way.
struct Flight {
    segment: u32,
    offset: u64,
    bytes: Bytes,
    last: Position,
    sync: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    Running,
    /// No more appends; the clean mark comes when all before it is durable.
    Asked,
    /// The clean mark is pending, on its way, or done.
    Marked,
}

impl Chunk {
    /// The segment that must be ready before this is written: a seal names the next one, which must be there by then.
    fn needs(&self) -> u32 {
        self.sealed.unwrap_or(self.segment.id)
    }
}

/// Where an appended record will lie.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// Its number in the log: what waits for it to be durable waits for this position.
    pub position: Position,
    /// Its place.
    pub location: Location,
}

/// How far the log has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Up to here it has been handed to the operating system.
    pub written: Position,
    /// Up to here it survives a power cut.
    pub durable: Position,
}

/// A record above `limits::RECORD_BYTES_MAX`; nothing was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a record of {bytes} bytes is larger than the log takes ({RECORD_BYTES_MAX} bytes); split the value into several keys")]
pub struct TooLarge {
    /// What it would have taken.
    pub bytes: usize,
}

/// Where a log goes on after recovery.
pub(super) struct Resume {
    pub start: Start,
    /// All segments, with the one to go on in and those ahead.
    pub segments: Vec<SegmentInfo>,
    /// The first record of each that has been begun.
    pub firsts: BTreeMap<u32, Position>,
    /// The number of the newest segment of any kind.
    pub newest: u32,
    /// Ready and never written to: the log goes on in the first of them. Empty if the disk is full.
    pub ready: Vec<SegmentInfo>,
    /// The last record that was recovered.
    pub last: Position,
    pub segment_bytes_min: u64,
    pub segment_bytes_max: u64,
    pub seed: u64,
}

impl Log {
    pub(super) fn resume(resume: Resume) -> Log {
        let (start, last) = (resume.start, resume.last);
        let (supply, current) = Supply::resume(resume);
        Log {
            start,
            supply,
            current,
            offset: HEADER_BYTES,
            pending: VecDeque::new(),
            pending_bytes: 0,
            in_flight: None,
            appended_bytes: 0,
            last,
            written: last,
            durable: last,
            // A mark in the new segment says that all in the old ones was durable.
            marked: Position(0),
            stop: Stop::Running,
            failed: false,
            recent: Recent::new(),
        }
    }

    /// Appends a record. It is on its way with the next batch; until then, and as long as that is under way,
    /// [`peek`](Log::peek) shows it. Requires: no mark or seal (the log writes them), and not after [`stop`](Log::stop).
    pub fn append(&mut self, record: &Record<'_>) -> Result<Appended, TooLarge> {
        assert!(!matches!(record, Record::Mark { .. } | Record::Seal { .. }), "the log writes marks and seals itself");
        self.append_by(|chunk, salt| frame::put_unplaced(chunk, record, salt))
    }

    /// The same for most records: [`Record::Entry`] with nothing gone and no retry memory. `entry`: in two pieces.
    #[inline]
    pub(super) fn append_entry(&mut self, partition: u16, key: &[u8], entry: [&[u8]; 2]) -> Result<Appended, TooLarge> {
        self.append_by(|chunk, _| frame::put_entry(chunk, (partition, 0), key, entry))
    }

    /// Appends what `put` writes, and says how long it is.
    #[inline]
    fn append_by(&mut self, put: impl FnOnce(&mut BytesMut, u64) -> usize) -> Result<Appended, TooLarge> {
        assert!(self.stop == Stop::Running, "nothing is appended after a stop");
        let chunk = self.open_chunk();
        let begin = chunk.bytes.len();
        let bytes = put(&mut chunk.bytes, chunk.segment.salt);
        if bytes <= RECORD_BYTES_MAX && (bytes + MARK_BYTES) as u64 <= self.room() {
            return Ok(self.place(begin, bytes));
        }
        self.place_elsewhere(begin, bytes)
    }

    /// A record at the end of the last chunk is too large, or has no room in this segment: it goes into the next one.
    #[cold]
    fn place_elsewhere(&mut self, begin: usize, bytes: usize) -> Result<Appended, TooLarge> {
        let chunk = self.open_chunk();
        if bytes > RECORD_BYTES_MAX {
            chunk.bytes.truncate(begin);
            return Err(TooLarge { bytes });
        }
        let moved = chunk.bytes.split_off(begin);
        while self.room() < (2 * MARK_BYTES + bytes) as u64 {
            self.seal(bytes);
        }
        let chunk = self.open_chunk();
        let begin = chunk.bytes.len();
        chunk.bytes.unsplit(moved);
        Ok(self.place(begin, bytes))
    }

    /// The next batch, if there is one and none is under way. `sync`: whether it is to be synced, and with it everything
    /// before; with nothing to write, a mark alone is synced if anything before it is not durable yet.
    pub fn take_write(&mut self, sync: bool) -> Option<LogWrite> {
        if self.in_flight.is_some() || self.failed {
            return None;
        }
        let sync = sync || self.stop != Stop::Running;
        if self.pending.is_empty() {
            if self.stop == Stop::Asked && self.durable == self.last {
                self.open_chunk();
                self.stop = Stop::Marked;
            } else if sync && self.durable < self.last {
                self.open_chunk();
            }
        }
        if self.waits_for_segment() {
            return None;
        }
        let chunk = self.pending.pop_front()?;
        Some(self.send(chunk, sync))
    }

    /// A synced mark, if the last batch was synced and nothing was appended since. To be asked for when nothing has happened
    /// for `limits::IDLE_MARK_MS`: without it a start could not tell damage of the last batch from a torn write.
    pub fn take_idle_mark(&mut self) -> Option<LogWrite> {
        if !self.needs_idle_mark() {
            return None;
        }
        self.open_chunk();
        self.take_write(true)
    }

    /// True if [`take_idle_mark`](Log::take_idle_mark) would have something to do.
    pub fn needs_idle_mark(&self) -> bool {
        let idle = self.in_flight.is_none() && self.pending.is_empty() && self.stop == Stop::Running && !self.failed;
        idle && self.durable == self.last && self.marked < self.last && self.current.id <= self.supply.ready()
    }

    /// Takes in what became of a batch. After an error the log gives out nothing any more: the peer has to stop, since it cannot
    /// know what the disk holds. Requires: `done` belongs to the batch under way.
    pub fn on_write_done(&mut self, done: LogDone) -> Result<Progress, DiskError> {
        let flight = self.in_flight.take().expect("a batch is under way");
        assert!(flight.last == done.last && flight.sync == done.sync, "the batch under way is the one that is done");
        if let Err(error) = done.result
            && !is_broken(Rule::FailureIgnored)
        {
            self.failed = true;
            self.in_flight = Some(flight);
            return Err(error);
        }
        self.written = flight.last;
        if flight.sync {
            self.durable = flight.last;
        }
        self.recent.push(flight.segment, flight.offset, flight.bytes);
        Ok(self.progress())
    }

    /// A segment that has to be prepared in the background, if there is one. One at a time; on a full disk, one a second.
    pub fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<PrepareSegment> {
        if self.failed {
            return None;
        }
        let is_half_full = self.offset > self.current.size / 2 && self.stop == Stop::Running;
        self.supply.take_prepare(monotonic_ms, wall_ms, is_half_full)
    }

    /// The segments that are full, in order, each with the last record that may lie in it. So too one that has never been begun: the one before it may name it as
    /// that in which the log goes on.
    pub(super) fn full_segments(&self) -> impl Iterator<Item = (SegmentInfo, Position)> {
        self.supply.before(self.current.id)
    }

    /// The segment that takes the next record.
    pub(super) fn current_segment(&self) -> u32 {
        self.current.id
    }

    /// True if a record of the current segment is durable: without one nothing but the segment before it says how far the log has come.
    pub(super) fn is_begun(&self) -> bool {
        self.supply.first_of(self.current.id).is_some_and(|first| first <= self.durable)
    }

    /// The newest segment that is there, durably.
    pub(super) fn newest_ready(&self) -> u32 {
        self.current.id.min(self.supply.ready())
    }

    /// Takes in that a segment is ready. A full disk is no error, since nothing is lost: see [`is_full`](Log::is_full). After any
    /// other the peer has to stop.
    pub fn on_prepared(&mut self, done: SegmentPrepared) -> Result<(), DiskError> {
        let result = self.supply.on_prepared(done);
        self.failed |= result.is_err();
        result
    }

    /// True while the next segment cannot be prepared because the disk is full. What still fits is written; the owner refuses
    /// new writes, and goes on asking [`take_prepare`](Log::take_prepare).
    pub fn is_full(&self) -> bool {
        self.supply.is_full()
    }

    /// When [`take_prepare`](Log::take_prepare) tries a full disk again, in monotonic milliseconds.
    pub fn next_try(&self) -> Option<u64> {
        self.supply.next_try().filter(|_| !self.failed)
    }

    /// Begins a clean stop: no more appends. What is pending is written and synced, then a mark that says that this start
    /// stopped cleanly; [`is_stopped`](Log::is_stopped) tells when that is durable.
    pub fn stop(&mut self) {
        if self.stop == Stop::Running {
            self.stop = Stop::Asked;
        }
    }

    /// True when the mark of a clean stop is durable.
    pub fn is_stopped(&self) -> bool {
        self.stop == Stop::Marked && self.durable == self.last
    }

    /// How far the log has come.
    pub fn progress(&self) -> Progress {
        Progress { written: self.written, durable: self.durable }
    }

    /// The last record that was appended.
    pub fn last(&self) -> Position {
        self.last
    }

    /// Bytes that wait for the disk or are on their way to it; the owner refuses work above `limits::LOG_PENDING_BYTES_MAX`.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes + self.in_flight.as_ref().map_or(0, |flight| flight.bytes.len())
    }

    /// Memory taken by what waits for the disk or is on its way to it, and by the buffer for what comes next (bytes).
    pub(super) fn buffer_bytes(&self) -> usize {
        let pending: usize = self.pending.iter().map(|chunk| chunk.bytes.capacity()).sum();
        pending + self.in_flight.as_ref().map_or(0, |flight| flight.bytes.len()) + self.recent.free_bytes()
    }

    /// True while what is to be written next waits for a segment that is not ready.
    pub fn waits_for_segment(&self) -> bool {
        self.pending.front().is_some_and(|front| front.needs() > self.supply.ready())
    }

    /// True if a record of so many bytes can be written into the segments that are ready.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.current.id <= self.supply.ready() && (self.room() >= bytes || self.supply.is_next_ready())
    }

    /// True while a batch is under way.
    pub fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Bytes of records that have been appended since the start.
    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// The bytes of a record that has not been written yet, or not long ago, for [`Record::read`]; `None`: ask the disk.
    pub fn peek(&self, location: Location) -> Option<&[u8]> {
        let rest = self.recent.at(location).or_else(|| self.unwritten(location))?;
        let size = frame::size(rest, rest.len() as u64).expect("a location is that of a record");
        Some(&rest[..size])
    }

    fn unwritten(&self, location: Location) -> Option<&[u8]> {
        let flight = self.in_flight.iter().map(|flight| (flight.segment, flight.offset, &flight.bytes[..]));
        let pending = self.pending.iter().map(|chunk| (chunk.segment.id, chunk.offset, &chunk.bytes[..]));
        flight.chain(pending).find_map(|(segment, offset, bytes)| {
            let inside = usize::try_from(location.byte().checked_sub(offset)?).ok()?;
            if segment != location.segment || inside >= bytes.len() {
                return None;
            }
            Some(&bytes[inside..])
        })
    }

    /// The job that reads a record. Requires: the location came from this log.
    pub fn read_job(&self, ticket: u64, location: Location) -> ReadRecord {
        let segment = self.supply.get(location.segment).expect("a location names a segment of this store");
        ReadRecord { ticket, location, segment }
    }

    /// The job that looks a segment through, as far as it is durable. None if there is no such segment, or the log is being stopped.
    pub fn survey_job(&self, segment: u32) -> Option<SurveySegment> {
        let later: Vec<_> = self.supply.from(segment + 1).collect();
        let is_followed = later.first().is_some_and(|later| later.id == segment + 1);
        // A segment that is only planned has no file yet.
        let segment = self.supply.get(segment).filter(|segment| segment.id <= self.supply.ready())?;
        (self.stop == Stop::Running).then_some(SurveySegment {
            segment,
            later,
            is_followed,
            until: self.durable,
            from: None,
            bytes_max: SURVEY_BYTES,
        })
    }

    /// True if it takes records.
    pub fn is_running(&self) -> bool {
        self.stop == Stop::Running
    }

    /// The chunk that takes the next record; a new one begins with a mark.
    #[inline]
    fn open_chunk(&mut self) -> &mut Chunk {
        if self.pending.back().is_none_or(|chunk| chunk.sealed.is_some()) {
            self.open_next_chunk();
        }
        self.pending.back_mut().expect("there is one now")
    }

    #[cold]
    fn open_next_chunk(&mut self) {
        if self.room() < (2 * MARK_BYTES) as u64 {
            self.seal(0);
        }
        self.begin_chunk();
        self.append_own(&Record::Mark { durable: Position(0), start: self.start, clean: false });
    }

    fn begin_chunk(&mut self) {
        let (segment, offset) = (self.current, self.offset);
        let bytes = self.recent.buffer();
        let (first, last) = (Position(self.last.0 + 1), self.last);
        self.pending.push_back(Chunk { segment, offset, bytes, first, last, sealed: None });
    }

    /// Appends a mark or a seal to the last chunk. There is always room for a seal.
    fn append_own(&mut self, record: &Record<'_>) {
        let chunk = self.pending.back_mut().expect("a chunk has been begun");
        let begin = chunk.bytes.len();
        let bytes = frame::put_unplaced(&mut chunk.bytes, record, chunk.segment.salt);
        self.place(begin, bytes);
    }

    /// Gives the record at the end of the last chunk its position, its place and its checksum.
    #[inline(always)]
    fn place(&mut self, begin: usize, bytes: usize) -> Appended {
        let chunk = self.pending.back_mut().expect("the record is in it");
        let position = Position(self.last.0 + 1);
        frame::place_last(&mut chunk.bytes, begin, chunk.segment.salt, self.offset, position);
        chunk.last = position;
        let location = Location::new(chunk.segment.id, self.offset, bytes);
        self.offset += bytes as u64;
        self.last = position;
        self.pending_bytes += bytes;
        self.appended_bytes += bytes as u64;
        assert!(self.offset <= self.current.size, "a record lies within its segment");
        Appended { position, location }
    }

    fn room(&self) -> u64 {
        self.current.size - self.offset
    }

    /// Ends the current segment, and goes on in the next, which is made for a record of this many bytes if it is not made yet.
    fn seal(&mut self, bytes: usize) {
        if self.pending.back().is_none_or(|chunk| chunk.sealed.is_some()) {
            self.begin_chunk();
        }
        // The seal is a record, too.
        let next = self.supply.go_on(Position(self.last.0 + 2), bytes);
        self.append_own(&Record::Seal { durable: self.durable, next: next.id });
        self.pending.back_mut().expect("the seal is in it").sealed = Some(next.id);
        self.current = next;
        self.offset = HEADER_BYTES;
    }

    /// Sets off a chunk: now it is known what is durable before it.
    fn send(&mut self, mut chunk: Chunk, sync: bool) -> LogWrite {
        let sync = sync || chunk.sealed.is_some();
        let clean = self.stop == Stop::Marked && self.pending.is_empty() && chunk.sealed.is_none();
        let alone = chunk.first == chunk.last;
        if !(chunk.sealed.is_some() && alone) {
            let mark = Record::Mark { durable: self.durable, start: self.start, clean };
            let mut bytes = BytesMut::with_capacity(MARK_BYTES);
            frame::put_unplaced(&mut bytes, &mark, chunk.segment.salt);
            frame::place(&mut bytes, chunk.segment.salt, chunk.offset, chunk.first);
            chunk.bytes[..MARK_BYTES].copy_from_slice(&bytes);
        }
        if alone {
            // Nobody waits for a mark or a seal, so that it needs no further mark.
            self.marked = chunk.last;
        }
        self.pending_bytes -= chunk.bytes.len();
        let Chunk { segment: SegmentInfo { id: segment, .. }, offset, last, .. } = chunk;
        let bytes = self.recent.complete(chunk.bytes);
        self.in_flight = Some(Flight { segment, offset, bytes: bytes.clone(), last, sync });
        LogWrite { segment, offset, bytes, last, sync }
    }
}
