//! Reclaims expired versions. Reads hide them at once; each replica drops them after a grace period.
//!
//! A dropped version stays in the partition's clock, and anti-entropy propagates that like any delete. So a replica that has missed
//! an extension, or whose clock runs hours ahead, would delete live data everywhere. A peer therefore reclaims only once it has
//! caught up with the other owners (see `repair::catch_up`), and only while its clock is close to theirs.
//!
//! A sweep searches the tries and reclaims one batch of keys per batch of inputs. A batch of keys is the larger of the two, so
//! the sweep speeds up with the load and writes cannot outrun it.

use super::{Replica, Task};
use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    CLOCK_AHEAD_MS_MAX, EXPIRED_PER_BATCH, EXPIRY_GRACE_MS, EXPIRY_PULL_LEAD_MS, EXPIRY_SETTLE_MS, RECLAIM_ALARM_MS,
};
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::PartitionId;
use crate::storage::{KeyWalk, Store};
use crate::vclock::CheckedTime;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Shortest interval between sweeps. Frequent small sweeps disturb request latency less than rare large ones.
const SWEEP_INTERVAL_MS_MIN: u64 = 250;
/// Longest interval between sweeps: the wall clock may have been corrected in the meantime.
const SWEEP_INTERVAL_MS_MAX: u64 = 60_000;

/// Longest period of a partition; see [`Horizon::in_periods`].
const PERIOD_MS_MAX: u64 = 8_192;
/// The periods of consecutive partitions are this far apart. The golden ratio spreads any number of them evenly.
const PERIOD_SHIFT_MS: u64 = PERIOD_MS_MAX * 618 / 1_000;

#[derive(Debug)]
pub(in crate::peer) struct ExpirySweep {
    last_sweep: Now,
    /// Where the running sweep continues. The cursor keeps unreadable keys from blocking later ones.
    cursor: Option<Cursor>,
    /// Expired keys that are waiting for a disk read.
    reading: Vec<(PartitionId, Bytes)>,
    /// Partitions that need pulls to free memory, until those have been requested.
    pub lagging: BTreeSet<PartitionId>,
    /// The partitions with overdue keys that wait for pulls, and since when (monotonic milliseconds).
    blocked: BTreeMap<PartitionId, u64>,
    /// Like `blocked`, as far as the running sweep has come.
    still_blocked: BTreeMap<PartitionId, u64>,
    /// The keys that sweeps have reclaimed entirely, not counting internal ones.
    pub expired_keys: u64,
}

#[derive(Debug)]
struct Cursor {
    partition: PartitionId,
    walk: KeyWalk,
}

impl Cursor {
    fn at(partition: PartitionId) -> Cursor {
        Cursor { partition, walk: KeyWalk::default() }
    }
}

/// The expiries up to which a sweep acts on the keys of a partition, in Unix milliseconds.
#[derive(Clone, Copy)]
struct Horizon {
    /// The replica has every acknowledged extension of expiries up to this time.
    settled_ms: u64,
    /// The grace period is over for expiries up to this time.
    due_ms: u64,
    /// Pulls should begin for expiries up to this time.
    soon_ms: u64,
}

impl Horizon {
    /// Makes a partition reclaim once per period, and pull halfway between. Its replicas then differ only briefly and not during
    /// the pulls, and one search finds many keys. A period is about a millisecond for each key with a TTL.
    fn in_periods(self, partition: PartitionId, expiring_keys: u64) -> Horizon {
        let period_ms = expiring_keys.next_power_of_two().min(PERIOD_MS_MAX);
        let phase_ms = self.due_ms + u64::from(partition.0) * PERIOD_SHIFT_MS;
        Horizon {
            due_ms: self.due_ms.saturating_sub(phase_ms % period_ms),
            soon_ms: self.soon_ms.saturating_sub((phase_ms + period_ms / 2) % period_ms),
            ..self
        }
    }
}

impl ExpirySweep {
    pub fn new(now: Now) -> ExpirySweep {
        ExpirySweep {
            last_sweep: now,
            cursor: None,
            reading: Vec::new(),
            lagging: BTreeSet::new(),
            blocked: BTreeMap::new(),
            still_blocked: BTreeMap::new(),
            expired_keys: 0,
        }
    }

    /// True if overdue keys of the partition wait for pulls.
    pub fn is_blocked(&self, partition: PartitionId) -> bool {
        self.blocked.contains_key(&partition) || self.still_blocked.contains_key(&partition)
    }

    /// Starts a sweep unless one is running or the last one was too recent.
    pub fn on_wake(&mut self, now: Now) {
        if self.cursor.is_none() && now.monotonic_ms >= self.last_sweep.monotonic_ms + SWEEP_INTERVAL_MS_MIN {
            self.last_sweep = now;
            self.cursor = Some(Cursor::at(PartitionId(0)));
        }
    }
}

impl Replica {
    /// Reclaims the next batch of the running sweep. A replica has all majority writes from before its `caught_up_ms`.
    pub fn reclaim_expired(&mut self, cx: &mut Cx<'_>, caught_up_ms: impl Fn(&Cluster, &Store, PartitionId) -> u64) {
        let Some(mut cursor) = self.expiry.cursor.take() else { return };
        let is_due = self.store.next_expiry_check().is_some_and(|check_ms| check_ms <= cx.now.wall_ms);
        let Some(time) = cx.checked_time().filter(|_| is_due) else {
            self.expiry.blocked.clear();
            return;
        };

        let due_ms = time.unix_ms().saturating_sub(EXPIRY_GRACE_MS);
        let soon_ms = unless_mutant!(ExpiredEarly, due_ms + EXPIRY_PULL_LEAD_MS, cx.now.wall_ms);

        self.expiry.reading.retain(|key_id| self.waiting.contains_key(key_id));
        let mut budget = EXPIRED_PER_BATCH.saturating_sub(self.expiry.reading.len());
        while budget > 0 {
            // Each reclaimed key costs a log record, which would pile up in memory while the disk has no room for it.
            let next = self.store.next_expiring_partition(cursor.partition, soon_ms).filter(|_| self.store.accepts_deletes());
            let Some(partition) = next else {
                self.store.update_next_expiry_check();
                self.expiry.blocked = std::mem::take(&mut self.expiry.still_blocked);
                return;
            };
            if partition != cursor.partition {
                cursor = Cursor::at(partition);
            }

            let mut settled_ms = caught_up_ms(cx.cluster, &self.store, partition);
            mutant!(ReclaimIgnoresSkew, settled_ms += CLOCK_AHEAD_MS_MAX);
            settled_ms = settled_ms.saturating_sub(EXPIRY_SETTLE_MS);
            mutant!(StaleCounterReclaimed, settled_ms = due_ms);
            let horizon = Horizon { settled_ms, due_ms, soon_ms }.in_periods(partition, self.store.expiring_keys_in(partition));
            let cutoff = unless_mutant!(ExpiredEarly, time.at_most(horizon.due_ms).at_most(horizon.settled_ms), time);

            // The next sweep finds an unloaded partition loaded.
            let is_done = !self.store.ensure_loaded(partition)
                || (self.reclaim_keys(cx, &mut cursor, cutoff, &mut budget)
                    && self.note_unsettled_keys(cx.now, partition, horizon, &mut budget));
            if is_done {
                cursor = Cursor::at(PartitionId(partition.0 + 1));
            }
        }

        self.expiry.cursor = Some(cursor);
    }

    /// Reclaims the next keys of the cursor's partition. Returns false if the budget runs out before the last.
    fn reclaim_keys(&mut self, cx: &mut Cx<'_>, cursor: &mut Cursor, cutoff: CheckedTime, budget: &mut usize) -> bool {
        let (keys, is_done) = self.store.due_keys(cursor.partition, &mut cursor.walk, cutoff.unix_ms(), budget);
        for key in keys {
            let key_id = (cursor.partition, key);
            if !self.expiry.reading.contains(&key_id) {
                self.expiry.blocked.remove(&cursor.partition);
                self.expire(cx, cursor.partition, key_id.1.clone(), cutoff);
                if self.is_held(&key_id) {
                    self.expiry.reading.push(key_id);
                }
            }
        }
        is_done
    }

    /// Records whether the remaining keys of a partition wait for pulls, now or soon. Returns false if the budget runs out.
    fn note_unsettled_keys(&mut self, now: Now, partition: PartitionId, horizon: Horizon, budget: &mut usize) -> bool {
        for by_ms in [horizon.due_ms, horizon.soon_ms].into_iter().filter(|by_ms| horizon.settled_ms < *by_ms) {
            let Some(has_key) = self.store.has_due_key(partition, by_ms, budget) else { return false };
            if has_key {
                self.expiry.lagging.insert(partition);
                if by_ms == horizon.due_ms {
                    let since_ms = self.expiry.blocked.get(&partition).copied().unwrap_or(now.monotonic_ms);
                    self.expiry.still_blocked.insert(partition, since_ms);
                }
                break;
            }
        }
        true
    }

    /// The alarm for expired keys that pile up. It comes sooner if memory is getting scarce.
    pub fn reclaim_alarm(&self, now: Now) -> Option<String> {
        self.store.next_expiry_check()?;
        let waited_ms = now.monotonic_ms.saturating_sub(*self.expiry.blocked.values().min()?);
        let patience_ms = if self.store.is_memory_half_full() { EXPIRY_PULL_LEAD_MS } else { RECLAIM_ALARM_MS };

        (waited_ms >= patience_ms).then(|| {
            format!(
                "it cannot free the expired keys of {} partitions, and they will fill its memory: that needs a majority of their \
                 owners. Restore the links to the other members, or remove those that are lost",
                self.expiry.blocked.len()
            )
        })
    }

    /// When reclaiming continues if no other input arrives (monotonic milliseconds).
    pub fn next_reclaim(&self, now: Now) -> Option<u64> {
        let ExpirySweep { last_sweep, cursor, reading, .. } = &self.expiry;
        if cursor.is_some() {
            // A finished disk read is an input, so it continues the sweep.
            return (reading.len() < EXPIRED_PER_BATCH).then_some(now.monotonic_ms + 1);
        }

        let due_ms = self.store().next_expiry_check()?.saturating_add(EXPIRY_GRACE_MS - EXPIRY_PULL_LEAD_MS);
        let wait_ms = due_ms.saturating_sub(last_sweep.wall_ms).clamp(SWEEP_INTERVAL_MS_MIN, SWEEP_INTERVAL_MS_MAX);
        Some(last_sweep.monotonic_ms.saturating_add(wait_ms))
    }

    /// Drops the key's versions that expired by `cutoff`.
    pub fn expire(&mut self, cx: &mut Cx<'_>, partition: PartitionId, key: Bytes, cutoff: CheckedTime) {
        let ready = self.check_ready(partition, &key);
        match ready.and_then(|()| Ok(self.store.reclaim_key(partition, &key, cutoff.unix_ms())?)) {
            Ok(keys) => self.expiry.expired_keys += keys,
            // After a failure the expired version stays hidden, and a later sweep retries.
            Err(blocked) => _ = self.defer(cx, partition, Task::Expire(key, cutoff), blocked),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_partition_reclaims_once_per_period_and_pulls_halfway_between() {
        let at = |due_ms, keys| Horizon { settled_ms: 0, due_ms, soon_ms: due_ms + 8_000 }.in_periods(PartitionId(0), keys);
        let changes = |bound: fn(Horizon) -> u64| {
            Vec::from_iter((10_000..30_000).filter(|ms| bound(at(*ms, 50_000)) != bound(at(ms - 1, 50_000))))
        };
        assert_eq!(changes(|horizon| horizon.due_ms), [16_384, 24_576]);
        assert_eq!(changes(|horizon| horizon.soon_ms), [12_288, 20_480, 28_672]);
        assert_eq!([0, 1, 1_000, 50_000].map(|keys| at(20_000, keys).due_ms), [20_000, 20_000, 19_456, 16_384]);
    }
}
