//! Scrubbing: continuously verifies all data on disk, a slice at a time, to find corruption before a read needs the data and while
//! other owners still have it.
//!
//! A round covers the log segments, cold segments, checkpoint files and identity. Corruption in a segment is repaired as if a read
//! had found it (`repair`); a corrupt checkpoint file or identity slot is rewritten from memory.
//!
//! After a restart, a large store continues where a scrub that had followed the wall clock would be, so nothing is stored.
//!
//! Concurrent writes cause no false positives: only the durable part of the log is scanned, and other files are renamed into place.
//! Nor do deletions: a segment is removed from the log before it is freed or recycled, and results for segments no longer in the
//! log are discarded.

use super::compaction::{ColdSegment, Compaction, gather};
use super::context::Cx;
use super::repair::Repair;
use crate::limits::{SCRUB_PAUSE_MS_MAX, SCRUB_ROUND_MS, SCRUB_STEP_BYTES};
use crate::message::Lsn;
use crate::storage::checkpoint::{BadFile, BlockCursor, read_blocks};
use crate::storage::io::disk::{Disk, Mode};
use crate::storage::log::corrupt_range::{ScanSegment, SegmentScanCursor, SegmentScanned};
use crate::storage::log::job::OpenFiles;
use crate::storage::log::segment::{HEADER_BYTES, segment_path};
use crate::storage::log::writer::Log;
use crate::storage::meta::identity::slots;
use std::ops::Bound;

/// A round that takes no longer than this starts over after a restart.
const SHORT_ROUND_MS: u64 = 3_600_000;

/// A job that scrubs a slice of a file outside the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScrubFile {
    /// A checkpoint file, starting at a block.
    Checkpoint(String, BlockCursor),
    /// A cold segment, starting at a byte offset.
    Cold(ColdSegment, u64),
    /// Both slots of the identity.
    Identity,
}

/// The result of scrubbing a slice of a file outside the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileScrubbed {
    /// Approximate bytes scanned.
    pub bytes: u64,
    /// The block to resume at, if any, or a description of the corruption.
    pub result: Result<Option<BlockCursor>, String>,
}

/// Scrub metrics since the store was opened.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ScrubMetrics {
    /// Completed rounds.
    pub rounds: u64,
    /// Total bytes scanned.
    pub bytes: u64,
    /// Corruptions found.
    pub damaged: u64,
}

/// A scrub job.
pub(in crate::storage) enum Slice {
    Log(ScanSegment),
    File(ScrubFile),
}

/// The scrub cursor.
#[derive(Clone, PartialEq, Debug)]
enum Cursor {
    /// The first log segment with at least this ID.
    Segment(u32, Option<SegmentScanCursor>),
    /// The first cold segment with at least this ID. The offset applies only if the ID matches.
    Cold(u32, u64),
    /// This checkpoint file from the given block or, without a block, the next file by name.
    File(String, Option<BlockCursor>),
    Identity,
}

/// The state of scrubbing.
#[derive(Debug)]
pub(in crate::storage) struct Scrub {
    next: Cursor,
    has_started: bool,
    is_in_flight: bool,
    /// When the next slice is due, in monotonic milliseconds; `None` if not yet scheduled.
    due_ms: Option<u64>,
    pause_ms_max: u64,
    /// The identity is being rewritten until it reaches this sequence number.
    due_sequence: u64,
    /// It does not pause until it has completed this many rounds.
    urgent_rounds: u64,
    metrics: ScrubMetrics,
}

impl Default for Scrub {
    fn default() -> Scrub {
        Scrub {
            next: Cursor::Segment(0, None),
            has_started: false,
            is_in_flight: false,
            due_ms: None,
            pause_ms_max: SCRUB_PAUSE_MS_MAX,
            due_sequence: 0,
            urgent_rounds: 0,
            metrics: ScrubMetrics::default(),
        }
    }
}

impl Scrub {
    pub(in crate::storage) fn set_pause_ms_max(&mut self, pause_ms: u64) {
        self.pause_ms_max = pause_ms;
        self.due_ms = None;
    }

    /// Covers all data from now on, as fast as it can.
    pub fn expedite(&mut self) {
        let is_in_round = self.is_in_flight || self.next != Cursor::Segment(0, None);
        self.urgent_rounds = self.metrics.rounds + 1 + u64::from(is_in_round);
        self.has_started = true;
        self.due_ms = None;
    }

    /// True from [`Scrub::expedite`] until all data is covered.
    pub fn is_urgent(&self) -> bool {
        self.metrics.rounds < self.urgent_rounds
    }

    /// When the next slice is due, in monotonic milliseconds.
    pub fn next_wake(&self, log: &Log, repair: &Repair) -> Option<u64> {
        self.due_ms.filter(|_| !self.is_in_flight && !repair.is_scanning() && log.is_running())
    }

    /// The next scrub job, if one is due.
    pub fn take_job(&mut self, cx: &Cx<'_>, compaction: &Compaction, monotonic_ms: u64, wall_ms: u64) -> Option<Slice> {
        if cx.repair.is_scanning() || self.is_in_flight || !cx.log.is_running() || cx.identity.current().cluster.is_none() {
            return None;
        }
        if self.due_ms.is_some_and(|due_ms| monotonic_ms < due_ms) {
            return None;
        }

        let bytes = (cx.log.disk_bytes() + compaction.bytes() + cx.checkpoints.bytes()).max(1);
        let pause_ms_max = if self.is_urgent() { 1 } else { self.pause_ms_max };
        let pause_ms = (SCRUB_ROUND_MS.saturating_mul(SCRUB_STEP_BYTES) / bytes).clamp(1, pause_ms_max);
        let due_ms = *self.due_ms.get_or_insert(monotonic_ms + pause_ms);
        if monotonic_ms < due_ms {
            return None;
        }

        if !std::mem::replace(&mut self.has_started, true) {
            self.next = cursor_at(cx, compaction, scheduled_offset(bytes, pause_ms, wall_ms));
        }

        self.due_ms = Some(monotonic_ms + pause_ms);
        let job = self.next_slice(cx, compaction)?;
        self.is_in_flight = true;
        Some(job)
    }

    /// The job for the slice at the cursor; `None` while waiting for an identity rewrite.
    fn next_slice(&mut self, cx: &Cx<'_>, compaction: &Compaction) -> Option<Slice> {
        if let Cursor::Segment(id, from) = self.next {
            let segment = cx.log.segments_from(id).next().map(|segment| segment.id);
            if let Some(mut job) = segment.and_then(|segment| cx.log.scan_job(segment)) {
                // The saved offset is valid only for the same segment.
                job.from = from.filter(|_| job.segment.id == id);
                self.next = Cursor::Segment(job.segment.id, job.from);
                return Some(Slice::Log(job));
            }
            self.next = Cursor::Cold(0, 0);
        }

        if let Cursor::Cold(id, from) = self.next {
            if let Some(segment) = compaction.full_from(id) {
                let from = if segment.info.id == id { from } else { HEADER_BYTES };
                self.next = Cursor::Cold(segment.info.id, from);
                return Some(Slice::File(ScrubFile::Cold(segment, from)));
            }
            self.next = Cursor::File(String::new(), None);
        }

        if let Cursor::File(name, from) = &self.next {
            let files = cx.checkpoints.files();
            let job = match from {
                Some(from) if files.contains_key(name) => Some((name.clone(), *from)),
                _ => {
                    let mut later = files.range::<String, _>((Bound::Excluded(name), Bound::Unbounded));
                    later.next().map(|(name, _)| (name.clone(), BlockCursor::FIRST))
                }
            };
            if let Some((name, from)) = job {
                self.next = Cursor::File(name.clone(), Some(from));
                return Some(Slice::File(ScrubFile::Checkpoint(name, from)));
            }
            self.next = Cursor::Identity;
        }

        (cx.identity.current().sequence >= self.due_sequence).then_some(Slice::File(ScrubFile::Identity))
    }

    /// Handles a scrubbed slice of a log segment.
    pub fn on_segment_scrubbed(&mut self, cx: &mut Cx<'_>, done: SegmentScanned) {
        self.is_in_flight = false;
        let Cursor::Segment(id, from) = self.next else { return };
        let Some(job) = cx.log.scan_job(done.segment) else { return };

        let file = segment_path(done.segment);
        let findings = match done.result {
            Ok(findings) => findings,
            Err(error) => {
                tracing::warn!(%error, "cannot scrub {file}; its corrupt records will be repaired on access");
                self.metrics.damaged += 1;
                self.next = Cursor::Segment(id + 1, None);
                return;
            }
        };

        let end = findings.next.map_or(job.segment.size, |next| next.byte());
        self.metrics.bytes += end.saturating_sub(from.map_or(0, |from| from.byte()));
        self.next = match findings.next {
            Some(next) => Cursor::Segment(id, Some(next)),
            None => Cursor::Segment(id + 1, None),
        };

        if findings.is_header_worn {
            tracing::warn!("one of the two copies of the header of {file} is corrupt: using the other copy");
        }
        if findings.is_open {
            tracing::warn!("{file} is corrupt to an unknown extent: checkpointing all data that startup would need from it");
            cx.checkpoints.expedite();
        }

        let new = findings.gaps.iter().filter(|range| !cx.repair.contains_range(range)).count() as u64;
        self.metrics.damaged += new + u64::from(findings.is_open) + u64::from(findings.is_header_worn);
        if new > 0 {
            tracing::warn!("{file} is corrupt: repairing the affected records from the other owners");
            cx.repair.schedule_scan(done.segment, cx.log.progress().durable);
        }
    }

    /// Handles a scrubbed slice of a file outside the log.
    pub fn on_file_scrubbed(&mut self, cx: &mut Cx<'_>, compaction: &mut Compaction, done: FileScrubbed) {
        self.is_in_flight = false;
        match self.next.clone() {
            Cursor::Segment(..) => {}
            Cursor::Cold(id, from) => {
                self.metrics.bytes += done.bytes;
                let end = compaction.full_from(id).filter(|segment| segment.info.id == id).map_or(0, |segment| segment.end);
                self.next = match done.result {
                    Ok(_) if from + done.bytes < end => Cursor::Cold(id, from + done.bytes),
                    Ok(_) => Cursor::Cold(id + 1, 0),
                    Err(_) => {
                        // Either corruption or a torn tail from a crash. Compacting the segment's readable live records reveals
                        // which.
                        compaction.suspect(id);
                        Cursor::Cold(id + 1, 0)
                    }
                };
            }
            Cursor::File(name, _) => {
                // While a manifest is being written, it is unknown which checkpoint files still exist.
                let Some(part) = cx.checkpoints.files().get(&name).copied().filter(|_| !cx.checkpoints.is_writing_manifest())
                else {
                    self.next = Cursor::File(name, Some(BlockCursor::FIRST));
                    return;
                };

                if let Err(bad) = &done.result {
                    tracing::warn!("{name} is corrupt ({bad}): rebuilding it");
                    self.metrics.damaged += 1;
                    cx.checkpoints.rewrite(part, Lsn(cx.log.last().0 + 1));
                }

                self.metrics.bytes += done.bytes;
                self.next = Cursor::File(name, done.result.ok().flatten());
            }
            Cursor::Identity => match done.result {
                Ok(_) => self.end_round(),
                Err(bad) => {
                    tracing::warn!("{bad}: rewriting it");
                    self.metrics.damaged += 1;
                    self.due_sequence = cx.identity.current().sequence + 1;
                    cx.identity.schedule_rewrite();
                }
            },
        }
    }

    fn end_round(&mut self) {
        self.next = Cursor::Segment(0, None);
        self.metrics.rounds += 1;
        let ScrubMetrics { rounds, bytes, damaged } = self.metrics;
        tracing::info!(rounds, bytes, damaged, "scrub complete");
    }

    pub fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    pub fn metrics(&self) -> ScrubMetrics {
        self.metrics
    }
}

/// How many of a store's `bytes` a round has covered at this time, with `pause_ms` between its slices.
fn scheduled_offset(bytes: u64, pause_ms: u64, wall_ms: u64) -> u64 {
    let round_ms = bytes.div_ceil(SCRUB_STEP_BYTES) * pause_ms;
    if round_ms <= SHORT_ROUND_MS {
        return 0;
    }

    // The period must not change with every write. Rounding it up makes a restart repeat some data instead of skipping it.
    let period_ms = SCRUB_ROUND_MS >> (SCRUB_ROUND_MS / round_ms).max(1).ilog2();
    (u128::from(bytes) * u128::from(wall_ms % period_ms) / u128::from(period_ms)) as u64
}

/// The start of the file that holds this offset of a round.
fn cursor_at(cx: &Cx<'_>, compaction: &Compaction, mut offset: u64) -> Cursor {
    let log = cx.log.segments_from(0).map(|segment| (Cursor::Segment(segment.id, None), segment.size));
    let cold = compaction.cold_segments().map(|segment| (Cursor::Cold(segment.info.id, HEADER_BYTES), segment.end));
    let files = cx.checkpoints.files().into_iter();
    let files = files.map(|(name, part)| (Cursor::File(name, Some(BlockCursor::FIRST)), cx.checkpoints.entry(part).bytes));

    for (cursor, bytes) in log.chain(cold).chain(files) {
        if offset < bytes {
            return cursor;
        }
        offset -= bytes;
    }
    Cursor::Identity
}

/// Scrubs one slice of a file outside the log.
pub(in crate::storage) fn scrub_file<D: Disk>(disk: &D, files: &mut OpenFiles<D>, job: &ScrubFile) -> FileScrubbed {
    let mut bytes = 0;
    let mut verify = || -> Result<Option<BlockCursor>, BadFile> {
        match job {
            ScrubFile::Checkpoint(path, from) => {
                let file = disk.open(path, Mode::Read)?;
                bytes = disk.size(&file)?.saturating_sub(from.byte()).min(SCRUB_STEP_BYTES);
                read_blocks(disk, &file, *from, SCRUB_STEP_BYTES, |_, _, _| Ok(())).map(|(_, next)| next)
            }
            ScrubFile::Cold(segment, from) => {
                let mut next = Some(*from);
                while let Some(at) = next.filter(|at| *at < segment.end && bytes < SCRUB_STEP_BYTES) {
                    let piece = gather(disk, files, &segment.piece_from(at))?;
                    if piece.is_damaged {
                        return Err(BadFile::Corrupt(format!("there is no record after byte {at}")));
                    }
                    next = piece.next;
                    bytes = next.unwrap_or(segment.end) - from;
                }
                Ok(None)
            }
            ScrubFile::Identity => match slots(disk)?.into_iter().find(|(_, is_intact)| *is_intact == Some(false)) {
                Some((slot, _)) => Err(BadFile::Corrupt(format!("{slot} is corrupt"))),
                None => Ok(None),
            },
        }
    };

    let result = verify().map_err(|bad| bad.to_string());
    FileScrubbed { bytes, result }
}

#[cfg(test)]
mod tests;
