//! Places the internal keys of an object in the slots of the ring.

use super::{INTERNAL_PREFIX, ObjectId};
use crate::limits::PARTITIONS_MAX;
use crate::ring::partition_of;
use bytes::Bytes;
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
    pub(super) fn new(id: ObjectId, slot: u16) -> KeyGroup {
        KeyGroup { id: id.0.to_be_bytes(), slot }
    }

    pub(super) fn key(self, kind: u8, suffix: &[u8]) -> Bytes {
        let tag = format!("{{{}}}", TAGS[usize::from(self.slot)]);
        [&INTERNAL_PREFIX[..], &[kind], tag.as_bytes(), &self.id, suffix].concat().into()
    }
}
