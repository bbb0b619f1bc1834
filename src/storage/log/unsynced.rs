//! Tracks records that are not yet durable, so that reads of them can wait for the sync.

use super::location::Location;
use super::writer::Appended;
use crate::message::Lsn;
use crate::ring::PartitionId;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(in crate::storage) struct Unsynced {
    /// Segment, offset and LSN of each record, oldest first.
    records: VecDeque<((u32, u32), Lsn)>,
    /// Keys whose deletion is not yet durable.
    removed: BTreeMap<(PartitionId, Bytes), Lsn>,
}

impl Unsynced {
    #[inline]
    pub fn push(&mut self, appended: Appended) {
        self.records.push_back((sort_key(appended.location), appended.position));
    }

    pub fn note_removal(&mut self, partition: PartitionId, key: &[u8], position: Lsn) {
        self.removed.insert((partition, Bytes::copy_from_slice(key)), position);
    }

    /// The LSN of a key's deletion, if that is not yet durable.
    pub fn removal_of(&self, partition: PartitionId, key: &[u8]) -> Option<Lsn> {
        if self.removed.is_empty() {
            return None;
        }
        self.removed.get(&(partition, Bytes::copy_from_slice(key))).copied()
    }

    pub fn forget_removed(&mut self, partition: PartitionId) {
        self.removed.retain(|(other, _), _| *other != partition);
    }

    /// The LSN of a record that is not yet durable; otherwise 0.
    pub fn position_of(&self, location: Location) -> Lsn {
        // Most records are older than every unsynced one.
        if self.records.front().is_none_or(|oldest| sort_key(location) < oldest.0) {
            return Lsn(0);
        }

        match self.records.binary_search_by_key(&sort_key(location), |record| record.0) {
            Ok(at) => self.records[at].1,
            Err(_) => Lsn(0),
        }
    }

    /// Stops tracking records that have become durable.
    pub fn release(&mut self, durable: Lsn) {
        while self.records.front().is_some_and(|record| record.1 <= durable) {
            self.records.pop_front();
        }
        self.removed.retain(|_, position| *position > durable);
    }

    /// Approximate memory used to track records that are not yet durable.
    pub fn bytes(&self) -> usize {
        const REMOVED_BYTES: usize = 128;
        self.records.capacity() * size_of::<((u32, u32), Lsn)>() + self.removed.len() * REMOVED_BYTES
    }
}

fn sort_key(location: Location) -> (u32, u32) {
    (location.segment, location.offset)
}
