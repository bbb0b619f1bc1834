//! The sets, hashes, sorted sets and documents that are close to their limits, so that an operator hears of them before writes fail.
//!
//! The record is not stored. After a restart, a collection is noticed again with its next write.

use super::Store;
use crate::base::redacted::Redacted;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX};
use crate::message::{database_suffix, is_internal_key, key_name};
use crate::ring::PartitionId;
use crate::vclock::{Entry, IndexedEntry, Size, without_markers};
use bytes::Bytes;
use std::cmp::Reverse;
use std::fmt;

/// The share of a limit above which a collection is reported.
const REPORTED_PERMILLE: usize = 750;
/// A reported collection is remembered while it is above this share, so that one that hovers at the threshold is logged once.
const REMEMBERED_PERMILLE: usize = 500;
/// Only the fullest are remembered, since every write of a collection searches them.
const KEYS_MAX: usize = 32;

#[derive(Default, Debug)]
pub(super) struct NearLimit(Vec<LargeKey>);

#[derive(Debug)]
struct LargeKey {
    partition: PartitionId,
    key: Bytes,
    size: Size,
}

impl Store {
    /// The number of collections above three quarters of a limit, up to [`KEYS_MAX`].
    pub(crate) fn collections_near_limit(&self) -> usize {
        self.near_limit.reported().count()
    }
}

impl NearLimit {
    /// Records a key's whole new state. A value at the root is a string, which does not grow by parts.
    pub fn note_entry(&mut self, partition: PartitionId, key: &[u8], entry: &Entry) {
        self.note(partition, key, Size::measure(without_markers(entry.live()).filter(|version| !version.path.is_root())));
    }

    /// Like [`Self::note_entry`], for an indexed entry. A large string with a deadline is indexed too.
    pub fn note_collection(&mut self, partition: PartitionId, key: &[u8], versions: &IndexedEntry) {
        let totals = versions.totals();
        self.note(partition, key, if totals.is_string() { Size::default() } else { totals.data_size() });
    }

    /// Records a key's size, as the limits count it.
    fn note(&mut self, partition: PartitionId, key: &[u8], size: Size) {
        let permille = permille_of_limit(size);
        let known = self.0.iter().position(|large| large.partition == partition && large.key == key);
        match known {
            Some(index) if permille < REMEMBERED_PERMILLE => drop(self.0.swap_remove(index)),
            Some(index) => self.0[index].size = size,
            None if permille >= REPORTED_PERMILLE && !is_internal_key(key) => {
                // A slice would keep its whole buffer alive.
                self.insert(LargeKey { partition, key: Bytes::copy_from_slice(key), size });
            }
            None => {}
        }
    }

    pub fn remove_partition(&mut self, partition: PartitionId) {
        self.0.retain(|large| large.partition != partition);
    }

    fn insert(&mut self, new: LargeKey) {
        // Once the record is full, keys that displace each other must not flood the log.
        if self.reported().count() < KEYS_MAX {
            tracing::warn!("{new}; at the limit, writes that add to it fail: remove members, or split it across several keys");
        }

        self.0.push(new);
        if self.0.len() > KEYS_MAX {
            self.0.sort_by_key(|large| Reverse(permille_of_limit(large.size)));
            self.0.pop();
        }
    }

    fn reported(&self) -> impl Iterator<Item = &LargeKey> {
        self.0.iter().filter(|large| permille_of_limit(large.size) >= REPORTED_PERMILLE)
    }
}

impl fmt::Display for LargeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Redacted(key_name(&self.key));
        let Size { leaves, bytes } = self.size;
        write!(
            f,
            "the key \"{name}\"{} is at {}% of its limit, with {leaves} of {DOCUMENT_LEAVES_MAX} members and {bytes} of \
             {DOCUMENT_BYTES_MAX} bytes",
            database_suffix(&self.key),
            permille_of_limit(self.size) / 10
        )
    }
}

/// The share of the nearer limit.
fn permille_of_limit(size: Size) -> usize {
    (size.leaves.saturating_mul(1_000) / DOCUMENT_LEAVES_MAX).max(size.bytes.saturating_mul(1_000) / DOCUMENT_BYTES_MAX)
}
