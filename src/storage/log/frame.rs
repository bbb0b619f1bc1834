//! Record framing.
//!
//! ```text
//!  0  u32  CRC32C, salted, of everything that follows, padding included
//!  4  u32  length: from the CRC to the end of the body, without the padding
//!  8  u64  LSN: records are numbered from 1, marks and seals too
//! 16  u8   kind
//! 17  ...  body
//!     ...  zeros up to a multiple of 8
//! ```
//!
//! The CRC is seeded with the segment's random salt and the record's offset, so neither stale data from an earlier use of the
//! sectors nor a misdirected write validates.

use super::record::{Record, encode_entry_head, kind};
use crate::limits::RECORD_BYTES_MAX;
use crate::message::Lsn;
use crate::storage::io::fields::StackBuffer;
use bytes::BytesMut;

/// Record alignment in bytes.
pub(in crate::storage) const UNIT: usize = 8;
/// Size of the frame header that precedes the body.
pub(in crate::storage) const FRAME_BYTES: usize = 17;
/// Exact size of a mark or seal.
pub(in crate::storage) const MARK_BYTES: usize = 40;

pub(in crate::storage) fn padded(length: usize) -> usize {
    length.next_multiple_of(UNIT)
}

/// Appends a record without its CRC and LSN, which depend on its final location. Returns its padded size.
pub(in crate::storage) fn encode_unstamped(out: &mut BytesMut, record: &Record<'_>, salt: u64) -> usize {
    if let Record::Entry { partition, epoch, key, entry, gone: [], retry: None } = *record {
        return put_entry(out, partition, epoch, key, [entry, &[]]);
    }

    let begin = out.len();
    out.extend_from_slice(&[0; FRAME_BYTES - 1]);
    record.put(out, salt);

    let length = out.len() - begin;
    out.resize(begin + padded(length), 0);
    out[begin + 4..begin + 8].copy_from_slice(&length_field(length));
    padded(length)
}

/// Fast path of `encode_unstamped` for a [`Record::Entry`] without `gone` or `retry`. The two slices of `entry` are concatenated.
#[inline(always)]
pub(in crate::storage) fn put_entry(out: &mut BytesMut, partition: u16, epoch: u32, key: &[u8], entry: [&[u8]; 2]) -> usize {
    let mut head = StackBuffer::default();
    head.skip(FRAME_BYTES - 1);
    encode_entry_head(&mut head, 0, partition, epoch);
    head.push_varint(key.len() as u64);
    let length = head.bytes().len() + key.len() + entry[0].len() + entry[1].len();
    head.set(4, length_field(length));

    let begin = out.len();
    out.resize(begin + padded(length), 0);
    let mut rest = &mut out[begin..];
    for piece in [head.bytes(), key, entry[0], entry[1]] {
        let (field, after) = rest.split_at_mut(piece.len());
        field.copy_from_slice(piece);
        rest = after;
    }
    padded(length)
}

/// Truncation is harmless: such a length far exceeds `RECORD_BYTES_MAX`, and the caller rejects the record by its returned size.
fn length_field(length: usize) -> [u8; 4] {
    (length as u32).to_le_bytes()
}

/// Fills in the LSN and CRC of a record from [`encode_unstamped`]. `bytes` is exactly the record; `offset` is its segment offset.
pub(in crate::storage) fn stamp(bytes: &mut [u8], salt: u64, offset: u64, position: Lsn) {
    bytes[8..16].copy_from_slice(&position.0.to_le_bytes());
    let crc = checksum(bytes, salt, offset);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
}

/// Like `stamp`, for the last record in a buffer, starting at `begin`.
#[inline(always)]
pub(in crate::storage) fn stamp_last(bytes: &mut [u8], begin: usize, salt: u64, offset: u64, position: Lsn) {
    // Temporarily overwrite the preceding bytes with the seed so that one CRC call suffices; two cost a third more.
    let Some(from) = (begin + CRC_BYTES).checked_sub(SEED_BYTES) else {
        stamp(&mut bytes[begin..], salt, offset, position);
        return;
    };

    bytes[begin + 8..begin + 16].copy_from_slice(&position.0.to_le_bytes());
    let before: [u8; SEED_BYTES - CRC_BYTES] = bytes[from..begin].try_into().expect("the slice has the exact length");
    bytes[from..begin + CRC_BYTES].copy_from_slice(&seed(salt, offset));
    let crc = crc32c::crc32c(&bytes[from..]);

    bytes[from..begin].copy_from_slice(&before);
    bytes[begin..begin + CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
}

fn checksum(bytes: &[u8], salt: u64, offset: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&seed(salt, offset)), &bytes[CRC_BYTES..])
}

const CRC_BYTES: usize = 4;
const SEED_BYTES: usize = 16;

/// The prefix of a record's checksum input.
#[inline]
fn seed(salt: u64, offset: u64) -> [u8; SEED_BYTES] {
    let mut seed = [0; SEED_BYTES];
    seed[..8].copy_from_slice(&salt.to_le_bytes());
    seed[8..].copy_from_slice(&offset.to_le_bytes());
    seed
}

/// Why the bytes are not a valid record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(in crate::storage) enum BadFrame {
    /// The length is 0 (as in a part of the segment that was never written), or out of range.
    #[error("a record length of {0}")]
    Length(u32),
    /// The CRC does not match.
    #[error("a checksum of {found:08x} (computed {computed:08x})")]
    Checksum {
        /// The stored CRC.
        found: u32,
        /// The CRC of the bytes read.
        computed: u32,
    },
    /// An intact record with an unexpected LSN.
    #[error("record {0}")]
    Position(u64),
}

/// A record's padded size, from its first 8 bytes. `available` is the number of bytes available.
pub(in crate::storage) fn size(head: &[u8], available: u64) -> Result<usize, BadFrame> {
    let length = u32::from_le_bytes(head[4..8].try_into().expect("four bytes"));
    let fits = (FRAME_BYTES..=RECORD_BYTES_MAX).contains(&(length as usize)) && padded(length as usize) as u64 <= available;
    if fits { Ok(padded(length as usize)) } else { Err(BadFrame::Length(length)) }
}

/// Checks a record's CRC. `bytes` must have the length returned by [`size`].
pub(in crate::storage) fn verify(bytes: &[u8], salt: u64, offset: u64) -> Result<(), BadFrame> {
    let found = u32::from_le_bytes(bytes[..4].try_into().expect("four bytes"));
    let computed = checksum(bytes, salt, offset);
    if found == computed { Ok(()) } else { Err(BadFrame::Checksum { found, computed }) }
}

/// If `bytes` starts with a valid mark or seal for this salt, returns its own LSN and the durable LSN it records.
pub(in crate::storage) fn read_proof(bytes: &[u8], salt: u64, offset: u64) -> Option<(Lsn, Lsn)> {
    let bytes = bytes.get(..MARK_BYTES)?;
    // Cheap checks first: this runs at every aligned offset after a bad record.
    let likely = matches!(bytes[16], kind::MARK | kind::SEAL)
        && bytes[4..8] == (MARK_BYTES as u32).to_le_bytes()
        && bytes[32..40] == salt.to_le_bytes();
    if !likely || verify(bytes, salt, offset).is_err() {
        return None;
    }

    match Record::read(bytes).ok()? {
        (position, Record::Mark { durable, .. } | Record::Seal { durable, .. }) => Some((position, durable)),
        _ => None,
    }
}
