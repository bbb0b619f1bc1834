//! Online compaction, which reclaims the space of superseded records.
//!
//! A segment can be dropped when:
//! * the index has no references to it (counted by [`Usage`](crate::storage::index::usage::Usage)) and the record that removed the
//!   last one is durable; and
//! * for a WAL segment, every file in the durable manifest reflects it, so it is never replayed, and the WAL durably continues
//!   after it, so startup still finds the last LSN.
//!
//! To empty a segment, its live records are copied piece by piece to a *cold* segment, and a `Moved` WAL record logs the new
//! locations. Records that have survived so far tend to stay live, so separating them from new writes avoids copying them
//! repeatedly. (Rosenblum and Ousterhout, "The Design and Implementation of a Log-Structured File System", SOSP 1991, §3.5:
//! hot/cold separation and cost-benefit selection.)
//!
//! A checkpoint may still point into a dropped segment. The WAL record that replaces the location was durable before the drop, so
//! replay corrects it.
//!
//! **Corruption** is skipped, which leaves the affected keys pointing into the segment. The peer repairs them from the other
//! owners, and the segment then moves to `quarantine/`.
//!
//! **Rate limiting.** One scan runs concurrently with one copy. Under write load, pieces are small and each waits for proportional
//! WAL growth ([`rate`]). Garbage that only awaits a checkpoint does not trigger compaction under load: those segments only get
//! emptier, and compacting others instead would copy much for little gain. An idle store forces a checkpoint.
//!
//! **A full disk** disables the garbage threshold, since writes are waiting for space. Copies use reserved space (`allocate`). The
//! segment with the fewest live bytes goes first, as it needs the least space and frees some for the next. It is copied in a single
//! job, so a copy that runs out of space leaves nothing behind.

mod cleanup;
pub(in crate::storage) mod cold;
mod job;
mod picker;
mod rate;
mod survey;
#[cfg(test)]
mod tests;

pub use cold::ColdSegment;
pub use job::{Copied, CopyRecords, DropSegments, GatherRecords, Gathered, Piece};
pub(in crate::storage) use job::{copy, drop_segments, gather};

use super::context::Cx;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{COMPACTION_BYTES_MIN, COMPACTION_STEP_BYTES, MEMORY_BYTES_MIN};
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::io::disk::{DiskError, Reason};
use crate::storage::log::location::Location;
use crate::storage::log::moves::Moves;
use crate::storage::log::record::Record;
use crate::storage::log::segment::{self, SegmentInfo, is_cold};
use crate::storage::trie::LOOKUP_BATCH;
use bytes::{Bytes, BytesMut};
use cleanup::Cleanup;
use picker::Evaluation;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use rate::{Due, Rate};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use survey::Survey;

/// The state of compaction.
#[derive(Debug)]
pub(in crate::storage) struct Compaction {
    cold: BTreeMap<u32, ColdSegment>,
    /// The size of their records.
    cold_bytes: u64,
    /// The cold segment currently being filled.
    target: Option<u32>,
    victim: Option<Victim>,
    /// Live records from the victim that are waiting to be copied.
    live_records: LiveRecords,
    /// The current copy. It overlaps with scanning: both wait on the disk, so this halves the total time.
    copying: Option<Copying>,
    stage: Stage,
    /// Segments with unreadable live records.
    corrupt_segments: BTreeSet<u32>,
    /// Cold segments in which a read found corruption; compacted first.
    suspect: BTreeSet<u32>,
    /// Unreferenced segments, each with the LSN that must be durable before it is dropped.
    empty: BTreeMap<u32, Lsn>,
    /// Minimum garbage threshold, regardless of the amount of live data.
    bytes_min: u64,
    /// Bytes per scan at full speed.
    piece_bytes: usize,
    /// Bytes per scan that the memory allows.
    piece_bytes_max: usize,
    /// The rate chosen at the last evaluation.
    rate: Rate,
    /// When the next piece is due.
    next: Due,
    /// The last copy failed because the disk was full.
    is_full: bool,
    evaluation: Option<Evaluation>,
    survey: Survey,
    cleanup: Cleanup,
    copied_bytes: u64,
    rng: ChaCha8Rng,
}

/// A compaction job.
pub(in crate::storage) enum Job {
    /// Needs all partitions loaded. Call [`Compaction::begin_scan`] when issuing it.
    Gather(GatherRecords),
    Copy(CopyRecords),
    Drop(DropSegments),
}

/// A scanned piece and the hint records in it, which the store rewrites if they are live.
pub(in crate::storage) struct Scanned {
    pub piece: Piece,
    pub hints: Vec<(PartitionId, Bytes, Location)>,
}

/// The fields of the `Moved` record for a finished copy. `moves` may be empty.
pub(in crate::storage) struct Relocated {
    pub from: u32,
    pub to: u32,
    pub moves: BytesMut,
}

/// The segment being compacted.
#[derive(Clone, Copy, Debug)]
struct Victim {
    info: SegmentInfo,
    /// Offset of the next piece; `None` once the scan is complete.
    at: Option<u64>,
    /// Upper bound on the end offset of the last record.
    to: u64,
    /// Upper bound on the segment's LSNs.
    last: Lsn,
}

/// The job in flight, apart from any copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Idle,
    Scanning,
    Dropping,
}

/// A pending or in-flight copy.
#[derive(Debug)]
struct Copying {
    /// The records' old locations.
    origins: Vec<Location>,
    source: Bytes,
    /// Offset and length of each record in `source`.
    records: Vec<(u32, u32)>,
    /// `None` once submitted.
    job: Option<CopyRecords>,
}

/// Live records buffered across pieces, because a sync per piece would cost far more than copying its few live records.
#[derive(Debug, Default)]
struct LiveRecords {
    origins: Vec<Location>,
    source: BytesMut,
    /// Offset and length of each record in `source`.
    records: Vec<(u32, u32)>,
}

impl LiveRecords {
    fn push(&mut self, origin: Location, record: &[u8]) {
        self.origins.push(origin);
        self.records.push((self.source.len() as u32, record.len() as u32));
        self.source.extend_from_slice(record);
    }
}

impl Compaction {
    pub fn new(cold: Vec<ColdSegment>, seed: u64) -> Compaction {
        let unreadable = cold.iter().filter(|segment| segment.info.salt == 0).map(|segment| segment.info.id);
        Compaction {
            suspect: unreadable.collect(),
            cold_bytes: cold.iter().map(|segment| segment.end - job::FIRST_RECORD_OFFSET).sum(),
            cold: cold.into_iter().map(|segment| (segment.info.id, segment)).collect(),
            target: None,
            victim: None,
            live_records: LiveRecords::default(),
            copying: None,
            stage: Stage::Idle,
            corrupt_segments: BTreeSet::new(),
            empty: BTreeMap::new(),
            bytes_min: COMPACTION_BYTES_MIN,
            piece_bytes: COMPACTION_STEP_BYTES,
            piece_bytes_max: usize::MAX,
            rate: Rate::Full,
            next: Due::default(),
            is_full: false,
            evaluation: None,
            survey: Survey::default(),
            cleanup: Cleanup::default(),
            copied_bytes: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    pub fn set_bounds(&mut self, bytes_min: u64, piece_bytes: usize) {
        self.bytes_min = bytes_min;
        self.piece_bytes = piece_bytes;
    }

    pub fn set_memory(&mut self, bytes: usize) {
        self.piece_bytes_max = bytes.max(MEMORY_BYTES_MIN as usize) / PIECE_SHARE;
    }

    /// True if enough is buffered to justify a copy and its sync before the scan ends.
    fn has_enough(&self) -> bool {
        let has_pieces = |count: usize| self.live_records.source.len() >= count * self.piece();
        let has_records = self.live_records.records.len() >= RECORDS_PER_COPY / self.rate.divisor();
        has_pieces(PIECES_PER_COPY) && (has_records || has_pieces(PIECES_PER_COPY_MAX))
    }

    /// Bytes per scan at the current rate.
    fn piece(&self) -> usize {
        (self.piece_bytes / self.rate.divisor()).min(self.piece_bytes_max)
    }

    /// Makes the next step due immediately, because writes are waiting for space.
    pub fn expedite(&mut self) {
        self.next = Due::default();
    }

    /// True if no segment is being compacted.
    pub fn is_idle(&self) -> bool {
        self.victim.is_none() && self.copying.is_none()
    }

    /// The cold segment with this number.
    pub fn segment(&self, id: u32) -> Option<SegmentInfo> {
        self.cold.get(&id).map(|segment| segment.info)
    }

    /// The first closed cold segment at or after `id` with no known corruption.
    pub fn full_from(&self, id: u32) -> Option<ColdSegment> {
        let is_match = |id: &u32| Some(*id) != self.target && !self.corrupt_segments.contains(id) && !self.suspect.contains(id);
        self.cold.range(id..).find(|(id, _)| is_match(id)).map(|(_, segment)| *segment)
    }

    /// All cold segments, in order.
    pub fn cold_segments(&self) -> impl Iterator<Item = &ColdSegment> {
        self.cold.values()
    }

    /// Bytes of all cold segments.
    pub fn bytes(&self) -> u64 {
        self.cold_bytes + job::FIRST_RECORD_OFFSET * self.cold.len() as u64
    }

    /// Reports corruption in a cold segment. Its readable records will be moved and the rest repaired.
    pub fn suspect(&mut self, id: u32) {
        if !self.corrupt_segments.contains(&id) {
            self.suspect.insert(id);
            self.evaluation = None;
        }
    }

    /// True while a segment with reported corruption has yet to be compacted.
    pub fn has_suspects(&self) -> bool {
        !self.suspect.is_empty()
    }

    /// True if the segment has unreadable live records.
    pub fn is_corrupt(&self, id: u32) -> bool {
        self.corrupt_segments.contains(&id)
    }

    /// The next wake-up time (monotonic milliseconds), given that the store becomes idle at `quiet_from`.
    pub fn next_wake(&self, quiet_from: u64) -> Option<u64> {
        let waits_for_quiet = self.evaluation.is_some_and(|evaluation| evaluation.waits_for_quiet());
        match self.stage {
            Stage::Idle if self.next_piece().is_some() => Some(self.next.ms),
            Stage::Idle if let Some(resume_ms) = self.resume_ms() => Some(self.next.ms.max(resume_ms)),
            Stage::Idle if waits_for_quiet => Some(self.next.ms.max(quiet_from)),
            _ => None,
        }
    }

    /// The victim and the offset of its next piece. `None` if there is nothing to scan or the buffer must be copied first.
    fn next_piece(&self) -> Option<(Victim, u64)> {
        let victim = self.victim.filter(|_| self.copying.is_none() || !self.has_enough())?;
        Some((victim, victim.at?))
    }

    /// Finds space for `bytes` in a cold segment. Returns the segment, the offset, and whether the file must be created. `fresh`
    /// supplies the number and size of a new segment.
    fn allocate(&mut self, bytes: u64, fresh: impl FnOnce() -> (u32, u64)) -> (SegmentInfo, u64, bool) {
        let has_space = |segment: &ColdSegment| segment.end + bytes <= segment.info.size;
        if let Some(open) = self.target.and_then(|id| self.cold.get(&id)).filter(|segment| has_space(segment)) {
            return (open.info, open.end, false);
        }

        let (number, size) = fresh();
        let info =
            SegmentInfo { id: segment::cold(number), salt: self.rng.next_u64(), size: size.max(job::FIRST_RECORD_OFFSET + bytes) };
        self.cold.insert(info.id, ColdSegment { info, end: job::FIRST_RECORD_OFFSET });
        self.target = Some(info.id);
        (info, job::FIRST_RECORD_OFFSET, true)
    }

    /// Stops appending to the target. An empty target is forgotten, since its file may never have been created.
    fn close_target(&mut self) {
        if let Some(id) = self.target.take()
            && self.cold.get(&id).is_some_and(|segment| segment.end == job::FIRST_RECORD_OFFSET)
        {
            self.cold.remove(&id);
        }
    }

    /// Returns the next compaction job, if one is ready.
    pub fn take_job(&mut self, cx: &mut Cx<'_>, monotonic_ms: u64) -> Option<Job> {
        if let Some(job) = self.copying.as_mut().and_then(|copying| copying.job.take()) {
            return Some(Job::Copy(job));
        }
        if self.stage != Stage::Idle || !cx.log.is_running() || cx.index.partitions().is_empty() {
            return None;
        }

        if std::mem::take(&mut self.is_full) {
            self.next = Due::at(monotonic_ms + FULL_RETRY_MS);
        }
        let is_due = self.next.is_reached(monotonic_ms, cx.log.appended_bytes());
        if is_due {
            self.evaluate_segments(cx, monotonic_ms);
        }

        if let Some(job) = self.drop_empty(cx) {
            self.stage = Stage::Dropping;
            return Some(Job::Drop(job));
        }

        if is_due && self.victim.is_none() && self.resume_ms().is_none() && cx.is_full() {
            self.next = Due::at(monotonic_ms + FULL_RETRY_MS);
        }
        let (Victim { info, to, last, .. }, at) = self.next_piece().filter(|_| is_due)?;
        Some(Job::Gather(GatherRecords { segment: info, from: at, to, last, bytes: self.piece() }))
    }

    /// Marks an unreferenced segment for dropping once the WAL is durable up to the current LSN.
    fn note_empty(&mut self, cx: &mut Cx<'_>, id: u32) {
        let last = cx.log.last();
        if let Entry::Vacant(vacant) = self.empty.entry(id) {
            vacant.insert(last);
            cx.flush.want_sync(last);
        }
    }

    /// Releases durably unreferenced segments. Some WAL segments return to the segment pool instead of being removed.
    fn drop_empty(&mut self, cx: &mut Cx<'_>) -> Option<DropSegments> {
        if !cx.log.has_durable_record() {
            return None;
        }

        // A crash must not lose the record that removed the last reference, or replay would point into a dropped segment.
        let durable = unless_mutant!(FreedEarly, cx.log.progress().durable, cx.log.last());
        let ready: Vec<u32> = self.empty.iter().filter(|(_, last)| **last <= durable).map(|(id, _)| *id).collect();

        let mut job = DropSegments { segments: Vec::new(), aside: None };
        for id in ready {
            if cx.identity.names_segment(id) {
                // Startup requires the segment recorded in the identity file, so update that first.
                cx.identity.schedule_segment(cx.log.newest_ready());
                continue;
            }

            // One job either deletes or quarantines its segments. Those of the other kind wait for the next job.
            let is_corrupt = self.corrupt_segments.contains(&id);
            if is_corrupt != job.aside.is_some() && !job.segments.is_empty() {
                continue;
            }

            self.empty.remove(&id);
            self.suspect.remove(&id);
            self.corrupt_segments.remove(&id);
            cx.repair.forget(id);

            let is_kept = if is_cold(id) {
                let removed = self.cold.remove(&id);
                self.cold_bytes -= removed.map_or(0, |segment| segment.end - job::FIRST_RECORD_OFFSET);
                removed.is_none()
            } else {
                cx.log.release_segment(id, !is_corrupt && !cx.is_full())
            };
            if !is_kept {
                job.segments.push(id);
                job.aside = is_corrupt.then_some(cx.identity.current().generation);
            }
        }

        if job.aside.is_none() && self.cleanup.is_running() && self.was_quiet() {
            job.segments.extend(cx.log.take_spare_segments());
        }
        (!job.segments.is_empty()).then_some(job)
    }

    /// Completes a scan and buffers its live records for copying. `None` if it failed or is obsolete.
    pub fn on_gathered(&mut self, cx: &Cx<'_>, done: Gathered) -> Option<Scanned> {
        self.stage = Stage::Idle;
        if self.victim.is_none_or(|victim| victim.info.id != done.segment) {
            // The victim was abandoned during the scan because a copy ran out of space.
            return None;
        }

        let piece = match done.result {
            Ok(piece) => piece,
            Err(error) => {
                tracing::warn!(%error, "cannot read a whole segment for compaction; leaving its live records in place");
                self.victim = None;
                self.live_records = LiveRecords::default();
                self.corrupt_segments.insert(done.segment);
                return None;
            }
        };

        let mut keys = Vec::new();
        let mut origins = Vec::new();
        let mut hints = Vec::new();
        for (at, size) in &piece.records {
            let bytes = &piece.bytes[*at as usize..][..*size as usize];
            let location = Location::new(done.segment, piece.from + u64::from(*at), bytes.len());
            match Record::read(bytes) {
                Ok((_, Record::Entry { partition, key, .. })) if cx.index.has(PartitionId(partition)) => {
                    keys.push((PartitionId(partition), key));
                    origins.push((location, bytes));
                }
                Ok((_, Record::Hint { partition, key, .. })) => {
                    hints.push((PartitionId(partition), piece.bytes.slice_ref(key), location));
                }
                _ => {}
            }
        }

        self.next = self.next_due(cx, piece.bytes.len() as u64);

        // Most records are dead, so look up only their locations.
        for (keys, origins) in keys.chunks(LOOKUP_BATCH).zip(origins.chunks(LOOKUP_BATCH)) {
            for (live, (location, bytes)) in cx.index.locations(keys).into_iter().zip(origins) {
                if live == Some(*location) {
                    self.live_records.push(*location, bytes);
                }
            }
        }

        if let Some(victim) = &mut self.victim {
            victim.at = piece.next.filter(|next| *next < victim.to);
        }
        Some(Scanned { piece, hints })
    }

    /// Completes a copy: updates the index and cache, and returns the moves to log.
    ///
    /// # Errors
    /// Any I/O error except a full disk, which is retried.
    pub fn on_copied(&mut self, cx: &mut Cx<'_>, result: Result<Copied, DiskError>) -> Result<Option<Relocated>, DiskError> {
        let Copying { origins, source, records, .. } = self.copying.take().expect("records are being copied");
        let copied = match result {
            Ok(copied) => copied,
            Err(error) if error.reason == Reason::Full => {
                self.close_target();
                self.victim = None;
                self.evaluation = None;
                self.is_full = true;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        if !cx.log.is_running() {
            return Ok(None);
        }

        let target = self.target.expect("the record was copied to the target segment");
        let cold = self.cold.get_mut(&target).expect("the target segment exists");
        self.copied_bytes += copied.end - cold.end;
        self.cold_bytes += copied.end - cold.end;
        cold.end = copied.end;

        let mut moves = BytesMut::new();
        let keys: Vec<(PartitionId, &[u8])> = records.iter().map(|(at, size)| key_of(&source, *at, *size)).collect();
        for (number, ((from, (partition, key)), to)) in origins.iter().zip(&keys).zip(copied.locations).enumerate() {
            if number % LOOKUP_BATCH == 0 {
                // Prefetch the cache and index entries about to be updated.
                let batch = number..keys.len().min(number + LOOKUP_BATCH);
                for origin in &origins[batch.clone()] {
                    cx.cache.prefetch(*origin);
                }
                cx.index.locations(&keys[batch]);
            }

            // A key that was overwritten during the copy keeps its newer record.
            if cx.index.relocate(*partition, key, (from.segment, from.offset), to) {
                Moves::push(&mut moves, *partition, key, *from, to);
                cx.cache.rename(*from, to);
            }
        }

        mutant!(MovedUntold, moves.clear());
        Ok(Some(Relocated { from: origins.first().map_or(0, |origin| origin.segment), to: target, moves }))
    }

    /// Advances the victim: keeps scanning, starts a copy, or finishes. Returns true if live records are left behind as corrupt.
    pub fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        let Some(victim) = self.victim.filter(|_| self.copying.is_none()) else { return false };

        let bytes = self.live_records.source.len() as u64;
        let is_full = cx.is_full();
        if (self.has_enough() && !is_full) || (victim.at.is_none() && bytes > 0) {
            if is_full {
                // Use a new segment, which is removed entirely if the copy runs out of space.
                self.close_target();
            }
            let LiveRecords { origins, source, records } = std::mem::take(&mut self.live_records);
            let (target, at, is_new) = self.allocate(bytes, || (cx.log.allocate_segment_number(), cx.log.segment_bytes_max()));
            let source = source.freeze();
            let job = CopyRecords { target, at, is_new, source: source.clone(), records: records.clone() };
            self.copying = Some(Copying { origins, source, records, job: Some(job) });
            return false;
        }

        if victim.at.is_some() {
            return false;
        }

        let id = victim.info.id;
        self.victim = None;
        self.evaluation = None;
        // The bytes that remain may be those of a dropped partition.
        if cx.index.has_detached() && cx.index.bytes_of(id) > 0 {
            return false;
        }

        self.suspect.remove(&id);
        if cx.index.bytes_of(id) == 0 {
            self.note_empty(cx, id);
            return false;
        }

        self.corrupt_segments.insert(id);
        tracing::warn!(segment = id, "corrupt records; repairing them from the other owners");
        true
    }

    /// Completes a drop job.
    pub fn on_dropped(&mut self, result: Result<(), DiskError>) -> Result<(), DiskError> {
        self.stage = Stage::Idle;
        result
    }

    /// Records that a [`Job::Gather`] was issued.
    pub fn begin_scan(&mut self) {
        self.stage = Stage::Scanning;
    }

    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }
}

/// The key of a record that has been copied.
fn key_of(source: &Bytes, at: u32, size: u32) -> (PartitionId, &[u8]) {
    match Record::read(&source[at as usize..][..size as usize]) {
        Ok((_, Record::Entry { partition, key, .. })) => (PartitionId(partition), key),
        _ => unreachable!("only entries are copied"),
    }
}

/// A piece takes at most 1/n of the memory. The buffers of a scan, a copy and its log record add up to about 60 pieces.
const PIECE_SHARE: usize = 2_048;
/// Minimum size of all but a victim's last copy, since each copy costs a sync.
const PIECES_PER_COPY: usize = 2;
/// Size at which a copy starts even if it has only a few large records.
const PIECES_PER_COPY_MAX: usize = 8;
/// Record count at which a copy of at least the minimum size starts. The core takes 2–3 ms per 1,000 records.
const RECORDS_PER_COPY: usize = 2_000;
/// Retry delay after the disk was full.
const FULL_RETRY_MS: u64 = 1_000;
