//! Decides when log batches are written and synced.

use super::job::LogWrite;
use super::writer::Log;
use crate::broken::unless_mutant;
use crate::limits::{IDLE_MARK_MS, LAZY_BATCH_BYTES, LAZY_BATCH_MS};
use crate::message::{Lsn, SyncMode};

/// A batch of at least this size is a bulk write: writing its bytes costs more than syncing file metadata.
const BULK_BATCH_BYTES: usize = 384 << 10;
/// Smaller batches that add up to half of this end a bulk load.
const BULK_SURPLUS_BYTES_MAX: usize = 2 << 20;

/// The log's write and sync schedule. Times are in monotonic milliseconds.
#[derive(Debug)]
pub(in crate::storage) struct FlushPolicy {
    mode: SyncMode,
    /// The log must be synced up to this LSN regardless of sync mode.
    sync_wanted: Lsn,
    /// When the last write was issued.
    written_ms: u64,
    /// When the last sync was issued.
    synced_ms: u64,
    /// Like `written_ms`, but ignoring compaction's own records.
    active_ms: u64,
    /// True if any other record has been appended since `active_ms`.
    is_active: bool,
    /// True if a synced batch is followed by a mark once the log is idle.
    has_idle_marks: bool,
    /// The bytes by which bulk writes have recently outweighed the others.
    bulk_surplus: usize,
}

impl FlushPolicy {
    pub fn new(mode: SyncMode) -> FlushPolicy {
        let has_idle_marks = mode != SyncMode::Never;
        FlushPolicy {
            mode,
            sync_wanted: Lsn(0),
            written_ms: 0,
            synced_ms: 0,
            active_ms: 0,
            is_active: false,
            has_idle_marks,
            bulk_surplus: 0,
        }
    }

    #[inline]
    pub fn mode(&self) -> SyncMode {
        self.mode
    }

    /// When records other than compaction's were last written.
    pub fn active_ms(&self) -> u64 {
        self.active_ms
    }

    /// True while most bytes are written in large batches, as during an upload.
    pub fn is_bulk_load(&self) -> bool {
        self.bulk_surplus > BULK_SURPLUS_BYTES_MAX / 2
    }

    /// Reports an append that did not come from compaction.
    #[inline]
    pub fn note_activity(&mut self) {
        self.is_active = true;
    }

    /// Requests a sync up to this LSN regardless of sync mode.
    pub fn want_sync(&mut self, position: Lsn) {
        self.sync_wanted = self.sync_wanted.max(position);
    }

    /// Writes idle marks in mode `never` too. Without one, recovery would discard a corrupt vote in the last batch as a torn write.
    pub fn enable_idle_marks(&mut self) {
        self.has_idle_marks = true;
    }

    /// The next batch, if one is due.
    pub fn take_write(&mut self, log: &mut Log, monotonic_ms: u64) -> Option<LogWrite> {
        let due = match self.mode {
            SyncMode::Always => true,
            SyncMode::Interval(interval_ms) => monotonic_ms >= self.synced_ms + u64::from(interval_ms),
            SyncMode::Never => false,
        };
        let sync = due || self.sync_wanted > log.progress().durable;
        if !sync && self.is_lazy(log) && monotonic_ms < self.written_ms + LAZY_BATCH_MS {
            return None;
        }

        let idle = self.has_idle_marks && monotonic_ms >= self.written_ms + IDLE_MARK_MS;
        let write = match log.take_write(sync) {
            None if idle => log.take_idle_mark(),
            write => write,
        }?;

        self.written_ms = monotonic_ms;
        self.bulk_surplus = match write.bytes.len() {
            bytes @ BULK_BATCH_BYTES.. => (self.bulk_surplus + bytes).min(BULK_SURPLUS_BYTES_MAX),
            bytes => self.bulk_surplus.saturating_sub(bytes),
        };
        if std::mem::take(&mut self.is_active) {
            self.active_ms = monotonic_ms;
        }
        if write.sync {
            self.synced_ms = monotonic_ms;
        }
        Some(write)
    }

    /// True if the pending batch can be delayed: it is small and no ack waits for it.
    fn is_lazy(&self, log: &Log) -> bool {
        self.mode != SyncMode::Always && log.is_running() && log.pending_bytes() < LAZY_BATCH_BYTES
    }

    /// The next timer deadline for a log write. A write blocked on disk space needs none; it resumes when a segment is ready.
    pub fn next_write(&self, log: &Log) -> Option<u64> {
        let is_blocked = unless_mutant!(FullSpins, log.waits_for_segment(), false);
        if log.is_writing() || is_blocked {
            return None;
        }

        let progress = log.progress();
        let batch = (log.pending_bytes() > 0).then_some(self.written_ms + LAZY_BATCH_MS);
        let sync = match self.mode {
            SyncMode::Interval(interval_ms) if progress.durable < log.last() => Some(self.synced_ms + u64::from(interval_ms)),
            _ => (self.has_idle_marks && log.needs_idle_mark()).then_some(self.written_ms + IDLE_MARK_MS),
        };
        batch.into_iter().chain(sync).min()
    }
}
