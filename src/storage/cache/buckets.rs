//! Hash table of cached entries, keyed by log location (`key`).

use crate::base::prefetch::prefetch;
use bytes::Bytes;

/// An open-addressing table with linear probing and backward-shift deletion (Knuth, "The Art of Computer Programming", vol. 3,
/// §6.4, algorithms L and R). Memory latency dominates lookups, and library hash tables offer no way to prefetch a bucket.
#[derive(Debug, Default)]
pub(in crate::storage) struct Buckets {
    /// Each bucket's key and reference bit, or 0 if empty. The length is zero or a power of two.
    keys: Vec<u64>,
    entries: Vec<Bytes>,
    count: usize,
}

/// The reference bit. No key uses it, since that would mean an offset of 16 GiB into a segment.
const REFERENCED: u64 = 1 << 31;
const BUCKETS_MIN: usize = 8;

impl Buckets {
    /// Number of entries.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Number of buckets.
    pub fn buckets(&self) -> usize {
        self.keys.len()
    }

    /// Prefetches the first bucket that a lookup of `key` will probe.
    #[inline]
    pub fn prefetch(&self, key: u64) {
        if self.count > 0 {
            let home = self.home(key);
            prefetch(&self.keys[home]);
            prefetch(&self.entries[home]);
        }
    }

    /// The index of the bucket holding `key`.
    #[inline]
    pub fn find(&self, key: u64) -> Option<usize> {
        if self.count == 0 {
            return None;
        }

        let mut at = self.home(key);
        // Terminates because at least one bucket is always empty.
        while self.keys[at] != 0 {
            if self.keys[at] & !REFERENCED == key {
                return Some(at);
            }
            at = self.next_bucket(at);
        }
        None
    }

    /// The key and entry in a bucket.
    #[inline]
    pub fn get(&self, bucket: usize) -> Option<(u64, &Bytes)> {
        match self.keys[bucket] {
            0 => None,
            key => Some((key & !REFERENCED, &self.entries[bucket])),
        }
    }

    /// Sets the reference bit.
    #[inline]
    pub fn mark(&mut self, bucket: usize) {
        self.keys[bucket] |= REFERENCED;
    }

    /// Clears the reference bit and returns its previous value.
    pub fn unmark(&mut self, bucket: usize) -> bool {
        let was_marked = self.keys[bucket] & REFERENCED != 0;
        self.keys[bucket] &= !REFERENCED;
        was_marked
    }

    /// Inserts an entry with its reference bit clear. `key` must not be present.
    pub fn insert(&mut self, key: u64, entry: Bytes) {
        assert!(key != 0 && key & REFERENCED == 0, "invalid record location {key:#x}");
        if 4 * (self.count + 1) > 3 * self.buckets() {
            self.resize((2 * self.buckets()).max(BUCKETS_MIN));
        }

        self.put(key, entry);
        self.count += 1;
    }

    fn put(&mut self, key: u64, entry: Bytes) {
        let mut at = self.home(key & !REFERENCED);
        while self.keys[at] != 0 {
            at = self.next_bucket(at);
        }
        self.keys[at] = key;
        self.entries[at] = entry;
    }

    /// Removes an entry. Displaced entries shift back, so the bucket may be occupied afterwards.
    pub fn remove(&mut self, bucket: usize) -> Bytes {
        let removed = std::mem::take(&mut self.entries[bucket]);
        self.count -= 1;

        let mut hole = bucket;
        let mut at = self.next_bucket(bucket);
        while self.keys[at] != 0 {
            let mask = self.buckets() - 1;
            let distance = |bucket: usize| at.wrapping_sub(bucket) & mask;
            // An entry may fill the hole only if its probe sequence passes through it. Otherwise lookups would miss the entry.
            if distance(self.home(self.keys[at] & !REFERENCED)) >= distance(hole) {
                self.keys[hole] = self.keys[at];
                self.entries.swap(hole, at);
                hole = at;
            }
            at = self.next_bucket(at);
        }

        self.keys[hole] = 0;
        removed
    }

    /// Releases excess capacity.
    pub fn shrink(&mut self) {
        match self.count {
            0 => *self = Buckets::default(),
            count => self.resize((2 * count).next_power_of_two().max(BUCKETS_MIN)),
        }
    }

    fn resize(&mut self, buckets: usize) {
        let keys = std::mem::replace(&mut self.keys, vec![0; buckets]);
        let entries = std::mem::replace(&mut self.entries, vec![Bytes::new(); buckets]);
        for (key, entry) in keys.into_iter().zip(entries) {
            if key != 0 {
                self.put(key, entry);
            }
        }
    }

    #[inline]
    fn next_bucket(&self, bucket: usize) -> usize {
        (bucket + 1) & (self.buckets() - 1)
    }

    #[inline]
    fn home(&self, key: u64) -> usize {
        hash(key) as usize & (self.buckets() - 1)
    }
}

/// Fibonacci hashing, with the upper half XORed into the low bits that index the table. Clients cannot choose locations, so a
/// stronger hash is unnecessary.
#[inline]
pub(in crate::storage) fn hash(key: u64) -> u64 {
    let mixed = key.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    #[test]
    fn matches_a_btree_map() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let (mut buckets, mut map) = (Buckets::default(), BTreeMap::new());
        for round in 0..200_000u64 {
            // Alternate between growing and draining.
            let grows = round / 20_000 % 2 == 0;
            let key = rng.random_range(1..4_000u64) << 32 | rng.random_range(0..2);
            match buckets.find(key) {
                Some(bucket) if !grows || rng.random_bool(0.2) => {
                    let (marked, entry) = map.remove(&key).expect("it exists");
                    assert_eq!(buckets.unmark(bucket), marked);
                    assert_eq!(buckets.remove(bucket), entry);
                }
                Some(bucket) => {
                    assert_eq!(buckets.get(bucket), Some((key, &map[&key].1)));
                    buckets.mark(bucket);
                    map.get_mut(&key).expect("it exists").0 = true;
                }
                None if grows => {
                    let entry = Bytes::copy_from_slice(&round.to_le_bytes());
                    buckets.insert(key, entry.clone());
                    assert!(map.insert(key, (false, entry)).is_none());
                }
                None => assert!(!map.contains_key(&key)),
            }
            assert_eq!(buckets.len(), map.len());
            if rng.random_bool(0.001) {
                buckets.shrink();
                assert!(buckets.buckets() <= (4 * map.len()).max(BUCKETS_MIN));
            }
        }
        let mut left: Vec<u64> = (0..buckets.buckets()).filter_map(|bucket| Some(buckets.get(bucket)?.0)).collect();
        left.sort_unstable();
        assert!(left.iter().eq(map.keys()));
        map.keys().for_each(|key| assert!(buckets.find(*key).is_some()));
    }
}
