//! A disk that gets full: what goes on then, and when it has room again.
//!
//! A log-structured store needs room to give room back: a removal is a record, and compaction copies before it frees. So the disk counts as full while
//! some is left, and what is left is theirs:
//!
//! | free | what goes on |
//! |---|---|
//! | more than [`Store::room_kept`] | everything |
//! | less | reads; removals, for which the log still gets segments; compaction, of whatever gives anything back |
//! | less than compaction needs | the same, but removals only until the last segment of the log is full |
//!
//! The disk is asked after each new segment, and every second while it is full. One that does not tell counts as full when a write fails for want of room.

use super::disk::DiskError;
use super::store::Store;
use super::{DiskJob, PrepareSegment, SegmentPrepared};
use crate::limits::{LOG_PENDING_BYTES_FULL, REMOVAL_BYTES, ROOM_KEPT_SHARE};
use crate::message::SyncMode;

/// What is known of the room on the disk.
#[derive(Debug)]
pub(super) struct Room {
    /// There is so little that it is kept for removals and compaction.
    is_scarce: bool,
    /// It is to be measured, whatever is known.
    is_due: bool,
    is_measuring: bool,
    /// When it is measured next, while it is scarce (monotonic milliseconds).
    next_ms: u64,
    /// Bytes that may wait for a full disk before what others send is refused.
    pub waiting_bytes_max: usize,
}

impl Default for Room {
    fn default() -> Room {
        Room { is_scarce: false, is_due: true, is_measuring: false, next_ms: 0, waiting_bytes_max: LOG_PENDING_BYTES_FULL }
    }
}

impl Store {
    /// True while the disk has too little room for anything new. It is looked at again every second.
    pub fn is_full(&self) -> bool {
        self.room.is_scarce || self.log.is_full()
    }

    /// True if removals can be written down. On a full disk they have what was kept for them.
    pub fn takes_removals(&self) -> bool {
        !self.is_full() || self.log.has_room_for(REMOVAL_BYTES)
    }

    /// True if it takes nothing at all from others any more: its disk is full, and what it could keep waiting for room does.
    pub fn has_no_room(&self) -> bool {
        self.is_full() && self.pending_bytes() >= self.room.waiting_bytes_max
    }

    /// Room that is kept for removals and compaction (bytes): a segment to copy into, one for the log, and a share of what is held, since who removes a
    /// part of many small values writes much.
    fn room_kept(&self) -> u64 {
        2 * self.segment_bytes() + self.log_bytes() / ROOM_KEPT_SHARE
    }

    /// The most that it can take to empty a segment (bytes): small stores have small ones.
    fn segment_bytes(&self) -> u64 {
        self.log.supply.bytes_max().min(self.log_bytes())
    }

    /// The next segment of the log to be made, if one is due.
    pub(super) fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<DiskJob> {
        let prepare = self.log.take_prepare(monotonic_ms, wall_ms)?;
        // Where hardly anything is synced by itself, zeros would be written for nothing.
        let with_zeros = self.sync == SyncMode::Always;
        // After a start on a full disk the first segment may use the reserve: neither removals nor compaction can proceed without it.
        let is_first = self.log.supply.first_of(prepare.segment.id).is_some_and(|first| first.0 == self.durable().0 + 1);
        let leaves = if is_first { 0 } else { self.segment_bytes() };
        Some(DiskJob::Prepare(PrepareSegment { leaves, with_zeros, ..prepare }))
    }

    /// A segment is ready, or there was no room for it.
    pub(super) fn on_prepared(&mut self, done: SegmentPrepared) -> Result<(), DiskError> {
        let was_full = self.is_full();
        self.log.on_prepared(done)?;
        self.room.is_due = true;
        self.note_fullness(was_full);
        Ok(())
    }

    /// Asks how much room there is, if it is time to.
    pub(super) fn take_measuring(&mut self, monotonic_ms: u64) -> Option<DiskJob> {
        let is_due = self.room.is_due || self.next_measuring().is_some_and(|next_ms| next_ms <= monotonic_ms);
        if !is_due || self.room.is_measuring || !self.log.is_running() {
            return None;
        }
        (self.room.is_due, self.room.is_measuring, self.room.next_ms) = (false, true, monotonic_ms + MEASURE_MS);
        Some(DiskJob::MeasureRoom)
    }

    /// When it is to be asked again and nothing else brings it up (monotonic milliseconds).
    pub(super) fn next_measuring(&self) -> Option<u64> {
        (self.room.is_scarce && !self.room.is_measuring && self.log.is_running()).then_some(self.room.next_ms)
    }

    /// There is so much room on the disk.
    pub(super) fn on_room_measured(&mut self, free: u64) {
        let was_full = self.is_full();
        // Once full, it has room again when the log can have another segment.
        let more = if self.room.is_scarce { self.segment_bytes() } else { 0 };
        self.room.is_measuring = false;
        self.room.is_scarce = free < self.room_kept() + more;
        self.note_fullness(was_full);
    }

    pub(super) fn note_fullness(&mut self, was_full: bool) {
        match (was_full, self.is_full()) {
            (false, true) => {
                self.compaction.hurry();
                tracing::warn!("the disk is full: writes are refused until there is room; it is looked at again every second")
            }
            (true, false) => tracing::warn!("the disk has room again: writes are taken"),
            _ => {}
        }
    }
}

/// A full disk is looked at again after this long (milliseconds).
const MEASURE_MS: u64 = 1_000;
