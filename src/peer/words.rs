//! What a peer says to itself: as a coordinator to its own replica, and back.

use super::{Now, Output, Peer};
use crate::message::{Message, Position};
use crate::ring::PartitionId;
use bytes::Bytes;
use std::collections::VecDeque;

/// What has been said and not been heard yet.
#[derive(Debug, Default)]
pub(super) struct Words {
    /// To be heard before the step ends, in order.
    ready: VecDeque<Message>,
    /// The partitions of the writes among them: a bit for each, shared by those whose numbers end alike.
    writes: [u64; 4],
    /// Acknowledgements and answers that wait for the disk.
    held: VecDeque<(Position, Message)>,
}

impl Words {
    pub fn say(&mut self, message: Message) {
        self.ready.push_back(message);
    }

    /// What is said next is a write of this partition.
    pub fn note_write(&mut self, partition: PartitionId) {
        let (word, bit) = place_in(partition);
        self.writes[word] |= bit;
    }

    /// True if a write of this key is among what has not been heard.
    pub fn has_write_of(&self, partition: PartitionId, key: &Bytes) -> bool {
        let (word, bit) = place_in(partition);
        let is_it = |message: &Message| matches!(message, Message::Apply(apply) if apply.key == *key);
        self.writes[word] & bit != 0 && self.ready.iter().any(is_it)
    }

    /// The packed entries of the pending writes of a key.
    pub fn writes_of(&self, key: &Bytes) -> impl Iterator<Item = &Bytes> {
        self.ready.iter().flat_map(Message::applies).filter(move |apply| apply.key == *key).map(|apply| &apply.entry)
    }

    fn hold(&mut self, message: Message, after: Position) {
        let at = self.held.partition_point(|held| held.0 <= after);
        self.held.insert(at, (after, message));
    }

    fn release(&mut self, durable: Position) {
        while self.held.front().is_some_and(|held| held.0 <= durable) {
            self.ready.extend(self.held.pop_front().map(|held| held.1));
        }
    }

    fn next(&mut self) -> Option<Message> {
        let next = self.ready.pop_front();
        if next.is_none() {
            self.writes = Default::default();
        }
        next
    }
}

/// Where the bit of a partition stands among 256.
fn place_in(partition: PartitionId) -> (usize, u64) {
    (usize::from(partition.0 >> 6) % 4, 1 << (partition.0 & 63))
}

impl Peer {
    /// Says something to itself, once the log is durable up to `after`.
    pub(super) fn tell_itself(&mut self, message: Message, after: Position) {
        match after <= self.released() {
            true => self.words.say(message),
            false => self.words.hold(message, after),
        }
    }

    /// Handles what it has said to itself, until there is nothing left.
    pub(super) fn hear_itself(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.words.release(self.released());
        while let Some(message) = self.words.next() {
            self.on_message(now, self.me, message, outbox);
        }
    }
}
