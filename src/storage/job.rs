//! Disk jobs: the sans-I/O core's I/O requests as plain data, and their executor.

use crate::storage::checkpoint::{StoreCheckpointFile, StoreManifest, store_checkpoint_file, store_manifest};
use crate::storage::io::disk::{Disk, DiskError};
use crate::storage::log::corrupt_range::{ScanSegment, SegmentScanned, scan_segment};
use crate::storage::log::job::{
    LogDone, LogWrite, OpenFiles, PrepareSegment, ReadRecord, RecordRead, SegmentPrepared, prepare_segment, read_record, run_write,
};
use crate::storage::maintenance::compaction::{
    Copied, CopyRecords, DropSegments, GatherRecords, Gathered, copy, drop_segments, gather,
};
use crate::storage::maintenance::scrub::{FileScrubbed, ScrubFile, scrub_file};
use crate::storage::maintenance::unload::{LoadPartition, PartitionLoaded, load};
use crate::storage::meta::identity::{Identity, store_identity};
use bytes::BytesMut;

/// An I/O request from the core. A job may run concurrently with any other unless its variant states otherwise.
#[derive(Clone, PartialEq, Debug)]
pub enum DiskJob {
    /// Writes a log batch. At most one at a time.
    Write(LogWrite),
    /// Creates or recycles a segment.
    Prepare(PrepareSegment),
    /// Reads a record.
    Read(ReadRecord),
    /// Scans a slice of a log segment for corruption.
    Survey(ScanSegment),
    /// Scans a slice of a file outside the log for corruption.
    Scrub(ScrubFile),
    /// Durably stores the identity. At most one at a time.
    StoreIdentity(Identity),
    /// Durably stores a checkpoint file. Must not overlap with another `StoreImage` or a `StoreManifest`.
    StoreImage(StoreCheckpointFile),
    /// Durably replaces the checkpoint manifest. Must not overlap with another `StoreManifest` or a `StoreImage`.
    StoreManifest(StoreManifest),
    /// Loads a partition's keys from its checkpoint file.
    Load(LoadPartition),
    /// Reads part of a segment so that compaction can find its live records.
    Gather(GatherRecords),
    /// Durably copies live records for compaction. At most one at a time.
    Copy(CopyRecords),
    /// Deletes obsolete segments.
    Drop(DropSegments),
    /// Measures free disk space.
    MeasureRoom,
}

/// The result of a disk job.
#[derive(Debug)]
pub enum DiskDone {
    /// Result of [`DiskJob::Write`], for [`Log::on_write_done`](crate::storage::Log::on_write_done).
    Written(LogDone),
    /// Result of [`DiskJob::Prepare`], for [`Log::on_prepared`](crate::storage::Log::on_prepared).
    Prepared(SegmentPrepared),
    /// Result of [`DiskJob::Read`].
    Read(RecordRead),
    /// Result of [`DiskJob::Survey`].
    Surveyed(SegmentScanned),
    /// Result of [`DiskJob::Scrub`].
    Scrubbed(FileScrubbed),
    /// Result of [`DiskJob::StoreIdentity`].
    IdentityStored(Result<Identity, DiskError>),
    /// Result of [`DiskJob::StoreImage`].
    ImageStored(Result<(), DiskError>),
    /// Result of [`DiskJob::StoreManifest`].
    ManifestStored(Result<(), DiskError>),
    /// Result of [`DiskJob::Load`].
    Loaded(PartitionLoaded),
    /// Result of [`DiskJob::Gather`].
    Gathered(Gathered),
    /// Result of [`DiskJob::Copy`].
    Copied(Result<Copied, DiskError>),
    /// Result of [`DiskJob::Drop`].
    Dropped(Result<(), DiskError>),
    /// Result of [`DiskJob::MeasureRoom`]: free bytes, or `u64::MAX` if unknown.
    RoomMeasured(u64),
}

/// Runs a job, blocking until it completes.
pub fn execute<D: Disk>(disk: &D, files: &mut OpenFiles<D>, job: DiskJob) -> DiskDone {
    match job {
        DiskJob::Write(write) => {
            let result = run_write(disk, files, &write);
            DiskDone::Written(LogDone { last: write.last, sync: write.sync, result })
        }
        DiskJob::Prepare(prepare) => {
            DiskDone::Prepared(SegmentPrepared { id: prepare.segment.id, result: prepare_segment(disk, &prepare) })
        }
        DiskJob::Read(read) => execute_read(disk, files, &read, BytesMut::new()),
        DiskJob::Survey(job) => DiskDone::Surveyed(SegmentScanned { segment: job.segment.id, result: scan_segment(disk, &job) }),
        DiskJob::Scrub(job) => DiskDone::Scrubbed(scrub_file(disk, files, &job)),
        DiskJob::StoreIdentity(identity) => DiskDone::IdentityStored(store_identity(disk, identity)),
        DiskJob::StoreImage(job) => DiskDone::ImageStored(store_checkpoint_file(disk, &job)),
        DiskJob::StoreManifest(job) => DiskDone::ManifestStored(store_manifest(disk, &job)),
        DiskJob::Load(job) => DiskDone::Loaded(load(disk, &job)),
        DiskJob::Gather(job) => DiskDone::Gathered(Gathered { segment: job.segment.id, result: gather(disk, files, &job) }),
        DiskJob::Copy(job) => DiskDone::Copied(copy(disk, files, &job)),
        DiskJob::Drop(job) => DiskDone::Dropped(drop_segments(disk, files, &job)),
        DiskJob::MeasureRoom => DiskDone::RoomMeasured(disk.free()),
    }
}

/// Like [`execute`] for a read, with a buffer from the caller. The buffer grows if it is too small.
pub(crate) fn execute_read<D: Disk>(disk: &D, files: &mut OpenFiles<D>, read: &ReadRecord, buffer: BytesMut) -> DiskDone {
    let result = read_record(disk, files, read, buffer, D::read_at);
    DiskDone::Read(RecordRead { ticket: read.ticket, location: read.location, result })
}

/// Reads a small record from the page cache without blocking, which is faster than a thread handoff. Returns `None` if the record
/// is large or not cached, or on any error; [`execute`] reports the error.
pub fn try_read_inline<D: Disk>(disk: &D, files: &mut OpenFiles<D>, read: &ReadRecord) -> Option<DiskDone> {
    if read.location.bytes_max() > INLINE_READ_BYTES_MAX {
        return None;
    }
    let bytes = read_record(disk, files, read, BytesMut::new(), D::read_in_memory).ok()?;
    Some(DiskDone::Read(RecordRead { ticket: read.ticket, location: read.location, result: Ok(bytes) }))
}

/// The largest record read inline. Copying more would stall other requests.
const INLINE_READ_BYTES_MAX: usize = 64 << 10;
