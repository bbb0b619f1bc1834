//! A persistent map in the order of its keys.

use crate::base::btree::{Iter, Packed, Place, Reader, Sequence, Writer};
use std::ops::Deref;

/// A sorted map that dereferences to its pairs.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Map<K: Packed, V: Packed>(Sequence<(K, V)>);

impl<K: Ord + Packed, V: Packed> Map<K, V> {
    /// The number of lower keys.
    pub fn count_below(&self, key: &K) -> usize {
        let (place, _) = self.search(key);
        place.index()
    }

    /// The place of a key, and its record if it exists.
    fn search(&self, key: &K) -> (Place, Option<Reader<'_>>) {
        self.0.search(None, |mut record| record.read::<K>().cmp(key))
    }

    pub fn contains(&self, key: &K) -> bool {
        let (_, record) = self.search(key);
        record.is_some()
    }

    pub fn get(&self, key: &K) -> Option<V> {
        let (_, record) = self.search(key);
        Some(record?.read::<(K, V)>().1)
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
            return self.0.insert(self.place_of(self.len()), &(key, value));
        }
        match self.search(&key) {
            (place, Some(_)) => self.0.overwrite(place, &(key, value)),
            (place, None) => self.0.insert(place, &(key, value)),
        }
    }

    /// `None` if the key is missing.
    pub(super) fn update<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
        let (place, Some(_)) = self.search(key) else { return None };
        Some(self.0.update(place, |(_, value)| change(value)))
    }

    /// `None` if the key is missing.
    pub(super) fn remove(&mut self, key: &K) -> Option<()> {
        let (place, Some(_)) = self.search(key) else { return None };
        self.0.remove_at(place);
        Some(())
    }

    /// Removes a key, and with it the keys directly below it for as long as `is_removed` holds.
    pub(super) fn remove_downwards(&mut self, key: &K, is_removed: impl FnMut(&K) -> bool) {
        let (place, Some(_)) = self.search(key) else { return };
        let index = place.index();
        let below = self.range_as(0..index).rev().take_while(is_removed).count();
        self.0.remove(index - below..index + 1);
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
