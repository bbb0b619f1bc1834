//! How current each local replica is. Once it has pulled from enough owners to overlap every majority, it has all majority writes
//! from before those pulls began. Expired keys wait for that.

use super::AntiEntropy;
use crate::limits::{EXPIRY_GRACE_MS, EXPIRY_PULL_LEAD_MS, EXPIRY_SETTLE_MS};
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use smallvec::SmallVec;

/// Shortest interval between pulls that do not help, such as those from an incomplete owner.
const PULL_INTERVAL_MS_MIN: u64 = 2_000;

impl AntiEntropy {
    /// The time before which the local replica has all majority writes (Unix milliseconds); 0 if that is unknown.
    pub fn caught_up_ms(&self, now: Now, cluster: &Cluster, store: &Store, partition: PartitionId) -> u64 {
        let pulled_ms = |owner: &MemberId| {
            if *owner == cluster.me() && store.is_complete(partition) {
                now.wall_ms
            } else {
                self.pulled_ms(now, partition, *owner)
            }
        };

        let mut times: SmallVec<u64, 7> = cluster.owners_of(partition).iter().map(pulled_ms).collect();
        times.sort_unstable();
        // A majority cannot fit below this index, so it includes an owner that was pulled from at this time or later.
        times.get(times.len() / 2).copied().unwrap_or(0)
    }

    /// Starts the pulls that expired keys and explicit contexts wait for.
    #[inline]
    pub fn catch_up(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        if replica.expiry.lagging.is_empty() {
            return;
        }

        while let Some(partition) = replica.expiry.lagging.pop_first() {
            self.request_due_pulls(cx, replica.store(), partition);
            // A rebuild keeps its pace.
            if replica.expiry.is_blocked(partition) && cx.cluster.is_owner(partition) && replica.store().is_complete(partition) {
                self.pulls.expedite(partition);
            }
        }
        self.begin_pulls(cx);
    }

    fn request_due_pulls(&mut self, cx: &Cx<'_>, store: &Store, partition: PartitionId) {
        // A future owner first copies the partition from one source.
        let has_copy =
            cx.cluster.other_owners(partition).any(|owner| self.scheduler.last_complete_pull(partition, owner).is_some());
        if !(cx.cluster.is_owner(partition) || cx.cluster.is_writer(partition) && has_copy) {
            return;
        }

        let needed_ms = cx.now.wall_ms.saturating_sub(EXPIRY_GRACE_MS - EXPIRY_SETTLE_MS - EXPIRY_PULL_LEAD_MS);
        for owner in cx.cluster.other_owners(partition).filter(|owner| cx.cluster.is_live(*owner)) {
            let is_due = self
                .scheduler
                .last_pull(partition, owner)
                .is_none_or(|start| cx.now.monotonic_ms >= start.monotonic_ms + PULL_INTERVAL_MS_MIN);
            let is_needed = store.has_costly_contexts() || self.pulled_ms(cx.now, partition, owner) < needed_ms;
            if is_due && is_needed && !self.scheduler.is_requested(partition, owner) {
                self.scheduler.add_pair(partition, owner);
                self.scheduler.request(partition, owner);
            }
        }
    }

    /// Fetches a write that this replica has declined.
    pub fn pull_declined(&mut self, cx: &mut Cx<'_>, partition: PartitionId, coordinator: MemberId) {
        self.scheduler.request(partition, coordinator);
        self.begin_pulls(cx);
    }

    /// When the last finished pull from a complete owner began (Unix milliseconds); 0 for never.
    fn pulled_ms(&self, now: Now, partition: PartitionId, owner: MemberId) -> u64 {
        self.scheduler.last_complete_pull(partition, owner).map_or(0, |start| {
            // The wall clock may have been set back since, and the monotonic one stops while a machine is suspended.
            start.wall_ms.min(now.wall_ms.saturating_sub(now.monotonic_ms.saturating_sub(start.monotonic_ms)))
        })
    }
}
