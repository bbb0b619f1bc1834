//! The value and the expiry of a key.

use super::effect::{KeyChange, Mismatch};
use super::members::{Member, MemberValue};
use super::value::{Kind, Value};
use crate::sequence::{Packed, Reader, Sequence, Writer, detached};
use bytes::Bytes;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Item {
    pub value: Value,
    /// Unix milliseconds.
    pub expiry_ms: Option<u64>,
}

/// The part of an item that can be read without decoding its value.
#[derive(Clone, Copy)]
pub(crate) struct ItemHeader {
    pub kind: Kind,
    /// Unix milliseconds.
    pub expiry_ms: Option<u64>,
}

impl Item {
    /// The inverse of [`Item::changes`], for those that concern its value.
    pub fn build(changes: impl IntoIterator<Item = KeyChange>, expiry_ms: Option<u64>) -> Result<Item, Mismatch> {
        let mut changes = changes.into_iter().peekable();
        let mut value = Value::initial(changes.peek().ok_or(Mismatch)?)?;
        for change in changes {
            value.apply(&change, detached)?;
        }
        Ok(Item { value, expiry_ms })
    }

    /// The item's share of a dataset's memory under this name.
    pub fn memory_bytes(&self, name: &Bytes) -> usize {
        Sequence::memory_bytes_of(&Member { name: name.clone(), value: self.clone() })
    }

    pub fn header(&self) -> ItemHeader {
        ItemHeader { kind: self.value.kind(), expiry_ms: self.expiry_ms }
    }

    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.header().has_expired(wall_ms)
    }
}

impl ItemHeader {
    pub fn has_expired(self, wall_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms)
    }
}

impl Packed for ItemHeader {
    fn pack(&self, writer: &mut Writer) {
        writer.number(self.kind as u64);
    }

    fn unpack(reader: &mut Reader<'_>) -> ItemHeader {
        ItemHeader { kind: Kind::ALL[reader.number() as usize], expiry_ms: reader.expiry_ms() }
    }
}

impl Packed for Item {
    fn pack(&self, writer: &mut Writer) {
        self.header().pack(writer);
        match &self.value {
            Value::String(bytes) => bytes.pack(writer),
            Value::Hash(fields) => fields.pack(writer),
            Value::Set(members) => members.pack(writer),
            Value::SortedSet(set) => set.pack(writer),
            Value::List(list) => list.pack(writer),
            Value::Stream(stream) => stream.pack(writer),
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Item {
        let ItemHeader { kind, expiry_ms } = reader.read();
        let value = match kind {
            Kind::String => Value::String(reader.read()),
            Kind::Hash => Value::Hash(reader.read()),
            Kind::Set => Value::Set(reader.read()),
            Kind::SortedSet => Value::SortedSet(reader.read()),
            Kind::List => Value::List(reader.read()),
            Kind::Stream => Value::Stream(reader.read()),
        };
        Item { value, expiry_ms }
    }

    fn expiry_ms(&self) -> Option<u64> {
        self.expiry_ms
    }
}

impl MemberValue for Item {}
