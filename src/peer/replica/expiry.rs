//! Reclaims expired versions. Reads hide them at once; each replica drops them after a grace period.
//!
//! A dropped version stays in the partition's clock, and anti-entropy propagates that like any delete. So a replica that has missed
//! an extension, or whose clock runs hours ahead, would delete live data everywhere. A peer therefore reclaims only once it has
//! caught up with the other owners (see `repair::catch_up`), and only while its clock is close to theirs.
//!
//! A sweep walks the expiry index and reclaims one batch of keys per batch of inputs. A batch of keys is the larger of the two, so
//! the sweep speeds up with the load and writes cannot outrun it.

use super::{Replica, Task};
use crate::broken::mutant;
use crate::limits::{
    CLOCK_AHEAD_MS_MAX, EXPIRED_PER_BATCH, EXPIRY_GRACE_MS, EXPIRY_PULL_LEAD_MS, EXPIRY_SETTLE_MS, RECLAIM_ALARM_MS,
};
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::PartitionId;
use crate::storage::{ExpiryCheck, Store};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Shortest interval between sweeps. Frequent small sweeps disturb request latency less than rare large ones.
const SWEEP_INTERVAL_MS_MIN: u64 = 250;
/// Longest interval between sweeps: the wall clock may have been corrected in the meantime.
const SWEEP_INTERVAL_MS_MAX: u64 = 60_000;

#[derive(Debug)]
pub(in crate::peer) struct ExpirySweep {
    last_sweep: Now,
    /// Where the running sweep continues in the expiry index. The cursor keeps unreadable keys from blocking later ones.
    cursor: Option<ExpiryCheck>,
    /// Expired keys that are waiting for a disk read.
    reading: Vec<(PartitionId, Bytes)>,
    /// Partitions whose expired keys need pulls that have yet to be requested.
    pub lagging: BTreeSet<PartitionId>,
    /// The partitions with overdue keys that wait for pulls, and since when (monotonic milliseconds).
    blocked: BTreeMap<PartitionId, u64>,
    /// The same, as far as the running sweep has come.
    still_blocked: BTreeMap<PartitionId, u64>,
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
        }
    }

    /// Starts a sweep unless one is running or the last one was too recent.
    pub fn on_wake(&mut self, now: Now) {
        if self.cursor.is_none() && now.monotonic_ms >= self.last_sweep.monotonic_ms + SWEEP_INTERVAL_MS_MIN {
            self.last_sweep = now;
            self.cursor = Some((PartitionId(0), 0, Bytes::new()));
        }
    }
}

impl Replica {
    /// Reclaims the next batch of the running sweep. A replica has all majority writes from before its `caught_up_ms`.
    pub fn reclaim_expired(&mut self, cx: &mut Cx<'_>, caught_up_ms: impl Fn(&Cluster, &Store, PartitionId) -> u64) {
        let Some(mut cursor) = self.expiry.cursor.take() else { return };
        if self.store.next_expiry_check().is_none_or(|check_ms| check_ms > cx.now.wall_ms) || !cx.cluster.is_clock_trusted(cx.now) {
            self.expiry.blocked.clear();
            return;
        }

        let due_ms = cx.now.wall_ms.saturating_sub(EXPIRY_GRACE_MS);
        self.expiry.reading.retain(|key_id| self.waiting.contains_key(key_id));

        for _ in self.expiry.reading.len()..EXPIRED_PER_BATCH {
            // Each reclaimed key costs a log record, which would pile up in memory while the disk has no room for it.
            let Some(next) = self.store.expiry_check_after(&cursor).filter(|_| self.store.accepts_deletes()) else {
                self.store.update_next_expiry_check();
                self.expiry.blocked = std::mem::take(&mut self.expiry.still_blocked);
                return;
            };
            cursor = next.clone();
            let (partition, check_ms, key) = cursor.clone();

            let mut settled_ms = caught_up_ms(cx.cluster, &self.store, partition);
            mutant!(ReclaimIgnoresSkew, settled_ms += CLOCK_AHEAD_MS_MAX);
            settled_ms = settled_ms.saturating_sub(EXPIRY_SETTLE_MS);
            mutant!(StaleCounterReclaimed, settled_ms = due_ms);
            let mut cutoff_ms = due_ms.min(settled_ms);
            mutant!(ExpiredEarly, cutoff_ms = cx.now.wall_ms);

            let soon_ms = cutoff_ms.max(due_ms + EXPIRY_PULL_LEAD_MS);
            if check_ms <= soon_ms && self.store.postpone_expiry_check(partition, &key, check_ms.max(cutoff_ms)) {
                continue;
            }

            if check_ms > cutoff_ms {
                if check_ms <= soon_ms && settled_ms < soon_ms {
                    self.expiry.lagging.insert(partition);
                }
                if check_ms <= due_ms {
                    let since_ms = self.expiry.blocked.get(&partition).copied().unwrap_or(cx.now.monotonic_ms);
                    self.expiry.still_blocked.insert(partition, since_ms);
                }
                cursor = (PartitionId(partition.0 + 1), 0, Bytes::new());
                continue;
            }

            let key_id = (partition, key);
            if !self.expiry.reading.contains(&key_id) {
                self.expiry.blocked.remove(&partition);
                self.expire(cx, partition, key_id.1.clone(), cutoff_ms);
                if self.is_held(&key_id) {
                    self.expiry.reading.push(key_id);
                }
            }
        }

        self.expiry.cursor = Some(cursor);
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

    /// Drops the key's versions that expired by `cutoff_ms`.
    pub fn expire(&mut self, cx: &mut Cx<'_>, partition: PartitionId, key: Bytes, cutoff_ms: u64) {
        let ready = self.check_ready(partition, &key);
        if let Err(blocked) = ready.and_then(|()| Ok(self.store.expire(partition, &key, cutoff_ms)?)) {
            // After a failure the expired version stays hidden, and a later sweep retries.
            let _ = self.defer(cx, partition, Task::Expire(key, cutoff_ms), blocked);
        }
    }
}
