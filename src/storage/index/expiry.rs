//! The expiry times that the index keeps for each key, in its partition's trie.

use super::Index;
use super::partition::Partition;
use crate::ring::PartitionId;
use crate::storage::trie::LeafRef;
use crate::vclock::{Entry, ExpiresAt, Kind, unused_at};
use bytes::Bytes;
use std::collections::BTreeMap;

pub use crate::storage::trie::expiry::Expiry;

impl Expiry {
    /// The expiry times of an entry's live versions; `None` if none expires.
    #[must_use]
    pub fn from_entry(entry: &Entry) -> Option<Expiry> {
        if entry.has_only_key_expiries() {
            return Expiry::new(unused_at(entry.live()), ExpiresAt::EARLIEST);
        }

        let expiries = entry.expiries();
        let obsolete = entry.live().iter().map(|version| expiries.obsolete_at(entry.live(), version));
        let first = obsolete.min().filter(|first| !first.is_never())?;

        // A deadline alone does not keep the key visible.
        let times = entry.live().iter().filter(|version| version.kind != Kind::Term).map(|version| expiries.of(version));
        Expiry::new(first, times.max().unwrap_or(ExpiresAt::EARLIEST))
    }

    /// The expiry times of a single version; `None` if `expiry_ms` is 0.
    #[must_use]
    pub fn from_plain(expiry_ms: u64) -> Option<Expiry> {
        let expires_at = ExpiresAt::from_stored(expiry_ms);
        Expiry::new(expires_at, expires_at)
    }
}

/// The times that the changed keys of a partition had when its checkpoint began.
pub(in crate::storage) type FormerExpiries = BTreeMap<Bytes, Option<Expiry>>;

impl Index {
    /// `None` also if the partition is unloaded.
    pub fn expiry(&self, partition: PartitionId, key: &[u8]) -> Option<Expiry> {
        self.partition(partition).loaded()?.expiry(key)
    }

    /// Replaces the times of a live key. `leaf` is its trie position, which may be stale.
    #[inline]
    pub(super) fn set_expiry(&mut self, partition: PartitionId, key: &[u8], leaf: Option<&LeafRef>, expiry: Option<Expiry>) {
        // This avoids a cache miss while no key expires.
        if expiry.is_some() || self.earliest_expiry_ms.is_some() {
            self.partition_mut(partition).set_expiry(key, leaf, expiry);
            self.note_expiry(expiry.map(|expiry| expiry.first_ms));
        }
    }

    pub(super) fn note_expiry(&mut self, expiry_ms: Option<u64>) {
        self.earliest_expiry_ms = self.earliest_expiry_ms.into_iter().chain(expiry_ms).min();
    }

    /// A lower bound on all expiries.
    pub fn earliest_expiry_ms(&self) -> Option<u64> {
        self.earliest_expiry_ms
    }

    /// Raises that bound to the earliest of the partitions' bounds.
    pub fn update_earliest_expiry(&mut self) {
        self.earliest_expiry_ms = self.partitions.iter().filter_map(Partition::earliest_expiry_ms).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::version::{Life, Version};
    use crate::vclock::{Actor, Dot, DotSet, Kind, Path, Timestamp};

    fn expiry(times: &[u64]) -> Option<Expiry> {
        let version = |(n, expiry_ms): (usize, &u64)| Version {
            dot: Dot { actor: Actor(1), counter: n as u64 + 1 },
            path: Path::parse(&format!("p{n}")).expect("a path"),
            kind: Kind::Scalar,
            value: Bytes::from_static(b"1"),
            time: Timestamp::default(),
            expires_at: ExpiresAt::from_stored(*expiry_ms),
            life: Life::OWN,
            whole: Default::default(),
        };
        Expiry::from_entry(&Entry::new(times.iter().enumerate().map(version).collect::<Vec<_>>(), DotSet::new()))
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
