//! Per-key expiry times, kept in memory outside the trie slots.

use crate::key_map::KeyMap;
use crate::message::is_internal_key;
use crate::ring::PartitionId;
use crate::vclock::{Entry, Kind, unused_ms};
use bytes::Bytes;
use hashbrown::hash_table::IntoIter;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The expiry times of a key, in Unix milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// When its first version becomes obsolete.
    pub first_ms: u64,
    /// When its last version, and thus the key, expires; 0 if some version never does.
    pub hidden_ms: u64,
}

impl Expiry {
    /// The expiry times of an entry's live versions; `None` if none expires.
    #[must_use]
    pub fn from_entry(entry: &Entry) -> Option<Expiry> {
        if entry.has_only_key_expiries() {
            return Some(Expiry { first_ms: unused_ms(entry.live()), hidden_ms: 1 });
        }

        let expiries = entry.expiries();
        let obsolete = entry.live().iter().map(|version| expiries.obsolete_ms(entry.live(), version));
        let first_ms = obsolete.filter(|obsolete_ms| *obsolete_ms != 0).min()?;

        // A deadline alone does not keep the key visible.
        let times = || entry.live().iter().filter(|version| version.kind != Kind::Term).map(|version| expiries.of(version));
        let hidden_ms = if times().any(|expiry_ms| expiry_ms == 0) { 0 } else { times().max().unwrap_or(1) };
        Some(Expiry { first_ms, hidden_ms })
    }

    /// The expiry times of a single version; `None` if `expiry_ms` is 0.
    #[must_use]
    pub fn from_plain(expiry_ms: u64) -> Option<Expiry> {
        (expiry_ms != 0).then_some(Expiry { first_ms: expiry_ms, hidden_ms: expiry_ms })
    }
}

/// True if a live version has expired at `wall_ms`. Reads hide it immediately; replicas drop it later.
#[must_use]
pub fn has_expired(entry: &Entry, version: &crate::vclock::Version, wall_ms: u64) -> bool {
    let expiry_ms = entry.expiry_of(version);
    expiry_ms != 0 && expiry_ms <= wall_ms
}

/// When to check a key for expired versions, in Unix milliseconds. Each partition is reclaimed at its own pace.
pub type ExpiryCheck = (PartitionId, u64, Bytes);

/// Every key with an expiring version, by key and by time.
///
/// A key's check may be earlier than its first expiry. Extending a TTL, which sessions do on every request, leaves the check where
/// it is, and the sweep postpones it when it gets there.
#[derive(Debug, Default)]
pub struct Expiries {
    partitions: Vec<PartitionExpiries>,
    checks: BTreeSet<ExpiryCheck>,
    /// No check is earlier.
    earliest_ms: u64,
    /// Total length of the keys.
    key_bytes: usize,
    /// While a partition is being checkpointed: the times that its changed keys had at the start.
    snapshot: Option<(PartitionId, BTreeMap<Bytes, Option<Expiry>>)>,
}

/// The keys of a dropped partition, whose checks have yet to be removed.
pub(super) type DetachedExpiries = IntoIter<(Bytes, (Expiry, u64))>;

#[derive(Debug)]
struct PartitionExpiries {
    /// Each key's times, and the time of its check.
    keys: KeyMap<(Expiry, u64)>,
    /// How many of the keys are internal.
    internal: usize,
}

impl Expiries {
    /// `seed` must be secret.
    pub fn new(partitions: u16, seed: &[u8; 16]) -> Expiries {
        let partitions = (0..partitions).map(|_| PartitionExpiries { keys: KeyMap::new(seed), internal: 0 }).collect();
        Expiries { partitions, ..Expiries::default() }
    }

    #[inline]
    pub fn get(&self, partition: PartitionId, key: &[u8]) -> Option<Expiry> {
        self.partitions[usize::from(partition.0)].keys.get(key).map(|(expiry, _)| *expiry)
    }

    /// A partition's keys, in no useful order.
    pub fn in_partition(&self, partition: PartitionId) -> impl Iterator<Item = (&Bytes, Expiry)> {
        self.partitions[usize::from(partition.0)].keys.iter().map(|(key, (expiry, _))| (key, *expiry))
    }

    /// The number of keys that clients can see.
    pub fn user_keys(&self) -> u64 {
        self.partitions.iter().map(|state| (state.keys.len() - state.internal) as u64).sum()
    }

    /// Replaces a key's expiry times; `None` if no version of it expires.
    #[inline]
    pub fn set(&mut self, partition: PartitionId, key: &[u8], expiry: Option<Expiry>) {
        if self.snapshot.is_some() {
            self.preserve(partition, key);
        }

        match expiry {
            Some(expiry) => self.insert(partition, key, expiry),
            // The first test avoids a cache miss while no key expires.
            None if self.checks.is_empty() || self.partitions[usize::from(partition.0)].keys.is_empty() => {}
            None => self.remove(partition, key),
        }
    }

    fn insert(&mut self, partition: PartitionId, key: &[u8], expiry: Expiry) {
        let state = &mut self.partitions[usize::from(partition.0)];
        let mut is_new = false;
        let (key, (stored, check_ms)) = state.keys.get_or_insert_with(key, || {
            is_new = true;
            (expiry, expiry.first_ms)
        });
        *stored = expiry;
        self.earliest_ms = self.earliest_ms.min(expiry.first_ms);

        if is_new {
            self.key_bytes += key.len();
            state.internal += usize::from(is_internal_key(key));
            self.checks.insert((partition, expiry.first_ms, key.clone()));
        } else if expiry.first_ms < *check_ms {
            self.checks.remove(&(partition, *check_ms, key.clone()));
            *check_ms = expiry.first_ms;
            self.checks.insert((partition, expiry.first_ms, key.clone()));
        }
    }

    fn remove(&mut self, partition: PartitionId, key: &[u8]) {
        let state = &mut self.partitions[usize::from(partition.0)];
        if let Some((key, (_, check_ms))) = state.keys.remove(key) {
            self.key_bytes -= key.len();
            state.internal -= usize::from(is_internal_key(&key));
            self.checks.remove(&(partition, check_ms, key));
        }
    }

    /// The number of a partition's keys.
    pub fn count(&self, partition: PartitionId) -> usize {
        self.partitions[usize::from(partition.0)].keys.len()
    }

    /// Removes all keys of a partition, but not their checks.
    pub(super) fn detach(&mut self, partition: PartitionId) -> DetachedExpiries {
        self.snapshot.take_if(|(other, _)| *other == partition);
        let state = &mut self.partitions[usize::from(partition.0)];
        state.internal = 0;
        state.keys.take_all()
    }

    /// Removes the checks of detached keys, within a budget. Returns true once none is left.
    pub(super) fn release(&mut self, partition: PartitionId, detached: &mut DetachedExpiries, budget: &mut usize) -> bool {
        // A removal from the ordered checks takes as long as visiting this many keys of a trie.
        const COST: usize = 4;

        while *budget > 0 {
            let Some((key, (_, check_ms))) = detached.next() else { return true };
            *budget = budget.saturating_sub(COST);
            self.key_bytes -= key.len();

            // The key may have returned, with the same check.
            if self.partitions[usize::from(partition.0)].keys.get(&key).is_none_or(|(_, new_ms)| *new_ms != check_ms) {
                self.checks.remove(&(partition, check_ms, key));
            }
        }
        false
    }

    /// Starts to keep the current times of a partition's keys when they change.
    pub fn begin_snapshot(&mut self, partition: PartitionId) {
        self.snapshot = Some((partition, BTreeMap::new()));
    }

    /// A key's times, unless they have changed during the snapshot.
    pub fn unchanged(&self, partition: PartitionId, key: &[u8]) -> Option<Expiry> {
        self.get(partition, key).filter(|_| self.snapshot.as_ref().is_none_or(|(_, changed)| !changed.contains_key(key)))
    }

    /// Ends the snapshot, and returns the former times of the keys that have changed.
    pub fn end_snapshot(&mut self) -> impl Iterator<Item = (Bytes, Expiry)> + use<> {
        self.snapshot.take().into_iter().flat_map(|(_, changed)| changed).filter_map(|(key, expiry)| Some((key, expiry?)))
    }

    #[cold]
    fn preserve(&mut self, partition: PartitionId, key: &[u8]) {
        let expiry = self.get(partition, key);
        if let Some((_, changed)) = self.snapshot.as_mut().filter(|(other, _)| *other == partition) {
            changed.entry(Bytes::copy_from_slice(key)).or_insert(expiry);
        }
    }

    /// Moves a key's check to its first expiry, if that is after `by_ms`. Returns whether it is.
    pub fn postpone(&mut self, partition: PartitionId, key: &[u8], by_ms: u64) -> bool {
        let Some(expiry) = self.get(partition, key).filter(|expiry| expiry.first_ms > by_ms) else { return false };
        self.move_check(partition, key, expiry.first_ms);
        true
    }

    fn move_check(&mut self, partition: PartitionId, key: &[u8], to_ms: u64) {
        if let Some((key, (_, check_ms))) = self.partitions[usize::from(partition.0)].keys.get_mut(key) {
            self.checks.remove(&(partition, *check_ms, key.clone()));
            *check_ms = to_ms;
            self.checks.insert((partition, to_ms, key.clone()));
        }
    }

    /// The checks of all keys in order, each with its key's first expiry.
    pub fn checks(&self) -> impl Iterator<Item = (&ExpiryCheck, u64)> {
        self.checks.iter().filter_map(|check| {
            let (partition, due_ms, key) = check;
            let (expiry, check_ms) = self.partitions[usize::from(partition.0)].keys.get(key)?;
            (due_ms == check_ms).then_some((check, expiry.first_ms))
        })
    }

    /// A lower bound on the time of the earliest check.
    pub fn next_check_ms(&self) -> Option<u64> {
        (!self.checks.is_empty()).then_some(self.earliest_ms)
    }

    /// Makes [`Expiries::next_check_ms`] exact.
    pub fn update_next_check(&mut self) {
        self.earliest_ms = u64::MAX;
        let mut next = self.checks.first();
        while let Some((partition, due_ms, _)) = next {
            self.earliest_ms = self.earliest_ms.min(*due_ms);
            next = self.checks.range((PartitionId(partition.0 + 1), 0, Bytes::new())..).next();
        }
    }

    /// The check that follows `cursor`.
    pub fn check_after(&self, cursor: &ExpiryCheck) -> Option<&ExpiryCheck> {
        self.checks.range((Bound::Excluded(cursor), Bound::Unbounded)).next()
    }

    /// Approximate memory use.
    pub fn bytes(&self) -> usize {
        // A bucket of the partition's table, a check, and the key allocation that they share.
        const OVERHEAD_BYTES: usize = 208;
        self.checks.len() * OVERHEAD_BYTES + self.key_bytes
    }

    /// A partition's share of [`Expiries::bytes`].
    pub fn bytes_of(&self, partition: PartitionId) -> usize {
        self.bytes() / self.checks.len().max(1) * self.partitions[usize::from(partition.0)].keys.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::version::{Life, Version};
    use crate::vclock::{Actor, Dot, DotSet, Kind, Path, Timestamp};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn every_key_has_one_check_that_is_not_after_its_expiry() {
        let (mut rng, mut expiries, mut model) = (ChaCha8Rng::seed_from_u64(1), Expiries::new(2, &[7; 16]), BTreeMap::new());
        for _ in 0..5_000 {
            let (partition, key, ms) = (PartitionId(rng.random_range(0..2)), [rng.random_range(0..8)], rng.random_range(0..10));
            match rng.random_range(0..100) {
                0 => {
                    let mut detached = expiries.detach(partition);
                    assert!(expiries.release(partition, &mut detached, &mut { usize::MAX }));
                    model.retain(|(other, _), _| *other != partition);
                }
                1..30 => {
                    let is_later = model.get(&(partition, key)).is_some_and(|first_ms| *first_ms > ms);
                    assert_eq!(expiries.postpone(partition, &key, ms), is_later);
                    assert!(!is_later || expiries.checks.contains(&(partition, model[&(partition, key)], key.to_vec().into())));
                }
                _ => {
                    expiries.set(partition, &key, Expiry::from_plain(ms));
                    model.insert((partition, key), ms);
                    model.retain(|_, first_ms| *first_ms != 0);
                }
            }
            assert!(expiries.checks().all(|(check, first_ms)| check.1 <= first_ms));
            assert_eq!(model, expiries.checks().map(|(check, first_ms)| ((check.0, [check.2[0]]), first_ms)).collect());
            assert_eq!([expiries.checks.len(), expiries.key_bytes, expiries.user_keys() as usize], [model.len(); 3]);
        }
    }

    fn expiry(times: &[u64]) -> Option<Expiry> {
        let version = |(n, expiry_ms): (usize, &u64)| Version {
            dot: Dot { actor: Actor(1), counter: n as u64 + 1 },
            path: Path::parse(&format!("p{n}")).expect("a path"),
            kind: Kind::Scalar,
            value: Bytes::from_static(b"1"),
            time: Timestamp::default(),
            expiry_ms: *expiry_ms,
            life: Life::OWN,
        };
        Expiry::from_entry(&Entry::of(times.iter().enumerate().map(version).collect::<Vec<_>>(), DotSet::new()))
    }

    #[test]
    fn expiry_tracks_the_earliest_and_latest_version() {
        assert_eq!(expiry(&[]), None);
        assert_eq!(expiry(&[0, 0]), None);
        assert_eq!(expiry(&[7, 5]), Some(Expiry { first_ms: 5, hidden_ms: 7 }));
        assert_eq!(expiry(&[7, 0, 5]), Some(Expiry { first_ms: 5, hidden_ms: 0 }));
        assert_eq!(Expiry::from_plain(0), None);
        assert_eq!(Expiry::from_plain(9), Some(Expiry { first_ms: 9, hidden_ms: 9 }));
    }
}
