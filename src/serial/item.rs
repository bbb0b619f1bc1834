//! The value and the expiry of a key.

use super::effect::{KeyChange, Mismatch};
use super::members::{Member, MemberValue};
use super::value::{Kind, Value};
use crate::base::btree::{Packed, Reader, Sequence, Writer, detached};
use bytes::Bytes;

/// Added to the kind in the record of a hash whose fields have expiries. The record's expiry is then the earliest of all, so that
/// the sweep finds the hash, and that of the key itself follows the kind.
const HAS_EXPIRING_FIELDS: u64 = 8;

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
    pub has_expiring_fields: bool,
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
        ItemHeader { kind: self.value.kind(), has_expiring_fields: self.field_expiry_ms().is_some(), expiry_ms: self.expiry_ms }
    }

    /// The earliest expiry of a field.
    #[inline]
    fn field_expiry_ms(&self) -> Option<u64> {
        self.value.as_hash()?.earliest_expiry_ms()
    }

    /// True if the key has expired, or all of its fields have.
    #[inline]
    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms)
            || self.value.as_hash().is_some_and(|fields| fields.have_all_expired(wall_ms))
    }

    /// True if the key has expired, or any of its fields has.
    #[inline]
    pub fn has_expired_data(&self, wall_ms: u64) -> bool {
        Packed::expiry_ms(self).is_some_and(|expiry_ms| expiry_ms <= wall_ms)
    }

    /// The item without the fields that have expired by this time; `None` if nothing is left of it.
    pub fn at(&self, wall_ms: u64) -> Option<Item> {
        if self.has_expired(wall_ms) {
            return None;
        }

        let mut item = self.clone();
        if let Value::Hash(fields) = &mut item.value {
            fields.remove_expired(wall_ms, usize::MAX);
        }
        Some(item)
    }
}

impl ItemHeader {
    /// True if the key's own expiry has passed. A hash also ends with the last of its fields.
    pub fn has_expired(self, wall_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms)
    }
}

impl Packed for ItemHeader {
    fn pack(&self, writer: &mut Writer) {
        if self.has_expiring_fields {
            writer.number(self.kind as u64 + HAS_EXPIRING_FIELDS);
            self.expiry_ms.pack(writer);
        } else {
            writer.number(self.kind as u64);
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> ItemHeader {
        match Kind::ALL.get(reader.number() as usize) {
            Some(&kind) => ItemHeader { kind, has_expiring_fields: false, expiry_ms: reader.expiry_ms() },
            None => ItemHeader { kind: Kind::Hash, has_expiring_fields: true, expiry_ms: reader.read() },
        }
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
        let ItemHeader { kind, expiry_ms, .. } = reader.read();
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

    #[inline]
    fn expiry_ms(&self) -> Option<u64> {
        let Some(field_ms) = self.field_expiry_ms() else { return self.expiry_ms };
        Some(self.expiry_ms.map_or(field_ms, |key_ms| key_ms.min(field_ms)))
    }
}

impl MemberValue for Item {}
