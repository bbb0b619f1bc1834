//! Runs checkpoints, compaction and scrubbing against the rest of the store.

use super::Store;
use crate::broken::unless_mutant;
use crate::ring::PartitionId;
use crate::storage::checkpoint::schedule::Snapshot;
use crate::storage::io::disk::DiskError;
use crate::storage::job::DiskJob;
use crate::storage::log::location::Location;
use crate::storage::log::moves::Moves;
use crate::storage::log::record::Record;
use crate::storage::maintenance::compaction::{Compaction, Copied, Gathered, Job, Piece, Relocated, Scanned};
use crate::storage::maintenance::context::Cx;
use crate::storage::maintenance::scrub::{Scrub, ScrubMetrics, Slice};
use bytes::Bytes;

impl Store {
    /// Splits the store into compaction, the scrub, and the state that they borrow.
    #[inline]
    pub(super) fn maintenance(&mut self) -> (Cx<'_>, &mut Compaction, &mut Scrub) {
        let Store { log, flush, index, cache, checkpoints, repair, space, identity, compaction, scrub, .. } = self;
        (Cx { log, flush, index, cache, checkpoints, repair, space, identity }, compaction, scrub)
    }

    /// The next checkpoint job, if one is due and none is in flight. A file may take the `budget` of several steps.
    pub(super) fn take_checkpoint_job(&mut self, budget: &mut usize) -> Option<DiskJob> {
        let parts = self.index.partitions().len() + 1;
        if parts == 1 || !self.log.is_running() {
            return None;
        }
        if self.checkpoints.is_encoding() {
            return self.checkpoints.continue_file(&mut self.index, budget).map(DiskJob::StoreImage);
        }

        let writer = (self.actor(), self.generation());
        let Some(part) = self.checkpoints.next_file(&self.log, &mut self.flush, parts) else {
            return self.checkpoints.take_manifest(&self.log, writer, parts).map(DiskJob::StoreManifest);
        };
        // Only metadata changes while a partition is unloaded, but its checkpoint needs the keys too.
        if part > 0 && !self.ensure_loaded(PartitionId(part as u16 - 1)) {
            return None;
        }
        if part > 0 && self.should_postpone_checkpoint(PartitionId(part as u16 - 1)) {
            return None;
        }

        // The checkpoint points only to `Entry` records, and replay skips the deltas before it, so write collections back first.
        let written_back = unless_mutant!(CheckpointDropsDeltas, part, 0);
        let is_in_part = |partition: PartitionId| usize::from(partition.0) + 1 == written_back;
        // Collections that keep changing have to be written back in the step that takes the snapshot.
        self.write_back_idle(is_in_part, self.checkpoints.batch_start(), budget);
        if *budget == 0 {
            return None;
        }
        self.write_back(is_in_part);

        let snapshot = Snapshot {
            writer,
            position: self.log.last(),
            index: &mut self.index,
            fences: &self.fences,
            members: &self.members,
            repaired: self.repair.repaired(),
        };
        self.checkpoints.begin_file(snapshot, part, budget).map(DiskJob::StoreImage)
    }

    pub(super) fn take_scrub(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<DiskJob> {
        let (cx, compaction, scrub) = self.maintenance();
        Some(match scrub.take_job(&cx, compaction, monotonic_ms, wall_ms)? {
            Slice::Log(job) => DiskJob::Survey(job),
            Slice::File(job) => DiskJob::Scrub(job),
        })
    }

    pub(super) fn take_compaction_job(&mut self, monotonic_ms: u64) -> Option<DiskJob> {
        let (mut cx, compaction, _) = self.maintenance();
        match compaction.take_job(&mut cx, monotonic_ms)? {
            Job::Copy(job) => Some(DiskJob::Copy(job)),
            Job::Drop(job) => Some(DiskJob::Drop(job)),
            Job::Gather(job) => {
                if !self.ensure_all_loaded() {
                    return None;
                }
                self.compaction.begin_scan();
                Some(DiskJob::Gather(job))
            }
        }
    }

    /// Advances the cleanup after dropped partitions and chunks. When it ends, evicts their remaining records from the caches.
    pub(super) fn advance_cleanup(&mut self, monotonic_ms: u64) {
        let (mut cx, compaction, _) = self.maintenance();
        if compaction.advance_cleanup(&mut cx, monotonic_ms) {
            self.cache.retain_segments(|segment| self.index.bytes_of(segment) > 0);
            self.log.set_tail_bytes_max(0);
            self.resize_caches();
            self.space.invalidate();
        }
    }

    /// Completes a compaction scan. Returns true if it has found corrupt records.
    pub(super) fn on_gathered(&mut self, done: Gathered) -> bool {
        let (cx, compaction, _) = self.maintenance();
        let Some(Scanned { piece, hints }) = compaction.on_gathered(&cx, done) else { return false };
        if self.log.is_running() {
            for (partition, key, location) in hints {
                self.move_hint(partition, &key, location, &piece);
            }
        }
        self.advance_compaction()
    }

    /// Completes a compaction copy and logs the moves. Returns true if it has found corrupt records.
    pub(super) fn on_copied(&mut self, result: Result<Copied, DiskError>) -> Result<bool, DiskError> {
        let (mut cx, compaction, _) = self.maintenance();
        let Some(Relocated { from, to, moves }) = compaction.on_copied(&mut cx, result)? else { return Ok(false) };
        if !moves.is_empty() {
            self.append(&Record::Moved { from, to, moves: Moves::new(&moves).expect("the records were encoded by push") });
        }
        Ok(self.advance_compaction())
    }

    fn advance_compaction(&mut self) -> bool {
        let (mut cx, compaction, _) = self.maintenance();
        compaction.advance(&mut cx)
    }

    /// Dead bytes in full WAL segments and cold segments.
    pub fn garbage(&self) -> u64 {
        self.compaction.garbage(&self.log, &self.index)
    }

    /// A lower bound on the number of WAL records that a restart would replay now.
    pub fn checkpoint_lag(&self) -> u64 {
        self.checkpoints.lag(&self.log, &self.index)
    }

    /// Total size of the checkpoint files in the manifest, in bytes.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.checkpoints.bytes()
    }

    /// Starts to scrub all data without pauses.
    pub(crate) fn verify(&mut self) {
        self.scrub.expedite();
        self.is_idle = false;
    }

    /// True until the scrub of [`Store::verify`] has ended, and has reported the keys in all corrupt ranges.
    pub(crate) fn is_verifying(&self) -> bool {
        self.scrub.is_urgent() || self.compaction.has_suspects() || self.is_repairing_log()
    }

    /// Scrub metrics since the store was opened.
    pub fn scrub_metrics(&self) -> ScrubMetrics {
        self.scrub.metrics()
    }

    /// Bytes copied by compaction since startup.
    pub fn compacted_bytes(&self) -> u64 {
        self.compaction.copied_bytes()
    }

    /// Rewrites a live hint to the WAL rather than a cold segment, since hints are short-lived.
    fn move_hint(&mut self, partition: PartitionId, key: &Bytes, location: Location, piece: &Piece) {
        let hint_key = (partition, Bytes::copy_from_slice(key));
        let Some(hint) = self.index.hints().get(&hint_key).filter(|hint| hint.location == location).cloned() else { return };

        let at = (location.byte() - piece.from) as usize;
        if let Ok((_, Record::Hint { entry, .. })) = Record::read(&piece.bytes[at..]) {
            self.rewrite_hint(&hint_key, Bytes::copy_from_slice(entry), hint);
        }
    }
}
