//! The store's read path: entries and dots, and the LSNs that reads depend on.

use super::last_read::Reuse;
use super::{Store, StoreError};
use crate::base::prefetch::{prefetch, prefetch_bytes};
use crate::broken::{mutant, unless_mutant};
use crate::limits::INPUTS_PER_BATCH_MAX;
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::cache::is_chunk;
use crate::storage::index::{AMOUNT, PLAIN, location_of};
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::trie::{Descent, LeafRef, Slot, Trie, descend_interleaved};
use crate::vclock::version::{Life, Version, Versions};
use crate::vclock::{
    Dot, DotSet, Entry, ExpiresAt, Kind, LiveDots, PackError, Path, PlainHeader, Rendered, Timestamp, pack, plain, render_packed,
};
use bytes::{Buf, Bytes};
use smallvec::SmallVec;

/// A lookup hint for a key. Safe to use even when stale; it speeds up access until a key is added to or removed from the partition.
#[derive(Clone, Copy, Default, Debug)]
pub struct LookupHint {
    /// The partition of the key, if it has been looked up.
    pub partition: Option<PartitionId>,
    pub(super) leaf: Option<LeafRef>,
}

/// A document that was rendered from its record.
#[derive(Debug)]
pub(crate) struct StoredDocument {
    pub rendered: Rendered,
    /// The key's context, filled from the partition clock.
    pub context: DotSet,
    /// The hash of its live state.
    pub hash: u64,
    /// The LSN that must be durable before responding.
    pub position: Lsn,
}

/// A key that is looked up.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    partition: Option<PartitionId>,
    trie: &'a Trie,
    key: &'a [u8],
    /// Whether the value will be read too.
    is_read: bool,
}

impl Store {
    /// Prefetches a batch of keys, and the values of those flagged, into the CPU cache. Returns one lookup hint per item: an empty
    /// one for `None`, and only the partition for an empty key.
    pub fn prefetch<'a>(&'a self, requests: impl Iterator<Item = Option<(PartitionId, &'a [u8], bool)>>) -> Vec<LookupHint> {
        let empty = Lookup { partition: None, trie: const { &Trie::new() }, key: &[], is_read: false };
        let to_lookup = |(partition, key, is_read): (PartitionId, &'a [u8], bool)| {
            let trie = if key.is_empty() { empty.trie } else { self.index.partition(partition).trie_for_prefetch() };
            Lookup { partition: Some(partition), trie, key, is_read }
        };
        let mut keys: SmallVec<Lookup<'a>, INPUTS_PER_BATCH_MAX> = SmallVec::new();
        keys.extend(requests.map(|key| key.map_or(empty, to_lookup)));

        for Lookup { trie, key, .. } in &keys {
            trie.prefetch();
            // A request that has waited for a round trip has left the cache too.
            if let Some(last) = key.last() {
                prefetch(last);
            }
        }

        // Fill in place; `collect` would cost an extra move.
        let mut descents: SmallVec<Descent<'a>, INPUTS_PER_BATCH_MAX> = SmallVec::new();
        descents.extend(keys.iter().map(|Lookup { trie, key, .. }| trie.begin_descent(key)));
        descend_interleaved(&mut descents);

        let mut locations: SmallVec<(Location, bool), INPUTS_PER_BATCH_MAX> = SmallVec::new();
        let may_expire = self.index.earliest_expiry_ms().is_some();
        let mut hints = Vec::with_capacity(descents.len());
        for (descent, Lookup { partition, trie, is_read, .. }) in descents.iter().zip(&keys) {
            let end = descent.end();
            hints.push(LookupHint { partition: *partition, leaf: end.and_then(|(_, leaf)| leaf) });
            if let Some((slot, leaf)) = end {
                if let Some(leaf) = leaf.filter(|_| may_expire && !is_read) {
                    trie.prefetch_expiry(&leaf);
                }

                let location = location_of(slot);
                self.cache.prefetch(location);
                locations.push((location, *is_read));
            }
        }

        for (location, is_read) in &locations {
            if *is_read {
                if let Some(bytes) = self.in_memory(*location) {
                    prefetch_bytes(bytes);
                }
            } else if let Some(first) = self.cache.peek(*location).and_then(<[u8]>::first) {
                // A write will touch the cached entry to evict it.
                prefetch(first);
            }
        }
        hints
    }

    /// A key's slot and, if available, its position in the trie. Uses the lookup hint `lookup` if still valid.
    #[inline(always)]
    pub(super) fn slot_at(&self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> Option<(Slot, Option<LeafRef>)> {
        let trie = self.index.partition(partition).trie();
        match lookup.leaf.and_then(|leaf| Some((trie.at(&leaf)?, Some(leaf)))) {
            Some(known) => Some(known),
            None => trie.look_up(key),
        }
    }

    /// A hint that is not stale, for several accesses to a key of a loaded partition.
    #[inline]
    pub(crate) fn refresh_lookup(&self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> LookupHint {
        LookupHint { partition: Some(partition), leaf: self.slot_at(partition, key, lookup).and_then(|(_, leaf)| leaf) }
    }

    /// Fast path for a key with a single plain version. Returns its metadata, its value, and the LSN that must be durable before
    /// responding. `None` for any other key or an uncached record; fall back to [`Store::read`].
    pub fn read_plain(&mut self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> Option<(PlainHeader, Bytes, Lsn)> {
        let (slot, _) = self.slot_at(partition, key, lookup)?;
        if slot.flags & PLAIN == 0 {
            return None;
        }

        let location = location_of(slot);
        let mut value = self.packed_at(location).ok()?;
        let plain = plain(&value)?;
        value.advance(plain.value.start);
        Some((plain, value, self.read_barrier(partition, location)))
    }

    /// Fast path for a whole read of a document that [`render_packed`] takes, at a time in Unix milliseconds. `None` for any other key
    /// or an uncached record; fall back to [`Store::read`].
    pub(crate) fn read_document(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        lookup: LookupHint,
        wall_ms: u64,
    ) -> Option<StoredDocument> {
        let (slot, _) = self.slot_at(partition, key, lookup)?;
        // The record of a cached collection may lack its deltas.
        if slot.flags & PLAIN != 0 || self.collections.get(partition, key).is_some() {
            return None;
        }

        let location = location_of(slot);
        let rendered = render_packed(&self.packed_at(location).ok()?, wall_ms)?;
        self.count_decoded(key, rendered.dots.len() as u64);

        let mut context = self.index.context(partition, key);
        context.union_with(self.clock(partition));
        Some(StoredDocument { rendered, context, hash: slot.hash, position: self.read_barrier(partition, location) })
    }

    /// The packed entry of a key that is no collection, if it is in memory, and its read barrier. The context is explicit.
    pub(crate) fn read_packed(&mut self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> Option<(Bytes, Lsn)> {
        let (slot, _) = self.slot_at(partition, key, lookup)?;
        if slot.flags & PLAIN == 0 && self.is_collection_at(partition, key, lookup) {
            return None;
        }
        Some((self.packed_at(location_of(slot)).ok()?, self.read_barrier(partition, location_of(slot))))
    }

    /// Like [`Store::read_packed`], but encodes a collection, unless that may take more than `bytes_max`.
    pub(crate) fn read_encoded(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        lookup: LookupHint,
        bytes_max: usize,
    ) -> Option<Bytes> {
        if let Some((packed, _)) = self.read_packed(partition, key, lookup) {
            return Some(packed);
        }

        // Its deltas can be as large as its record.
        self.slot_at(partition, key, lookup).filter(|(slot, _)| 2 * location_of(*slot).bytes_max() <= bytes_max)?;
        self.read_entry(partition, key, lookup, Reuse::Likely).ok().map(|(entry, ..)| pack(&entry))
    }

    /// A measure of the memory and time that reading a whole key takes: the bytes of its record, or a quarter of them for a plain
    /// value, which is only copied. 0 if the key is absent or its partition is unloaded.
    #[inline]
    pub(crate) fn read_cost(&self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> usize {
        let found = self.index.partition(partition).loaded().and_then(|_| self.slot_at(partition, key, lookup));
        match found {
            Some((slot, _)) if slot.flags & PLAIN != 0 => location_of(slot).bytes_max() / 4,
            Some((slot, _)) => location_of(slot).bytes_max(),
            None => 0,
        }
    }

    /// Fails if a read of the key needs a record that is only on disk.
    pub(crate) fn check_in_memory(&mut self, partition: PartitionId, key: &[u8]) -> Result<(), StoreError> {
        match self.index.location(partition, key).filter(|_| self.collections.get(partition, key).is_none()) {
            Some(location) => self.packed_at(location).map(drop),
            None => Ok(()),
        }
    }

    /// A record's bytes from the record cache or the log tail cache.
    fn in_memory(&self, location: Location) -> Option<&[u8]> {
        let tail = || self.log.tail_at(location).map(|rest| &rest[..rest.len().min(location.bytes_max())]);
        self.cache.peek(location).or_else(tail)
    }

    /// A key's entry and the LSN that must be durable before responding. The context is explicit, not filled from the clock.
    pub fn read(&mut self, partition: PartitionId, key: &[u8]) -> Result<(Entry, Lsn), StoreError> {
        self.read_with_hash(partition, key).map(|(entry, position, _)| (entry, position))
    }

    /// Like `read`, but also returns the hash of the live state (`vclock::leaf_hash`), or 0 if the key is absent.
    pub fn read_with_hash(&mut self, partition: PartitionId, key: &[u8]) -> Result<(Entry, Lsn, u64), StoreError> {
        self.read_entry(partition, key, LookupHint::default(), Reuse::AtOnce)
    }

    /// Like [`Store::read`], for the last read before a write.
    #[inline]
    pub(crate) fn read_to_replace(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        lookup: LookupHint,
    ) -> Result<(Entry, Lsn), StoreError> {
        self.read_entry(partition, key, lookup, Reuse::Likely).map(|(entry, position, _)| (entry, position))
    }

    pub(super) fn read_entry(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        lookup: LookupHint,
        reuse: Reuse,
    ) -> Result<(Entry, Lsn, u64), StoreError> {
        let Some((slot, _)) = self.slot_at(partition, key, lookup) else {
            let (entry, position) = self.absent(partition, key);
            return Ok((entry, position, 0));
        };

        // Check the collections first: the record of a dirty one lacks its deltas.
        if let Some(collection) = self.collections.get(partition, key) {
            let entry = collection.versions.to_entry(self.index.context(partition, key));
            self.count_decoded(key, collection.versions.take_decoded());
            return Ok((entry, self.key_barrier(partition, key), slot.hash));
        }

        let location = location_of(slot);
        let packed = self.packed_for(location, reuse)?;
        let undecodable = |error: PackError| {
            StoreError::Unreadable(format!("the record at {location:?} has a valid checksum but cannot be decoded: {error}"))
        };
        let versions = self.last_read.decode(packed, reuse).map_err(undecodable)?;
        self.count_decoded(key, versions.len() as u64);
        Ok((Entry::from_sorted(versions, self.index.context(partition, key)), self.read_barrier(partition, location), slot.hash))
    }

    /// Like `read`, but omits the value where that avoids reading the record.
    pub fn read_dots(&mut self, partition: PartitionId, key: &[u8]) -> Result<(Entry, Lsn), StoreError> {
        self.read_dots_at(partition, key, LookupHint::default())
    }

    /// Like [`Store::read_dots`], with a prefetched lookup.
    #[inline]
    pub(crate) fn read_dots_at(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        lookup: LookupHint,
    ) -> Result<(Entry, Lsn), StoreError> {
        let Some((slot, _)) = self.slot_at(partition, key, lookup) else { return Ok(self.absent(partition, key)) };
        let Some(dot) = self.index.dot_of(slot) else { return self.read(partition, key) };

        let entry = Entry::from_sorted([dot_only_version(dot)], self.index.context(partition, key));
        Ok((entry, self.read_barrier(partition, location_of(slot))))
    }

    /// Like `read_dots`, but only the dots of the versions are meaningful, even those of a collection. A key with a counter is read
    /// whole, since its delete must allow for compaction.
    pub(crate) fn read_only_dots(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        lookup: LookupHint,
    ) -> Result<(Entry, Lsn), StoreError> {
        let is_one_amount = self.slot_at(partition, key, lookup).is_some_and(|(slot, _)| slot.flags & AMOUNT != 0);
        let mut dots = match self.collection_dots(partition, key)? {
            Some(LiveDots { dots, has_amounts: false, .. }) => dots,
            None if !is_one_amount => return self.read_dots_at(partition, key, lookup),
            _ => return self.read(partition, key),
        };

        dots.sort();
        let versions: Vec<Version> = dots.into_iter().map(dot_only_version).collect();
        Ok((Entry::from_sorted(versions, self.index.context(partition, key)), self.key_barrier(partition, key)))
    }

    /// A key's explicit context without its versions, which needs no disk read.
    pub(crate) fn read_context(&self, partition: PartitionId, key: &[u8]) -> Entry {
        self.absent(partition, key).0
    }

    /// Serves a digest read. If the key is live and its state has this hash, returns the LSN that must be durable before
    /// responding.
    pub fn match_digest(&self, partition: PartitionId, key: &[u8], hash: u64) -> Option<Lsn> {
        if hash == 0 {
            return None;
        }
        let (own, lsn) = self.key_digest(partition, key, LookupHint::default());
        (own == hash).then_some(lsn)
    }

    /// The hash of a key's live state, 0 if it is absent, and the LSN that must be durable before responding.
    pub(crate) fn key_digest(&self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> (u64, Lsn) {
        match self.slot_at(partition, key, lookup) {
            Some((slot, _)) => (slot.hash, self.read_barrier(partition, location_of(slot)).max(self.last_delta(partition, key))),
            None => (0, self.absent(partition, key).1),
        }
    }

    fn absent(&self, partition: PartitionId, key: &[u8]) -> (Entry, Lsn) {
        let position = unless_mutant!(AbsentEarly, self.unsynced.removal_of(partition, key), None);
        let position = position.unwrap_or_default().max(self.index.partition(partition).clock_lsn());
        (Entry::from_sorted(Versions::new(), self.index.context(partition, key)), position)
    }

    /// The LSN at which both a key's record and the clock that completes its context are durable.
    fn read_barrier(&self, partition: PartitionId, location: Location) -> Lsn {
        self.unsynced.position_of(location).max(self.index.partition(partition).clock_lsn())
    }

    /// Like `read_barrier`, for a key that may have deltas.
    pub(super) fn key_barrier(&self, partition: PartitionId, key: &[u8]) -> Lsn {
        let record = self.index.location(partition, key).map(|location| self.read_barrier(partition, location));
        record.unwrap_or_default().max(self.last_delta(partition, key))
    }

    #[inline]
    fn last_delta(&self, partition: PartitionId, key: &[u8]) -> Lsn {
        mutant!(DeltaReadEarly, return Lsn(0));
        self.collections.get(partition, key).map_or(Lsn(0), |collection| collection.last_delta)
    }

    #[inline]
    pub(super) fn packed_at(&mut self, location: Location) -> Result<Bytes, StoreError> {
        self.packed_for(location, Reuse::Likely)
    }

    fn packed_for(&mut self, location: Location, reuse: Reuse) -> Result<Bytes, StoreError> {
        if let Some(packed) = self.cache.get(location) {
            return Ok(packed);
        }

        let Some(bytes) = self.log.peek(location) else {
            return Err(StoreError::Cold(location));
        };
        match Record::read(bytes) {
            Ok((_, Record::Entry { key, entry, .. })) if reuse == Reuse::Unlikely || is_chunk(key) => {
                Ok(Bytes::copy_from_slice(entry))
            }
            Ok((_, Record::Entry { entry, .. } | Record::Hint { entry, .. })) => Ok(self.cache.insert(location, entry)),
            _ => Err(StoreError::Unreadable(format!("the record at {location:?} holds no entry"))),
        }
    }
}

fn dot_only_version(dot: Dot) -> Version {
    Version {
        dot,
        path: Path::ROOT,
        kind: Kind::Bytes,
        value: Bytes::new(),
        time: Timestamp::default(),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}
