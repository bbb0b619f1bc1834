//! The write-back cache of collections: large entries that are in use.
//!
//! A change to one is logged as a `Delta` record, which makes it *dirty*: its trie slot still points to the last `Entry` record,
//! and only this cache has its current state. See `store::collections` for when it is written back.

use crate::limits::COLLECTION_BYTES_MIN;
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::vclock::{IndexedEntry, LeafHasher, Path};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Memory of a collection's rows in the maps below.
const OVERHEAD_BYTES: usize = 1_024;

/// A cached collection.
#[derive(Debug)]
pub(in crate::storage) struct Collection {
    pub versions: IndexedEntry,
    /// The sum of its versions' hashes.
    pub hash_sum: u64,
    /// The size of the deltas since its last `Entry` record; 0 if it is clean.
    pub delta_bytes: usize,
    /// The LSN of its last delta, or 0 if that is from before this generation.
    pub last_delta: Lsn,
    /// While its slot holds `hash_sum`: when that is replaced by the canonical hash, in monotonic milliseconds.
    pub rehash_ms: Option<u64>,
    /// The canonical hash of the versions before this path, if earlier steps have begun it.
    pub rehashed: Option<(LeafHasher, Path)>,
}

impl Collection {
    pub fn clean(versions: IndexedEntry, hash_sum: u64) -> Box<Collection> {
        Box::new(Collection { versions, hash_sum, delta_bytes: 0, last_delta: Lsn(0), rehash_ms: None, rehashed: None })
    }

    pub fn is_dirty(&self) -> bool {
        self.delta_bytes > 0
    }

    /// An estimate of the record that writing it back would append.
    pub fn dirty_bytes(&self) -> usize {
        if self.is_dirty() { self.versions.base_bytes() + self.delta_bytes } else { 0 }
    }

    fn memory_bytes(&self, key: &[u8]) -> usize {
        OVERHEAD_BYTES + key.len() + self.versions.memory_bytes() + self.delta_bytes
    }
}

type KeyId = (PartitionId, Bytes);

/// The cached collections, in least recently used order.
#[derive(Debug)]
pub(in crate::storage) struct Collections {
    /// The collections, each with the tick of its last use.
    by_key: BTreeMap<PartitionId, BTreeMap<Bytes, (u64, Box<Collection>)>>,
    by_use: BTreeMap<u64, KeyId>,
    ticks: u64,
    by_rehash: BTreeSet<(u64, KeyId)>,
    bytes: usize,
    dirty_bytes: usize,
    pub bytes_max: usize,
    /// Smaller records are not collections.
    pub record_bytes_min: usize,
}

impl Default for Collections {
    fn default() -> Collections {
        Collections {
            by_key: BTreeMap::new(),
            by_use: BTreeMap::new(),
            ticks: 0,
            by_rehash: BTreeSet::new(),
            bytes: 0,
            dirty_bytes: 0,
            bytes_max: 0,
            record_bytes_min: COLLECTION_BYTES_MIN,
        }
    }
}

impl Collections {
    /// Approximate memory usage.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sum of [`Collection::dirty_bytes`].
    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    #[inline]
    pub fn get(&self, partition: PartitionId, key: &[u8]) -> Option<&Collection> {
        Some(&self.by_key.get(&partition)?.get(key)?.1)
    }

    #[inline]
    pub fn remove(&mut self, partition: PartitionId, key: &[u8]) -> Option<(Bytes, Box<Collection>)> {
        let keys = self.by_key.get_mut(&partition)?;
        let (key, (tick, collection)) = keys.remove_entry(key)?;
        if keys.is_empty() {
            self.by_key.remove(&partition);
        }

        self.by_use.remove(&tick);
        if let Some(due_ms) = collection.rehash_ms {
            self.by_rehash.remove(&(due_ms, (partition, key.clone())));
        }
        self.bytes -= collection.memory_bytes(&key);
        self.dirty_bytes -= collection.dirty_bytes();
        Some((key, collection))
    }

    /// Adds a collection that is not cached, as the most recently used. The key must not pin a larger buffer.
    pub fn insert(&mut self, partition: PartitionId, key: Bytes, collection: Box<Collection>) {
        self.ticks += 1;
        self.bytes += collection.memory_bytes(&key);
        self.dirty_bytes += collection.dirty_bytes();

        self.by_use.insert(self.ticks, (partition, key.clone()));
        if let Some(due_ms) = collection.rehash_ms {
            self.by_rehash.insert((due_ms, (partition, key.clone())));
        }
        self.by_key.entry(partition).or_default().insert(key, (self.ticks, collection));
    }

    pub fn remove_partition(&mut self, partition: PartitionId) {
        while let Some(key) = self.by_key.get(&partition).and_then(|keys| keys.keys().next().cloned()) {
            self.remove(partition, &key);
        }
    }

    /// The dirty keys of the matching partitions.
    pub fn dirty_keys(&self, is_match: impl Fn(PartitionId) -> bool) -> Vec<KeyId> {
        let partitions = self.by_key.iter().filter(|(partition, _)| is_match(**partition));
        let all = partitions.flat_map(|(partition, keys)| keys.iter().map(move |(key, cached)| (*partition, key, &cached.1)));
        all.filter(|(.., collection)| collection.is_dirty()).map(|(partition, key, _)| (partition, key.clone())).collect()
    }

    /// The earliest `rehash_ms`, and its key.
    pub fn next_rehash(&self) -> Option<&(u64, KeyId)> {
        self.by_rehash.first()
    }

    /// The next key to evict, if the cache is over its limit. The last one used stays, however large it is.
    pub fn victim(&self) -> Option<KeyId> {
        if self.bytes <= self.bytes_max || self.by_use.len() <= 1 {
            return None;
        }
        self.by_use.values().next().cloned()
    }
}
