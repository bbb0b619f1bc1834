//! Finds and drops expired versions.

use super::{Store, StoreError};
use crate::broken::mutant;
use crate::ring::PartitionId;
use crate::storage::index::expiry::ExpiryCheck;
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Entry};
use bytes::Bytes;

impl Store {
    /// Up to `limit` keys with a version that expired at or before `by_ms` (Unix milliseconds).
    pub fn expired(&self, by_ms: u64, limit: usize) -> Vec<(PartitionId, Bytes)> {
        let mut due: Vec<_> = self.index.expiries().checks().filter(|(_, first_ms)| *first_ms <= by_ms).collect();
        due.sort_by_key(|((_, check_ms, _), _)| *check_ms);
        due.into_iter().take(limit).map(|((partition, _, key), _)| (*partition, key.clone())).collect()
    }

    /// The next key to check for expired versions after `cursor`, in the order of partition, time and key.
    pub(crate) fn expiry_check_after(&self, cursor: &ExpiryCheck) -> Option<&ExpiryCheck> {
        self.index.expiries().check_after(cursor)
    }

    /// If no version of the key has expired by `by_ms`, moves its check to when one will, and returns true.
    pub(crate) fn postpone_expiry_check(&mut self, partition: PartitionId, key: &[u8], by_ms: u64) -> bool {
        self.index.expiries_mut().postpone(partition, key, by_ms)
    }

    /// Call after a sweep, so that the next waits until a key is due.
    pub(crate) fn update_next_expiry_check(&mut self) {
        self.index.expiries_mut().update_next_check();
    }

    /// When a key's first version expires, in Unix milliseconds.
    pub(crate) fn first_expiry(&self, partition: PartitionId, key: &[u8]) -> Option<u64> {
        self.index.expiries().get(partition, key).map(|expiry| expiry.first_ms)
    }

    /// The time of the earliest check, in Unix milliseconds. Unlike [`Store::next_expiry`], it takes no search.
    pub(crate) fn next_expiry_check(&self) -> Option<u64> {
        self.index.expiries().next_check_ms()
    }

    /// When the next version expires, in Unix milliseconds.
    pub fn next_expiry(&self) -> Option<u64> {
        self.index.expiries().checks().map(|(_, first_ms)| first_ms).min()
    }

    /// Drops a key's versions that expired at or before `by_ms`. Causal history is preserved: their dots stay in the clock and the
    /// key's context is unchanged.
    pub fn expire(&mut self, partition: PartitionId, key: &Bytes, by_ms: u64) -> Result<(), StoreError> {
        if self.first_expiry(partition, key).is_none_or(|first_ms| first_ms > by_ms) {
            return Ok(());
        }
        if let Some(gone) = self.expired_collection(partition, key, by_ms)? {
            self.put(partition, key, &self.read_context(partition, key), &gone, None);
            return Ok(());
        }

        // A plain version's dot is in its slot, so it needs no disk read.
        let (entry, _) = self.read_dots(partition, key)?;
        let is_plain = matches!(self.index.locate_with_dot(partition, key), Some((_, Some(_))));

        let expiries = entry.expiries();
        let is_all_gone = is_plain || entry.has_only_key_expiries();
        let is_gone = |version: &&Version| is_all_gone || (1..=by_ms).contains(&expiries.obsolete_ms(entry.live(), version));
        let mut gone: DotSet = entry.live().iter().filter(is_gone).map(|version| version.dot).collect();
        mutant!(ExpireAll, gone = entry.live().iter().map(|version| version.dot).collect());
        if gone.is_empty() {
            return Ok(());
        }

        let (mut kept, context) = entry.split();
        kept.retain(|version| !gone.contains(version.dot));
        self.put(partition, key, &Entry::of(kept, context), &gone, None);
        Ok(())
    }

    /// The dots of a collection, if all of its versions may be reclaimed.
    fn expired_collection(&mut self, partition: PartitionId, key: &[u8], by_ms: u64) -> Result<Option<DotSet>, StoreError> {
        if self.index.expiries().get(partition, key).is_none_or(|expiry| !(1..=by_ms).contains(&expiry.hidden_ms)) {
            return Ok(None);
        }

        // A counter's TTL can outlive its amounts.
        let live = self.collection_dots(partition, key)?;
        Ok(live.filter(|live| live.is_regular).map(|live| live.dots.into_iter().collect()))
    }
}
