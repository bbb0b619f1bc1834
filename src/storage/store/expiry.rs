//! Finds and drops expired versions.

use super::{Store, StoreError};
use crate::broken::unless_mutant;
use crate::ring::PartitionId;
use crate::storage::index::partition::Partition;
use crate::storage::index::walk::KeyWalk;
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Entry};
use bytes::Bytes;
use std::ops::ControlFlow;

impl Store {
    /// Up to `limit` keys of loaded partitions with a version that expired at or before `by_ms` (Unix milliseconds), earliest
    /// first. Linear in the number of keys.
    pub fn expired(&self, by_ms: u64, limit: usize) -> Vec<(PartitionId, Bytes)> {
        let mut due: Vec<_> = self.loaded_expiries().filter(|(first_ms, ..)| *first_ms <= by_ms).collect();
        due.sort_unstable();
        due.into_iter().take(limit).map(|(_, partition, key)| (partition, key)).collect()
    }

    /// When the next version expires, in Unix milliseconds. For an unloaded partition it may be too early. Linear in the number
    /// of keys.
    pub fn next_expiry(&self) -> Option<u64> {
        let unloaded = self.index.partitions().iter().filter(|state| !state.is_loaded());
        unloaded.filter_map(Partition::earliest_expiry_ms).chain(self.loaded_expiries().map(|(first_ms, ..)| first_ms)).min()
    }

    fn loaded_expiries(&self) -> impl Iterator<Item = (u64, PartitionId, Bytes)> {
        let tries = self.index.partitions().iter().zip(0..).filter_map(|(state, id)| Some((state.loaded()?, PartitionId(id))));
        tries.filter(|(trie, _)| trie.expiring() > 0).flat_map(|(trie, partition)| {
            trie.scan(&[], None).filter_map(move |(key, _)| Some((trie.expiry(&key)?.first_ms, partition, key.into())))
        })
    }

    /// A lower bound on [`Store::next_expiry`] that takes no search.
    pub(crate) fn next_expiry_check(&self) -> Option<u64> {
        self.index.earliest_expiry_ms()
    }

    /// Call after a sweep, so that the next waits until a key is due.
    pub(crate) fn update_next_expiry_check(&mut self) {
        self.index.update_earliest_expiry();
    }

    /// The first partition from `first` on that may have a key due at `by_ms`.
    pub(crate) fn next_expiring_partition(&self, first: PartitionId, by_ms: u64) -> Option<PartitionId> {
        (first.0..self.index.partitions().len() as u16).map(PartitionId).find(|partition| self.may_be_due(*partition, by_ms))
    }

    pub(crate) fn expiring_keys_in(&self, partition: PartitionId) -> u64 {
        self.index.partition(partition).expiring_keys()
    }

    fn may_be_due(&self, partition: PartitionId, by_ms: u64) -> bool {
        self.index.partition(partition).earliest_expiry_ms().is_some_and(|earliest_ms| earliest_ms <= by_ms)
    }

    /// True if a version of the key is obsolete at `by_ms`. False if its partition is unloaded.
    pub(crate) fn is_key_due(&self, partition: PartitionId, key: &[u8], by_ms: u64) -> bool {
        self.may_be_due(partition, by_ms) && self.index.expiry(partition, key).is_some_and(|expiry| expiry.first_ms <= by_ms)
    }

    /// The next keys of a loaded partition that are due at `by_ms`, and whether they are the last.
    pub(crate) fn due_keys(
        &mut self,
        partition: PartitionId,
        walk: &mut KeyWalk,
        by_ms: u64,
        budget: &mut usize,
    ) -> (Vec<Bytes>, bool) {
        let mut keys = Vec::new();
        let trie = self.index.partition_mut(partition).trie_mut();
        let is_done = walk.advance_expiring(trie, by_ms, |_| true, budget, |key, _| keys.push(Bytes::copy_from_slice(key)));
        (keys, is_done)
    }

    /// Whether any key of a loaded partition is due at `by_ms`. `None` if the budget runs out first; another call then continues.
    pub(crate) fn has_due_key(&mut self, partition: PartitionId, by_ms: u64, budget: &mut usize) -> Option<bool> {
        let mut is_found = false;
        let is_done = self.index.partition_mut(partition).trie_mut().search_expiring(
            None,
            by_ms,
            |_| true,
            budget,
            |_, _| {
                is_found = true;
                ControlFlow::Break(())
            },
        );
        (is_found || is_done).then_some(is_found)
    }

    /// Drops a key's versions that expired at or before `by_ms`. Causal history is preserved: their dots stay in the clock and the
    /// key's context is unchanged.
    pub fn expire(&mut self, partition: PartitionId, key: &Bytes, by_ms: u64) -> Result<(), StoreError> {
        self.reclaim_key(partition, key, by_ms).map(drop)
    }

    /// Like [`Store::expire`]. Returns 1 if that drops the last value of a user's key, and otherwise 0.
    pub(crate) fn reclaim_key(&mut self, partition: PartitionId, key: &Bytes, by_ms: u64) -> Result<u64, StoreError> {
        if !self.is_key_due(partition, key, by_ms) {
            return Ok(0);
        }

        let earlier_keys = self.index.partition(partition).user_keys();
        let removed_keys = |store: &Store| earlier_keys.saturating_sub(store.index.partition(partition).user_keys());
        if let Some(gone) = self.expired_collection(partition, key, by_ms)? {
            self.put(partition, key, &self.read_context(partition, key), &gone, None);
            return Ok(removed_keys(self));
        }

        // A plain version's dot is in its slot, so it needs no disk read.
        let (entry, _) = self.read_dots(partition, key)?;
        let is_plain = matches!(self.index.locate_with_dot(partition, key), Some((_, Some(_))));

        let expiries = entry.expiries();
        let was_emptied = entry.has_only_key_expiries();
        let is_all_gone = is_plain || was_emptied;
        let is_gone = |version: &&Version| is_all_gone || expiries.obsolete_at(entry.live(), version).has_passed(by_ms);
        let gone: DotSet = unless_mutant!(
            ExpireAll,
            entry.live().iter().filter(is_gone).map(|version| version.dot).collect(),
            entry.live().iter().map(|version| version.dot).collect()
        );
        if gone.is_empty() {
            return Ok(0);
        }

        let (mut kept, context) = entry.split();
        kept.retain(|version| !gone.contains(version.dot));
        self.put(partition, key, &Entry::new(kept, context), &gone, None);
        Ok(if was_emptied { 0 } else { removed_keys(self) })
    }

    /// The dots of a collection, if all of its versions may be reclaimed.
    fn expired_collection(&mut self, partition: PartitionId, key: &[u8], by_ms: u64) -> Result<Option<DotSet>, StoreError> {
        if self.index.expiry(partition, key).is_none_or(|expiry| !expiry.hidden_at().has_passed(by_ms)) {
            return Ok(None);
        }

        // A counter's TTL can outlive its amounts.
        let live = self.collection_dots(partition, key)?;
        Ok(live.filter(|live| live.is_regular).map(|live| live.dots.into_iter().collect()))
    }
}
