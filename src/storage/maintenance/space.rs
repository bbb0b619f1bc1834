//! Disk space monitoring and disk-full handling.
//!
//! A log-structured store needs space to free space: a delete is a record, and compaction copies before it frees. The disk
//! therefore counts as full while a reserve for those two remains:
//!
//! | Free space | Available operations |
//! |---|---|
//! | above [`Store::reserved_bytes`] | all |
//! | below it | reads; deletes, which still get new log segments; any compaction that frees space |
//! | too little for compaction | the same, but deletes only until the last log segment fills |
//!
//! Free space is measured after each new segment, and every second while the disk is full. A disk that does not report free space
//! counts as full when a write fails for lack of it.

use crate::limits::{LOG_PENDING_BYTES_FULL, REMOVAL_BYTES, ROOM_KEPT_SHARE};
use crate::message::SyncMode;
use crate::storage::io::disk::DiskError;
use crate::storage::job::{DiskJob, PrepareSegment, SegmentPrepared};
use crate::storage::store::Store;

/// Disk space state.
#[derive(Debug)]
pub(in crate::storage) struct DiskSpace {
    /// True if only the reserve for deletes and compaction remains.
    is_low: bool,
    /// Forces a measurement.
    is_due: bool,
    is_measuring: bool,
    /// The next measurement while space is scarce, in monotonic milliseconds.
    next_ms: u64,
    /// Bytes that may be queued on a full disk before writes from other peers are rejected.
    pub waiting_bytes_max: usize,
}

impl Default for DiskSpace {
    fn default() -> DiskSpace {
        DiskSpace { is_low: false, is_due: true, is_measuring: false, next_ms: 0, waiting_bytes_max: LOG_PENDING_BYTES_FULL }
    }
}

impl Store {
    /// True while the disk has too little space for new writes. Rechecked every second.
    pub fn is_full(&self) -> bool {
        self.space.is_low || self.log.is_full()
    }

    /// True if deletes can be logged. On a full disk they use the reserve.
    pub fn takes_removals(&self) -> bool {
        !self.is_full() || self.log.has_room_for(REMOVAL_BYTES)
    }

    /// True if both the disk and the write queue are full, so that all writes from other peers are rejected.
    pub fn has_no_room(&self) -> bool {
        self.is_full() && self.pending_bytes() >= self.space.waiting_bytes_max
    }

    /// Bytes reserved for deletes and compaction: one segment to compact into, one for the log, and a share of the stored data,
    /// since deleting many small values writes many records.
    fn reserved_bytes(&self) -> u64 {
        2 * self.segment_bytes() + self.log_bytes() / ROOM_KEPT_SHARE
    }

    /// The most space that compacting one segment can need. Small stores have small segments.
    fn segment_bytes(&self) -> u64 {
        self.log.pool.bytes_max().min(self.log_bytes())
    }

    /// The job that prepares the next log segment, if one is due.
    pub(in crate::storage) fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<DiskJob> {
        let prepare = self.log.take_prepare(monotonic_ms, wall_ms)?;
        // Zero-filling only pays off when syncs are frequent.
        let with_zeros = self.sync == SyncMode::Always;
        // After startup on a full disk the first segment may use the reserve: neither deletes nor compaction can proceed without
        // it.
        let is_first = self.log.pool.first_of(prepare.segment.id).is_some_and(|first| first.0 == self.durable().0 + 1);
        let leaves = if is_first { 0 } else { self.segment_bytes() };
        Some(DiskJob::Prepare(PrepareSegment { leaves, with_zeros, ..prepare }))
    }

    /// Handles the result of preparing a segment.
    pub(in crate::storage) fn on_prepared(&mut self, done: SegmentPrepared) -> Result<(), DiskError> {
        let was_full = self.is_full();
        self.log.on_prepared(done)?;
        self.space.is_due = true;
        self.on_space_changed(was_full);
        Ok(())
    }

    /// The job that measures free space, if one is due.
    pub(in crate::storage) fn take_measurement(&mut self, monotonic_ms: u64) -> Option<DiskJob> {
        let is_due = self.space.is_due || self.next_measurement().is_some_and(|next_ms| next_ms <= monotonic_ms);
        if !is_due || self.space.is_measuring || !self.log.is_running() {
            return None;
        }
        (self.space.is_due, self.space.is_measuring, self.space.next_ms) = (false, true, monotonic_ms + MEASURE_MS);
        Some(DiskJob::MeasureRoom)
    }

    /// The timer deadline for the next measurement, in monotonic milliseconds.
    pub(in crate::storage) fn next_measurement(&self) -> Option<u64> {
        (self.space.is_low && !self.space.is_measuring && self.log.is_running()).then_some(self.space.next_ms)
    }

    /// Handles a measurement of `free` bytes.
    pub(in crate::storage) fn on_space_measured(&mut self, free: u64) {
        let was_full = self.is_full();
        // Hysteresis: leaving the full state requires space for one more log segment.
        let more = if self.space.is_low { self.segment_bytes() } else { 0 };
        self.space.is_measuring = false;
        self.space.is_low = free < self.reserved_bytes() + more;
        self.on_space_changed(was_full);
    }

    pub(in crate::storage) fn on_space_changed(&mut self, was_full: bool) {
        match (was_full, self.is_full()) {
            (false, true) => {
                self.compaction.expedite();
                tracing::warn!("the disk is full: rejecting writes and checking for free space every second")
            }
            (true, false) => tracing::warn!("disk space is available again: accepting writes"),
            _ => {}
        }
    }
}

/// Interval between measurements while the disk is full.
const MEASURE_MS: u64 = 1_000;
