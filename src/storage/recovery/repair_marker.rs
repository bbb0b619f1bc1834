//! Repair records (`Record::Repaired`), which let recovery skip a corrupt range whose live data has been rewritten.
//!
//! A repair record follows the rewritten data in the log, so replay that reaches it has applied all of that data. If it is torn,
//! corrupt or beyond a torn tail, replay never reaches it and rejects the range as usual. It also carries a digest of the store's
//! state: recovery fails if skipping the range led to a different state.

use crate::message::Lsn;
use crate::storage::index::Index;
use crate::storage::io::disk::{Disk, DiskError, Mode};
use crate::storage::io::window::Window;
use crate::storage::log::corrupt_range::CorruptRange;
use crate::storage::log::fields::encode_targets;
use crate::storage::log::frame::{self, FRAME_BYTES, UNIT};
use crate::storage::log::record::{REPAIR_MARKER_BYTES, Record, kind};
use crate::storage::log::segment::{HEADER_BYTES, SegmentInfo, segment_path};
use crate::storage::meta::fences::Fences;
use crate::storage::trie::Summary;
use crate::vclock::encode_dot_set;
use siphasher::sip::SipHasher13;
use std::collections::BTreeMap;
use std::hash::Hasher;

/// Ranges that have a repair record, keyed by segment, start offset and first LSN.
pub(in crate::storage) type RepairMarkers = BTreeMap<(u32, u64, Lsn), CorruptRange>;

/// Searches `segments` for repair records, starting at offset `from` in the first.
pub(in crate::storage) fn find_markers<D: Disk>(disk: &D, segments: &[SegmentInfo], from: u64) -> Result<RepairMarkers, DiskError> {
    let mut markers = RepairMarkers::new();
    for (index, segment) in segments.iter().enumerate() {
        let file = disk.open(&segment_path(segment.id), Mode::Read)?;
        let mut window = Window::new(disk, &file, segment.size);
        let mut at = if index == 0 { from } else { HEADER_BYTES };
        while at < segment.size {
            // Chunks overlap by one repair record so that none is missed at a boundary.
            let piece = window.get(at, PIECE_BYTES + REPAIR_MARKER_BYTES)?;
            if piece.is_empty() {
                break;
            }

            if piece.iter().any(|byte| *byte != 0) {
                for begin in (0..PIECE_BYTES.min(piece.len())).step_by(UNIT) {
                    if let Some(range) = read_marker(&piece[begin..], segment.salt, at + begin as u64) {
                        // The last record wins, since the range may have grown.
                        markers.insert((range.segment, range.from, range.first), range);
                    }
                }
            }
            at += PIECE_BYTES as u64;
        }
    }
    Ok(markers)
}

/// Bytes searched at a time.
const PIECE_BYTES: usize = 64 << 10;

/// If `bytes` starts with a valid repair record, returns its range. Like a mark, the record is authenticated by the segment's salt.
fn read_marker(bytes: &[u8], salt: u64, offset: u64) -> Option<CorruptRange> {
    let length = u32::from_le_bytes(bytes.get(4..8)?.try_into().ok()?);
    let padded = frame::padded(REPAIR_MARKER_BYTES);
    let likely = bytes.get(FRAME_BYTES - 1) == Some(&kind::REPAIRED)
        && length as usize == REPAIR_MARKER_BYTES
        && bytes.get(REPAIR_MARKER_BYTES - 8..REPAIR_MARKER_BYTES)? == salt.to_le_bytes();
    if !likely {
        return None;
    }

    let bytes = bytes.get(..padded)?;
    frame::verify(bytes, salt, offset).ok()?;
    match Record::read(bytes).ok()? {
        (_, Record::Repaired { range, .. }) if range.is_plausible() => Some(range),
        _ => None,
    }
}

/// A digest of the state that replay must restore: entries, clocks, contexts, hints, fences, the ring state and the registers.
///
/// Dots in the partition clock are excluded from contexts, because in-memory contexts are stripped lazily.
pub(in crate::storage) fn digest(index: &Index, fences: &Fences) -> u64 {
    let mut hasher = SipHasher13::new_with_key(index.hash_key());
    let mut buffer = Vec::new();
    hasher.write_usize_le(index.membership().len());

    for partition in index.partitions() {
        let Summary { count, sum } = partition.summary();
        hasher.write(&count.to_le_bytes());
        hasher.write(&sum.to_le_bytes());
        encode_dot_set(partition.clock(), &mut buffer);
        hasher.put(&mut buffer);

        for (key, context) in partition.contexts().iter() {
            let mut context = context.clone();
            context.subtract(partition.clock());
            if !context.is_empty() {
                hasher.write_usize_le(key.len());
                hasher.write(&key);
                encode_dot_set(&context, &mut buffer);
                hasher.put(&mut buffer);
            }
        }

        hasher.write(&[0xff, u8::from(partition.is_complete())]);
        buffer.extend(partition.completeness().encoded());
        hasher.put(&mut buffer);
    }

    for ((partition, key), hint) in index.hints().iter() {
        hasher.write(&partition.0.to_le_bytes());
        hasher.write_usize_le(key.len());
        hasher.write(key);
        hasher.write(&hint.position.0.to_le_bytes());
        hasher.write(&hint.since_ms.to_le_bytes());
        buffer.extend(encode_targets(&hint.targets));
        hasher.put(&mut buffer);
    }

    for (actor, fence) in fences.iter() {
        hasher.write(&actor.0.to_le_bytes());
        hasher.write(&fence.below.0.to_le_bytes());
    }
    if let Some(state) = index.ring_state() {
        hasher.put(&mut state.encode());
    }
    for (partition, register) in index.registers().iter() {
        hasher.write(&partition.0.to_le_bytes());
        hasher.put(&mut register.encode());
    }

    hasher.finish()
}

/// Length-prefixed, platform-independent hashing.
trait HasherExt: Hasher {
    fn write_usize_le(&mut self, value: usize) {
        self.write(&(value as u64).to_le_bytes());
    }

    /// Hashes the buffer with its length, then clears it.
    fn put(&mut self, buffer: &mut Vec<u8>) {
        self.write_usize_le(buffer.len());
        self.write(buffer);
        buffer.clear();
    }
}

impl HasherExt for SipHasher13 {}
