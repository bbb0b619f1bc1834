//! The record cache.

pub(super) mod alloc;
mod buckets;
pub(super) mod budget;
pub(super) mod collections;

use crate::message::is_chunk_key;
use crate::message::journal_key::is_journal_fragment;
use crate::storage::log::location::Location;
use alloc::{shared_concat, shared_copy};
use buckets::{Buckets, hash};
use bytes::Bytes;

/// A cache of packed entries, bounded in bytes.
///
/// Eviction uses the CLOCK algorithm (Corbató, "A Paging Experiment with the Multics System", 1968): a hand sweeps the table,
/// clears the reference bit of entries read since its last pass, and evicts the others. This approximates LRU, but a hit only sets
/// a bit in a word it has already loaded, whereas moving an LRU node touches its old and new neighbours in separate cache lines.
///
/// The table is sharded because a resize moves every entry and holds both allocations meanwhile.
#[derive(Debug)]
pub(super) struct Cache {
    shards: Vec<Buckets>,
    /// The next shard and bucket to sweep.
    hand: (usize, usize),
    /// Number of entries.
    count: usize,
    /// Key of the most recently inserted entry.
    newest: u64,
    bytes: usize,
    bytes_max: usize,
    /// The last [chunk](is_chunk) that was read. It is outside the table and its limit, so a download or a replay evicts nothing.
    chunk: Option<(Location, Bytes)>,
}

/// Per-entry overhead: its bucket, an empty bucket, and allocation slack.
const OVERHEAD_BYTES: usize = 128;

/// Number of shards.
const SHARDS: usize = 256;
/// Shards with at most this many buckets are not shrunk.
const BUCKETS_KEPT: usize = 16;

/// True for a piece of a large object or of a journal. Those are read once and in order, so they are not cached.
pub(super) fn is_chunk(key: &[u8]) -> bool {
    is_chunk_key(key) || is_journal_fragment(key)
}

impl Cache {
    pub fn new(bytes_max: usize) -> Cache {
        let shards = (0..SHARDS).map(|_| Buckets::default()).collect();
        Cache { shards, hand: (0, 0), count: 0, newest: 0, bytes: 0, bytes_max, chunk: None }
    }

    /// Approximate memory usage.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the size limit and evicts any excess.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.shrink();
    }

    pub fn get(&mut self, location: Location) -> Option<Bytes> {
        let key = key_of(location);
        let shard = &mut self.shards[shard_of(key)];
        let Some(bucket) = shard.find(key) else {
            return self.chunk.as_ref().filter(|(held, _)| *held == location).map(|(_, entry)| entry.clone());
        };

        shard.mark(bucket);
        shard.get(bucket).map(|(_, entry)| entry.clone())
    }

    /// Prefetches the bucket that [`Cache::peek`] will probe.
    #[inline]
    pub fn prefetch(&self, location: Location) {
        let key = key_of(location);
        self.shards[shard_of(key)].prefetch(key);
    }

    /// Like `get`, but does not set the reference bit.
    #[inline(always)]
    pub fn peek(&self, location: Location) -> Option<&[u8]> {
        let key = key_of(location);
        let shard = &self.shards[shard_of(key)];
        shard.get(shard.find(key)?).map(|(_, entry)| &entry[..])
    }

    /// Caches a copy of the entry and returns that copy.
    pub fn insert(&mut self, location: Location, entry: &[u8]) -> Bytes {
        let entry = shared_copy(entry);
        self.insert_shared(location, entry.clone());
        entry
    }

    /// Caches a copy of an entry that is given in two parts.
    pub fn insert_joined(&mut self, location: Location, pieces: [&[u8]; 2]) {
        self.insert_shared(location, shared_concat(pieces));
    }

    /// Keeps a chunk until the next one. That suffices, because the tasks that wait for a disk read run as soon as it completes.
    pub fn hold_chunk(&mut self, location: Location, entry: Bytes) {
        self.chunk = Some((location, entry));
    }

    fn insert_shared(&mut self, location: Location, entry: Bytes) {
        self.remove(location);

        let key = key_of(location);
        self.bytes += entry.len() + OVERHEAD_BYTES;
        self.count += 1;
        self.newest = key;
        self.shards[shard_of(key)].insert(key, entry);

        self.shrink();
    }

    fn shrink(&mut self) {
        // Never evict the newest entry, however large: the request waiting for it would otherwise reread it forever.
        while self.bytes > self.bytes_max && self.count > 1 {
            let (at, bucket) = self.hand;
            let shard = &mut self.shards[at];
            if bucket >= shard.buckets() {
                if shard.buckets() > BUCKETS_KEPT.max(8 * shard.len()) {
                    shard.shrink();
                }
                self.hand = ((at + 1) % SHARDS, 0);
                continue;
            }

            match shard.get(bucket).map(|(key, _)| key) {
                Some(key) if key != self.newest && !shard.unmark(bucket) => {
                    // The hand stays, since another entry may shift into this bucket.
                    self.bytes -= shard.remove(bucket).len() + OVERHEAD_BYTES;
                    self.count -= 1;
                }
                _ => self.hand.1 += 1,
            }
        }
    }

    /// Evicts the entries of all other segments and releases excess capacity.
    pub fn retain_segments(&mut self, is_kept: impl Fn(u32) -> bool) {
        self.chunk = None;
        for shard in &mut self.shards {
            for bucket in 0..shard.buckets() {
                // A removal may shift another entry into this bucket.
                while shard.get(bucket).is_some_and(|(key, _)| !is_kept((key >> 32) as u32)) {
                    self.bytes -= shard.remove(bucket).len() + OVERHEAD_BYTES;
                    self.count -= 1;
                }
            }

            if shard.buckets() > 4 * shard.len() {
                shard.shrink();
            }
        }
    }

    /// Rekeys an entry whose record has moved.
    pub fn rename(&mut self, from: Location, to: Location) {
        if let Some(entry) = self.remove(from) {
            self.insert_shared(to, entry);
        }
    }

    pub fn remove(&mut self, location: Location) -> Option<Bytes> {
        let key = key_of(location);
        let shard = &mut self.shards[shard_of(key)];
        let entry = shard.remove(shard.find(key)?);
        self.bytes -= entry.len() + OVERHEAD_BYTES;
        self.count -= 1;
        Some(entry)
    }
}

fn key_of(location: Location) -> u64 {
    u64::from(location.segment) << 32 | u64::from(location.offset)
}

/// Selects the shard using hash bits that the bucket index does not use.
fn shard_of(key: u64) -> usize {
    (hash(key) >> 40) as usize % SHARDS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u32) -> Location {
        Location { segment: 1, offset, class: 0 }
    }

    #[test]
    fn the_cache_respects_its_limit_and_evicts_unread_entries() {
        let mut cache = Cache::new(100 * (100 + OVERHEAD_BYTES));
        (0..100).for_each(|n| drop(cache.insert(at(n), &[n as u8; 100])));
        assert!((0..50).all(|n| cache.get(at(n)).is_some_and(|entry| entry[0] == n as u8)));
        (100..150).for_each(|n| drop(cache.insert(at(n), &[n as u8; 100])));
        assert_eq!((0..50).filter(|n| cache.get(at(*n)).is_some()).count(), 50, "referenced entries survive");
        assert_eq!(cache.bytes, 100 * (100 + OVERHEAD_BYTES));
        cache.insert(at(3), &[9; 50]);
        assert!(cache.remove(at(4)).is_some() && cache.remove(at(4)).is_none());
        assert_eq!(cache.bytes, 98 * (100 + OVERHEAD_BYTES) + 50 + OVERHEAD_BYTES);
        // Eviction also releases bucket capacity.
        (0..10_000).for_each(|n| drop(cache.insert(at(n), &[])));
        cache.set_bytes_max(0);
        assert_eq!((cache.count, cache.bytes), (1, OVERHEAD_BYTES));
        let buckets: usize = cache.shards.iter().map(Buckets::buckets).sum();
        assert!(buckets <= (SHARDS + 1) * BUCKETS_KEPT, "{buckets}");
        assert!(cache.get(at(9_999)).is_some(), "the newest entry is never evicted");
    }

    #[test]
    fn an_entry_larger_than_the_cache_is_kept_until_the_next_one() {
        let mut cache = Cache::new(100);
        cache.insert(at(0), &[0; 500]);
        assert!(cache.get(at(0)).is_some());
        cache.insert(at(1), &[1; 500]);
        assert!(cache.get(at(0)).is_none() && cache.get(at(1)).is_some());
        cache.rename(at(1), at(2));
        assert!(cache.get(at(1)).is_none() && cache.get(at(2)).is_some());
    }
}
