//! Places the internal keys of an object in the slots of the ring.

use super::{INTERNAL_PREFIX, InternalKey, ObjectId};
use crate::limits::PARTITIONS_MAX;
use crate::ring::{PartitionId, partition_of};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

/// For each slot, the least number whose decimal digits hash to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = std::collections::BTreeMap::new();
    for number in 0u32.. {
        tags.entry(slot_of(number.to_string().as_bytes())).or_insert(number);
        if tags.len() == usize::from(PARTITIONS_MAX) {
            break;
        }
    }
    tags.into_values().collect()
});

pub(super) fn slot_of(key: &[u8]) -> u16 {
    partition_of(key, PARTITIONS_MAX).0
}

/// The internal keys of one object in one slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyGroup {
    /// As a `u128` it would pad a group to 32 bytes, and peers keep millions.
    id: [u8; 16],
    slot: u16,
}

impl KeyGroup {
    pub(crate) const MIN: KeyGroup = KeyGroup { id: [0; 16], slot: 0 };

    pub(super) fn new(id: ObjectId, slot: u16) -> KeyGroup {
        KeyGroup { id: id.0.to_be_bytes(), slot }
    }

    /// `None` unless the key is internal.
    #[inline]
    pub(crate) fn of(key: &[u8]) -> Option<KeyGroup> {
        let (InternalKey::Record(id) | InternalKey::Chunk(id, _) | InternalKey::Table(id, _)) = InternalKey::parse(key)?;
        Some(KeyGroup::new(id, slot_of(key)))
    }

    /// The range of an object's groups.
    pub(crate) fn all_of(id: ObjectId) -> RangeInclusive<KeyGroup> {
        KeyGroup::new(id, 0)..=KeyGroup::new(id, u16::MAX)
    }

    pub(crate) fn id(self) -> ObjectId {
        ObjectId(u128::from_be_bytes(self.id))
    }

    /// The prefixes of its chunks and of the pages of its table.
    pub(crate) fn data_prefixes(self) -> [Bytes; 2] {
        [self.key(b'c', &[]), self.key(b't', &[])]
    }

    pub(super) fn key(self, kind: u8, suffix: &[u8]) -> Bytes {
        let tag = format!("{{{}}}", TAGS[usize::from(self.slot)]);
        [&INTERNAL_PREFIX[..], &[kind], tag.as_bytes(), &self.id, suffix].concat().into()
    }
}

/// The data that may have become garbage at a peer since its collector last asked.
#[derive(Default, Debug)]
pub struct ObjectChanges {
    /// The groups in which a key, or the watched key of the manifest, was written.
    pub(crate) groups: BTreeSet<(PartitionId, KeyGroup)>,
    /// The objects that other collectors have announced.
    pub(crate) retired: BTreeSet<ObjectId>,
    /// True if others may have changed too.
    pub(crate) is_incomplete: bool,
}

/// Announces chunks that are becoming garbage, and what else eviction needs to know.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Retirements {
    /// The objects that the sender's collector has found retired.
    pub(crate) ids: Vec<ObjectId>,
    /// The size of the objects that the sender has just evicted.
    pub(crate) evicted_bytes: u64,
    /// The size of all chunks that its collector waits to delete; 0 if it has no cache.
    pub(crate) pending_bytes: u64,
    /// Four bytes for each key of the cache that the sender's clients have just read. It follows the other fields in the frame.
    #[serde(skip)]
    pub(crate) read_hashes: Bytes,
}
