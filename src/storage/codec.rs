//! Codecs for the individual on-disk structures, for tools that test corrupt or generated input. The store itself reads and writes
//! whole logs. See spec/storage-format.md.

use crate::base::msgpack;
use crate::message::{Lsn, MemberRecord};
use crate::ring::Change;
use crate::storage::log::frame::{encode_unstamped, size, stamp, verify};
use crate::storage::log::record::{LoggedMember, Malformed, Record};
use crate::storage::log::segment::{SegmentInfo, decode_header, encode_header};
use crate::storage::meta::identity::{self, Identity};
use crate::storage::meta::members;
use bytes::{Bytes, BytesMut};

/// Encodes a record with its frame, checksum and padding, for the given byte offset in a segment.
pub fn encode_record(record: &Record<'_>, segment: SegmentInfo, offset: u64, position: Lsn) -> Bytes {
    let mut out = BytesMut::new();
    encode_unstamped(&mut out, record, segment.salt);
    stamp(&mut out, segment.salt, offset, position);
    out.freeze()
}

/// Decodes the first record in `bytes`, which start at `offset` in the segment. `None` if the length or checksum is invalid.
///
/// # Errors
/// [`Malformed`] if the checksum is valid but the record cannot be decoded.
pub fn decode_record(bytes: &[u8], segment: SegmentInfo, offset: u64) -> Option<Result<(Lsn, Record<'_>), Malformed>> {
    let record = &bytes[..size(bytes.first_chunk::<8>()?, bytes.len() as u64).ok()?];
    verify(record, segment.salt, offset).ok()?;
    Some(Record::read(record))
}

/// Recomputes the checksum of the first record in `bytes`, if its length is valid.
pub fn recompute_record_checksum(bytes: &mut [u8], segment: SegmentInfo, offset: u64) {
    let Some(head) = bytes.first_chunk::<16>() else { return };
    let position = Lsn(u64::from_le_bytes(head[8..].try_into().expect("eight bytes")));
    if let Ok(size) = size(&head[..8], bytes.len() as u64) {
        stamp(&mut bytes[..size], segment.salt, offset, position);
    }
}

/// Overwrites the last four bytes with the checksum of the rest, as in segment headers and identity slots. Requires at least four
/// bytes.
pub fn recompute_checksum(bytes: &mut [u8]) {
    let (payload, checksum) = bytes.split_last_chunk_mut::<4>().expect("a checksum has four bytes");
    *checksum = crc32c::crc32c(payload).to_le_bytes();
}

/// Encodes a segment header. `wall_ms` is the creation time in Unix milliseconds.
pub fn encode_segment_header(segment: SegmentInfo, wall_ms: u64) -> Vec<u8> {
    encode_header(segment, wall_ms, false)
}

/// Decodes the header of segment `id`.
///
/// # Errors
/// A message if the header is corrupt, has another format version, or belongs to another segment.
pub fn decode_segment_header(bytes: &[u8], id: u32) -> Result<SegmentInfo, String> {
    decode_header(bytes, id).map_err(|error| error.to_string())
}

/// Encodes an identity slot.
pub fn encode_identity(identity: &Identity) -> Vec<u8> {
    identity::encode(identity)
}

/// Decodes an identity slot. `None` if it is truncated or corrupt.
///
/// # Errors
/// The slot's format version, if it is intact but unsupported.
pub fn decode_identity(bytes: &[u8]) -> Option<Result<Identity, u32>> {
    identity::decode(bytes)
}

/// Calls `visit` with the log representation of a member record.
pub fn encode_member(record: &MemberRecord, visit: impl FnOnce(LoggedMember<'_>)) {
    members::with_logged_member(record, visit);
}

/// Decodes a member record from its log representation.
///
/// # Errors
/// A message describing the invalid field.
pub fn decode_member(logged: &LoggedMember<'_>) -> Result<MemberRecord, String> {
    members::decode(logged).map_err(|error| error.to_string())
}

/// Encodes a membership change as stored in its log record.
pub fn encode_change(change: &Change) -> Vec<u8> {
    msgpack::encode(change)
}

/// Decodes a membership change.
///
/// # Errors
/// The decoder's error message.
pub fn decode_change(bytes: &[u8]) -> Result<Change, String> {
    msgpack::decode(bytes).map_err(|error| error.to_string())
}
