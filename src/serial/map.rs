//! Persistent ordered maps.

use crate::sequence::{Element, HeapSize, Sequence};
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;
use std::borrow::Borrow;
use std::ops::{Deref, Range};

/// A sorted map that dereferences to its pairs, in the order of their keys.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Map<K, V>(Sequence<(K, V)>);

impl<K: Ord + Clone + HeapSize, V: Clone + HeapSize> Map<K, V> {
    /// Like `binary_search`.
    fn search(&self, key: &K) -> Result<usize, usize> {
        let index = self.partition_point(|(other, _)| other < key);
        if index < self.len() && self.at(index).0 == *key { Ok(index) } else { Err(index) }
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let index = self.partition_point(|(other, _)| other.borrow() < key);
        self.range(index..self.len()).next().filter(|(other, _)| other.borrow() == key).map(|(_, value)| value)
    }

    /// The pairs from `first` to `last`, inclusive.
    pub fn between(&self, first: K, last: K) -> impl DoubleEndedIterator<Item = &(K, V)> + ExactSizeIterator {
        self.range(self.partition_point(|(key, _)| *key < first)..self.partition_point(|(key, _)| *key <= last))
    }

    pub fn into_pairs(self) -> impl Iterator<Item = (K, V)> {
        self.0.into_items()
    }

    /// Returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(index) => Some(self.0.update(index, |(_, old)| std::mem::replace(old, value))),
            Err(index) => {
                self.0.insert(index, (key, value));
                None
            }
        }
    }

    /// `None` if the key is missing.
    pub fn update<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
        Some(self.0.update(self.search(key).ok()?, |(_, value)| change(value)))
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        Some(self.remove_at(self.search(key).ok()?))
    }

    pub fn remove_at(&mut self, index: usize) -> V {
        self.0.remove(index).1
    }
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Map<K, V> {
        Map(Sequence::default())
    }
}

impl<K, V> Deref for Map<K, V> {
    type Target = Sequence<(K, V)>;

    fn deref(&self) -> &Sequence<(K, V)> {
        &self.0
    }
}

/// The keys of a database, or the members of a hash, set or sorted set. They are in the order of their hashes, so a hash can serve
/// as the cursor of a scan.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Members<V>(Sequence<Member<V>>);

#[derive(Clone, PartialEq, Debug)]
struct Member<V> {
    /// The hash of its name.
    position: u64,
    name: Bytes,
    value: V,
}

impl<V: HeapSize> HeapSize for Member<V> {
    fn heap_bytes(&self) -> usize {
        self.name.heap_bytes() + self.value.heap_bytes()
    }
}

impl<V: Clone + HeapSize> Element for Member<V> {
    fn sort_prefix(&self) -> u64 {
        self.position
    }
}

impl<V: Clone + HeapSize> Members<V> {
    /// The memory of a member, without the heap memory of its name and its value.
    pub(super) const SLOT_BYTES: usize = Sequence::<Member<V>>::SLOT_BYTES;

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The index of a name and its value, or else the index at which it belongs.
    fn search(&self, position: u64, name: &[u8]) -> Result<(usize, &V), usize> {
        let index = self.0.partition_point_at(position, |other| (other.position, &other.name[..]) < (position, name));
        match self.0.range(index..self.len()).next() {
            Some(member) if member.position == position && member.name == name => Ok((index, &member.value)),
            _ => Err(index),
        }
    }

    pub fn get(&self, name: &[u8]) -> Option<&V> {
        self.search(member_position(name), name).ok().map(|(_, value)| value)
    }

    pub fn range(&self, indexes: Range<usize>) -> impl Iterator<Item = (&Bytes, &V)> {
        self.0.range(indexes).map(|member| (&member.name, &member.value))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &V)> {
        self.range(0..self.len())
    }

    pub(super) fn into_pairs(self) -> impl Iterator<Item = (Bytes, V)> {
        self.0.into_items().map(|member| (member.name, member.value))
    }

    /// The indexes of a page's members, and its last position. Members with the same position share a page.
    pub fn page(&self, page: PageRequest) -> (Range<usize>, u64) {
        let start = self.0.partition_point(|member| member.position < page.from);
        let end = start + page.members.max(1) as usize;
        if end >= self.len() {
            return (start..self.len(), u64::MAX);
        }

        let last = self.0.at(end - 1).position;
        (start..self.0.partition_point(|member| member.position <= last), last)
    }

    pub(super) fn insert(&mut self, name: Bytes, value: V) {
        let position = member_position(&name);
        match self.search(position, &name) {
            Ok((index, _)) => self.0.update(index, |member| member.value = value),
            Err(index) => self.0.insert(index, Member { position, name, value }),
        }
    }

    /// `None` if the name is missing.
    pub(super) fn update<R>(&mut self, name: &[u8], change: impl FnOnce(&mut V) -> R) -> Option<R> {
        let (index, _) = self.search(member_position(name), name).ok()?;
        Some(self.0.update(index, |member| change(&mut member.value)))
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<V> {
        let (index, _) = self.search(member_position(name), name).ok()?;
        Some(self.0.remove(index).value)
    }
}

impl<V> Default for Members<V> {
    fn default() -> Members<V> {
        Members(Sequence::default())
    }
}

impl<V> HeapSize for Members<V> {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}
