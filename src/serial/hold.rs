//! Popped elements whose delivery has not been confirmed.

use super::effect::{KeyChange, total_bytes};
use super::{Dataset, Value};
use crate::base::btree::{Packed, Reader, Writer};
use crate::vclock::sorted::Scored;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Ids are in the order of their pops.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct HoldId {
    /// The position of the journal to which its batch is appended.
    pub position: u64,
    /// The pop's number. Numbers start at random in each batch, since several batches may compete for a position.
    pub number: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Hold {
    pub key: Bytes,
    /// The key's expiry in Unix milliseconds, in case the pop has emptied it.
    pub expiry_ms: Option<u64>,
    pub popped: Popped,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Popped {
    /// From a list, in its order.
    Elements(End, Vec<Bytes>),
    Members(Vec<Scored>),
    SetMembers(Vec<Bytes>),
}

/// An end of a list. In a sorted set, the lowest scores are at the left.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum End {
    Left,
    Right,
}

impl End {
    /// The index at which to insert into a list of this length.
    pub fn index(self, len: usize) -> usize {
        if self == End::Left { 0 } else { len }
    }
}

impl Hold {
    /// The hold's approximate encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len()
            + match &self.popped {
                Popped::Elements(_, elements) | Popped::SetMembers(elements) => total_bytes(elements),
                Popped::Members(members) => total_bytes(members.iter().map(|member| &member.name)),
            }
    }

    /// The changes that put its elements back. A newer member stays, and so does a value of another type.
    pub fn undo(&self, dataset: &Dataset) -> Vec<KeyChange> {
        let value = dataset.get(&self.key).map(|item| item.value);
        let change = match (self.popped.clone(), &value) {
            (Popped::Elements(_, elements) | Popped::SetMembers(elements), _) if elements.is_empty() => return Vec::new(),
            (Popped::Members(members), _) if members.is_empty() => return Vec::new(),
            (Popped::Elements(_, elements), None) => KeyChange::Insert { index: 0, elements },
            (Popped::Elements(end, elements), Some(Value::List(list))) => {
                KeyChange::Insert { index: end.index(list.len()), elements }
            }
            (Popped::Members(members), None) => KeyChange::SetScores(members),
            (Popped::Members(mut members), Some(Value::SortedSet(set))) => {
                members.retain(|member| !set.scores.contains(&member.name));
                KeyChange::SetScores(members)
            }
            (Popped::SetMembers(members), None | Some(Value::Set(_))) => KeyChange::AddMembers(members),
            _ => return Vec::new(),
        };

        let mut changes = vec![change];
        if value.is_none() && self.expiry_ms.is_some() {
            changes.push(KeyChange::Expire(self.expiry_ms));
        }
        changes
    }
}

impl Packed for HoldId {
    fn pack(&self, writer: &mut Writer) {
        writer.fixed(self.position);
        writer.fixed(self.number);
    }

    fn unpack(reader: &mut Reader<'_>) -> HoldId {
        HoldId { position: reader.fixed(), number: reader.fixed() }
    }
}

/// The key comes first, so that it can be read alone.
impl Packed for Hold {
    fn pack(&self, writer: &mut Writer) {
        self.key.pack(writer);
        self.expiry_ms.pack(writer);
        self.popped.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Hold {
        Hold { key: reader.read(), expiry_ms: reader.read(), popped: reader.read() }
    }
}

/// The tags of the variants in a record.
impl Popped {
    const LEFT_ELEMENTS: u64 = 0;
    const RIGHT_ELEMENTS: u64 = 1;
    const MEMBERS: u64 = 2;
    const SET_MEMBERS: u64 = 3;
}

impl Packed for Popped {
    fn pack(&self, writer: &mut Writer) {
        writer.number(match self {
            Popped::Elements(End::Left, _) => Popped::LEFT_ELEMENTS,
            Popped::Elements(End::Right, _) => Popped::RIGHT_ELEMENTS,
            Popped::Members(_) => Popped::MEMBERS,
            Popped::SetMembers(_) => Popped::SET_MEMBERS,
        });
        match self {
            Popped::Elements(_, elements) | Popped::SetMembers(elements) => elements.pack(writer),
            Popped::Members(members) => members.pack(writer),
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Popped {
        match reader.number() {
            Popped::LEFT_ELEMENTS => Popped::Elements(End::Left, reader.read()),
            Popped::RIGHT_ELEMENTS => Popped::Elements(End::Right, reader.read()),
            Popped::MEMBERS => Popped::Members(reader.read()),
            Popped::SET_MEMBERS => Popped::SetMembers(reader.read()),
            tag => unreachable!("no variant has the tag {tag}"),
        }
    }
}
