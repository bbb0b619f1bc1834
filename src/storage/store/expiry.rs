//! Finds and drops expired versions.

use super::{Store, StoreError};
use crate::broken::mutant;
use crate::ring::PartitionId;
use crate::vclock::{DotSet, Entry, LiveDots, Version};
use bytes::Bytes;

/// The latest expiry times that may be reclaimed, in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cutoffs {
    pub values_ms: u64,
    /// For the versions that a change of expiry extends without replacing them: counters, and values with an inherited expiry.
    /// At most `values_ms`.
    pub extensible_ms: u64,
}

impl Cutoffs {
    fn ms(self, is_extensible: bool) -> u64 {
        if is_extensible { self.extensible_ms } else { self.values_ms }
    }
}

impl Store {
    /// Up to `limit` keys with a version that expired at or before `by_ms` (Unix milliseconds).
    pub fn expired(&self, by_ms: u64, limit: usize) -> Vec<(PartitionId, Bytes)> {
        let checks = self.index.expiries().checks().take_while(|(check, _)| check.0 <= by_ms);
        checks.filter(|(_, first_ms)| *first_ms <= by_ms).take(limit).map(|(check, _)| (check.1, check.2.clone())).collect()
    }

    /// The next key to check for expired versions after `cursor`, in the order of time, partition and key.
    pub(crate) fn expiry_check_after(&self, cursor: &(u64, PartitionId, Bytes)) -> Option<&(u64, PartitionId, Bytes)> {
        self.index.expiries().check_after(cursor)
    }

    /// If no version of the key has expired by `by_ms`, moves its check to when one will, and returns true.
    pub(crate) fn postpone_expiry_check(&mut self, partition: PartitionId, key: &[u8], by_ms: u64) -> bool {
        self.index.expiries_mut().postpone(partition, key, by_ms)
    }

    /// Moves the check of a key whose expired versions cannot be reclaimed yet.
    pub(crate) fn retry_expiry_check(&mut self, partition: PartitionId, key: &[u8], at_ms: u64) {
        self.index.expiries_mut().move_check(partition, key, at_ms);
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
        let mut next = None;
        for (check, first_ms) in self.index.expiries().checks() {
            if next.is_some_and(|next| next <= check.0) {
                break;
            }
            next = Some(first_ms.min(next.unwrap_or(u64::MAX)));
        }
        next
    }

    /// Drops a key's versions that expired at or before `by_ms`. Causal history is preserved: their dots stay in the clock and the
    /// key's context is unchanged.
    pub fn expire(&mut self, partition: PartitionId, key: &Bytes, by_ms: u64) -> Result<(), StoreError> {
        self.reclaim(partition, key, Cutoffs { values_ms: by_ms, extensible_ms: by_ms })
    }

    /// Like [`Store::expire`], with a separate cutoff for extensible versions.
    pub(crate) fn reclaim(&mut self, partition: PartitionId, key: &Bytes, cutoffs: Cutoffs) -> Result<(), StoreError> {
        if self.first_expiry(partition, key).is_none_or(|first_ms| first_ms > cutoffs.values_ms) {
            return Ok(());
        }
        if let Some(gone) = self.expired_collection(partition, key, cutoffs)? {
            self.put(partition, key, &self.read_context(partition, key), &gone, None);
            return Ok(());
        }

        // A plain version's dot is in its slot, so it needs no disk read.
        let (entry, _) = self.read_dots(partition, key)?;
        let is_plain = matches!(self.index.locate_with_dot(partition, key), Some((_, Some(_))));

        let expiries = entry.expiries();
        let mut marked: DotSet = entry.marked_dots().collect();
        mutant!(InheritedExpiryReclaimed, marked = DotSet::new());
        let is_all_gone = is_plain || entry.has_only_extensions();
        let is_gone = |version: &&Version| {
            let is_extensible = (version.kind.is_counter() && !version.is_extension()) || marked.contains(version.dot);
            is_all_gone || expiries.has_expired(version, cutoffs.ms(is_extensible))
        };
        let mut gone: DotSet = entry.versions().iter().filter(is_gone).map(|version| version.dot).collect();
        mutant!(ExpireAll, gone = entry.versions().iter().map(|version| version.dot).collect());
        if gone.is_empty() {
            return Ok(());
        }

        let (mut kept, context) = entry.into_parts();
        kept.retain(|version| !gone.contains(version.dot));
        self.put(partition, key, &Entry::new(kept, context), &gone, None);
        Ok(())
    }

    /// The dots of a collection, if all of its versions may be reclaimed.
    fn expired_collection(&mut self, partition: PartitionId, key: &[u8], cutoffs: Cutoffs) -> Result<Option<DotSet>, StoreError> {
        if self.index.expiries().get(partition, key).is_none_or(|expiry| !(1..=cutoffs.values_ms).contains(&expiry.hidden_ms)) {
            return Ok(None);
        }

        // A counter's TTL can outlive its amounts.
        let is_reclaimable = |live: &LiveDots| live.last_expiry_ms <= cutoffs.ms(live.has_counters);
        let live = self.collection_dots(partition, key)?;
        Ok(live.filter(is_reclaimable).map(|live| live.dots.into_iter().collect()))
    }
}
