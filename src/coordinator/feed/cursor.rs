//! What a consumer's copy holds, and which keys it gets next.

use super::position::Position;
use crate::broken::mutant;
use crate::limits::CHANGES_KEY_BYTES_MAX;
use crate::message::changes::Listed;
use crate::ring::PartitionId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The state of a feed. Peers keep none of it: it travels with the consumer, [sealed](super::CursorKey).
///
/// A *round* is the comparisons that it takes to check every partition, usually one.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Cursor {
    /// The subject's partitions are consecutive: all of them, or one.
    first_partition: u16,
    pub(super) positions: Vec<Position>,
    /// The index of the position that the next comparison starts with.
    pub(super) turn: usize,
    /// When the last comparison began, and when its round did (Unix milliseconds).
    pub(super) compared_ms: u64,
    pub(super) round_ms: u64,
    /// True if the last comparison has announced keys, and left others for later.
    pub(super) has_backlog: bool,
}

impl Cursor {
    /// The cursor of an empty copy.
    pub fn start(partitions: Range<u16>) -> Cursor {
        let first_partition = partitions.start;
        let positions = partitions.map(|_| Position::default()).collect();
        Cursor { first_partition, positions, turn: 0, compared_ms: 0, round_ms: 0, has_backlog: false }
    }

    /// True if it has a position in this partition.
    pub fn covers(&self, partition: PartitionId) -> bool {
        self.index_of(partition).is_some()
    }

    /// The keys that the next page may deliver.
    pub fn announced(&self) -> impl Iterator<Item = (PartitionId, &Bytes)> {
        let positions = self.positions.iter().enumerate();
        positions.flat_map(move |(index, position)| position.announced().map(move |key| (self.partition_at(index), key)))
    }

    /// Notes that a page has an announced key, with a value of these hashes.
    pub fn deliver(&mut self, partition: PartitionId, key: &Bytes, hashes: [u64; 2]) {
        self.position_mut(partition).deliver(key, hashes);
    }

    /// Announces keys of the subject that the consumer has asked for. True if any was not announced yet.
    pub fn refresh<'a>(&mut self, keys: impl Iterator<Item = (PartitionId, &'a Bytes)>) -> bool {
        mutant!(OwnReadUnreported, return false);
        // A refreshed key stays in the cursor until its partition is compared, which a backlog puts off. The consumer asks again.
        if self.has_backlog && self.positions.iter().map(Position::delivered_bytes).sum::<usize>() >= CHANGES_KEY_BYTES_MAX {
            return false;
        }

        let mut has_announced = false;
        for (partition, key) in keys {
            has_announced |= self.position_mut(partition).announce(key);
        }
        has_announced
    }

    /// Starts the lost partitions again, and returns their numbers. The consumer must remove their keys before it saves this
    /// cursor.
    ///
    /// Only a cursor that the consumer has saved may be used. It might otherwise crash, and return to one that an owner knows
    /// again.
    pub fn restart_lost(&mut self) -> Vec<u16> {
        let mut restarted = Vec::new();
        for (position, partition) in self.positions.iter_mut().zip(self.first_partition..) {
            if position.is_lost() {
                *position = Position::default();
                restarted.push(partition);
            }
        }
        restarted
    }

    /// If nothing is left to deliver, the time up to which the copy has all acknowledged writes (Unix milliseconds).
    pub fn as_of_ms(&self) -> Option<u64> {
        (self.is_round_complete() && self.announced().next().is_none()).then_some(self.round_ms)
    }

    /// When the last comparison began, if it was a costly one that need not be followed by another at once.
    pub fn paced_from_ms(&self) -> Option<u64> {
        (self.positions.len() > 1 && !self.has_backlog).then_some(self.compared_ms)
    }

    pub(super) fn is_round_complete(&self) -> bool {
        self.positions.iter().all(|position| position.is_checked)
    }

    /// The indexes of the positions: first those that are listed, then those whose listing has begun, and then the others.
    pub(super) fn listed_first(&self) -> Vec<usize> {
        let mut indexes = Vec::from_iter(0..self.positions.len());
        indexes.sort_by_key(|index| (!self.is_listed(*index), *self.positions[*index].listed() == Listed::None));
        indexes
    }

    pub(super) fn is_listed(&self, index: usize) -> bool {
        *self.positions[index].listed() == Listed::All
    }

    pub(super) fn partition_at(&self, index: usize) -> PartitionId {
        PartitionId(self.first_partition + index as u16)
    }

    /// The index of a partition's position.
    pub(super) fn index_of(&self, partition: PartitionId) -> Option<usize> {
        partition.0.checked_sub(self.first_partition).map(usize::from).filter(|index| *index < self.positions.len())
    }

    fn position_mut(&mut self, partition: PartitionId) -> &mut Position {
        let index = self.index_of(partition).expect("a cursor has the partitions of all its subject's keys");
        &mut self.positions[index]
    }
}
