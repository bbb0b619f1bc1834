//! Tracks writes that race with an anti-entropy pull.

use crate::limits::REFETCH_KEYS_MAX;
use crate::ring::PartitionId;
use crate::vclock::{Dot, DotSet};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Tracks late arrivals during a pull: live dots contained in the remote clock that the pull will merge. The pull must recheck
/// whether the remote owner still holds them.
#[derive(Debug)]
struct Watch {
    partition: PartitionId,
    /// The remote clock minus the local one. Dots already seen locally are never applied again.
    clock: DotSet,
    late: LateArrivals,
}

/// Keys that received dots during a pull and must be rechecked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LateArrivals {
    /// The keys; possibly empty.
    Keys(BTreeSet<Bytes>),
    /// The tracking limit was exceeded.
    TooMany,
}

/// The watches of all running pulls.
#[derive(Debug, Default)]
pub(in crate::storage) struct Watches {
    by_pull: BTreeMap<u64, Watch>,
}

impl Watches {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_pull.is_empty()
    }

    /// Starts tracking, for a pull, incoming live dots of the partition that `clock` contains.
    pub fn insert(&mut self, pull: u64, partition: PartitionId, clock: &DotSet, local_clock: &DotSet) {
        let mut clock = clock.clone();
        clock.subtract(local_clock);
        if !clock.is_empty() {
            self.by_pull.insert(pull, Watch { partition, clock, late: LateArrivals::Keys(BTreeSet::new()) });
        }
    }

    /// True if a running pull will add dots to the partition's clock.
    pub fn has_partition(&self, partition: PartitionId) -> bool {
        self.by_pull.values().any(|watch| watch.partition == partition)
    }

    /// Stops tracking for a pull.
    pub fn remove(&mut self, pull: u64) {
        self.by_pull.remove(&pull);
    }

    /// The late arrivals that a pull still has to recheck.
    pub fn late_arrivals(&self, pull: u64) -> Option<&LateArrivals> {
        self.by_pull.get(&pull).map(|watch| &watch.late)
    }

    /// Clears a key's late arrivals once the pull has applied the remote owner's state for it.
    pub fn clear_key(&mut self, pull: u64, key: &Bytes) {
        if let Some(Watch { late: LateArrivals::Keys(keys), .. }) = self.by_pull.get_mut(&pull) {
            keys.remove(key);
        }
    }

    /// Clears all late arrivals because the pull is about to compare everything again.
    pub fn clear_all(&mut self, pull: u64) {
        if let Some(watch) = self.by_pull.get_mut(&pull) {
            watch.late = LateArrivals::Keys(BTreeSet::new());
        }
    }

    /// Reports incoming live dots to the partition's watches.
    #[cold]
    pub fn note_arrival(&mut self, partition: PartitionId, key: &Bytes, dots: &[Dot]) {
        for watch in self.by_pull.values_mut().filter(|watch| watch.partition == partition) {
            if let LateArrivals::Keys(keys) = &mut watch.late
                && dots.iter().any(|dot| watch.clock.contains(*dot))
            {
                keys.insert(Bytes::copy_from_slice(key));
                if keys.len() > REFETCH_KEYS_MAX {
                    watch.late = LateArrivals::TooMany;
                }
            }
        }
    }
}
