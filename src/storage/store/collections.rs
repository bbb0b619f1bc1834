//! Reads and changes parts of collections, which are entries of many versions, at a cost that does not depend on the rest.
//!
//! A collection in use is indexed in memory, and a change to it is logged as a `Delta` record. It is *written back* as one `Entry`
//! record:
//!
//! * once its deltas outweigh that record, which bounds the amortized cost of a change;
//! * before it leaves the cache, so that no read has to collect deltas from the disk;
//! * before its partition is checkpointed, so that only replay ever needs a delta, and compaction none;
//! * before a repair record, since the corrupt range may have held deltas;
//! * when disk space gets scarce, and at a clean shutdown.
//!
//! The canonical hash of a key's state ([`leaf_hash`](crate::vclock::leaf_hash)) takes a pass over all versions. While a collection
//! keeps changing, its slot holds the sum of its versions' hashes instead. Equal hashes still imply equal states. Equal states may
//! have different hashes for a moment, which costs a comparison but no correctness.

use super::last_read::Reuse;
use super::{ApplyOutcome, LookupHint, Store, StoreError, key_state};
use crate::broken::mutant;
use crate::limits::{COLLECTION_REHASH_MS, RECORD_BYTES_MAX};
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::cache::collections::Collection;
use crate::storage::index::expiry::Expiry;
use crate::storage::index::{PLAIN, location_of};
use crate::storage::log::fields::encode_dots;
use crate::storage::log::record::Record;
use crate::storage::meta::dedup::DedupEntry;
use crate::storage::trie::Slot;
use crate::vclock::version::Version;
use crate::vclock::{
    Dot, DotSet, Entry, IndexedEntry, LeafHasher, MemberQuery, MemberReport, Newest, Path, Selection, Size, pack, unpack,
    version_hash,
};
use bytes::Bytes;

/// Deltas of this size are tolerated however small the entry has become.
const DELTA_BYTES_MIN: usize = 1 << 10;
/// A patch that removes more than this many versions, and most of the collection, rewrites it instead. Removing a version in place
/// decodes its whole block.
const PATCH_REMOVALS_MIN: usize = 64;
/// The assumed size of a version in a record, apart from its path and value.
pub(super) const VERSION_BYTES: usize = 64;

/// Selected versions of a key.
#[derive(Debug)]
pub struct Part {
    /// The versions, with the key's explicit context. Filled from the clock, it would supersede the omitted versions, so it must
    /// never be applied to a replica.
    pub entry: Entry,
    /// The size of the omitted versions.
    pub omitted: Size,
    /// A hash of the versions; 0 if there are none.
    pub hash: u64,
    /// The LSN that must be durable before responding.
    pub position: Lsn,
}

/// The work of a store since it was opened.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Work {
    /// Bytes appended to the log.
    pub log_bytes: u64,
    /// Versions decoded from stored entries, apart from plain values on their fast path.
    pub decoded_versions: u64,
    /// `Delta` records appended.
    pub deltas: u64,
}

impl Store {
    /// Overrides the record size from which an entry is a collection. Tests and the simulator lower it.
    pub fn set_collection_bytes_min(&mut self, bytes: usize) {
        self.collections.record_bytes_min = bytes;
    }

    /// The record size from which an entry is a collection.
    pub(crate) fn collection_bytes_min(&self) -> usize {
        self.collections.record_bytes_min
    }

    /// The work done since the store was opened.
    pub fn work(&self) -> Work {
        Work { log_bytes: self.log.appended_bytes(), ..self.work }
    }

    /// The key of the last collection that was decoded or encoded at length since the previous call. It explains a long step.
    #[inline]
    pub(crate) fn take_costly_key(&mut self) -> Option<Bytes> {
        self.costly_key.take()
    }

    #[inline]
    pub(super) fn count_decoded(&mut self, key: &[u8], versions: u64) {
        self.work.decoded_versions += versions;
        self.note_cost(key, versions as usize);
    }

    #[inline]
    pub(super) fn note_cost(&mut self, key: &[u8], versions: usize) {
        if versions > self.steps.keys {
            self.costly_key = Some(Bytes::copy_from_slice(key));
        }
    }

    /// True if the key's partition is loaded, and a part of its entry costs less than the whole.
    pub fn is_collection(&self, partition: PartitionId, key: &[u8]) -> bool {
        self.is_collection_at(partition, key, LookupHint::default())
    }

    /// Like [`Store::is_collection`], with a prefetched lookup.
    pub(crate) fn is_collection_at(&self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> bool {
        let found = self.index.partition(partition).loaded().and_then(|_| self.slot_at(partition, key, lookup));
        found.is_some_and(|(slot, _)| self.is_slot_of_collection(partition, key, slot))
    }

    #[inline]
    pub(super) fn is_slot_of_collection(&self, partition: PartitionId, key: &[u8], slot: Slot) -> bool {
        slot.flags & PLAIN == 0
            && (location_of(slot).bytes_max() >= self.collections.record_bytes_min
                || self.collections.get(partition, key).is_some())
    }

    /// Reads at least the selected versions of a key, or all without a selection.
    pub fn read_part(&mut self, partition: PartitionId, key: &[u8], selection: Option<&Selection>) -> Result<Part, StoreError> {
        self.read_part_at(partition, key, selection, LookupHint::default(), Reuse::AtOnce)
    }

    /// Like [`Store::read_part`], with a prefetched lookup.
    pub(crate) fn read_part_at(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        selection: Option<&Selection>,
        lookup: LookupHint,
        reuse: Reuse,
    ) -> Result<Part, StoreError> {
        if let Some(selection) = selection.filter(|selection| !selection.is_whole())
            && let Some((key, collection)) = self.take_collection(partition, key)?
        {
            let selected = collection.versions.select(selection);
            self.keep_collection(partition, key.clone(), collection);
            if let Some((versions, omitted)) = selected {
                let entry = Entry::new(versions, self.index.context(partition, &key));
                let hash = self.index.leaf_hash(&key, &entry);
                let position = self.key_barrier(partition, &key);
                return Ok(Part { entry, omitted, hash, position });
            }
        }

        let (entry, position, hash) = self.read_entry(partition, key, lookup, reuse)?;
        Ok(Part { entry, omitted: Size::default(), hash, position })
    }

    /// Counts or ranks the members of a collection, and returns a sample of it. The hash is [`Store::collection_digest`]. `None`
    /// if the key has to be read whole instead.
    pub(crate) fn read_cardinality(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        query: &MemberQuery,
    ) -> Option<(MemberReport, Part)> {
        let (key, mut collection) = self.take_collection(partition, key).ok()??;
        let counted = collection.versions.query_members(query);
        let hash = collection.hash_sum;
        self.keep_collection(partition, key.clone(), collection);

        let (report, versions) = counted?;
        let entry = Entry::new(versions, self.index.context(partition, &key));
        Some((report, Part { entry, omitted: Size::default(), hash, position: self.key_barrier(partition, &key) }))
    }

    /// Reads what a deadline needs to know about a collection apart from its summary: a bound on its values, and its digest. `None`
    /// if it needs the whole entry.
    pub(crate) fn read_newest(&mut self, partition: PartitionId, key: &[u8]) -> Result<Option<(Newest, u64)>, StoreError> {
        let Some((key, collection)) = self.take_collection(partition, key)? else { return Ok(None) };
        let lifetimes = &collection.versions.totals().lifetimes;
        let newest = lifetimes.is_regular().then(|| (lifetimes.newest(), collection.hash_sum));
        self.keep_collection(partition, key, collection);
        Ok(newest)
    }

    /// An upper bound on the bytes of one leaf of a collection. `None` unless the collection is in use.
    pub(crate) fn largest_leaf(&self, partition: PartitionId, key: &[u8]) -> Option<usize> {
        self.collections.get(partition, key).map(|collection| collection.versions.largest_leaf())
    }

    /// A digest of all versions of a collection that is in use. Unlike the hash in its slot, it is always equal for equal states.
    pub(crate) fn collection_digest(&self, partition: PartitionId, key: &[u8]) -> Option<u64> {
        self.collections.get(partition, key).map(|collection| collection.hash_sum)
    }

    /// Like [`Store::collection_digest`], but indexes a collection that is not in use.
    pub(crate) fn read_collection_digest(&mut self, partition: PartitionId, key: &[u8]) -> Result<Option<u64>, StoreError> {
        let Some((key, collection)) = self.take_collection(partition, key)? else { return Ok(None) };
        let digest = collection.hash_sum;
        self.keep_collection(partition, key, collection);
        Ok(Some(digest))
    }

    /// Like [`Store::apply`], for an entry that probably changes few versions. Of the resulting state, the outcome may hold only
    /// the `reported` part.
    pub fn apply_patch(
        &mut self,
        partition: PartitionId,
        (key, reported): (&Bytes, &Selection),
        incoming: &Bytes,
        dedup_entry: Option<&DedupEntry>,
        monotonic_ms: u64,
    ) -> Result<ApplyOutcome, StoreError> {
        let is_large = self.index.location(partition, key).is_none_or(|record| incoming.len() > record.bytes_max() / 4 * 3);
        let patch = if is_large || reported.is_whole() { None } else { unpack(incoming).ok() };
        let taken = match &patch {
            Some(patch) if !self.replaces_collection(partition, key, patch)? => self.take_collection(partition, key)?,
            _ => None,
        };
        let Some((key, mut collection)) = taken else { return self.apply(partition, key, incoming, dedup_entry) };

        let size = collection.versions.totals().size();
        let fits = |patch: &Entry| {
            let more = Size::measure(patch.live());
            size.bytes + more.bytes + (size.leaves + more.leaves) * VERSION_BYTES <= RECORD_BYTES_MAX / 2
        };
        let is_small = |patch: &Entry| collection.versions.count_dots(patch.context()) <= (size.leaves / 2).max(PATCH_REMOVALS_MIN);
        let Some(patch) = patch.filter(fits).filter(is_small) else {
            // The general path reports any error.
            self.keep_collection(partition, key.clone(), collection);
            return self.apply(partition, &key, incoming, dedup_entry);
        };

        let newest = patch.live().iter().map(|version| version.time).max().unwrap_or_default();
        let delta = self.merge_patch(partition, &key, &mut collection, patch);

        let context = delta.entry.context().clone();
        let held = collection.versions.select(reported).map(|(versions, _)| Entry::new(versions, context.clone()));
        let held = key_state(held.unwrap_or_else(|| collection.versions.to_entry(context.clone())));

        let is_unchanged = delta.entry.live().is_empty() && delta.gone.is_empty() && context == self.index.context(partition, &key);
        let position = if is_unchanged && dedup_entry.is_none() {
            self.keep_collection(partition, key.clone(), collection);
            self.key_barrier(partition, &key)
        } else {
            self.log_delta(partition, key, collection, &delta, dedup_entry, monotonic_ms)
        };
        Ok(ApplyOutcome { position, held, newest })
    }

    /// Merges a patch into a collection and the clock. Only the versions whose dots it has seen can be affected.
    fn merge_patch(&mut self, partition: PartitionId, key: &Bytes, collection: &mut Collection, patch: Entry) -> Delta {
        self.note_arrival(partition, key, &patch);
        let mut seen: DotSet = patch.dots().collect();
        seen.union_with(patch.context());

        let before = Entry::new(collection.versions.with_dots(&seen), self.index.context(partition, key));
        let mut after = before.clone();
        let mut gone: Vec<Dot> = after.apply(patch, self.index.partition_mut(partition).clock_mut());
        let removed = before.difference(&after);
        let added = after.difference(&before);
        gone.extend(removed.iter().map(|version| version.dot));

        // Repacking copies the versions out of the receive buffer, which they would otherwise keep alive.
        let packed = pack(&Entry::new(added, after.split().1));
        let entry = unpack(&Bytes::copy_from_slice(&packed)).expect("a locally packed entry is valid");

        collection.versions.change(&removed, entry.live());
        let plus = self.hash_sum(key, entry.live());
        let minus = self.hash_sum(key, &removed);
        collection.hash_sum = collection.hash_sum.wrapping_add(plus).wrapping_sub(minus);
        Delta { entry, packed, gone: gone.into_iter().collect() }
    }

    /// Logs a change that the collection already has, and updates the index.
    fn log_delta(
        &mut self,
        partition: PartitionId,
        key: Bytes,
        mut collection: Box<Collection>,
        delta: &Delta,
        dedup_entry: Option<&DedupEntry>,
        monotonic_ms: u64,
    ) -> Lsn {
        let Delta { entry, packed, gone } = delta;
        let mut encoded_gone = encode_dots(gone);
        collection.delta_bytes += key.len() + packed.len() + encoded_gone.len() + VERSION_BYTES;
        if collection.delta_bytes > collection.versions.base_bytes().max(DELTA_BYTES_MIN)
            || collection.versions.totals().size().leaves < 2
            || !self.has_space_to_write_back(collection.dirty_bytes())
        {
            let position = self.log_whole(partition, key, collection, entry.context().clone(), gone, dedup_entry);
            self.resize_caches();
            return position;
        }

        mutant!(DeltaKeepsRemoved, encoded_gone.clear());
        let superseded = dedup_entry.map(|dedup_entry| encode_dots(&dedup_entry.covered)).unwrap_or_default();
        let retry = dedup_entry.map(|dedup_entry| dedup_entry.record(&superseded));
        if let Some(retry) = &retry {
            self.checkpoints.push_dedup(partition, retry);
        }
        let record = Record::Delta { partition: partition.0, key: &key, entry: packed, gone: &encoded_gone, retry };
        let (position, _) = self.append(&record);
        self.work.deltas += 1;

        self.index.partition_mut(partition).set_context(&key, entry.context().clone());
        mutant!(DeltaUnhashed, collection.hash_sum = self.state_hash(partition, &key));
        self.index.update_in_place(partition, &key, collection.hash_sum, expiry_of(&collection));

        collection.last_delta = position;
        collection.rehash_ms = Some(monotonic_ms + COLLECTION_REHASH_MS);
        // An unfinished rehash covers the old versions, so it must start again.
        collection.rehashed = None;
        self.keep_collection(partition, key, collection);
        position
    }

    /// When [`Store::rehash_idle_collection`] is next due, in monotonic milliseconds.
    pub fn next_rehash(&self) -> Option<u64> {
        self.collections.next_rehash().map(|(due_ms, _)| *due_ms)
    }

    /// Takes a step towards the canonical hash of one collection that has stopped changing. After the last, returns its partition,
    /// whose Merkle hash thus changes without a log record.
    pub fn rehash_idle_collection(&mut self, monotonic_ms: u64) -> Option<PartitionId> {
        let (_, (partition, key)) = self.collections.next_rehash().filter(|(due_ms, _)| *due_ms <= monotonic_ms)?.clone();
        let (key, mut collection) = self.collections.remove(partition, &key)?;

        let (mut hasher, from) =
            collection.rehashed.take().unwrap_or_else(|| (LeafHasher::new(&key, self.index.hash_key()), Path::ROOT));
        let (versions, next) = collection.versions.slice(&from, self.steps.keys);
        for version in &versions {
            hasher.add(version);
        }

        collection.rehash_ms = next.is_some().then(|| monotonic_ms + 1);
        match next {
            Some(path) => collection.rehashed = Some((hasher, path)),
            None => self.index.update_in_place(partition, &key, hasher.finish(), expiry_of(&collection)),
        }

        let is_done = collection.rehash_ms.is_none();
        self.keep_collection(partition, key, collection);
        is_done.then_some(partition)
    }

    /// Caches a key's state after replay, which has found deltas for it.
    pub(super) fn restore_collection(&mut self, partition: PartitionId, key: Bytes, packed: Bytes, delta_bytes: usize) {
        let entry = unpack(&packed).expect("a locally packed entry is valid");
        match self.index_collection(&key, packed, &entry) {
            Some(collection) => self.collections.insert(partition, key, Box::new(Collection { delta_bytes, ..*collection })),
            None => {
                let entry = Entry::new(entry.split().0, self.index.context(partition, &key));
                self.put(partition, &key, &entry, &DotSet::new(), None);
            }
        }
    }

    /// Writes back the dirty collections of the matching partitions.
    pub(super) fn write_back(&mut self, is_match: impl Fn(PartitionId) -> bool) {
        for (partition, key) in self.collections.dirty_keys(is_match) {
            self.write_back_key(partition, &key);
        }
    }

    /// Like `write_back`, within a budget of versions, for the collections that have not changed after `since`.
    pub(super) fn write_back_idle(&mut self, is_match: impl Fn(PartitionId) -> bool, since: Lsn, budget: &mut usize) {
        for (partition, key) in self.collections.dirty_keys(is_match) {
            if let Some(collection) = self.collections.get(partition, &key)
                && collection.last_delta <= since
                && *budget > 0
            {
                *budget = budget.saturating_sub(collection.versions.totals().size().leaves);
                self.write_back_key(partition, &key);
            }
        }
    }

    /// Writes back a key if it is dirty, and returns the LSN of that record.
    pub(super) fn write_back_key(&mut self, partition: PartitionId, key: &Bytes) -> Option<Lsn> {
        if !self.collections.get(partition, key)?.is_dirty() || !self.log.is_running() {
            return None;
        }

        let (cached_key, collection) = self.collections.remove(partition, key)?;
        Some(self.log_whole(partition, cached_key, collection, self.index.context(partition, key), &DotSet::new(), None))
    }

    /// Logs a collection as one `Entry` record, and caches it again if it still is one. The cache may then be over its limit.
    fn log_whole(
        &mut self,
        partition: PartitionId,
        key: Bytes,
        mut collection: Box<Collection>,
        context: DotSet,
        gone: &DotSet,
        dedup_entry: Option<&DedupEntry>,
    ) -> Lsn {
        let versions = collection.versions.totals().size().leaves;
        self.count_decoded(&key, collection.versions.take_decoded());
        if versions < 2 {
            return self.put(partition, &key, &collection.versions.to_entry(context), gone, dedup_entry);
        }

        self.note_cost(&key, versions);
        self.near_limit.note_collection(partition, &key, &collection.versions);
        let mut hasher = LeafHasher::new(&key, self.index.hash_key());
        let packed = collection.versions.rebase(&context, &mut hasher);
        let (position, location) = self.append_entry(partition, &key, &packed, gone, dedup_entry);

        let old = self.index.update_collection(partition, &key, hasher.finish(), context, expiry_of(&collection), location);
        self.evict(old);
        if location.bytes_max() >= self.collections.record_bytes_min {
            self.collections.insert(partition, key, Collection::clean(collection.versions, collection.hash_sum));
        }
        position
    }

    /// Evicts collections until the cache is within its limit.
    pub(super) fn shrink_collections(&mut self) {
        while let Some((partition, key)) = self.collections.victim()
            && self.log.is_running()
        {
            self.write_back_key(partition, &key);
            self.collections.remove(partition, &key);
        }
    }

    /// Removes a collection from the cache, or indexes its record. A dirty one must be kept or written back afterwards.
    fn take_collection(&mut self, partition: PartitionId, key: &[u8]) -> Result<Option<(Bytes, Box<Collection>)>, StoreError> {
        if let Some(cached) = self.collections.remove(partition, key) {
            return Ok(Some(cached));
        }

        let Some(location) = self.index.location(partition, key).filter(|_| self.is_collection(partition, key)) else {
            return Ok(None);
        };

        let packed = self.packed_at(location)?;
        let Ok(entry) = unpack(&packed) else { return Ok(None) };
        self.count_decoded(key, entry.live().len() as u64);
        Ok(self.index_collection(key, packed, &entry).map(|collection| (Bytes::copy_from_slice(key), collection)))
    }

    pub(super) fn keep_collection(&mut self, partition: PartitionId, key: Bytes, collection: Box<Collection>) {
        self.count_decoded(&key, collection.versions.take_decoded());
        self.near_limit.note_collection(partition, &key, &collection.versions);
        self.collections.insert(partition, key, collection);
        self.resize_caches();
    }

    fn index_collection(&self, key: &[u8], packed: Bytes, entry: &Entry) -> Option<Box<Collection>> {
        Some(Collection::clean(IndexedEntry::new(packed, entry)?, self.hash_sum(key, entry.live())))
    }

    pub(super) fn hash_sum(&self, key: &[u8], versions: &[Version]) -> u64 {
        versions.iter().map(|version| version_hash(key, version, self.index.hash_key())).fold(0, u64::wrapping_add)
    }
}

/// The effect of a patch on a collection.
struct Delta {
    /// The added versions, and the key's new explicit context.
    entry: Entry,
    packed: Bytes,
    /// The removed dots, and the new ones that arrived superseded.
    gone: DotSet,
}

pub(super) fn expiry_of(collection: &Collection) -> Option<Expiry> {
    let lifetimes = &collection.versions.totals().lifetimes;
    Expiry::new(lifetimes.first_obsolete_at(), lifetimes.hidden_at())
}

#[cfg(test)]
mod tests;
