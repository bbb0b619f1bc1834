//! Disk-full handling; see [`DiskSpace`](crate::storage::maintenance::space::DiskSpace).

use super::Store;
use crate::limits::{CHECKPOINT_BATCH_BYTES, DELETE_RESERVE_BYTES, DISK_RESERVE_DIVISOR};
use crate::message::SyncMode;
use crate::storage::io::disk::DiskError;
use crate::storage::job::DiskJob;
use crate::storage::log::job::{PrepareSegment, SegmentPrepared};

impl Store {
    /// True while the disk has too little space for new writes. Rechecked every second.
    pub fn is_full(&self) -> bool {
        self.space.is_full(&self.log)
    }

    /// True if deletes can be logged. On a full disk they use the reserve.
    pub fn accepts_deletes(&self) -> bool {
        !self.is_full() || self.log.has_space_for(DELETE_RESERVE_BYTES)
    }

    /// True if both the disk and the write queue are full, so that all writes from other peers are rejected.
    pub fn rejects_replica_writes(&self) -> bool {
        self.is_full() && self.space.is_queue_full(&self.log)
    }

    /// Bytes reserved for deletes and compaction: one segment to compact into, one for the log, a batch of checkpoint files,
    /// and a share of the stored data, since deleting many small values writes many records.
    fn reserved_bytes(&self) -> u64 {
        2 * self.segment_bytes() + self.checkpoints.bytes().min(CHECKPOINT_BATCH_BYTES) + self.log_bytes() / DISK_RESERVE_DIVISOR
    }

    /// True if the dirty collections, and `more_bytes`, can be written without the reserve. A measurement may be a segment old.
    pub(super) fn has_space_to_write_back(&self, more_bytes: usize) -> bool {
        let needed = (self.collections.dirty_bytes() + more_bytes) as u64 + self.segment_bytes();
        self.space.available(&self.log).is_none_or(|available| available >= needed)
    }

    /// The most space that compacting one segment can need. Small stores have small segments.
    fn segment_bytes(&self) -> u64 {
        self.log.segment_bytes_max().min(self.log_bytes())
    }

    /// The job that prepares the next log segment, if one is due.
    pub(super) fn take_prepare(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<DiskJob> {
        let prepare = self.log.take_prepare(monotonic_ms, wall_ms)?;
        // Zero-filling only pays off when syncs are frequent and small.
        let with_zeros = self.flush.mode() == SyncMode::Always && !self.flush.is_bulk_load();

        // After startup on a full disk the first segment may use the reserve: neither deletes nor compaction can proceed without
        // it.
        let is_first = self.log.first_lsn(prepare.segment.id).is_some_and(|first| first.0 == self.durable().0 + 1);
        let reserve = if is_first { 0 } else { self.segment_bytes() };
        Some(DiskJob::Prepare(PrepareSegment { leaves: reserve, with_zeros, ..prepare }))
    }

    /// Handles the result of preparing a segment.
    pub(super) fn on_prepared(&mut self, done: SegmentPrepared) -> Result<(), DiskError> {
        let was_full = self.is_full();
        self.log.on_prepared(done)?;
        self.space.invalidate();
        self.on_space_changed(was_full);
        Ok(())
    }

    /// Handles a measurement of `free` bytes.
    pub(in crate::storage) fn on_space_measured(&mut self, free: u64) {
        let was_full = self.is_full();
        self.space.on_measured(free, self.log_bytes(), self.reserved_bytes(), self.segment_bytes());
        if !self.has_space_to_write_back(0) {
            self.write_back(|_| true);
        }
        self.on_space_changed(was_full);
    }

    pub(super) fn on_space_changed(&mut self, was_full: bool) {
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
