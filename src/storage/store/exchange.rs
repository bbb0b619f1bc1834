//! Storage support for anti-entropy: Merkle hashes, key listings, explicit contexts, and merging another owner's partition clock.

use super::{Store, StoreError};
use crate::message::{KeyContext, Lsn};
use crate::ring::PartitionId;
use crate::storage::index::location_of;
use crate::storage::index::watches::LateArrivals;
use crate::storage::log::fields::encode_dots;
use crate::storage::log::record::Record;
use crate::storage::trie::{Children, Nibbles, Summary};
use crate::vclock::{DotSet, Entry, encode_dot_set};
use bytes::Bytes;
use twox_hash::XxHash3_64;

impl Store {
    /// Merkle hashes of the subtrees one nibble below a prefix.
    pub fn children(&self, partition: PartitionId, prefix: &Nibbles) -> Children {
        self.index.partition(partition).trie().children(prefix)
    }

    /// The keys below a prefix with the hashes of their states, unless there are more than `count_max`.
    pub fn list_below(&self, partition: PartitionId, prefix: &Nibbles, count_max: usize) -> Option<Vec<(Vec<u8>, u64)>> {
        self.index.partition(partition).trie().list(prefix, count_max)
    }

    /// The longest prefix that all keys below this one share; none if there is no key.
    pub fn common_below(&self, partition: PartitionId, prefix: &Nibbles) -> Option<Nibbles> {
        self.index.partition(partition).trie().common(prefix)
    }

    /// Key count and Merkle root hash of a partition.
    pub fn root(&self, partition: PartitionId) -> Summary {
        self.index.partition(partition).summary()
    }

    /// The hash of a key's live state; 0 if nothing is live.
    pub fn state_hash(&self, partition: PartitionId, key: &[u8]) -> u64 {
        self.index.partition(partition).trie().get(key).map_or(0, |slot| slot.hash)
    }

    /// A partition's explicit contexts one by one, each with the hash of its key's live state.
    pub(crate) fn key_contexts(&mut self, partition: PartitionId) -> impl Iterator<Item = KeyContext> {
        self.index.partition_mut(partition).strip_contexts();

        let store = &*self;
        store.index.partition(partition).contexts().iter().map(move |(key, context)| KeyContext {
            hash: store.state_hash(partition, &key),
            key: key.into(),
            context: context.clone(),
        })
    }

    /// How many of the first `keys` have records that fit in `bytes_max` together; 0 while the partition is unloaded.
    pub(crate) fn count_fitting(&self, partition: PartitionId, keys: &[Bytes], bytes_max: usize) -> usize {
        let Some(trie) = self.index.partition(partition).loaded() else { return 0 };
        let mut bytes = 0;
        let fits = |key: &&Bytes| {
            bytes += trie.get(key).map_or(0, |slot| location_of(slot).bytes_max());
            bytes <= bytes_max
        };
        keys.iter().take_while(fits).count()
    }

    /// True if a partition exists.
    pub fn has_partition(&self, partition: PartitionId) -> bool {
        self.index.has(partition)
    }

    /// True if the partition clock and the key's explicit context together contain all of `dots`.
    pub fn has_seen_dots(&self, partition: PartitionId, key: &[u8], dots: &DotSet) -> bool {
        let state = self.index.partition(partition);
        if dots.is_subset_of(state.clock()) {
            return true;
        }

        let Some(context) = state.contexts().get(key) else { return false };
        let mut rest = dots.clone();
        rest.subtract(state.clock());
        rest.is_subset_of(context)
    }

    /// Reads an entry with its context relative to `base_clock`: their union is the full causal context. `base_clock` must be the
    /// current or an earlier value of this partition's clock.
    pub fn read_relative_to(&mut self, partition: PartitionId, key: &[u8], base_clock: &DotSet) -> Result<Entry, StoreError> {
        let (mut entry, _) = self.read(partition, key)?;
        entry.fill(self.clock(partition));
        entry.strip(base_clock);
        Ok(entry)
    }

    /// Merges another owner's clock, after all of that owner's entries have been compared. Dots in it that this store does not hold
    /// then count as deleted. Appends a record if the clock grows. Returns the LSN that must be durable before the result is relied
    /// on.
    pub fn merge_clock(&mut self, partition: PartitionId, clock: &DotSet) -> Lsn {
        if !clock.is_subset_of(self.clock(partition)) {
            let state = self.index.partition_mut(partition);
            state.clock_mut().union_with(clock);
            state.strip_contexts();

            let encoded = encode_dots(state.clock());
            let (position, _) = self.append(&Record::Clock { partition: partition.0, epoch: 0, clock: &encoded });
            self.index.partition_mut(partition).set_clock_lsn(position);
        }
        self.appended()
    }

    /// Requests a prompt sync up to this LSN, regardless of sync mode.
    pub fn want_durable(&mut self, position: Lsn) {
        self.flush.want_sync(position);
    }

    /// Starts tracking, for a pull, incoming live dots of the partition that `clock` contains.
    pub fn watch(&mut self, pull: u64, partition: PartitionId, clock: &DotSet) {
        self.watches.insert(pull, partition, clock, self.index.partition(partition).clock());
    }

    /// Stops tracking for a pull.
    pub fn unwatch(&mut self, pull: u64) {
        self.watches.remove(pull);
    }

    /// The late arrivals that a pull still has to recheck.
    pub fn late_arrivals(&self, pull: u64) -> Option<&LateArrivals> {
        self.watches.late_arrivals(pull)
    }

    /// Clears a key's late arrivals once the pull has applied the remote owner's state for it.
    pub fn clear_late_arrival(&mut self, pull: u64, key: &Bytes) {
        self.watches.clear_key(pull, key);
    }

    /// Clears all late arrivals because the pull is about to compare everything again.
    pub fn clear_late_arrivals(&mut self, pull: u64) {
        self.watches.clear_all(pull);
    }
}

/// A nonzero hash of a clock.
pub fn clock_digest(clock: &DotSet) -> u64 {
    let mut encoded = Vec::new();
    encode_dot_set(clock, &mut encoded);
    XxHash3_64::oneshot(&encoded).max(1)
}
