//! Streams and their consumer groups.

use super::effect::{OVERHEAD_BYTES, total_bytes};
use super::map::Map;
use crate::base::btree::{Packed, Reader, Writer, detached};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub(crate) struct StreamId {
    pub ms: u64,
    pub sequence: u64,
}

/// Alternating names and values.
pub(crate) type Fields = Vec<Bytes>;

#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Stream {
    pub entries: Map<StreamId, Fields>,
    pub history: History,
    pub groups: Map<Bytes, Group>,
}

/// The facts about a stream that outlast its entries.
#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct History {
    pub last_id: StreamId,
    /// The greatest id that XDEL has removed.
    pub max_deleted_id: StreamId,
    pub entries_added: u64,
}

#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Group {
    pub cursor: Cursor,
    pub pending: Map<StreamId, Delivery>,
    pub consumers: Map<Bytes, Consumer>,
}

/// How far a group has read.
#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub last_id: StreamId,
    /// `None` if deletions have made it unknown.
    pub entries_read: Option<u64>,
}

/// The latest delivery of an entry that has not been acknowledged.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub consumer: Bytes,
    /// Unix milliseconds.
    pub time_ms: u64,
    pub count: u64,
}

#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Consumer {
    /// Unix milliseconds.
    pub seen_ms: u64,
    pub pending: Map<StreamId, ()>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum StreamChange {
    Add(StreamId, Vec<Bytes>),
    Remove(StreamId),
    /// Removes this many of the oldest entries.
    Trim(usize),
    SetHistory(History),
    SetGroup {
        group: Bytes,
        cursor: Cursor,
    },
    RemoveGroup {
        group: Bytes,
    },
    SetConsumer {
        group: Bytes,
        consumer: Bytes,
        seen_ms: u64,
    },
    /// Also removes its pending entries.
    RemoveConsumer {
        group: Bytes,
        consumer: Bytes,
    },
    SetPending {
        group: Bytes,
        id: StreamId,
        delivery: Delivery,
    },
    RemovePending {
        group: Bytes,
        id: StreamId,
    },
}

impl StreamId {
    pub const MIN: StreamId = StreamId { ms: 0, sequence: 0 };
    pub const MAX: StreamId = StreamId { ms: u64::MAX, sequence: u64::MAX };

    pub fn successor(self) -> Option<StreamId> {
        self.offset(1)
    }

    pub fn predecessor(self) -> Option<StreamId> {
        self.offset(-1)
    }

    fn offset(self, amount: i128) -> Option<StreamId> {
        let number = ((u128::from(self.ms) << 64) | u128::from(self.sequence)).checked_add_signed(amount)?;
        Some(StreamId { ms: (number >> 64) as u64, sequence: number as u64 })
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}

impl Stream {
    /// The id of the last entry that has not been deleted.
    pub fn newest_entry(&self) -> Option<StreamId> {
        self.entries.last_key()
    }

    /// For each entry, the number of its names and values, and their total length.
    pub fn entry_sizes(&self) -> impl Iterator<Item = (usize, usize)> {
        self.entries.records(0..self.entries.len()).map(|mut record| {
            record.read::<StreamId>();
            record.measure_strings()
        })
    }

    /// `None` if the change refers to something that is missing.
    pub(super) fn apply(&mut self, change: &StreamChange) -> Option<()> {
        match change {
            StreamChange::Add(id, fields) => {
                self.entries.insert(*id, fields.iter().map(detached).collect());
                self.history.last_id = *id;
                self.history.entries_added = self.history.entries_added.saturating_add(1);
            }
            StreamChange::Remove(id) => {
                self.entries.remove(id)?;
                self.history.max_deleted_id = self.history.max_deleted_id.max(*id);
            }
            StreamChange::Trim(count) => self.entries.remove_first(*count),
            StreamChange::SetHistory(history) => self.history = *history,
            StreamChange::SetGroup { group, cursor } => {
                if self.groups.update(group, |group| group.cursor = *cursor).is_none() {
                    self.groups.insert(detached(group), Group { cursor: *cursor, ..Group::default() });
                }
            }
            StreamChange::RemoveGroup { group } => self.groups.remove(group)?,
            StreamChange::SetConsumer { group, consumer, seen_ms } => {
                self.groups.update(group, |group| group.set_consumer(consumer, *seen_ms))?;
            }
            StreamChange::RemoveConsumer { group, consumer } => {
                self.groups.update(group, |group| group.remove_consumer(consumer))??
            }
            StreamChange::SetPending { group, id, delivery } => {
                self.groups.update(group, |group| group.set_pending(*id, delivery))??
            }
            StreamChange::RemovePending { group, id } => self.groups.update(group, |group| group.remove_pending(id))??,
        }
        Some(())
    }

    /// The changes that build the rest of the stream, once it has its entries.
    pub(super) fn changes_after_entries(&self) -> impl Iterator<Item = StreamChange> + use<> {
        let groups = self.groups.clone().into_pairs().into_items().flat_map(|(name, group)| group.into_changes(name));
        [StreamChange::SetHistory(self.history)].into_iter().chain(groups)
    }
}

impl Group {
    /// A consumer's pending entries from `first` to `last`, inclusive.
    pub fn pending_of(&self, consumer: &Bytes, first: StreamId, last: StreamId) -> impl Iterator<Item = (StreamId, Delivery)> {
        let own = self.consumers.get(consumer).unwrap_or_default().pending;
        let ids = (own.count_below(&first)..own.len()).map(move |index| own.at(index).0).take_while(move |id| *id <= last);
        ids.filter_map(|id| Some((id, self.pending.get(&id)?)))
    }

    fn set_consumer(&mut self, name: &Bytes, seen_ms: u64) {
        if self.consumers.update(name, |consumer| consumer.seen_ms = seen_ms).is_none() {
            self.consumers.insert(detached(name), Consumer { seen_ms, ..Consumer::default() });
        }
    }

    fn remove_consumer(&mut self, name: &Bytes) -> Option<()> {
        for id in self.consumers.get(name)?.pending.keys() {
            self.pending.remove(&id);
        }
        self.consumers.remove(name)
    }

    fn set_pending(&mut self, id: StreamId, delivery: &Delivery) -> Option<()> {
        self.remove_pending(&id);
        self.consumers.update(&delivery.consumer, |consumer| consumer.pending.insert(id, ()))?;
        self.pending.insert(id, Delivery { consumer: detached(&delivery.consumer), ..*delivery });
        Some(())
    }

    fn remove_pending(&mut self, id: &StreamId) -> Option<()> {
        let delivery = self.pending.get(id)?;
        self.pending.remove(id);
        self.consumers.update(&delivery.consumer, |consumer| consumer.pending.remove(id))?
    }

    fn into_changes(self, name: Bytes) -> impl Iterator<Item = StreamChange> {
        let creation = StreamChange::SetGroup { group: name.clone(), cursor: self.cursor };
        let group = name.clone();
        let consumers = self.consumers.into_pairs().into_items().map(move |(consumer, state)| StreamChange::SetConsumer {
            group: group.clone(),
            consumer,
            seen_ms: state.seen_ms,
        });
        let pending = self.pending.into_pairs().into_items().map(move |(id, delivery)| StreamChange::SetPending {
            group: name.clone(),
            id,
            delivery,
        });
        [creation].into_iter().chain(consumers).chain(pending)
    }
}

impl StreamChange {
    pub fn bytes(&self) -> usize {
        use StreamChange::*;
        OVERHEAD_BYTES
            + match self {
                Add(_, fields) => total_bytes(fields),
                Remove(_) | Trim(_) | SetHistory(_) => 0,
                SetGroup { group, .. } | RemoveGroup { group } | RemovePending { group, .. } => total_bytes([group]),
                SetConsumer { group, consumer, .. } | RemoveConsumer { group, consumer } => total_bytes([group, consumer]),
                SetPending { group, delivery, .. } => total_bytes([group, &delivery.consumer]),
            }
    }
}

impl Packed for StreamId {
    fn pack(&self, writer: &mut Writer) {
        writer.number(self.ms);
        writer.number(self.sequence);
    }

    fn unpack(reader: &mut Reader<'_>) -> StreamId {
        StreamId { ms: reader.number(), sequence: reader.number() }
    }
}

impl Packed for Delivery {
    fn pack(&self, writer: &mut Writer) {
        self.consumer.pack(writer);
        writer.number(self.time_ms);
        writer.number(self.count);
    }

    fn unpack(reader: &mut Reader<'_>) -> Delivery {
        Delivery { consumer: reader.read(), time_ms: reader.number(), count: reader.number() }
    }
}

impl Packed for Consumer {
    fn pack(&self, writer: &mut Writer) {
        writer.fixed(self.seen_ms);
        self.pending.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Consumer {
        Consumer { seen_ms: reader.fixed(), pending: reader.read() }
    }
}

/// A cursor has a fixed length, so that it can move in a full database.
impl Packed for Cursor {
    fn pack(&self, writer: &mut Writer) {
        writer.fixed(self.last_id.ms);
        writer.fixed(self.last_id.sequence);
        self.entries_read.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Cursor {
        Cursor { last_id: StreamId { ms: reader.fixed(), sequence: reader.fixed() }, entries_read: reader.read() }
    }
}

impl Packed for Group {
    fn pack(&self, writer: &mut Writer) {
        self.cursor.pack(writer);
        self.pending.pack(writer);
        self.consumers.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Group {
        Group { cursor: reader.read(), pending: reader.read(), consumers: reader.read() }
    }
}

impl Packed for Stream {
    fn pack(&self, writer: &mut Writer) {
        self.history.last_id.pack(writer);
        self.history.max_deleted_id.pack(writer);
        writer.fixed(self.history.entries_added);
        self.entries.pack(writer);
        self.groups.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Stream {
        let history = History { last_id: reader.read(), max_deleted_id: reader.read(), entries_added: reader.fixed() };
        Stream { history, entries: reader.read(), groups: reader.read() }
    }
}
