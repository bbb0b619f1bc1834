//! Deletes, replaces and expires collections by their dots alone, which takes a fraction of the time to decode their versions.
//!
//! A successor that is large itself is validated, hashed and indexed in steps before it takes effect.

use super::collections::{VERSION_BYTES, expiry_of};
use super::{ApplyOutcome, KeyState, Store, StoreError};
use crate::broken::{mutant, unless_mutant};
use crate::limits::RECORD_BYTES_MAX;
use crate::ring::PartitionId;
use crate::storage::cache::collections::Collection;
use crate::storage::log::location::Location;
use crate::storage::meta::dedup::DedupEntry;
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Entry, Indexer, LeafHasher, LiveDots, Timestamp, Unpacker, live_dots, strip_context};
use bytes::Bytes;

/// A large entry on its way to replacing a collection. The store is unchanged until [`Store::finish_replacement`].
#[derive(Debug)]
pub(crate) struct Replacement {
    unpacker: Unpacker,
    context: DotSet,
    /// The record of the old collection.
    replaces: Location,
    dots: DotSet,
    newest: Timestamp,
    indexer: Indexer,
    hasher: LeafHasher,
    hash_sum: u64,
    /// True if the entry is malformed or has a known dot, as a read repair does.
    needs_merge: bool,
}

impl Replacement {
    /// True if the replacement was begun for this buffer, compared by address.
    pub fn is_of(&self, incoming: &Bytes) -> bool {
        std::ptr::eq(&self.unpacker.packed()[..], &incoming[..])
    }
}

impl Store {
    /// `None` unless the key is a collection.
    pub(super) fn collection_dots(&mut self, partition: PartitionId, key: &[u8]) -> Result<Option<LiveDots>, StoreError> {
        if let Some(collection) = self.collections.get(partition, key) {
            return Ok(Some(collection.versions.live_dots()));
        }
        if !self.is_collection(partition, key) {
            return Ok(None);
        }

        match self.index.location(partition, key) {
            Some(location) => Ok(live_dots(&self.packed_at(location)?).ok()),
            None => Ok(None),
        }
    }

    /// True if the key is a collection, none of whose versions would survive a merge with `incoming`.
    pub(super) fn replaces_collection(&mut self, partition: PartitionId, key: &[u8], incoming: &Entry) -> Result<bool, StoreError> {
        // A known dot may be that of a live version.
        if incoming.context().is_empty() || incoming.dots().any(|dot| self.clock(partition).contains(dot)) {
            return Ok(false);
        }
        self.is_superseded(partition, key, incoming.context())
    }

    /// True if the key is a collection with all of its dots in this context.
    fn is_superseded(&mut self, partition: PartitionId, key: &[u8], context: &DotSet) -> Result<bool, StoreError> {
        Ok(match self.collections.get(partition, key) {
            Some(collection) => collection.versions.count_dots(context) == collection.versions.totals().size().leaves,
            None => {
                let live = self.collection_dots(partition, key)?;
                live.is_some_and(|live| live.dots.iter().all(|dot| context.contains(*dot)))
            }
        })
    }

    /// `None` if the entry fits one step, or has to be merged.
    pub(crate) fn begin_replacement(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        incoming: &Bytes,
    ) -> Result<Option<Box<Replacement>>, StoreError> {
        let Some((unpacker, context)) = Unpacker::if_larger(incoming, self.steps.keys) else { return Ok(None) };
        let is_superseded = self.is_superseded(partition, key, &context)?;
        if !unless_mutant!(ReplacementDropsUnseen, is_superseded, self.is_collection(partition, key)) {
            return Ok(None);
        }
        let Some(replaces) = self.index.location(partition, key) else { return Ok(None) };

        Ok(Some(Box::new(Replacement {
            unpacker,
            context,
            replaces,
            dots: DotSet::default(),
            newest: Timestamp::default(),
            indexer: Indexer::new(incoming),
            hasher: LeafHasher::new(key, self.index.hash_key()),
            hash_sum: 0,
            needs_merge: false,
        })))
    }

    /// Takes a step, and returns true after the last.
    pub(crate) fn advance_replacement(&mut self, partition: PartitionId, key: &[u8], replacement: &mut Replacement) -> bool {
        let are_new = |versions: &Vec<Version>| versions.iter().all(|version| !self.clock(partition).contains(version.dot));
        let Some(versions) = replacement.unpacker.next(self.steps.keys).ok().filter(are_new) else {
            replacement.needs_merge = true;
            return true;
        };

        for version in &versions {
            replacement.hasher.add(version);
            replacement.newest = replacement.newest.max(version.time);
        }
        replacement.dots.extend(versions.iter().map(|version| version.dot));
        replacement.hash_sum = replacement.hash_sum.wrapping_add(self.hash_sum(key, &versions));
        replacement.indexer.add(&versions);
        self.work.decoded_versions += versions.len() as u64;
        replacement.unpacker.is_done()
    }

    /// Has the effect of [`Store::apply`], but reports none of the versions. `None` if that must merge or reject the entry instead.
    pub(crate) fn finish_replacement(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        replacement: Replacement,
        dedup_entry: Option<&DedupEntry>,
    ) -> Option<ApplyOutcome> {
        let Replacement { unpacker, context, replaces, dots, newest, indexer, hasher, hash_sum, needs_merge } = replacement;
        let mut explicit = self.index.context(partition, key);
        let size = indexer.totals().size();

        // The store may have changed between the steps. Check again that all dots are new and all old versions are superseded.
        let mut new = dots.clone();
        new.subtract(self.clock(partition));
        new.subtract(&explicit);

        // Only a cached collection can differ from its record.
        let mut is_superseded = match self.collections.get(partition, key) {
            Some(_) => self.is_superseded(partition, key, &context).ok()?,
            None => self.index.location(partition, key) == Some(replaces),
        };
        mutant!(ReplacementDropsUnseen, is_superseded = true);
        if needs_merge || new != dots || !is_superseded || size.bytes + size.leaves * VERSION_BYTES > RECORD_BYTES_MAX / 2 {
            return None;
        }

        if !self.watches.is_empty() {
            self.watches.note_arrival(partition, key, &Vec::from_iter(dots.dots()));
        }
        let clock = self.index.partition_mut(partition).clock_mut();
        clock.union_with(&dots);
        explicit.union_with(&context);
        strip_context(&mut explicit, clock, || dots);

        let packed = unpacker.with_context(&explicit);
        let (position, location) = self.append_entry(partition, key, &packed, &DotSet::new(), dedup_entry);

        let collection = Collection::clean(indexer.finish(packed).expect("the entry is in the general form"), hash_sum);
        let key = Bytes::copy_from_slice(key);
        let old = self.index.update_collection(partition, &key, hasher.finish(), explicit, expiry_of(&collection), location);
        self.collections.remove(partition, &key);
        self.evict(old);
        self.keep_collection(partition, key, collection);
        Some(ApplyOutcome { position, held: KeyState::Absent, newest })
    }
}
