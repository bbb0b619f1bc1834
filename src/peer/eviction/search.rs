//! Finds the keys that expire soonest, in steps. Once it has enough, the latest of them prunes the rest of the search.
//!
//! Keys that have been read lately come last, so only a search that finds too few others returns any.

use super::EvictionPolicy;
use super::buckets::KnownBuckets;
use crate::base::recency::RecentReads;
use crate::limits::TRANSACTION_OPERATIONS_MAX;
use crate::ring::PartitionId;
use crate::storage::{KeyWalk, Store};
use crate::vclock::{CheckedTime, ExpiresAt};
use bytes::Bytes;
use std::collections::BinaryHeap;

/// The most keys in a round: a full transaction for each of 256 partitions.
const ROUND_KEYS_MAX: u64 = 256 * TRANSACTION_OPERATIONS_MAX as u64;
/// A step visits this many runs of `RUN_KEYS` keys, and updates the bound between them.
const RUNS_PER_STEP: usize = 32;
const RUN_KEYS: usize = 128;

/// Ordered by use, then by expiry.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Victim {
    is_in_use: bool,
    pub expires_at: ExpiresAt,
    pub partition: PartitionId,
    pub key: Bytes,
}

impl Victim {
    /// `None` if its expiry has changed since the search.
    pub fn record_bytes(&self, store: &Store) -> Option<u64> {
        store.size_if_expiring(self.partition, &self.key, self.expires_at)
    }
}

#[derive(Debug)]
pub(super) struct Search {
    pub wanted: usize,
    /// No later key is considered.
    horizon_ms: Option<u64>,
    /// A recent read does not protect a key that has expired by this time.
    time: CheckedTime,
    /// The partitions that remain, last first.
    partitions: Vec<PartitionId>,
    walk: KeyWalk,
    found: BinaryHeap<Victim>,
}

impl Search {
    pub fn new(keys: u64, horizon_ms: Option<u64>, time: CheckedTime, partitions: Vec<PartitionId>) -> Search {
        Search {
            wanted: keys.min(ROUND_KEYS_MAX) as usize,
            horizon_ms,
            time,
            partitions,
            walk: KeyWalk::default(),
            found: BinaryHeap::new(),
        }
    }

    /// Takes a step. Returns true after the last.
    pub fn advance(&mut self, store: &mut Store, policy: &EvictionPolicy, reads: &RecentReads, buckets: &KnownBuckets) -> bool {
        let wanted = self.wanted;
        for _ in 0..RUNS_PER_STEP {
            let Some(partition) = self.partitions.last().copied() else { return true };
            if !store.ensure_loaded(partition) {
                return false;
            }

            let latest = self.found.peek().filter(|latest| self.found.len() == wanted && !latest.is_in_use);
            let by_ms = latest.map_or(self.horizon_ms.unwrap_or(u64::MAX), |latest| latest.expires_at.last_live_ms());
            let is_wanted = |start: &[u8]| policy.may_allow(start, buckets);
            let visit = |key: &[u8], expires_at: ExpiresAt| {
                let is_in_use = !expires_at.has_passed(self.time.unix_ms()) && reads.contains(key);
                // There may be idle keys beyond the horizon.
                if policy.covers(key) && !(is_in_use && self.horizon_ms.is_some()) {
                    self.found.push(Victim { is_in_use, expires_at, partition, key: Bytes::copy_from_slice(key) });
                }
                if self.found.len() > wanted {
                    self.found.pop();
                }
            };

            if store.walk_expiring(partition, &mut self.walk, by_ms, is_wanted, &mut { RUN_KEYS }, visit) {
                self.partitions.pop();
                self.walk = KeyWalk::default();
            }
        }
        false
    }

    /// A guess at how far the next round must look. Without one, a search visits about six times the keys that it returns.
    pub fn next_horizon_ms(&self) -> Option<u64> {
        let latest_ms =
            self.found.peek().filter(|latest| self.found.len() > self.wanted / 2 && !latest.is_in_use)?.expires_at.unix_ms()?;
        let earliest_ms = self.found.iter().map(|victim| victim.expires_at).min()?.unix_ms()?;
        latest_ms.checked_add((latest_ms - earliest_ms).checked_mul(2)?)
    }

    /// True if it has found as many keys as it wanted.
    pub fn is_satisfied(&self) -> bool {
        self.found.len() == self.wanted
    }

    pub fn has_horizon(&self) -> bool {
        self.horizon_ms.is_some()
    }

    pub fn finish(self) -> Vec<Victim> {
        self.found.into_vec()
    }
}
