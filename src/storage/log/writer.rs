//! The sans-I/O write-ahead log (WAL): accepts records and produces batches for the disk.
//!
//! Group commit needs no timer: records appended while one batch is being written form the next. A batch never crosses a segment
//! boundary. In every sync mode, a full segment is sealed and synced before the next is written, so a segment's first record proves
//! that all earlier records were durable.

use super::corrupt_range::ScanSegment;
use super::frame::{self, MARK_BYTES};
use super::job::{LogDone, LogWrite, PrepareSegment, ReadRecord, SegmentPrepared};
use super::location::Location;
use super::pool::SegmentPool;
use super::record::Record;
use super::segment::{HEADER_BYTES, SegmentInfo};
use super::tail::TailCache;
use crate::broken::unless_mutant;
use crate::limits::{RECORD_BYTES_MAX, SCRUB_STEP_BYTES, SEGMENT_BYTES_MAX};
use crate::message::Lsn;
use crate::storage::io::disk::DiskError;
use crate::vclock::Generation;
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};

/// A scan needs the next segment that has records. A restart leaves a few without any.
const LATER_SEGMENTS_MAX: usize = 256;

/// The WAL writer. Appends records and tracks the written and durable LSNs.
#[derive(Debug)]
pub struct Log {
    generation: Generation,
    /// The segment pool.
    pool: SegmentPool,
    /// The active segment.
    current: SegmentInfo,
    /// Byte offset of the next record in the active segment.
    offset: u64,
    /// Unwritten batches, in order. All but the last end with a seal.
    pending: VecDeque<Chunk>,
    pending_bytes: usize,
    in_flight: Option<InFlight>,
    /// Bytes appended since startup.
    appended_bytes: u64,
    /// LSN of the last appended or recovered record.
    last: Lsn,
    written: Lsn,
    durable: Lsn,
    /// The last LSN that a mark proves durable, or that needs no mark.
    marked: Lsn,
    stop: Stop,
    failed: bool,
    /// The log tail cache, which also provides batch buffers.
    tail: TailCache,
}

/// A batch under construction. It starts with a mark, or consists of a single seal.
#[derive(Debug)]
struct Chunk {
    segment: SegmentInfo,
    offset: u64,
    bytes: BytesMut,
    first: Lsn,
    last: Lsn,
    /// The next segment's ID, if the batch ends with a seal.
    sealed: Option<u32>,
}

/// A batch being written.
#[derive(Debug)]
struct InFlight {
    segment: u32,
    offset: u64,
    bytes: Bytes,
    last: Lsn,
    sync: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    Running,
    /// Appends have stopped. The clean mark follows once all earlier records are durable.
    Requested,
    /// The clean mark is pending, in flight or written.
    Marked,
}

impl Chunk {
    /// The segment that must be ready before this batch is written. A seal refers to the next segment, which must already exist.
    fn required_segment(&self) -> u32 {
        self.sealed.unwrap_or(self.segment.id)
    }
}

/// The LSN and location assigned to an appended record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// The record is durable once the durable LSN reaches this value.
    pub position: Lsn,
    /// The record's location on disk.
    pub location: Location,
}

/// The log's written and durable LSNs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The last LSN handed to the operating system.
    pub written: Lsn,
    /// The last LSN guaranteed to survive a power failure.
    pub durable: Lsn,
}

/// A record above `limits::RECORD_BYTES_MAX`; nothing was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a record of {bytes} bytes exceeds the log's limit ({RECORD_BYTES_MAX} bytes); split the value into several keys")]
pub struct TooLarge {
    /// The record's encoded size.
    pub bytes: usize,
}

/// The state from which the log resumes after recovery.
pub(in crate::storage) struct Resume {
    pub generation: Generation,
    /// All segments, including those in `ready`.
    pub segments: Vec<SegmentInfo>,
    /// The first LSN of each segment that has records.
    pub firsts: BTreeMap<u32, Lsn>,
    /// The highest segment number, log or cold.
    pub newest: u32,
    /// Prepared, unused segments; the log resumes in the first. Empty if the disk is full.
    pub ready: Vec<SegmentInfo>,
    /// The last recovered LSN.
    pub last: Lsn,
    pub segment_bytes_min: u64,
    pub segment_bytes_max: u64,
    pub seed: u64,
}

impl Log {
    pub(in crate::storage) fn resume(resume: Resume) -> Log {
        let generation = resume.generation;
        let last = resume.last;
        let (pool, current) = SegmentPool::resume(resume);
        Log {
            generation,
            pool,
            current,
            offset: HEADER_BYTES,
            pending: VecDeque::new(),
            pending_bytes: 0,
            in_flight: None,
            appended_bytes: 0,
            last,
            written: last,
            durable: last,
            // Forces a mark in the new segment, which proves that the old segments were durable.
            marked: Lsn(0),
            stop: Stop::Running,
            failed: false,
            tail: TailCache::new(),
        }
    }

    /// Adds a record to the next batch. [`peek`](Log::peek) can read it while it is pending or in flight. Panics for a mark or
    /// seal, which the log writes itself, and after [`stop`](Log::stop).
    pub fn append(&mut self, record: &Record<'_>) -> Result<Appended, TooLarge> {
        assert!(!matches!(record, Record::Mark { .. } | Record::Seal { .. }), "the log writes marks and seals itself");
        self.append_by(|chunk, salt| frame::encode_unstamped(chunk, record, salt))
    }

    /// Fast path of `append` for a [`Record::Entry`] without `gone` or `retry`. The two slices of `entry` are concatenated.
    #[inline]
    pub(in crate::storage) fn append_entry(&mut self, partition: u16, key: &[u8], entry: [&[u8]; 2]) -> Result<Appended, TooLarge> {
        self.append_by(|chunk, _| frame::put_entry(chunk, partition, 0, key, entry))
    }

    /// Appends the record encoded by `put`, which returns its size.
    #[inline]
    fn append_by(&mut self, put: impl FnOnce(&mut BytesMut, u64) -> usize) -> Result<Appended, TooLarge> {
        assert!(self.stop == Stop::Running, "nothing is appended after a stop");

        let chunk = self.open_chunk();
        let begin = chunk.bytes.len();
        let bytes = put(&mut chunk.bytes, chunk.segment.salt);

        // Always leave room for the segment's seal.
        if bytes <= RECORD_BYTES_MAX && (bytes + MARK_BYTES) as u64 <= self.remaining() {
            return Ok(self.stamp(begin, bytes));
        }
        self.roll_over(begin, bytes)
    }

    /// Handles a just-encoded record that does not fit: rejects it if it is too large, and otherwise moves it to the next segment.
    #[cold]
    fn roll_over(&mut self, begin: usize, bytes: usize) -> Result<Appended, TooLarge> {
        let chunk = self.open_chunk();
        if bytes > RECORD_BYTES_MAX {
            chunk.bytes.truncate(begin);
            return Err(TooLarge { bytes });
        }

        let moved = chunk.bytes.split_off(begin);
        while self.remaining() < (2 * MARK_BYTES + bytes) as u64 {
            self.seal(bytes.max(self.backlog_bytes()));
        }

        let chunk = self.open_chunk();
        let begin = chunk.bytes.len();
        chunk.bytes.unsplit(moved);
        Ok(self.stamp(begin, bytes))
    }

    /// The next batch, unless one is in flight. `sync` makes it and all earlier batches durable; if nothing is pending but earlier
    /// records are unsynced, the batch is a single mark.
    pub fn take_write(&mut self, sync: bool) -> Option<LogWrite> {
        if self.in_flight.is_some() || self.failed {
            return None;
        }

        let sync = sync || self.stop != Stop::Running;
        if self.pending.is_empty() {
            if self.stop == Stop::Requested && self.durable == self.last {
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

    /// A synced mark, if the last batch was synced and nothing has been appended since. Call after `limits::IDLE_MARK_MS` of
    /// inactivity: without the mark, recovery cannot distinguish corruption of the last batch from a torn write.
    pub fn take_idle_mark(&mut self) -> Option<LogWrite> {
        if !self.needs_idle_mark() {
            return None;
        }
        self.open_chunk();
        self.take_write(true)
    }

    /// True if [`take_idle_mark`](Log::take_idle_mark) has a mark to write.
    pub fn needs_idle_mark(&self) -> bool {
        let idle = self.in_flight.is_none() && self.pending.is_empty() && self.stop == Stop::Running && !self.failed;
        idle && self.durable == self.last && self.marked < self.last && self.current.id <= self.pool.ready()
    }

    /// Handles the completion of the in-flight batch, which `done` must match. After an error the log issues no more jobs and the
    /// peer must stop, since the state of the disk is unknown.
    pub fn on_write_done(&mut self, done: LogDone) -> Result<Progress, DiskError> {
        let flight = self.in_flight.take().expect("a batch is in flight");
        assert!(flight.last == done.last && flight.sync == done.sync, "the completed batch must be the one in flight");

        if let Err(error) = unless_mutant!(FailureIgnored, done.result, Ok(())) {
            self.failed = true;
            self.in_flight = Some(flight);
            return Err(error);
        }

        self.written = flight.last;
        if flight.sync {
            self.durable = flight.last;
        }
        self.tail.push(flight.segment, flight.offset, flight.bytes);
        Ok(self.progress())
    }

    /// The next segment to prepare in the background. One at a time, and once a second on a full disk.
    pub fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<PrepareSegment> {
        if self.failed {
            return None;
        }
        let is_half_full = self.offset > self.current.size / 2 && self.stop == Stop::Running;
        self.pool.take_prepare(monotonic_ms, wall_ms, is_half_full.then(|| self.backlog_bytes()))
    }

    /// The unwritten bytes that the next segment must fit. A sync covers at most one segment, so small ones would limit a slow disk.
    fn backlog_bytes(&self) -> usize {
        if self.is_full() { 0 } else { self.pending_bytes.min(SEGMENT_BYTES_MAX as usize / 2) }
    }

    /// The segments from `first` up to the active one, in order, each with the last LSN it may contain. Includes never-used
    /// segments, since the preceding seal may refer to them.
    pub(in crate::storage) fn full_segments(&self, first: u32) -> impl DoubleEndedIterator<Item = (SegmentInfo, Lsn)> {
        self.pool.within(first.min(self.current.id)..self.current.id)
    }

    /// The space for records in all segments before the active one.
    pub(in crate::storage) fn full_capacity(&self) -> u64 {
        self.pool.capacity_before(self.current.id)
    }

    /// The existing or planned segment with this ID.
    #[inline]
    pub(in crate::storage) fn segment(&self, id: u32) -> Option<SegmentInfo> {
        self.pool.get(id)
    }

    /// The segments from `id` onwards, in order.
    #[inline]
    pub(in crate::storage) fn segments_from(&self, id: u32) -> impl Iterator<Item = SegmentInfo> {
        self.pool.starting_at(id)
    }

    /// A segment's first LSN, if it has been active.
    #[inline]
    pub(in crate::storage) fn first_lsn(&self, id: u32) -> Option<Lsn> {
        self.pool.first_of(id)
    }

    /// Total size of all segments, including spares.
    #[inline]
    pub(in crate::storage) fn disk_bytes(&self) -> u64 {
        self.pool.bytes()
    }

    /// The limit up to which segment sizes double.
    #[inline]
    pub(in crate::storage) fn segment_bytes_max(&self) -> u64 {
        self.pool.bytes_max()
    }

    /// Records that recovery found every record after `position`. Call before any segment is released.
    pub(in crate::storage) fn note_replayed_after(&mut self, position: Lsn) {
        self.pool.note_replayed_after(position)
    }

    /// Allocates a number for a cold segment.
    #[inline]
    pub(in crate::storage) fn allocate_segment_number(&mut self) -> u32 {
        self.pool.take_number()
    }

    /// Removes an obsolete segment. Returns true if it is kept for recycling; otherwise the caller must delete its file.
    #[inline]
    pub(in crate::storage) fn release_segment(&mut self, id: u32, may_recycle: bool) -> bool {
        self.pool.release(id, may_recycle)
    }

    /// Gives up the segments kept for recycling. The caller must delete their files.
    pub(in crate::storage) fn take_spare_segments(&mut self) -> impl Iterator<Item = u32> {
        self.pool.take_spares()
    }

    /// Continues in a minimum-size segment, so that the active and preallocated ones can be reclaimed. Returns its first LSN.
    pub(in crate::storage) fn rotate(&mut self) -> Lsn {
        let smallest = self.pool.plan_smallest();
        while self.current.id < smallest {
            self.seal(0);
        }
        self.open_chunk().first
    }

    /// The tail cache's bytes from `location` to the end of its batch.
    #[inline]
    pub(in crate::storage) fn tail_at(&self, location: Location) -> Option<&[u8]> {
        self.tail.at(location)
    }

    /// Memory used by the tail cache.
    #[inline]
    pub(in crate::storage) fn tail_bytes(&self) -> usize {
        self.tail.bytes()
    }

    /// Sets the tail cache's size limit and evicts any excess.
    #[inline]
    pub(in crate::storage) fn set_tail_bytes_max(&mut self, bytes_max: usize) {
        self.tail.set_bytes_max(bytes_max)
    }

    /// The ID of the active segment.
    pub(in crate::storage) fn current_segment(&self) -> u32 {
        self.current.id
    }

    /// True if the active segment has a durable record. Until then, only the previous segment shows where the log ends.
    pub(in crate::storage) fn has_durable_record(&self) -> bool {
        self.pool.first_of(self.current.id).is_some_and(|first| first <= self.durable)
    }

    /// The newest segment, up to the active one, whose file is durable.
    pub(in crate::storage) fn newest_ready(&self) -> u32 {
        self.current.id.min(self.pool.ready())
    }

    /// Handles the result of preparing a segment. A full disk loses nothing and is not an error; see [`is_full`](Log::is_full).
    /// After any other failure the peer must stop.
    pub fn on_prepared(&mut self, done: SegmentPrepared) -> Result<(), DiskError> {
        let result = self.pool.on_prepared(done);
        self.failed |= result.is_err();
        result
    }

    /// True while a full disk prevents preparing the next segment. Records that still fit are written; the caller rejects new
    /// writes and keeps polling [`take_prepare`](Log::take_prepare).
    pub fn is_full(&self) -> bool {
        self.pool.is_full()
    }

    /// When [`take_prepare`](Log::take_prepare) retries on a full disk, in monotonic milliseconds.
    pub fn next_try(&self) -> Option<u64> {
        self.pool.next_try().filter(|_| !self.failed)
    }

    /// Begins a clean shutdown and forbids further appends. Pending records are written and synced, followed by a clean mark;
    /// [`is_stopped`](Log::is_stopped) reports when that is durable.
    pub fn stop(&mut self) {
        if self.stop == Stop::Running {
            self.stop = Stop::Requested;
        }
    }

    /// True once the clean-shutdown mark is durable.
    pub fn is_stopped(&self) -> bool {
        self.stop == Stop::Marked && self.durable == self.last
    }

    /// The written and durable LSNs.
    pub fn progress(&self) -> Progress {
        Progress { written: self.written, durable: self.durable }
    }

    /// The LSN of the last appended record.
    pub fn last(&self) -> Lsn {
        self.last
    }

    /// Bytes pending or in flight. The caller rejects work above `limits::LOG_PENDING_BYTES_MAX`.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes + self.in_flight.as_ref().map_or(0, |flight| flight.bytes.len())
    }

    /// Memory used by pending and in-flight batches and spare buffers.
    pub(in crate::storage) fn buffer_bytes(&self) -> usize {
        let pending: usize = self.pending.iter().map(|chunk| chunk.bytes.capacity()).sum();
        pending + self.in_flight.as_ref().map_or(0, |flight| flight.bytes.len()) + self.tail.free_bytes()
    }

    /// True while the next batch is blocked on a segment that is not ready.
    pub fn waits_for_segment(&self) -> bool {
        self.pending.front().is_some_and(|front| front.required_segment() > self.pool.ready())
    }

    /// True if the ready segments have space for a record of this size.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.current.id <= self.pool.ready() && (self.remaining() >= bytes || self.pool.is_next_ready())
    }

    /// True while a batch is in flight.
    pub fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Record bytes appended since startup.
    pub(in crate::storage) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// The bytes of an unwritten or recently written record, for [`Record::read`]. `None` if it must be read from disk.
    pub fn peek(&self, location: Location) -> Option<&[u8]> {
        let rest = self.tail.at(location).or_else(|| self.unwritten(location))?;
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

    /// The job that reads a record. `location` must belong to this log.
    pub fn read_job(&self, ticket: u64, location: Location) -> ReadRecord {
        let segment = self.pool.get(location.segment).expect("a location names a segment of this store");
        ReadRecord { ticket, location, segment }
    }

    /// The job that scans the durable part of a segment for corruption. `None` if the segment does not exist or the log is
    /// stopping.
    pub fn scan_job(&self, segment: u32) -> Option<ScanSegment> {
        let later: Vec<_> = self.pool.starting_at(segment + 1).take(LATER_SEGMENTS_MAX).collect();
        let is_followed = self.pool.is_followed(segment);
        // A segment that is only planned has no file yet.
        let segment = self.pool.get(segment).filter(|segment| segment.id <= self.pool.ready())?;
        (self.stop == Stop::Running).then_some(ScanSegment {
            segment,
            later,
            is_followed,
            until: self.durable,
            from: None,
            bytes_max: SCRUB_STEP_BYTES,
        })
    }

    /// True if the log accepts appends.
    pub fn is_running(&self) -> bool {
        self.stop == Stop::Running
    }

    /// The chunk for the next record. A new chunk starts with a mark.
    #[inline]
    fn open_chunk(&mut self) -> &mut Chunk {
        if self.pending.back().is_none_or(|chunk| chunk.sealed.is_some()) {
            self.open_next_chunk();
        }
        self.pending.back_mut().expect("a current segment exists")
    }

    #[cold]
    fn open_next_chunk(&mut self) {
        if self.remaining() < (2 * MARK_BYTES) as u64 {
            self.seal(0);
        }
        self.begin_chunk();
        // A placeholder: `send` rewrites the mark once the durable LSN is known.
        self.append_control(&Record::Mark { durable: Lsn(0), generation: self.generation, clean: false });
    }

    fn begin_chunk(&mut self) {
        self.pending.push_back(Chunk {
            segment: self.current,
            offset: self.offset,
            bytes: self.tail.buffer(),
            first: Lsn(self.last.0 + 1),
            last: self.last,
            sealed: None,
        });
    }

    /// Appends a mark or a seal to the last chunk. There is always room for a seal.
    fn append_control(&mut self, record: &Record<'_>) {
        let chunk = self.pending.back_mut().expect("a chunk has been begun");
        let begin = chunk.bytes.len();
        let bytes = frame::encode_unstamped(&mut chunk.bytes, record, chunk.segment.salt);
        self.stamp(begin, bytes);
    }

    /// Assigns an LSN, location and checksum to the last record of the last chunk.
    #[inline(always)]
    fn stamp(&mut self, begin: usize, bytes: usize) -> Appended {
        let chunk = self.pending.back_mut().expect("the chunk contains the record");
        let position = Lsn(self.last.0 + 1);
        frame::stamp_last(&mut chunk.bytes, begin, chunk.segment.salt, self.offset, position);
        chunk.last = position;

        let location = Location::new(chunk.segment.id, self.offset, bytes);
        self.offset += bytes as u64;
        self.last = position;
        self.pending_bytes += bytes;
        self.appended_bytes += bytes as u64;
        assert!(self.offset <= self.current.size, "a record lies within its segment");
        Appended { position, location }
    }

    fn remaining(&self) -> u64 {
        self.current.size - self.offset
    }

    /// Seals the active segment and switches to the next. If that is not planned yet, it is sized to fit a record of `bytes`.
    fn seal(&mut self, bytes: usize) {
        if self.pending.back().is_none_or(|chunk| chunk.sealed.is_some()) {
            self.begin_chunk();
        }

        // The seal consumes an LSN too.
        let next = self.pool.activate_next(Lsn(self.last.0 + 2), bytes);
        self.append_control(&Record::Seal { durable: self.durable, next: next.id });
        self.pending.back_mut().expect("the chunk contains the seal").sealed = Some(next.id);

        self.current = next;
        self.offset = HEADER_BYTES;
    }

    /// Puts a chunk in flight, filling in its leading mark now that the durable LSN is known.
    fn send(&mut self, mut chunk: Chunk, sync: bool) -> LogWrite {
        // A seal is synced in every mode: recovery takes a segment's first record as proof that all earlier ones were durable.
        let sync = sync || chunk.sealed.is_some();
        let clean = self.stop == Stop::Marked && self.pending.is_empty() && chunk.sealed.is_none();
        let alone = chunk.first == chunk.last;

        if !(chunk.sealed.is_some() && alone) {
            let mark = Record::Mark { durable: self.durable, generation: self.generation, clean };
            let mut bytes = BytesMut::with_capacity(MARK_BYTES);
            frame::encode_unstamped(&mut bytes, &mark, chunk.segment.salt);
            frame::stamp(&mut bytes, chunk.segment.salt, chunk.offset, chunk.first);
            chunk.bytes[..MARK_BYTES].copy_from_slice(&bytes);
        }

        if alone {
            // No ack depends on a lone mark or seal, so it needs no further mark.
            self.marked = chunk.last;
        }

        self.pending_bytes -= chunk.bytes.len();
        let Chunk { segment: SegmentInfo { id: segment, .. }, offset, last, .. } = chunk;
        let bytes = self.tail.complete(chunk.bytes);
        self.in_flight = Some(InFlight { segment, offset, bytes: bytes.clone(), last, sync });
        LogWrite { segment, offset, bytes, last, sync }
    }
}
