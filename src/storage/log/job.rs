//! The log's disk jobs: write a batch, prepare a segment, read a record.

use super::frame::{self, FRAME_BYTES};
use super::location::Location;
use super::segment::{HEADER_BYTES, LOG_DIR, SegmentInfo, TMP_DIR, encode_header, segment_path, temporary_path};
use crate::broken::mutant;
use crate::limits::SEGMENT_FILES_OPEN_MAX;
use crate::message::Lsn;
use crate::storage::io::disk::{Call, Disk, DiskError, Mode, Reason};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::ops::Range;

/// A log batch to write to one segment.
#[derive(Clone, PartialEq, Debug)]
pub struct LogWrite {
    /// The segment ID.
    pub segment: u32,
    /// Byte offset in the segment.
    pub offset: u64,
    /// The records.
    pub bytes: Bytes,
    /// LSN of the last record.
    pub last: Lsn,
    /// Whether to sync after writing.
    pub sync: bool,
}

/// The result of a log write. A failed write is never retried: the state of the disk is unknown, so the peer stops.
#[derive(Clone, PartialEq, Debug)]
pub struct LogDone {
    /// LSN of the batch's last record.
    pub last: Lsn,
    /// Whether the batch was synced.
    pub sync: bool,
    /// The outcome of the write and sync.
    pub result: Result<(), DiskError>,
}

/// A job that allocates a segment, writes its header, syncs it and renames it into place.
#[derive(Clone, PartialEq, Debug)]
pub struct PrepareSegment {
    /// The segment.
    pub segment: SegmentInfo,
    /// Creation time in Unix milliseconds, or 0 if unknown. Informational only.
    pub wall_ms: u64,
    /// An obsolete segment of the same size to recycle, which avoids zero-filling.
    pub of: Option<u32>,
    /// Bytes that must remain free afterwards, or the job fails. Ignored when recycling, which takes no space.
    pub leaves: u64,
    /// Whether to zero-fill the file. Later syncs then need no metadata update and are faster, but every byte is written twice.
    pub with_zeros: bool,
}

/// The result of preparing a segment.
#[derive(Clone, PartialEq, Debug)]
pub struct SegmentPrepared {
    /// The segment ID.
    pub id: u32,
    /// Whether it is ready.
    pub result: Result<(), DiskError>,
}

/// A job that reads one record.
#[derive(Clone, PartialEq, Debug)]
pub struct ReadRecord {
    /// Caller-chosen ID, echoed in the result.
    pub ticket: u64,
    /// The record's location.
    pub location: Location,
    /// The segment containing it.
    pub segment: SegmentInfo,
}

/// The result of a record read.
#[derive(Clone, PartialEq, Debug)]
pub struct RecordRead {
    /// As in the job.
    pub ticket: u64,
    /// As in the job.
    pub location: Location,
    /// The whole record with its checksum verified, for [`Record::read`](crate::storage::Record::read).
    pub result: Result<Bytes, ReadError>,
}

/// Why a record could not be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The record is corrupt.
    #[error("{file} is corrupt at byte {offset}: {found}")]
    Damaged {
        /// The file, relative to the data directory.
        file: String,
        /// The record's byte offset.
        offset: u64,
        /// A description of the corruption.
        found: String,
    },
}

/// A per-thread LRU cache of open segment files.
pub struct OpenFiles<D: Disk> {
    files: BTreeMap<u32, (u64, D::File)>,
    /// Access counter for LRU eviction.
    uses: u64,
}

impl<D: Disk> Default for OpenFiles<D> {
    fn default() -> Self {
        OpenFiles { files: BTreeMap::new(), uses: 0 }
    }
}

impl<D: Disk> OpenFiles<D> {
    pub(in crate::storage) fn get(&mut self, disk: &D, segment: u32) -> Result<&D::File, DiskError> {
        self.uses += 1;
        if !self.files.contains_key(&segment) {
            let file = disk.open(&segment_path(segment), Mode::Write)?;
            if self.files.len() >= SEGMENT_FILES_OPEN_MAX {
                let oldest = self.files.iter().min_by_key(|(_, (used, _))| *used).map(|(id, _)| *id);
                self.files.remove(&oldest.expect("there are open files"));
            }
            self.files.insert(segment, (self.uses, file));
        }

        let (used, file) = self.files.get_mut(&segment).expect("the file was just inserted");
        *used = self.uses;
        Ok(file)
    }

    /// Closes a file that is not needed any more.
    pub(in crate::storage) fn forget(&mut self, segment: u32) {
        self.files.remove(&segment);
    }
}

pub(in crate::storage) fn run_write<D: Disk>(disk: &D, files: &mut OpenFiles<D>, write: &LogWrite) -> Result<(), DiskError> {
    let file = files.get(disk, write.segment)?;
    disk.write_at(file, write.offset, &write.bytes)?;
    if write.sync { disk.sync(file) } else { Ok(()) }
}

/// Write size for zero-filling: large enough for disk throughput without using much memory.
const ZEROS_BYTES: usize = 256 << 10;
/// Zeros are synced in portions of this size, since a sync of the WAL may have to wait for a whole one.
const ZEROS_SYNC_BYTES: u64 = 2 << 20;

/// Creates or recycles a segment. Its directory entry is durable on return.
pub(in crate::storage) fn prepare_segment<D: Disk>(disk: &D, prepare: &PrepareSegment) -> Result<(), DiskError> {
    let id = prepare.segment.id;
    let temporary = temporary_path(id);
    let written = match prepare.of {
        None => create_segment(disk, &temporary, prepare),
        Some(old) => reuse(disk, &segment_path(old), &temporary, prepare),
    };
    if written.is_err() {
        // Free the partial file, since the disk may be full. Only the original error is reported.
        let _ = disk.remove(&temporary);
    }
    written?;

    // The file is synced before it is renamed, so a bad header in the log directory is never a torn write.
    disk.rename(&temporary, &segment_path(id))?;
    mutant!(DirUnsynced, return Ok(()));
    disk.sync_dir(LOG_DIR)
}

/// Recycles a segment file. The removal of its old name must be durable before the header changes.
fn reuse<D: Disk>(disk: &D, old: &str, path: &str, prepare: &PrepareSegment) -> Result<(), DiskError> {
    disk.rename(old, path)?;
    disk.sync_dir(LOG_DIR)?;
    disk.sync_dir(TMP_DIR)?;

    let file = disk.open(path, Mode::Write)?;
    disk.write_at(&file, 0, &encode_header(prepare.segment, prepare.wall_ms, true))?;
    disk.sync(&file)
}

fn create_segment<D: Disk>(disk: &D, path: &str, prepare: &PrepareSegment) -> Result<(), DiskError> {
    let size = prepare.segment.size;
    if prepare.leaves > 0 && disk.free() < size.saturating_add(prepare.leaves) {
        let message = "the remaining space is reserved for deletes and compaction".to_string();
        return Err(DiskError { call: Call::Write, path: path.to_string(), reason: Reason::Full, message });
    }

    let file = disk.open(path, Mode::Create)?;
    disk.write_at(&file, 0, &encode_header(prepare.segment, prepare.wall_ms, false))?;
    if prepare.with_zeros || !disk.set_aside(&file, size)? {
        write_zeros(disk, &file, HEADER_BYTES..size)?;
    }
    disk.sync(&file)
}

fn write_zeros<D: Disk>(disk: &D, file: &D::File, range: Range<u64>) -> Result<(), DiskError> {
    let zeros = vec![0; ZEROS_BYTES.min(usize::try_from(range.end).unwrap_or(usize::MAX))];
    let mut at = range.start;
    while at < range.end {
        let count = (range.end - at).min(zeros.len() as u64);
        disk.write_at(file, at, &zeros[..count as usize])?;
        at += count;

        if (at - range.start).is_multiple_of(ZEROS_SYNC_BYTES) {
            disk.sync(file)?;
        }
    }
    Ok(())
}

/// Starts readahead for a record.
pub fn begin_read<D: Disk>(disk: &D, files: &mut OpenFiles<D>, read: &ReadRecord) {
    // Errors are reported by the read itself.
    if let Ok(file) = files.get(disk, read.segment.id) {
        disk.begin_read(file, read.location.byte(), read.location.bytes_max());
    }
}

pub(in crate::storage) fn read_record<D: Disk>(
    disk: &D,
    files: &mut OpenFiles<D>,
    read: &ReadRecord,
    mut bytes: BytesMut,
    read_at: impl Fn(&D, &D::File, u64, &mut [u8]) -> Result<usize, DiskError>,
) -> Result<Bytes, ReadError> {
    let offset = read.location.byte();
    let corrupt = |found: String| ReadError::Damaged { file: segment_path(read.segment.id), offset, found };
    let missing = |error: DiskError| match error.reason {
        Reason::NotFound if error.call == Call::Open => corrupt("the file is missing".into()),
        _ => ReadError::Disk(error),
    };

    let available = read.segment.size.saturating_sub(offset);
    let count = usize::try_from(available).unwrap_or(usize::MAX).min(read.location.bytes_max());
    let file = files.get(disk, read.segment.id).map_err(missing)?;
    bytes.resize(count, 0);
    let found = read_at(disk, file, offset, &mut bytes)?;
    bytes.truncate(found);

    if bytes.len() < FRAME_BYTES {
        return Err(corrupt("unexpected end of file".into()));
    }
    let size = frame::size(&bytes, bytes.len() as u64).map_err(|bad| corrupt(bad.to_string()))?;
    bytes.truncate(size);
    frame::verify(&bytes, read.segment.salt, offset).map_err(|bad| corrupt(bad.to_string()))?;
    Ok(bytes.freeze())
}
