//! Locates and verifies the bytes of a large object.
//!
//! An *extent* is a run of consecutive chunks with a checksum of its own. A multipart upload leaves one for each part, wherever that
//! was written, because XXH3 hashes cannot be combined. Any other object is one extent, which its manifest does not list.

use super::Manifest;
use crate::limits::OBJECT_PARTS_MAX;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use std::hash::Hasher;
use std::ops::Range;
use twox_hash::XxHash3_64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extent {
    pub(crate) first_chunk: u32,
    /// The offset in the object of the first byte after it.
    pub(crate) end: u64,
    /// The XXH3-64 hash of its bytes.
    pub(crate) checksum: u64,
}

/// Unlike `Vec`, it reserves no memory for the length that the input claims.
pub(super) fn deserialize_extents<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Extent>, D::Error> {
    struct Extents;

    impl<'de> Visitor<'de> for Extents {
        type Value = Vec<Extent>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of extents")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<Extent>, A::Error> {
            std::iter::from_fn(|| elements.next_element().transpose()).collect()
        }
    }

    deserializer.deserialize_seq(Extents)
}

/// The place of one chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Chunk {
    pub index: u32,
    /// The bytes of the object that it holds.
    pub bytes: Range<u64>,
}

impl Manifest {
    /// Makes the object consist of these extents, none of which may be empty.
    pub(crate) fn set_extents(&mut self, extents: Vec<Extent>) {
        let mut hasher = XxHash3_64::new();
        extents.iter().for_each(|extent| hasher.write([extent.end, extent.checksum].map(u64::to_le_bytes).as_flattened()));
        self.checksum = if let [only] = extents[..] { only.checksum } else { hasher.finish() };
        self.length = extents.last().map_or(0, |last| last.end);
        self.extents = extents;
    }

    /// The XXH3-64 hash of the object's bytes, if it is known.
    pub(crate) fn data_checksum(&self) -> Option<u64> {
        (self.extents.len() <= 1).then_some(self.checksum)
    }

    /// The bytes of each extent.
    pub(crate) fn extent_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        (0..self.extents.len().max(1)).map(|index| self.extent(index)).map(|(start, extent)| start..extent.end)
    }

    /// The indexes of the chunks of each extent.
    pub(crate) fn chunk_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        (0..self.extents.len().max(1)).map(|index| self.extent(index)).map(|(start, extent)| {
            let first = u64::from(extent.first_chunk);
            first..first + (extent.end - start).div_ceil(self.chunk_bytes.into())
        })
    }

    /// The chunk that holds the byte at `offset`.
    pub(crate) fn chunk_at(&self, offset: u64) -> Chunk {
        let ((start, extent), chunk_bytes) = (self.extent_at(offset), u64::from(self.chunk_bytes));
        let skipped = (offset - start) / chunk_bytes;
        let start = start + skipped * chunk_bytes;
        Chunk {
            index: extent.first_chunk.wrapping_add(skipped as u32),
            bytes: start..start.saturating_add(chunk_bytes).min(extent.end),
        }
    }

    pub(super) fn has_valid_extents(&self) -> bool {
        let Some(last) = self.extents.last() else { return true };
        self.extents.len() <= usize::from(OBJECT_PARTS_MAX)
            && last.end == self.length
            && self.extent_ranges().all(|bytes| !bytes.is_empty())
            && self.chunk_ranges().all(|chunks| chunks.end <= u32::MAX.into())
    }

    /// An extent and its start. An offset beyond the end of the object gives the last.
    fn extent_at(&self, offset: u64) -> (u64, Extent) {
        self.extent(self.extents.partition_point(|extent| extent.end <= offset).min(self.extents.len().saturating_sub(1)))
    }

    fn extent(&self, index: usize) -> (u64, Extent) {
        let whole = Extent { first_chunk: 0, end: self.length, checksum: self.checksum };
        (index.checked_sub(1).map_or(0, |previous| self.extents[previous].end), self.extents.get(index).copied().unwrap_or(whole))
    }
}

/// Checks consecutive pieces of an object against the checksum of each extent that they cover entirely.
pub(crate) struct Verifier {
    offset: u64,
    /// Present if the pieces so far include the start of the current extent.
    hasher: Option<Box<XxHash3_64>>,
}

impl Verifier {
    pub fn starting_at(offset: u64) -> Verifier {
        Verifier { offset, hasher: None }
    }

    /// The offset of the next piece.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// False if the piece completes an extent that is corrupt, or goes beyond the end of the object.
    #[must_use]
    pub fn accepts(&mut self, manifest: &Manifest, mut piece: &[u8]) -> bool {
        while !piece.is_empty() && self.offset < manifest.length {
            let (start, extent) = manifest.extent_at(self.offset);
            if self.offset == start {
                self.hasher = Some(Box::default());
            }
            let (within, rest) = piece.split_at((extent.end - self.offset).min(piece.len() as u64) as usize);
            if let Some(hasher) = &mut self.hasher {
                hasher.write(within);
            }
            (self.offset, piece) = (self.offset + within.len() as u64, rest);
            if self.offset == extent.end && self.hasher.take().is_some_and(|hasher| hasher.finish() != extent.checksum) {
                return false;
            }
        }
        piece.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{ObjectId, Value};
    use crate::vclock::testing::check;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Builds the manifest of an object in several parts. Each part's chunks lie before those of the previous one.
    fn assemble(parts: &[Vec<u8>], chunk_bytes: u32) -> Manifest {
        let (mut manifest, mut end) = (Manifest::empty(ObjectId::new(b"k", 7), chunk_bytes, 3), 0);
        let extents = parts.iter().zip((0..100).rev()).map(|(part, slot)| {
            end += part.len() as u64;
            Extent { first_chunk: 100 * slot, end, checksum: XxHash3_64::oneshot(part) }
        });
        manifest.set_extents(extents.collect());
        manifest
    }

    fn parts() -> impl Strategy<Value = Vec<Vec<u8>>> {
        vec(vec(any::<u8>(), 1..30), 1..6)
    }

    #[test]
    fn every_byte_lies_in_one_chunk_of_its_part() {
        check("chunks of extents", 500, (parts(), 1..12u32), |(parts, chunk_bytes)| {
            let manifest = assemble(&parts, chunk_bytes);
            prop_assert_eq!(Manifest::of(&Value::Typed(manifest.to_typed())), Some(manifest.clone()));
            let mut offset = 0;
            for (part, indexes) in parts.iter().zip(manifest.chunk_ranges()) {
                prop_assert_eq!(part.chunks(chunk_bytes as usize).count(), indexes.clone().count());
                for (data, index) in part.chunks(chunk_bytes as usize).zip(indexes) {
                    let chunk = Chunk { index: index as u32, bytes: offset..offset + data.len() as u64 };
                    prop_assert!(chunk.bytes.clone().all(|offset| manifest.chunk_at(offset) == chunk));
                    offset = chunk.bytes.end;
                }
            }
            Ok(())
        });
    }

    #[test]
    fn a_flipped_bit_is_found_unless_the_start_of_its_extent_was_skipped() {
        check("verification", 500, (parts(), any::<[usize; 2]>(), 1..40usize), |(parts, [start, flipped], piece_bytes)| {
            let (manifest, mut data) = (assemble(&parts, 4), parts.concat());
            let (start, flipped) = (start % data.len(), flipped % data.len());
            let is_accepted = |data: &[u8]| {
                let mut verifier = Verifier::starting_at(start as u64);
                data[start..].chunks(piece_bytes).all(|piece| verifier.accepts(&manifest, piece))
            };
            prop_assert!(is_accepted(&data) && !is_accepted(&[&data[..], b"x"].concat()));
            data[flipped] ^= 1;
            prop_assert_eq!(is_accepted(&data), manifest.extent_at(flipped as u64).0 < start as u64);
            Ok(())
        });
    }
}
