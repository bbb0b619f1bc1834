//! Returns the space of dropped partitions and deleted objects to the file system.
//!
//! Ordinary compaction tolerates a fixed amount of garbage and keeps segments for recycling, because it expects more writes. After
//! a large drop, an idle store instead closes its open segments, checkpoints past them, compacts to a lower threshold and deletes
//! its spare segments. Under write load the ordinary policy applies, and the cleanup waits for a pause.

use super::Compaction;
use crate::limits::COMPACTION_GARBAGE_DIVISOR_IDLE;
use crate::message::Lsn;
use crate::storage::index::Index;
use crate::storage::maintenance::context::Cx;

/// Divides the minimum garbage threshold during a cleanup. By default that leaves the size of the smallest segment.
const THRESHOLD_DIVISOR: u64 = 64;
/// Interval between steps, which keeps a failing checkpoint from being retried in a tight loop.
const STEP_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Cleanup {
    /// Record bytes dropped since the last cleanup began.
    dropped_bytes: u64,
    /// True once a chunk has been deleted in this generation.
    has_deleted_chunks: bool,
    stage: Stage,
    /// The earliest next step, in monotonic milliseconds.
    next_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Due,
    /// Reclaiming the segments before this LSN.
    Running(Lsn),
}

impl Cleanup {
    /// True if empty segments are dropped even below the garbage threshold. Objects die in whole segments, which cost nothing to
    /// free, and the threshold of a store with many objects is gigabytes.
    pub fn drops_empty_segments(&self) -> bool {
        self.has_deleted_chunks
    }

    pub fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }
}

impl Compaction {
    /// Reports that records of this total size have left the index at once, and schedules a cleanup if that is worthwhile.
    pub fn note_dropped(&mut self, index: &Index, bytes: u64) {
        // A drop barely grows the WAL, which is what normally triggers an evaluation.
        self.evaluation = None;
        self.cleanup.dropped_bytes += bytes;
        if self.cleanup.dropped_bytes > self.cleanup_bytes_min().max(index.live_bytes() / COMPACTION_GARBAGE_DIVISOR_IDLE) {
            self.cleanup.stage = Stage::Due;
        }
    }

    /// Reports that a chunk with a record of this size has been deleted.
    pub fn note_chunk_deleted(&mut self, index: &Index, bytes: u64) {
        self.cleanup.has_deleted_chunks = true;
        self.note_dropped(index, bytes);
    }

    pub(super) fn cleanup_bytes_min(&self) -> u64 {
        self.bytes_min / THRESHOLD_DIVISOR
    }

    /// When the next step is due (monotonic milliseconds), given that the store becomes idle at `quiet_from`.
    pub fn next_cleanup(&self, quiet_from: u64) -> Option<u64> {
        (self.cleanup.stage != Stage::Idle).then_some(self.cleanup.next_ms.max(quiet_from))
    }

    /// Takes the next step, if due. Returns true if that ends the cleanup.
    pub fn advance_cleanup(&mut self, cx: &mut Cx<'_>, monotonic_ms: u64) -> bool {
        if self.cleanup.stage == Stage::Idle || monotonic_ms < self.cleanup.next_ms || !self.is_quiet(cx, monotonic_ms) {
            return false;
        }
        self.cleanup.next_ms = monotonic_ms + STEP_MS;

        // A full disk is compacted anyway, and may have no space for another segment.
        if cx.is_full() || !cx.log.is_running() {
            return false;
        }

        match self.cleanup.stage {
            // Records count as activity only once they are written.
            Stage::Due if self.is_idle() && cx.log.pending_bytes() == 0 => {
                self.close_target();
                let first = cx.log.rotate();
                cx.flush.want_sync(first);
                self.cleanup.stage = Stage::Running(first);
                self.cleanup.dropped_bytes = 0;
                self.evaluation = None;
            }
            // Without a dirty part, no new manifest would be written.
            Stage::Running(first) if cx.checkpoints.reflected() < first => cx.checkpoints.rewrite(0, Lsn(cx.log.last().0 + 1)),
            Stage::Running(first) if self.has_caught_up(first) && !cx.checkpoints.is_due() => {
                self.cleanup.stage = Stage::Idle;
                self.evaluation = None;
            }
            _ => {}
        }

        self.cleanup.stage == Stage::Idle
    }
}

#[cfg(test)]
mod tests;
