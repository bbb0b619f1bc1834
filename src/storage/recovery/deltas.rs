//! Collects the `Delta` records that follow a key's last `Entry` record.
//!
//! They are applied only when the log has been read to its end. By then most have been replaced by a later `Entry`, and the record
//! that they were based on may be gone.

use crate::ring::PartitionId;
use crate::storage::index::Index;
use crate::storage::index::expiry::Expiry;
use crate::storage::io::disk::Disk;
use crate::storage::log::error::{BadRecord, RecoveryError};
use crate::storage::log::fields::decode_dots;
use crate::storage::log::job::{OpenFiles, ReadError, ReadRecord, read_record};
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::log::segment::{SegmentInfo, segment_path};
use crate::storage::maintenance::compaction::cold;
use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Entry, Interval, pack, unpack};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

/// The sum of consecutive deltas of one key.
#[derive(Debug, Default)]
pub(in crate::storage) struct Deltas {
    added: BTreeMap<Dot, Version>,
    /// Kept unsorted, since there may be thousands.
    gone: Vec<Interval>,
    /// The explicit context of the last delta.
    context: DotSet,
    bytes: usize,
}

/// The deltas of all keys.
pub(in crate::storage) type PendingDeltas = BTreeMap<PartitionId, BTreeMap<Bytes, Deltas>>;

/// The state of a key whose last record is a delta.
pub(in crate::storage) struct DirtyKey {
    pub partition: PartitionId,
    pub key: Bytes,
    /// The key's versions.
    pub packed: Bytes,
    pub delta_bytes: usize,
}

impl Deltas {
    /// Adds the fields of the next record, and returns them decoded.
    pub fn push(&mut self, packed: &[u8], gone: &[u8]) -> Result<(Entry, DotSet), BadRecord> {
        let entry = unpack(&Bytes::copy_from_slice(packed))?;
        self.bytes += packed.len() + gone.len();
        let gone = decode_dots(gone)?;

        for interval in gone.runs().flat_map(|(_, run)| run) {
            let dot = |counter| Dot { actor: interval.actor, counter };
            self.added.extract_if(dot(interval.first)..=dot(interval.last), |_, _| true).for_each(drop);
            self.gone.push(*interval);
        }

        self.added.extend(entry.live().iter().map(|version| (version.dot, version.clone())));
        self.context = entry.context().clone();
        Ok((entry, gone))
    }

    /// Applies the deltas to the key's earlier state. The result's context also lists the versions that they removed.
    pub fn apply_to(mut self, mut entry: Entry) -> Entry {
        self.gone.sort_unstable();
        let mut superseded = DotSet::new();
        for interval in self.gone {
            superseded.insert_interval(interval);
        }
        superseded.union_with(&self.context);

        entry.merge(Entry::new(self.added.into_values().collect::<Vec<_>>(), superseded));
        entry
    }
}

/// Reads the `Entry` record of each key with deltas, applies them, and updates the key's hash and expiry in the index.
pub(super) fn apply_pending<D: Disk>(
    disk: &D,
    index: &mut Index,
    log_segments: &[SegmentInfo],
    pending: PendingDeltas,
) -> Result<Vec<DirtyKey>, RecoveryError> {
    let mut dirty = Vec::new();
    if pending.values().all(BTreeMap::is_empty) {
        return Ok(dirty);
    }

    let cold_segments = cold::find(disk)?.into_iter().map(|segment| segment.info);
    let segments: Vec<SegmentInfo> = log_segments.iter().copied().chain(cold_segments).collect();
    let mut files = OpenFiles::default();

    for (partition, keys) in pending {
        for (key, deltas) in keys {
            let location = index.location(partition, &key).ok_or_else(|| lost_base(&key, "the log".into(), "it is missing"))?;
            let base = read_base(disk, &mut files, &segments, &key, location)?;
            let delta_bytes = deltas.bytes;

            // The index has the current context.
            let (versions, _) = deltas.apply_to(Entry::new(base.split().0, DotSet::new())).split();
            let entry = Entry::new(versions, DotSet::new());

            index.update_in_place(partition, &key, index.leaf_hash(&key, &entry), Expiry::from_entry(&entry));
            dirty.push(DirtyKey { partition, key, packed: Bytes::copy_from_slice(&pack(&entry)), delta_bytes });
        }
    }
    Ok(dirty)
}

fn read_base<D: Disk>(
    disk: &D,
    files: &mut OpenFiles<D>,
    segments: &[SegmentInfo],
    key: &[u8],
    location: Location,
) -> Result<Entry, RecoveryError> {
    let lost = |reason: &str| lost_base(key, format!("{} at byte {}", segment_path(location.segment), location.byte()), reason);
    let segment = *segments.iter().find(|segment| segment.id == location.segment).ok_or_else(|| lost("the file is missing"))?;
    let bytes = match read_record(disk, files, &ReadRecord { ticket: 0, location, segment }, BytesMut::new(), D::read_at) {
        Ok(bytes) => bytes,
        Err(ReadError::Disk(error)) => return Err(error.into()),
        Err(ReadError::Damaged { found, .. }) => return Err(lost(&found)),
    };

    match Record::read(&bytes) {
        Ok((_, Record::Entry { key: found, entry, .. })) if found == key => {
            unpack(&bytes.slice_ref(entry)).map_err(|error| lost(&error.to_string()))
        }
        _ => Err(lost("another record is there")),
    }
}

fn lost_base(key: &[u8], file: String, reason: &str) -> RecoveryError {
    let found = format!("later records change the key \"{}\", whose record cannot be read ({reason})", key.escape_ascii());
    RecoveryError::Header { file, found }
}
