//! Segment files, which hold all records.
//!
//! *Log* segments, in `log/`, receive new records. Each is allocated or recycled under a temporary name, given its header, synced,
//! and only then renamed into place. A bad header is therefore always corruption, never a torn write. *Cold* segments, in `cold/`,
//! hold records moved by `compaction`.
//!
//! ```text
//!    0   u64  magic "HENGELOG"            32  u64  salt, random for each use of the file
//!    8   u32  format version              40  u64  size of the file in bytes
//!   12   u32  stream: 0 log, 1 cold       48  u64  creation time in Unix milliseconds
//!   16   u64  number of the segment       56  u32  zero
//!   24   u64  1: recycled                 60  u32  CRC32C of the 60 bytes before
//! 2048   the same 64 bytes again: all records of the segment depend on the salt
//! 4096   records
//! ```
//!
//! A log segment's first record is always a mark or a seal. Its LSN defines where the segment starts, and thus where the previous
//! one ends, regardless of any further bytes there. In a recycled segment, stale data follows the records; it never validates
//! because the salt has changed.

use super::frame::UNIT;
use crate::storage::io::disk::{Disk, DiskError, Reason};
use crate::storage::io::fields::Reader;
use std::ops::RangeInclusive;

/// Offset of the first record.
pub(in crate::storage) const HEADER_BYTES: u64 = 4_096;
/// Offset of the second copy of the header.
const COPY_AT: usize = 2_048;
const COPY_BYTES: usize = 64;
const MAGIC: [u8; 8] = *b"HENGELOG";
/// The version of the format that this program reads and writes.
const VERSION: u32 = 1;

/// A segment holds at least a mark, and its offsets fit a [`Location`](crate::storage::Location).
const SIZES: RangeInclusive<u64> = 2 * HEADER_BYTES..=(u32::MAX as u64) * UNIT as u64;

/// Directory of the log segments.
pub(in crate::storage) const LOG_DIR: &str = "log";
/// Directory of the cold segments, which compaction writes.
pub(in crate::storage) const COLD_DIR: &str = "cold";
/// Set in the ID of a cold segment. Log and cold segments share one number sequence, so a higher number is always newer.
const COLD: u32 = 1 << 31;
/// Directory of unfinished files; emptied at every startup.
pub(in crate::storage) const TMP_DIR: &str = "tmp";

/// The metadata needed to read a segment's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentInfo {
    /// The segment ID. Segment numbers only increase.
    pub id: u32,
    /// The salt of its records.
    pub salt: u64,
    /// The size of its file in bytes.
    pub size: u64,
}

/// The path of a segment, relative to the data directory.
pub fn segment_path(id: u32) -> String {
    format!("{}/{}", if is_cold(id) { COLD_DIR } else { LOG_DIR }, file_name(id))
}

/// True for a segment written by compaction, which is not part of the log.
pub(in crate::storage) fn is_cold(id: u32) -> bool {
    id & COLD != 0
}

/// The ID of the cold segment with this number.
pub(in crate::storage) fn cold(number: u32) -> u32 {
    number | COLD
}

/// A segment's sequence number: its ID without the cold bit.
pub(in crate::storage) fn number(id: u32) -> u32 {
    id & !COLD
}

/// The path of a segment while it is being prepared.
pub(in crate::storage) fn temporary_path(id: u32) -> String {
    format!("{TMP_DIR}/{}", file_name(id))
}

fn file_name(id: u32) -> String {
    format!("{:016x}.seg", number(id))
}

/// The number of the segment with this file name; `None` for any other file.
pub(in crate::storage) fn parse_file_name(name: &str) -> Option<u32> {
    let id = u32::from_str_radix(name.strip_suffix(".seg")?, 16).ok()?;
    (id > 0 && file_name(id) == name).then_some(id)
}

/// The IDs of the cold segments on disk, sorted.
pub(in crate::storage) fn cold_segments<D: Disk>(disk: &D) -> Result<Vec<u32>, DiskError> {
    let names = match disk.list(COLD_DIR) {
        Err(error) if error.reason == Reason::NotFound => Vec::new(),
        names => names?,
    };
    let mut ids: Vec<u32> = names.iter().filter_map(|name| parse_file_name(name)).map(cold).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Why a header cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(in crate::storage) enum BadHeader {
    /// Neither copy is intact.
    #[error("both copies of the segment header are corrupt")]
    Corrupt,
    /// Written by another version.
    #[error("format version {0}, but this program supports only version {VERSION}")]
    Version(u32),
    /// The header is intact but belongs to another segment.
    #[error("the header of segment {0:016x}")]
    Misplaced(u64),
}

/// Encodes the first `HEADER_BYTES` of a segment file. `wall_ms` is the creation time; `is_reused` marks a recycled file.
pub(in crate::storage) fn encode_header(segment: SegmentInfo, wall_ms: u64, is_reused: bool) -> Vec<u8> {
    let mut copy = [0; COPY_BYTES];
    copy[..8].copy_from_slice(&MAGIC);
    copy[8..12].copy_from_slice(&VERSION.to_le_bytes());
    copy[12..16].copy_from_slice(&u32::from(is_cold(segment.id)).to_le_bytes());
    copy[24..32].copy_from_slice(&u64::from(is_reused).to_le_bytes());
    copy[16..24].copy_from_slice(&u64::from(segment.id).to_le_bytes());
    copy[32..40].copy_from_slice(&segment.salt.to_le_bytes());
    copy[40..48].copy_from_slice(&segment.size.to_le_bytes());
    copy[48..56].copy_from_slice(&wall_ms.to_le_bytes());
    let crc = crc32c::crc32c(&copy[..60]);
    copy[60..].copy_from_slice(&crc.to_le_bytes());

    let mut header = vec![0; HEADER_BYTES as usize];
    header[..COPY_BYTES].copy_from_slice(&copy);
    header[COPY_AT..COPY_AT + COPY_BYTES].copy_from_slice(&copy);
    header
}

/// Decodes the header of segment `id`. `bytes` may be short if the file is truncated.
pub(in crate::storage) fn decode_header(bytes: &[u8], id: u32) -> Result<SegmentInfo, BadHeader> {
    let HeaderCopy { version, segment, salt, size, .. } = intact_copy(bytes).ok_or(BadHeader::Corrupt)?;
    if version != VERSION {
        return Err(BadHeader::Version(version));
    }
    if segment != u64::from(id) {
        return Err(BadHeader::Misplaced(segment));
    }
    if !SIZES.contains(&size) || !size.is_multiple_of(UNIT as u64) {
        return Err(BadHeader::Corrupt);
    }
    Ok(SegmentInfo { id, salt, size })
}

/// True if the segment was recycled, so that its records are followed by stale data instead of zeros.
pub(in crate::storage) fn is_reused(header: &[u8]) -> bool {
    intact_copy(header).is_some_and(|copy| copy.is_reused)
}

fn intact_copy(bytes: &[u8]) -> Option<HeaderCopy> {
    [0, COPY_AT].into_iter().find_map(|at| bytes.get(at..at + COPY_BYTES).and_then(decode_copy))
}

/// How many of the two header copies are intact.
pub(in crate::storage) fn header_copies(bytes: &[u8]) -> usize {
    [0, COPY_AT].into_iter().filter(|at| bytes.get(*at..at + COPY_BYTES).and_then(decode_copy).is_some()).count()
}

struct HeaderCopy {
    version: u32,
    segment: u64,
    is_reused: bool,
    salt: u64,
    size: u64,
}

fn decode_copy(copy: &[u8]) -> Option<HeaderCopy> {
    let crc = u32::from_le_bytes(copy[60..64].try_into().ok()?);
    if copy[..8] != MAGIC || crc32c::crc32c(&copy[..60]) != crc {
        return None;
    }

    let mut reader = Reader::new(&copy[8..]);
    let version = reader.u32()?;
    let _stream = reader.u32()?;
    let segment = reader.u64()?;
    let is_reused = reader.u64()? != 0;
    Some(HeaderCopy { version, segment, is_reused, salt: reader.u64()?, size: reader.u64()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: SegmentInfo = SegmentInfo { id: 7, salt: 0x1234_5678_9abc_def0, size: 1 << 20 };

    #[test]
    fn a_header_survives_any_flipped_bit() {
        let intact = encode_header(SEGMENT, 5, false);
        assert_eq!(decode_header(&intact, 7), Ok(SEGMENT));
        for bit in 0..intact.len() * 8 {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_header(&flipped, 7), Ok(SEGMENT), "bit {bit}");
        }
    }

    #[test]
    fn corrupt_misplaced_or_unsupported_headers_are_rejected() {
        let mut corrupted = encode_header(SEGMENT, 5, false);
        assert_eq!(decode_header(&corrupted, 8), Err(BadHeader::Misplaced(7)));
        assert_eq!(decode_header(&corrupted[..10], 7), Err(BadHeader::Corrupt));
        assert_eq!(decode_header(&[], 7), Err(BadHeader::Corrupt));
        corrupted[33] ^= 1;
        corrupted[COPY_AT + 41] ^= 1;
        assert_eq!(decode_header(&corrupted, 7), Err(BadHeader::Corrupt));
        let mut newer = encode_header(SEGMENT, 5, false);
        newer[8] = 2;
        let crc = crc32c::crc32c(&newer[..60]);
        newer[60..64].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(decode_header(&newer, 7), Err(BadHeader::Version(2)));
    }

    #[test]
    fn only_canonical_segment_names_are_parsed() {
        assert_eq!(parse_file_name("00000000000000ff.seg"), Some(255));
        for name in ["ff.seg", "00000000000000FF.seg", "00000000000000ff.seg~", "0000000000000000.seg", "+0000000000000ff.seg", "x"]
        {
            assert_eq!(parse_file_name(name), None, "{name}");
        }
    }
}
