//! Reads the records that a recovered index points to.

use crate::ring::PartitionId;
use crate::storage::io::disk::{Disk, DiskError, Mode};
use crate::storage::log::frame;
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::log::segment::{SegmentInfo, segment_path};
use crate::storage::recovery::salvage::{entry_of, hint_of};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A store can have more segments than a process may open files.
const FILES_OPEN_MAX: usize = 16;

/// Why a location does not hold the record of its key.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadRecord {
    #[error("there is no such segment")]
    NoSegment,
    #[error("it is past the end of the file")]
    PastEnd,
    #[error("invalid length")]
    Length,
    #[error("checksum mismatch")]
    Checksum,
    #[error("it cannot be decoded")]
    Undecodable,
    #[error("it belongs to a different key")]
    OtherKey,
}

/// Reads records by location.
pub(super) struct Records<F> {
    /// Sorted by id.
    segments: Vec<SegmentInfo>,
    files: BTreeMap<u32, F>,
}

impl<F> Records<F> {
    /// Requires: the segments are sorted by id.
    pub fn new(segments: Vec<SegmentInfo>) -> Records<F> {
        Records { segments, files: BTreeMap::new() }
    }

    /// Reads the key's record at `location`. Returns its size in bytes and its packed entry, or the reason it is invalid.
    pub fn read(
        &mut self,
        disk: &impl Disk<File = F>,
        location: Location,
        partition: PartitionId,
        key: &[u8],
        is_hint: bool,
    ) -> Result<Result<(usize, Bytes), BadRecord>, DiskError> {
        let Ok(at) = self.segments.binary_search_by_key(&location.segment, |segment| segment.id) else {
            return Ok(Err(BadRecord::NoSegment));
        };

        if self.files.len() == FILES_OPEN_MAX && !self.files.contains_key(&location.segment) {
            self.files.pop_first();
        }
        let file = match self.files.entry(location.segment) {
            Entry::Occupied(file) => file.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(disk.open(&segment_path(location.segment), Mode::Read)?),
        };

        let mut bytes = vec![0; location.bytes_max()];
        let count = disk.read_at(file, location.byte(), &mut bytes)?;
        let bytes = Bytes::from(bytes).slice(..count);

        if count < frame::FRAME_BYTES {
            return Ok(Err(BadRecord::PastEnd));
        }
        let Ok(size) = frame::size(&bytes, count as u64) else { return Ok(Err(BadRecord::Length)) };
        if frame::verify(&bytes[..size], self.segments[at].salt, location.byte()).is_err() {
            return Ok(Err(BadRecord::Checksum));
        }

        let Ok((_, record)) = Record::read(&bytes[..size]) else { return Ok(Err(BadRecord::Undecodable)) };
        let packed = if is_hint {
            let mut found = None;
            hint_of(&record, partition.0, key, &mut found);
            found.map(|(_, packed)| packed)
        } else {
            let mut packed: &[u8] = &[];
            entry_of(&record, partition.0, key, &mut packed);
            Some(packed).filter(|packed| !packed.is_empty())
        };
        Ok(packed.map(|packed| (size, bytes.slice_ref(packed))).ok_or(BadRecord::OtherKey))
    }
}
