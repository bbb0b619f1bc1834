//! Finds the keys that expire soonest, in steps. Once it has enough, the latest of them prunes the rest of the search.

use super::EvictionPolicy;
use crate::limits::TRANSACTION_OPERATIONS_MAX;
use crate::ring::PartitionId;
use crate::storage::{Excess, KeyWalk, Store};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// The most keys in a round: a full transaction for each of 256 partitions.
const ROUND_KEYS_MAX: u64 = 256 * TRANSACTION_OPERATIONS_MAX as u64;
/// A step visits this many runs of `RUN_KEYS` keys, and updates the bound between them.
const RUNS_PER_STEP: usize = 32;
const RUN_KEYS: usize = 128;

/// Ordered by expiry.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Victim {
    pub expiry_ms: u64,
    pub partition: PartitionId,
    pub key: Bytes,
}

#[derive(Debug)]
pub(super) struct Search {
    excess: Excess,
    /// No later key is considered.
    horizon_ms: u64,
    /// The names of all buckets, if the policy may cover any.
    pub buckets: BTreeSet<Bytes>,
    /// Those that remain, last first.
    partitions: Vec<PartitionId>,
    walk: KeyWalk,
    found: BinaryHeap<Victim>,
}

impl Search {
    pub fn new(excess: Excess, horizon_ms: u64, partitions: Vec<PartitionId>) -> Search {
        Search { excess, horizon_ms, buckets: BTreeSet::new(), partitions, walk: KeyWalk::default(), found: BinaryHeap::new() }
    }

    /// Takes a step. Returns true after the last.
    pub fn advance(&mut self, store: &mut Store, policy: &EvictionPolicy) -> bool {
        let wanted = self.wanted();
        for _ in 0..RUNS_PER_STEP {
            let Some(partition) = self.partitions.last().copied() else { return true };
            if !store.ensure_loaded(partition) {
                return false;
            }

            let by_ms =
                self.found.peek().filter(|_| self.found.len() == wanted).map_or(self.horizon_ms, |latest| latest.expiry_ms - 1);
            let is_wanted = |start: &[u8]| policy.may_allow(start, &self.buckets);
            let visit = |key: &[u8], expiry_ms| {
                if policy.covers(key) {
                    self.found.push(Victim { expiry_ms, partition, key: Bytes::copy_from_slice(key) });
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

    fn wanted(&self) -> usize {
        self.excess.keys.min(ROUND_KEYS_MAX) as usize
    }

    /// A guess at how far the next round must look. Without one, a search visits about six times the keys that it returns.
    pub fn next_horizon_ms(&self) -> Option<u64> {
        let latest_ms = self.found.peek().filter(|_| self.found.len() > self.wanted() / 2)?.expiry_ms;
        let earliest_ms = self.found.iter().map(|victim| victim.expiry_ms).min()?;
        latest_ms.checked_add((latest_ms - earliest_ms).checked_mul(2)?)
    }

    pub fn finish(self, store: &Store) -> BTreeMap<PartitionId, Vec<Victim>> {
        let mut victims = self.found.into_vec();
        if let Some(needed) = self.excess.record_bytes {
            // They may be far larger than the average key.
            victims.sort_unstable();
            let mut freed = 0;
            let last = victims.iter().position(|victim| {
                freed += store.size_if_expiring(victim.partition, &victim.key, victim.expiry_ms).unwrap_or(0);
                freed >= needed
            });
            victims.truncate(last.map_or(usize::MAX, |last| last + 1));
        }

        let mut by_partition = BTreeMap::<PartitionId, Vec<Victim>>::new();
        for victim in victims {
            by_partition.entry(victim.partition).or_default().push(victim);
        }
        by_partition
    }
}
