//! A persistent map in the order of its keys.

use crate::sequence::{Iter, Packed, Reader, Sequence, Writer};
use std::ops::Deref;

/// A sorted map that dereferences to its pairs.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Map<K: Packed, V: Packed>(Sequence<(K, V)>);

impl<K: Ord + Packed, V: Packed> Map<K, V> {
    /// The number of lower keys.
    pub fn count_below(&self, key: &K) -> usize {
        self.rank(None, &|mut record| record.read::<K>() < *key)
    }

    /// The index and the record of a key.
    fn search(&self, key: &K) -> Option<(usize, Reader<'_>)> {
        let found = self.find(None, &|mut record| record.read::<K>() <= *key, |mut record| record.read::<K>() >= *key);
        found.filter(|&(_, mut record)| record.read::<K>() == *key)
    }

    pub fn contains(&self, key: &K) -> bool {
        self.search(key).is_some()
    }

    pub fn get(&self, key: &K) -> Option<V> {
        let (_, mut record) = self.search(key)?;
        Some(record.read::<(K, V)>().1)
    }

    pub fn keys(&self) -> Iter<'_, K> {
        self.range_as(0..self.len())
    }

    pub fn last_key(&self) -> Option<K> {
        self.range_as(self.len().checked_sub(1)?..self.len()).next()
    }

    /// The pairs from `first` to `last`, inclusive.
    pub fn between(&self, first: K, last: K) -> Iter<'_, (K, V)> {
        self.range(self.count_below(&first)..self.rank(None, &|mut record| record.read::<K>() <= last))
    }

    pub(super) fn into_pairs(self) -> Sequence<(K, V)> {
        self.0
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        // Most keys are ids, which arrive in order.
        if self.last_key().is_none_or(|last| last < key) {
            return self.0.insert(self.len(), &(key, value));
        }
        match self.search(&key) {
            Some((index, _)) => self.0.update(index, |(_, old)| *old = value),
            None => self.0.insert(self.count_below(&key), &(key, value)),
        }
    }

    /// `None` if the key is missing.
    pub(super) fn update<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
        let (index, _) = self.search(key)?;
        Some(self.0.update(index, |(_, value)| change(value)))
    }

    /// `None` if the key is missing.
    pub(super) fn remove(&mut self, key: &K) -> Option<()> {
        let (index, _) = self.search(key)?;
        self.0.remove(index..index + 1);
        Some(())
    }

    /// Removes this many of the lowest keys, or all.
    pub(super) fn remove_first(&mut self, count: usize) {
        self.0.remove(0..count.min(self.len()));
    }
}

impl<K: Packed, V: Packed> Default for Map<K, V> {
    fn default() -> Map<K, V> {
        Map(Sequence::default())
    }
}

impl<K: Packed, V: Packed> Deref for Map<K, V> {
    type Target = Sequence<(K, V)>;

    fn deref(&self) -> &Sequence<(K, V)> {
        &self.0
    }
}

impl<K: Packed, V: Packed> Packed for Map<K, V> {
    fn pack(&self, writer: &mut Writer) {
        self.0.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Map<K, V> {
        Map(reader.read())
    }
}
