//! A map from keys, for the core's hot paths.

use bytes::Bytes;
use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

/// A hash table with an explicit seed, which keeps the core deterministic. A map ordered by key would take a cache miss for each
/// comparison.
#[derive(Clone, Debug)]
pub(crate) struct KeyMap<V> {
    table: HashTable<(Bytes, V)>,
    hasher: SipHasher13,
    /// A table with at most this capacity is not shrunk.
    capacity_kept: usize,
}

const CAPACITY_KEPT: usize = 64;

impl<V> Default for KeyMap<V> {
    fn default() -> KeyMap<V> {
        KeyMap::new(&[0; 16])
    }
}

impl<V> KeyMap<V> {
    /// Clients must not know the seed, or they could choose colliding keys.
    pub fn new(seed: &[u8; 16]) -> KeyMap<V> {
        KeyMap { table: HashTable::new(), hasher: SipHasher13::new_with_key(seed), capacity_kept: CAPACITY_KEPT }
    }

    /// For a map that fills and empties all the time, and would otherwise hash its keys again at each change of size.
    pub fn keeping_capacity(self, capacity_kept: usize) -> KeyMap<V> {
        KeyMap { capacity_kept, ..self }
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    #[inline]
    #[cfg(test)]
    pub fn get(&self, key: &[u8]) -> Option<&V> {
        if self.is_empty() {
            return None;
        }
        self.table.find(self.hasher.hash(key), |(stored, _)| stored == key).map(|(_, value)| value)
    }

    /// The stored key and its value.
    #[inline]
    pub fn get_mut(&mut self, key: &[u8]) -> Option<(&Bytes, &mut V)> {
        if self.is_empty() {
            return None;
        }
        self.table.find_mut(self.hasher.hash(key), |(stored, _)| stored == key).map(|(stored, value)| (&*stored, value))
    }

    /// The stored key and its value. A new key is copied, since it may be a slice of a large buffer.
    pub fn get_or_insert_with(&mut self, key: &[u8], value: impl FnOnce() -> V) -> (&Bytes, &mut V) {
        let entry = self.table.entry(self.hasher.hash(key), |(stored, _)| stored == key, |(stored, _)| self.hasher.hash(stored));
        let (stored, value) = entry.or_insert_with(|| (Bytes::copy_from_slice(key), value())).into_mut();
        (stored, value)
    }

    /// Like [`KeyMap::retain`], for one key.
    #[inline]
    pub fn retain_key(&mut self, key: &[u8], keep: impl FnOnce(&mut V) -> bool) {
        if !self.is_empty()
            && let Ok(mut entry) = self.table.find_entry(self.hasher.hash(key), |(stored, _)| stored == key)
            && !keep(&mut entry.get_mut().1)
        {
            entry.remove();
            self.shrink();
        }
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&Bytes, &mut V) -> bool) {
        self.table.retain(|(key, value)| keep(key, value));
        self.shrink();
    }

    /// In no useful order.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &V)> {
        self.table.iter().map(|(key, value)| (key, value))
    }

    /// Releases the memory of a table that is mostly empty.
    fn shrink(&mut self) {
        if self.table.num_buckets() > self.capacity_kept.max(8 * self.len()) {
            self.table.shrink_to(2 * self.len(), |(stored, _)| self.hasher.hash(stored));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    #[test]
    fn behaves_like_an_ordered_map() {
        let (mut rng, mut map, mut model) = (ChaCha8Rng::seed_from_u64(1), KeyMap::new(&[7; 16]), BTreeMap::new());
        for step in 0..20_000 {
            let key = Bytes::from(vec![rng.random::<u8>()]);
            match rng.random_range(0..200) {
                0 => {
                    map.retain(|_, value| *value % 16 == 0);
                    model.retain(|_, value| *value % 16 == 0);
                }
                1..60 => {
                    map.retain_key(&key, |value| *value % 2 == 0);
                    model.retain(|other, value| *other != key || *value % 2 == 0);
                }
                60..80 => assert_eq!(map.get_mut(&key).map(|(_, value)| value), model.get_mut(&key)),
                _ => assert_eq!(map.get_or_insert_with(&key, || step), (&key, model.entry(key.clone()).or_insert(step))),
            }
            assert_eq!((map.get(&key), map.len()), (model.get(&key), model.len()));
        }
        assert_eq!(map.iter().collect::<BTreeMap<_, _>>(), model.iter().collect());
    }

    #[test]
    fn removing_most_keys_releases_their_memory() {
        let mut map = KeyMap::default();
        (0..10_000_u32).for_each(|key| _ = map.get_or_insert_with(&key.to_be_bytes(), || key));
        (5..10_000_u32).for_each(|key| map.retain_key(&key.to_be_bytes(), |_| false));
        assert!(map.table.num_buckets() <= CAPACITY_KEPT);
        assert_eq!(map.get(&4_u32.to_be_bytes()), Some(&4));
    }
}
