//! Reclaims expired versions. Reads hide them at once; each replica drops them after a grace period.
//!
//! Dropping needs no agreement: a dropped version stays in the partition's clock, and anti-entropy propagates that like any delete.
//! It does need a correct wall clock, because a replica that runs hours ahead would delete live data everywhere. So a peer reclaims
//! only while its clock is close to those it has measured at other members.
//!
//! Counters are the exception. Their amounts keep their dots when the TTL changes, so a replica that has missed the change would
//! delete them everywhere. They wait until it has caught up with the other owners (see `repair::catch_up`). So do values with an
//! inherited expiry.
//!
//! A sweep walks the expiry index and reclaims one batch of keys per batch of inputs. A batch of keys is the larger of the two, so
//! the sweep speeds up with the load and writes cannot outrun it.

use super::{Replica, Task};
use crate::broken::mutant;
use crate::limits::{COUNTER_TTL_SETTLE_MS, EXPIRED_PER_BATCH, EXPIRY_GRACE_MS};
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::PartitionId;
use crate::storage::{Cutoffs, Store};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Shortest interval between sweeps. Frequent small sweeps disturb request latency less than rare large ones.
const SWEEP_INTERVAL_MS_MIN: u64 = 250;
/// Longest interval between sweeps: the wall clock may have been corrected in the meantime.
const SWEEP_INTERVAL_MS_MAX: u64 = 60_000;
/// Longest interval between the checks of a counter that has to wait.
const RETRY_INTERVAL_MS_MAX: u64 = 600_000;

#[derive(Debug)]
pub(in crate::peer) struct ExpirySweep {
    /// When the peer started (monotonic milliseconds).
    started_ms: u64,
    last_sweep: Now,
    /// Where the running sweep continues in the expiry index. The cursor keeps unreadable keys from blocking later ones.
    cursor: Option<(u64, PartitionId, Bytes)>,
    /// Expired keys that are waiting for a disk read.
    reading: Vec<(PartitionId, Bytes)>,
    /// Partitions whose expired counters wait for pulls that have yet to be requested.
    pub lagging: BTreeSet<PartitionId>,
}

impl ExpirySweep {
    pub fn new(now: Now) -> ExpirySweep {
        ExpirySweep { started_ms: now.monotonic_ms, last_sweep: now, cursor: None, reading: Vec::new(), lagging: BTreeSet::new() }
    }

    /// Starts a sweep unless one is running or the last one was too recent.
    pub fn on_wake(&mut self, now: Now) {
        if self.cursor.is_none() && now.monotonic_ms >= self.last_sweep.monotonic_ms + SWEEP_INTERVAL_MS_MIN {
            self.last_sweep = now;
            self.cursor = Some((0, PartitionId(0), Bytes::new()));
        }
    }
}

impl Replica {
    /// Reclaims the next batch of the running sweep. A replica has all majority writes from before its `caught_up_ms`.
    pub fn reclaim_expired(&mut self, cx: &mut Cx<'_>, caught_up_ms: impl Fn(&Cluster, &Store, PartitionId) -> u64) {
        let Some(mut cursor) = self.expiry.cursor.take() else { return };
        if !cx.cluster.is_clock_trusted(cx.now) {
            return;
        }

        let mut cutoff_ms = cx.now.wall_ms.saturating_sub(EXPIRY_GRACE_MS);
        mutant!(ExpiredEarly, cutoff_ms = cx.now.wall_ms);

        self.expiry.reading.retain(|key_id| self.waiting.contains_key(key_id));
        for _ in self.expiry.reading.len()..EXPIRED_PER_BATCH {
            let store = self.store();
            // Each reclaimed key costs a log record, which would pile up in memory while the disk has no room for it.
            let Some(next) = store.expiry_check_after(&cursor).filter(|next| next.0 <= cutoff_ms && store.accepts_deletes()) else {
                return;
            };
            cursor = next.clone();

            let key_id = (cursor.1, cursor.2.clone());
            if self.expiry.reading.contains(&key_id) || self.store.postpone_expiry_check(key_id.0, &key_id.1, cutoff_ms) {
                continue;
            }

            // A counter is reclaimed only once this replica cannot have missed a change of its TTL.
            let mut settled_ms = caught_up_ms(cx.cluster, &self.store, key_id.0).saturating_sub(COUNTER_TTL_SETTLE_MS);
            mutant!(StaleCounterReclaimed, settled_ms = cutoff_ms);
            let cutoffs = Cutoffs { values_ms: cutoff_ms, extensible_ms: cutoff_ms.min(settled_ms) };
            self.expire(cx, key_id.0, key_id.1.clone(), cutoffs);
            if self.is_held(&key_id) {
                self.expiry.reading.push(key_id);
            }
        }

        self.expiry.cursor = Some(cursor);
    }

    /// When reclaiming continues if no other input arrives (monotonic milliseconds).
    pub fn next_reclaim(&self, now: Now) -> Option<u64> {
        let ExpirySweep { last_sweep, cursor, reading, .. } = &self.expiry;
        if cursor.is_some() {
            // A finished disk read is an input, so it continues the sweep.
            return (reading.len() < EXPIRED_PER_BATCH).then_some(now.monotonic_ms + 1);
        }

        let due_ms = self.store().next_expiry_check()?.saturating_add(EXPIRY_GRACE_MS);
        let wait_ms = due_ms.saturating_sub(last_sweep.wall_ms).clamp(SWEEP_INTERVAL_MS_MIN, SWEEP_INTERVAL_MS_MAX);
        Some(last_sweep.monotonic_ms.saturating_add(wait_ms))
    }

    /// Drops the key's versions that expired by the cutoffs.
    pub fn expire(&mut self, cx: &mut Cx<'_>, partition: PartitionId, key: Bytes, cutoffs: Cutoffs) {
        let ready = self.check_ready(partition, &key);
        if let Err(blocked) = ready.and_then(|()| Ok(self.store.reclaim(partition, &key, cutoffs)?)) {
            // After a failure the expired version stays hidden, and a later sweep retries.
            let _ = self.defer(cx, partition, Task::Expire(key, cutoffs), blocked);
        } else if let Some(first_ms) = self.store.first_expiry(partition, &key).filter(|ms| *ms <= cutoffs.values_ms) {
            // Each check may cost a disk read, so they back off while a site is cut off.
            let waited_ms = (cutoffs.values_ms - first_ms).min(cx.now.monotonic_ms.saturating_sub(self.expiry.started_ms));
            let retry_ms = cutoffs.values_ms + waited_ms.clamp(SWEEP_INTERVAL_MS_MIN, RETRY_INTERVAL_MS_MAX);
            self.store.retry_expiry_check(partition, &key, retry_ms);
            self.expiry.lagging.insert(partition);
        }
    }
}
