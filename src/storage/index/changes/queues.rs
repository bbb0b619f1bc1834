//! The queues of one prefix, and which of their changes go when memory is short.

use super::queue::{KeyChange, Queue};
use crate::ring::PartitionId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The memory of an empty queue (bytes).
const QUEUE_BYTES: usize = 96;

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// Sorted. Most prefixes have few, for which a tree would take several times the memory.
    by_partition: Vec<(PartitionId, Queue)>,
    bytes: usize,
}

impl Queues {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, partition: PartitionId) -> Option<&Queue> {
        self.index_of(partition).ok().map(|index| &self.by_partition[index].1)
    }

    pub fn push(&mut self, partition: PartitionId, change: KeyChange, tail_bytes_max: usize) {
        let index = self.index_of(partition).unwrap_or_else(|index| {
            self.bytes += QUEUE_BYTES;
            self.by_partition.insert(index, (partition, Queue::default()));
            index
        });
        self.edit(index, |queue| queue.push(change, tail_bytes_max));
    }

    /// Merges the changes of hot keys, and then drops the oldest changes of all partitions. Consumers that keep up need neither.
    pub fn shrink_to(&mut self, target: usize) {
        let mut longest_first = Vec::from_iter(0..self.by_partition.len());
        longest_first.sort_by_key(|index| Reverse(self.by_partition[*index].1.bytes()));
        for index in longest_first {
            let before = self.by_partition[index].1.bytes();
            self.edit(index, Queue::merge);
            // Merging all queues in vain would be a long step.
            if self.bytes <= target || self.by_partition[index].1.bytes() > before / 2 {
                break;
            }
        }

        let fronts = self.by_partition.iter().enumerate().map(|(index, (_, queue))| Reverse((queue.oldest_number(), index)));
        let mut oldest_first = BinaryHeap::from_iter(fronts);
        while self.bytes > target
            && let Some(Reverse((_, index))) = oldest_first.pop()
        {
            self.edit(index, Queue::drop_oldest);
            match self.by_partition[index].1.oldest_number() {
                None => self.bytes -= QUEUE_BYTES,
                number => oldest_first.push(Reverse((number, index))),
            }
        }

        self.by_partition.retain(|(_, queue)| queue.oldest_number().is_some());
        self.by_partition.shrink_to(2 * self.by_partition.len());
    }

    fn edit(&mut self, index: usize, edit: impl FnOnce(&mut Queue)) {
        let queue = &mut self.by_partition[index].1;
        self.bytes -= queue.bytes();
        edit(queue);
        self.bytes += queue.bytes();
    }

    fn index_of(&self, partition: PartitionId) -> Result<usize, usize> {
        self.by_partition.binary_search_by_key(&partition, |(known, _)| *known)
    }
}
