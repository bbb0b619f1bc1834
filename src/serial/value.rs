//! The value of a key, and how each change applies to it.

use super::effect::{KeyChange, Mismatch};
use super::hold::{End, Popped};
use super::members::Members;
use super::sorted_set::SortedSet;
use super::stream::Stream;
use crate::base::btree::Sequence;
use crate::limits::{OWN_BUFFER_BYTES_MIN, RESP_COMMAND_BYTES_MAX};
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;

pub(crate) type List = Sequence<Bytes>;

/// A clone takes constant time.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Value {
    String(Bytes),
    Hash(Members<Bytes>),
    Set(Members<()>),
    SortedSet(SortedSet),
    List(List),
    Stream(Stream),
}

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    String,
    Hash,
    Set,
    SortedSet,
    List,
    Stream,
}

impl Kind {
    /// In the order of their declaration.
    pub(super) const ALL: [Kind; 6] = [Kind::String, Kind::Hash, Kind::Set, Kind::SortedSet, Kind::List, Kind::Stream];
}

impl Value {
    pub fn kind(&self) -> Kind {
        match self {
            Value::String(_) => Kind::String,
            Value::Hash(_) => Kind::Hash,
            Value::Set(_) => Kind::Set,
            Value::SortedSet(_) => Kind::SortedSet,
            Value::List(_) => Kind::List,
            Value::Stream(_) => Kind::Stream,
        }
    }

    /// The reply of TYPE.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::SortedSet(_) => "zset",
            Value::List(_) => "list",
            Value::Stream(_) => "stream",
        }
    }

    /// Estimates the memory of a collection's elements that no clone shares.
    pub fn unshared_bytes(&self) -> usize {
        match self {
            Value::String(_) => 0,
            Value::Hash(fields) => fields.0.unshared_bytes(),
            Value::Set(members) => members.0.unshared_bytes(),
            Value::SortedSet(set) => set.ranking.unshared_bytes(),
            Value::List(list) => list.unshared_bytes(),
            Value::Stream(stream) => stream.entries.unshared_bytes(),
        }
    }

    pub fn as_string(&self) -> Option<&Bytes> {
        if let Value::String(bytes) = self { Some(bytes) } else { None }
    }

    pub fn as_hash(&self) -> Option<&Members<Bytes>> {
        if let Value::Hash(fields) = self { Some(fields) } else { None }
    }

    pub fn as_set(&self) -> Option<&Members<()>> {
        if let Value::Set(members) = self { Some(members) } else { None }
    }

    pub fn as_sorted_set(&self) -> Option<&SortedSet> {
        if let Value::SortedSet(set) = self { Some(set) } else { None }
    }

    pub fn as_scores(&self) -> Option<&Members<Score>> {
        self.as_sorted_set().map(|set| &set.scores)
    }

    pub fn as_list(&self) -> Option<&List> {
        if let Value::List(list) = self { Some(list) } else { None }
    }

    pub fn as_stream(&self) -> Option<&Stream> {
        if let Value::Stream(stream) = self { Some(stream) } else { None }
    }

    /// The value to which a change of a missing key applies.
    pub(super) fn initial(change: &KeyChange) -> Result<Value, Mismatch> {
        Ok(match change {
            KeyChange::Put(_) | KeyChange::Patch { .. } => Value::String(Bytes::new()),
            KeyChange::SetFields(_) => Value::Hash(Members::default()),
            KeyChange::AddMembers(_) => Value::Set(Members::default()),
            KeyChange::SetScores(_) => Value::SortedSet(SortedSet::default()),
            KeyChange::Insert { .. } => Value::List(List::default()),
            KeyChange::Stream(_) => Value::Stream(Stream::default()),
            _ => return Err(Mismatch),
        })
    }

    /// True if its key no longer exists.
    pub(super) fn is_exhausted(&self) -> bool {
        match self {
            Value::String(_) | Value::Stream(_) => false,
            Value::Hash(fields) => fields.len() == 0,
            Value::Set(members) => members.len() == 0,
            Value::SortedSet(set) => set.scores.len() == 0,
            Value::List(list) => list.is_empty(),
        }
    }

    /// `stored` gives the bytes to keep for each string of the change.
    pub(super) fn apply(&mut self, change: &KeyChange, stored: fn(&Bytes) -> Bytes) -> Result<(), Mismatch> {
        match (self, change) {
            (value, KeyChange::Put(bytes)) if bytes.len() >= OWN_BUFFER_BYTES_MIN => *value = Value::String(bytes.clone()),
            (value, KeyChange::Put(bytes)) => *value = Value::String(stored(bytes)),
            (Value::String(string), KeyChange::Patch { offset, bytes }) => patch(string, *offset, bytes)?,
            (Value::Hash(hash), KeyChange::SetFields(fields)) => {
                hash.insert_all(&mut fields.iter().map(|(name, value)| (stored(name), stored(value))));
            }
            (Value::Hash(hash), KeyChange::ExpireFields(fields)) => {
                for (name, expiry_ms) in fields {
                    hash.set_expiry(name, *expiry_ms)?;
                }
            }
            (Value::Hash(hash), KeyChange::RemoveExpiredFields { time_ms, count }) => hash.remove_expired(*time_ms, *count),
            (Value::Set(set), KeyChange::AddMembers(names)) => set.insert_all(&mut names.iter().map(|name| (stored(name), ()))),
            (Value::SortedSet(set), KeyChange::SetScores(members)) => {
                set.insert_all(members.iter().map(|member| Scored { name: stored(&member.name), ..*member }).collect());
            }
            (value, KeyChange::RemoveMembers(names)) => {
                for name in names {
                    value.remove_member(name).ok_or(Mismatch)?;
                }
            }
            (Value::List(list), KeyChange::Insert { index, elements }) if *index <= list.len() => {
                list.insert_all(*index, elements.iter().map(stored));
            }
            (Value::List(list), KeyChange::Remove { index, count }) if index.saturating_add(*count) <= list.len() => {
                list.remove(*index..index + count);
            }
            (Value::List(list), &KeyChange::Pop { end, count, .. }) if count <= list.len() => {
                let first = end.index(list.len() - count);
                list.remove(first..first + count);
            }
            (Value::SortedSet(set), &KeyChange::Pop { end, count, .. }) if count <= set.ranking.len() => {
                let first = end.index(set.ranking.len() - count);
                set.discard_ranks(first..first + count);
            }
            (Value::Stream(stream), KeyChange::Stream(change)) => stream.apply(change).ok_or(Mismatch)?,
            _ => return Err(Mismatch),
        }
        Ok(())
    }

    /// Removes and returns the elements for a hold. `None` unless it is a list or sorted set with at least `count` elements.
    pub(super) fn pop(&mut self, end: End, count: usize) -> Option<Popped> {
        match self {
            Value::List(list) => {
                let first = end.index(list.len().checked_sub(count)?);
                let elements = list.range(first..first + count).collect();
                list.remove(first..first + count);
                Some(Popped::Elements(end, elements))
            }
            Value::SortedSet(set) => {
                let first = end.index(set.ranking.len().checked_sub(count)?);
                Some(Popped::Members(set.remove_ranks(first..first + count)))
            }
            _ => None,
        }
    }

    fn remove_member(&mut self, name: &Bytes) -> Option<()> {
        match self {
            Value::Hash(fields) => fields.remove(name).map(drop),
            Value::Set(members) => members.remove(name),
            Value::SortedSet(set) => set.remove(name),
            _ => None,
        }
    }
}

/// Overwrites a part of a string. It copies the string only if that is shared or grows.
fn patch(string: &mut Bytes, offset: usize, bytes: &[u8]) -> Result<(), Mismatch> {
    let end = offset.saturating_add(bytes.len());
    if end > RESP_COMMAND_BYTES_MAX {
        return Err(Mismatch);
    }

    let mut patched = Vec::from(std::mem::take(string));
    patched.reserve_exact(end.saturating_sub(patched.len()));
    patched.resize(end.max(patched.len()), 0);
    patched[offset..end].copy_from_slice(bytes);
    *string = patched.into();
    Ok(())
}
