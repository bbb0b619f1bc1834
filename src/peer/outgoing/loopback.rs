//! The loopback queue, which carries messages between a coordinator and its local replica.

use crate::message::{Message, Position};
use crate::ring::PartitionId;
use bytes::Bytes;
use std::collections::VecDeque;

/// Pending loopback messages.
#[derive(Debug, Default)]
pub(in crate::peer) struct Loopback {
    /// Messages to handle, in order, before the step ends.
    ready: VecDeque<Message>,
    /// A filter for the writes in `ready`: one bit per partition number modulo 256.
    writes: [u64; 4],
    /// Acks and read responses waiting for their LSN to become durable.
    held: VecDeque<(Position, Message)>,
}

impl Loopback {
    pub fn push(&mut self, message: Message) {
        self.ready.push_back(message);
    }

    /// Records that a write to this partition is about to be queued.
    pub fn note_write(&mut self, partition: PartitionId) {
        let (word, bit) = filter_bit(partition);
        self.writes[word] |= bit;
    }

    /// True if a write to this key is pending.
    pub fn has_write_of(&self, partition: PartitionId, key: &Bytes) -> bool {
        let (word, bit) = filter_bit(partition);
        let is_it = |message: &Message| matches!(message, Message::Apply(apply) if apply.key == *key);
        self.writes[word] & bit != 0 && self.ready.iter().any(is_it)
    }

    /// The packed entries of the pending writes of a key.
    pub fn writes_of(&self, key: &Bytes) -> impl Iterator<Item = &Bytes> {
        self.ready.iter().flat_map(Message::applies).filter(move |apply| apply.key == *key).map(|apply| &apply.entry)
    }

    pub fn hold(&mut self, message: Message, after: Position) {
        let at = self.held.partition_point(|held| held.0 <= after);
        self.held.insert(at, (after, message));
    }

    pub fn release(&mut self, durable: Position) {
        while self.held.front().is_some_and(|held| held.0 <= durable) {
            self.ready.extend(self.held.pop_front().map(|held| held.1));
        }
    }

    pub fn pop(&mut self) -> Option<Message> {
        let next = self.ready.pop_front();
        if next.is_none() {
            self.writes = Default::default();
        }
        next
    }
}

/// The word index and bit mask of a partition in `Loopback::writes`.
fn filter_bit(partition: PartitionId) -> (usize, u64) {
    (usize::from(partition.0 >> 6) % 4, 1 << (partition.0 & 63))
}
