//! Scheduling disk jobs, handling their completions, and tracking durability.

use super::Store;
use crate::broken::mutant;
use crate::message::{Lsn, SyncMode};
use crate::ring::PartitionId;
use crate::storage::cache::is_chunk;
use crate::storage::job::{DiskDone, DiskJob};
use crate::storage::log::job::{ReadError, ReadRecord};
use crate::storage::log::location::Location;
use crate::storage::log::record::{Malformed, Record};
use bytes::Bytes;

/// The outcome of a disk job, as reported to the peer.
#[derive(Debug)]
pub enum DiskEvent {
    /// The durable LSN may have advanced, or a segment is ready.
    Progress,
    /// A record read has finished.
    Record {
        /// Identifies the read request.
        ticket: u64,
        /// On `Ok`, the waiting operation can be retried.
        result: Result<(), ReadFailure>,
    },
    /// An unloaded partition is back in memory.
    Loaded {
        /// The partition.
        partition: PartitionId,
    },
    /// The records of these keys are in corrupt ranges of the log and need repair.
    Damage {
        /// Partition and key.
        keys: Vec<(PartitionId, Bytes)>,
    },
    /// An unloaded partition cannot be read from its checkpoint file. A restart recovers its keys from elsewhere.
    Lost {
        /// The error message.
        reason: String,
    },
    /// The disk has failed, so durability cannot be guaranteed. The peer stops.
    Failed {
        /// The error message.
        reason: String,
    },
}

/// A record read error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadFailure {
    /// True if the data on disk is corrupt, so that retrying is pointless.
    pub is_damaged: bool,
    /// The error message.
    pub reason: String,
}

/// Why a record that was read from disk cannot be cached.
#[derive(Debug, thiserror::Error)]
enum WarmError {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("record {} at {location:?} holds no entry", position.0)]
    NoEntry { position: Lsn, location: Location },
}

impl Store {
    /// The next log batch to write. Mode `always` syncs every batch and `interval` syncs periodically. A batch that the peer's own
    /// state depends on is synced in every mode.
    pub fn take_log_write(&mut self, monotonic_ms: u64) -> Option<DiskJob> {
        // The batch may need a new segment.
        self.is_idle = false;
        self.flush.take_write(&mut self.log, monotonic_ms).map(DiskJob::Write)
    }

    /// True if records cannot be written until a new segment is ready, which on a full disk may be never.
    pub(crate) fn waits_for_segment(&self) -> bool {
        self.log.waits_for_segment()
    }

    /// True while a checkpoint competes with the log for the disk.
    pub(crate) fn is_writing_checkpoint(&self) -> bool {
        self.checkpoints.is_writing()
    }

    /// The next timer deadline for [`Store::take_log_write`] or [`Store::take_background_job`], in monotonic milliseconds.
    pub fn next_wake(&self) -> Option<u64> {
        let quiet_from = self.compaction.quiet_from(&self.log, &self.checkpoints, &self.flush);
        // While partitions are loading, the load's completion wakes compaction instead.
        let compaction = self.compaction.next_wake(quiet_from).filter(|_| self.log.is_running() && !self.unloader.is_loading());

        let deadlines = [
            self.log.next_try(),
            self.flush.next_write(&self.log),
            self.space.next_measurement(&self.log),
            compaction,
            self.steps.resume_ms.filter(|_| self.log.is_running()),
            self.compaction.next_cleanup(quiet_from).filter(|_| self.log.is_running()),
            self.scrub.next_wake(&self.log, &self.repair),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Signals that the [`Store::next_wake`] deadline may have passed.
    pub fn on_wake(&mut self) {
        self.is_idle = false;
    }

    /// The next job that may run concurrently with all others, such as preparing or scanning a segment, or storing the identity, a
    /// checkpoint file or a manifest. Called on every step, so after finding nothing it searches again only following a write, a
    /// job completion or a timer.
    pub fn take_background_job(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<DiskJob> {
        if self.is_idle {
            return None;
        }

        let job = self.find_background_job(monotonic_ms, wall_ms);
        self.is_idle = job.is_none();
        job
    }

    fn find_background_job(&mut self, monotonic_ms: u64, wall_ms: u64) -> Option<DiskJob> {
        self.advance_cleanup(monotonic_ms);

        if let Some(identity) = self.identity.take_due(self.log.progress().durable) {
            return Some(DiskJob::StoreIdentity(identity));
        }
        if let Some(load) = self.unloader.take_load(&self.checkpoints, self.identity.current()) {
            return Some(DiskJob::Load(load));
        }

        self.take_repair_scan()
            .map(DiskJob::Survey)
            .or_else(|| self.take_prepare(monotonic_ms, wall_ms))
            .or_else(|| self.take_step(monotonic_ms))
            .or_else(|| self.take_compaction_job(monotonic_ms))
            .or_else(|| self.space.take_measurement(&self.log, monotonic_ms).then_some(DiskJob::MeasureRoom))
            .or_else(|| self.take_scrub(monotonic_ms, wall_ms))
    }

    /// The job that reads a record that is not in memory.
    pub fn read_job(&self, ticket: u64, location: Location) -> ReadRecord {
        match self.compaction.segment(location.segment) {
            Some(segment) => ReadRecord { ticket, location, segment },
            None => self.log.read_job(ticket, location),
        }
    }

    /// True if the segment has been dropped. A key that still exists then has a new location.
    fn is_dropped(&self, location: Location) -> bool {
        self.log.segment(location.segment).or(self.compaction.segment(location.segment)).is_none()
    }

    /// Handles a completed disk job.
    pub fn on_disk(&mut self, done: DiskDone) -> DiskEvent {
        self.is_idle = false;
        let failed = |context: &str, error: &dyn std::fmt::Display| DiskEvent::Failed {
            reason: format!("{context}: {error}. The peer is stopping because the on-disk state is unknown; restart it to recover"),
        };

        match done {
            DiskDone::Written(done) => match self.log.on_write_done(done) {
                Ok(_) => {
                    self.unsynced.release(self.durable());
                    DiskEvent::Progress
                }
                Err(error) => failed("the log could not be written", &error),
            },
            DiskDone::Prepared(done) => match self.on_prepared(done) {
                Ok(()) => DiskEvent::Progress,
                Err(error) => failed("a log segment could not be created", &error),
            },
            DiskDone::IdentityStored(Ok(identity)) => {
                self.identity.on_stored(identity);
                DiskEvent::Progress
            }
            DiskDone::IdentityStored(Err(error)) => failed("the identity could not be written", &error),
            DiskDone::ImageStored(result) => match self.checkpoints.on_file_stored(result) {
                Ok(()) => DiskEvent::Progress,
                Err(error) => failed("a checkpoint file could not be written", &error),
            },
            DiskDone::ManifestStored(result) => match self.checkpoints.on_manifest_stored(&self.index, result) {
                Ok(()) => DiskEvent::Progress,
                Err(error) => failed("the manifest of the checkpoint could not be written", &error),
            },
            DiskDone::Loaded(done) => match self.unloader.on_loaded(&mut self.index, done) {
                Ok(partition) => DiskEvent::Loaded { partition },
                Err(error) => DiskEvent::Lost { reason: format!("the keys of a partition could not be loaded: {error}") },
            },
            // Scrub and repair scans share a job type, but never run at the same time.
            DiskDone::Surveyed(done) if self.scrub.is_in_flight() => {
                let (mut cx, _, scrub) = self.maintenance();
                scrub.on_segment_scrubbed(&mut cx, done);
                DiskEvent::Progress
            }
            DiskDone::Scrubbed(done) => {
                let (mut cx, compaction, scrub) = self.maintenance();
                scrub.on_file_scrubbed(&mut cx, compaction, done);
                DiskEvent::Progress
            }
            DiskDone::Surveyed(done) => {
                let is_corrupt = self.repair.on_scanned(&self.log, done);
                self.report_corruption(is_corrupt)
            }
            DiskDone::Gathered(done) => {
                let is_corrupt = self.on_gathered(done);
                self.report_corruption(is_corrupt)
            }
            DiskDone::Copied(result) => match self.on_copied(result) {
                Ok(is_corrupt) => self.report_corruption(is_corrupt),
                Err(error) => failed("records could not be copied", &error),
            },
            DiskDone::Dropped(result) => match self.compaction.on_dropped(result) {
                Ok(()) => {
                    self.space.invalidate();
                    DiskEvent::Progress
                }
                Err(error) => failed("an obsolete segment could not be deleted", &error),
            },
            DiskDone::RoomMeasured(free) => {
                self.on_space_measured(free);
                DiskEvent::Progress
            }
            // Compaction dropped the segment during the read. The waiting operation retries and finds the new location.
            DiskDone::Read(read) if read.result.is_err() && self.is_dropped(read.location) => {
                DiskEvent::Record { ticket: read.ticket, result: Ok(()) }
            }
            DiskDone::Read(read) => {
                let to_failure = |error: ReadError| ReadFailure {
                    is_damaged: matches!(error, ReadError::Damaged { .. }),
                    reason: error.to_string(),
                };
                let invalid = |error: WarmError| ReadFailure { is_damaged: false, reason: error.to_string() };
                let result = read.result.map_err(to_failure).and_then(|bytes| self.warm(read.location, &bytes).map_err(invalid));
                DiskEvent::Record { ticket: read.ticket, result }
            }
        }
    }

    fn report_corruption(&mut self, is_corrupt: bool) -> DiskEvent {
        DiskEvent::Damage { keys: if is_corrupt { self.search_corrupt_keys() } else { Vec::new() } }
    }

    fn warm(&mut self, location: Location, bytes: &Bytes) -> Result<(), WarmError> {
        match Record::read(bytes)? {
            (_, Record::Entry { key, entry, .. }) if is_chunk(key) => {
                self.cache.hold_chunk(location, bytes.slice_ref(entry));
                Ok(())
            }
            (_, Record::Entry { entry, .. } | Record::Hint { entry, .. }) => {
                self.cache.insert(location, entry);
                Ok(())
            }
            (position, _) => Err(WarmError::NoEntry { position, location }),
        }
    }

    /// The LSN of the last appended record.
    pub fn appended(&self) -> Lsn {
        self.log.last()
    }

    /// The LSN up to which the log is durable.
    pub fn durable(&self) -> Lsn {
        self.log.progress().durable
    }

    /// The LSN that an ack depending on `position` must wait for: `position` in mode `always`, otherwise 0.
    pub fn ack_barrier(&self, position: Lsn) -> Lsn {
        mutant!(AckEarly, return Lsn(0));
        if self.flush.mode() == SyncMode::Always { position } else { Lsn(0) }
    }

    /// Log bytes queued or being written.
    pub fn pending_bytes(&self) -> usize {
        self.log.pending_bytes()
    }

    /// Bytes of all segments on the disk.
    pub fn log_bytes(&self) -> u64 {
        self.log.disk_bytes() + self.compaction.bytes()
    }

    /// Begins a clean shutdown: appends stop, and the log ends with a clean mark carrying this generation.
    pub fn stop(&mut self) {
        if !self.is_full() {
            self.write_back(|_| true);
        }
        self.log.stop();
    }

    /// True once the clean-shutdown mark is durable.
    pub fn is_stopped(&self) -> bool {
        self.log.is_stopped()
    }

    /// Requests a sync up to this LSN regardless of sync mode, because data will be discarded in reliance on it.
    pub fn want_sync(&mut self, position: Lsn) {
        self.flush.want_sync(position);
    }
}
