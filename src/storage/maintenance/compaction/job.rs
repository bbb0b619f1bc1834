//! Compaction's disk jobs: scan part of a segment, copy records, drop segments.

use crate::broken::mutant;
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::io::quarantine::quarantine;
use crate::storage::log::frame::{self, FRAME_BYTES, UNIT};
use crate::storage::log::job::OpenFiles;
use crate::storage::log::location::Location;
use crate::storage::log::record::{Record, kind};
use crate::storage::log::segment::{
    COLD_DIR, HEADER_BYTES, LOG_DIR, SegmentInfo, encode_header, is_cold, segment_path, temporary_path,
};
use crate::vclock::Generation;
use bytes::{Bytes, BytesMut};

/// A job that scans one piece (byte range) of a segment for intact records.
#[derive(Clone, PartialEq, Debug)]
pub struct GatherRecords {
    /// The segment.
    pub segment: SegmentInfo,
    /// Byte offset of the first record to scan.
    pub from: u64,
    /// Upper bound on the end offset of the segment's last record.
    pub to: u64,
    /// Upper bound on the segment's LSNs; exact for a WAL segment.
    pub last: Lsn,
    /// Target piece size in bytes. The piece grows to fit its first record, or to a few times this size if it has few records.
    pub bytes: usize,
}

/// The result of a [`GatherRecords`] job.
#[derive(Clone, PartialEq, Debug)]
pub struct Gathered {
    /// The number of the segment.
    pub segment: u32,
    /// The records found, or the I/O error.
    pub result: Result<Piece, DiskError>,
}

/// A scanned byte range of a segment.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Piece {
    /// The bytes read.
    pub bytes: Bytes,
    /// Offset of `bytes` in the segment.
    pub from: u64,
    /// Offset and length of each intact record in `bytes`.
    pub records: Vec<(u32, u32)>,
    /// Offset of the next piece; `None` at the end of the segment.
    pub next: Option<u64>,
    /// True if corrupt bytes were skipped.
    pub is_damaged: bool,
}

/// A job that copies records into a cold segment and syncs it.
#[derive(Clone, PartialEq, Debug)]
pub struct CopyRecords {
    /// The destination segment.
    pub target: SegmentInfo,
    /// The destination byte offset.
    pub at: u64,
    /// True if the segment file must be created first.
    pub is_new: bool,
    /// The buffer containing the records.
    pub source: Bytes,
    /// Offset and length of each record in `source`.
    pub records: Vec<(u32, u32)>,
}

/// The result of a [`CopyRecords`] job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Copied {
    /// The new locations, in input order.
    pub locations: Vec<Location>,
    /// Byte offset of the end of the last record.
    pub end: u64,
}

/// A job that removes unreferenced segments.
#[derive(Clone, PartialEq, Debug)]
pub struct DropSegments {
    /// The segment ids.
    pub segments: Vec<u32>,
    /// Set for corrupt segments, which move to this generation's directory under `quarantine/` for inspection.
    pub aside: Option<Generation>,
}

/// Scans one piece, skipping corrupt bytes.
pub(in crate::storage) fn gather<D: Disk>(disk: &D, files: &mut OpenFiles<D>, job: &GatherRecords) -> Result<Piece, DiskError> {
    let mut piece = Piece { from: job.from, ..Piece::default() };
    let file = match files.get(disk, job.segment.id) {
        Err(error) if error.reason == Reason::NotFound => return Ok(Piece { is_damaged: true, ..piece }),
        file => file?,
    };

    let mut bytes = BytesMut::with_capacity((job.to - job.from).min((READS_MAX * job.bytes) as u64) as usize);
    read_more(disk, file, job, &mut bytes, job.bytes)?;
    // Read ahead: data written minutes ago has often left the page cache.
    disk.begin_read(file, job.from + bytes.len() as u64, PIECES_AHEAD * job.bytes);

    let mut at = 0;
    while job.from + (at as u64) < job.to {
        match probe(&bytes[at..], job, job.from + at as u64) {
            Probe::Intact(size, position) => {
                let is_seal = bytes[at + FRAME_BYTES - 1] == kind::SEAL;
                piece.records.push((at as u32, size as u32));
                at += size;
                if (is_seal || position == job.last) && !is_cold(job.segment.id) {
                    break;
                }
            }
            Probe::Truncated(_) if at > 0 => {
                let has_enough = piece.records.len() >= job.bytes / BYTES_PER_RECORD || bytes.len() >= READS_MAX * job.bytes;
                if has_enough || read_more(disk, file, job, &mut bytes, job.bytes)? == 0 {
                    piece.next = Some(job.from + at as u64);
                    break;
                }
            }
            // The first record is larger than the piece, which is not an error.
            Probe::Truncated(size) if bytes.len() < size && !bytes.is_empty() => {
                let missing = size - bytes.len();
                if read_more(disk, file, job, &mut bytes, missing)? < missing {
                    piece.is_damaged = true;
                    at += UNIT;
                }
            }
            Probe::Truncated(_) => {
                piece.is_damaged = true;
                break;
            }
            Probe::BadFrame => {
                piece.is_damaged = true;
                at += UNIT;
            }
        }
    }

    piece.bytes = bytes.freeze();
    Ok(piece)
}

/// Appends up to `more` bytes to the piece and returns the number read.
fn read_more<D: Disk>(
    disk: &D,
    file: &D::File,
    job: &GatherRecords,
    bytes: &mut BytesMut,
    more: usize,
) -> Result<usize, DiskError> {
    let before = bytes.len();
    let left = job.to - job.from - bytes.len() as u64;
    bytes.resize(before + left.min(more as u64) as usize, 0);
    let found = disk.read_at(file, job.from + before as u64, &mut bytes[before..])?;
    bytes.truncate(before + found);
    Ok(found)
}

/// Maximum reads per piece. Combining reads amortizes the round trip between core and disk thread on a busy machine.
const READS_MAX: usize = 4;
/// A piece stops growing once it has one record per this many requested bytes. The core takes about 1 ms per 1,000 records.
const BYTES_PER_RECORD: usize = 512;
/// Read-ahead distance.
const PIECES_AHEAD: usize = 4;

/// The result of parsing at an offset.
enum Probe {
    /// An intact record's size and LSN.
    Intact(usize, Lsn),
    /// The buffer is too short; this many bytes are needed.
    Truncated(usize),
    /// No record.
    BadFrame,
}

fn probe(bytes: &[u8], job: &GatherRecords, offset: u64) -> Probe {
    let Some(head) = bytes.get(..FRAME_BYTES) else { return Probe::Truncated(FRAME_BYTES) };
    let position = Lsn(u64::from_le_bytes(head[8..16].try_into().expect("eight bytes")));
    let size = match frame::size(head, job.to - offset) {
        Ok(size) if position <= job.last => size,
        _ => return Probe::BadFrame,
    };
    match bytes.get(..size) {
        None => Probe::Truncated(size),
        Some(record) if frame::verify(record, job.segment.salt, offset).is_ok() => Probe::Intact(size, position),
        Some(_) => Probe::BadFrame,
    }
}

/// Copies records without their replay-only fields. Copies keep their LSNs, which order a key's records across segments.
pub(in crate::storage) fn copy<D: Disk>(disk: &D, files: &mut OpenFiles<D>, job: &CopyRecords) -> Result<Copied, DiskError> {
    let copied = copy_into(disk, files, job);
    if copied.is_err() && job.is_new {
        // Nothing references the new file, and on a full disk each retry would leak another. Report the original error.
        files.forget(job.target.id);
        let _ = disk.remove(&segment_path(job.target.id));
        let _ = disk.remove(&temporary_path(job.target.id));
    }
    copied
}

fn copy_into<D: Disk>(disk: &D, files: &mut OpenFiles<D>, job: &CopyRecords) -> Result<Copied, DiskError> {
    let SegmentInfo { id, salt, .. } = job.target;
    if job.is_new {
        create_cold_segment(disk, job.target)?;
    }

    let mut out = BytesMut::with_capacity(job.records.iter().map(|(_, size)| *size as usize).sum());
    let mut locations = Vec::with_capacity(job.records.len());
    for (from, size) in &job.records {
        let record = &job.source[*from as usize..][..*size as usize];
        let (position, record) = Record::read(record).expect("the record was read earlier");
        let Record::Entry { partition, epoch, key, entry, .. } = record else { unreachable!("only entries are copied") };

        let begin = out.len();
        let size = frame::encode_unstamped(&mut out, &Record::Entry { partition, epoch, key, entry, gone: &[], retry: None }, salt);
        let offset = job.at + begin as u64;
        frame::stamp(&mut out[begin..], salt, offset, position);
        locations.push(Location::new(id, offset, size));
    }

    let file = files.get(disk, id)?;
    disk.write_at(file, job.at, &out)?;
    let copied = Copied { locations, end: job.at + out.len() as u64 };
    mutant!(CopyUnsynced, return Ok(copied));
    // The copies must be durable before a `Moved` record points to them.
    disk.sync(file)?;
    Ok(copied)
}

fn create_cold_segment<D: Disk>(disk: &D, segment: SegmentInfo) -> Result<(), DiskError> {
    let temporary = temporary_path(segment.id);
    let file = disk.open(&temporary, Mode::Create)?;
    disk.write_at(&file, 0, &encode_header(segment, 0, false))?;
    disk.sync(&file)?;

    disk.rename(&temporary, &segment_path(segment.id))?;
    disk.sync_dir(COLD_DIR)
}

/// Removes segments, truncating them so that the space is freed even if they are still open elsewhere.
pub(in crate::storage) fn drop_segments<D: Disk>(disk: &D, files: &mut OpenFiles<D>, job: &DropSegments) -> Result<(), DiskError> {
    for id in &job.segments {
        files.forget(*id);
    }
    if let Some(generation) = job.aside {
        return quarantine(disk, generation, &job.segments.iter().map(|id| segment_path(*id)).collect::<Vec<_>>());
    }

    for id in &job.segments {
        match disk.rename(&segment_path(*id), &temporary_path(*id)) {
            Err(error) if error.reason == Reason::NotFound => {}
            renamed => renamed?,
        }
    }

    // The rename must be durable before truncation: startup rejects a segment without a header.
    disk.sync_dir(LOG_DIR)?;
    disk.sync_dir(COLD_DIR)?;

    for id in &job.segments {
        drop(disk.open(&temporary_path(*id), Mode::Create)?);
        disk.remove(&temporary_path(*id))?;
    }
    Ok(())
}

/// Offset of a segment's first record.
pub(super) const FIRST_RECORD_OFFSET: u64 = HEADER_BYTES;
