//! Data movement in a ring change: pulls the partitions that this peer gains, and drops those that it loses.

use super::{AntiEntropy, Repair};
use crate::anti_entropy::{OrphanDetector, Pull, Transfer};
use crate::broken::{mutant, unless_mutant};
use crate::membership::Phase;
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use std::collections::BTreeSet;

/// Dropping a replica walks its index, so drops are spread out: each key adds this delay (microseconds).
const DROP_PAUSE_US_PER_KEY: u64 = 10;

impl Repair {
    /// True if this peer has moved all the data that the current phase requires.
    pub fn is_phase_finished(&self, cluster: &Cluster, replica: &Replica) -> bool {
        let (done, total) = self.anti_entropy.transfer_progress();
        let is_stranded = |partition| {
            replica.store().has_hints_in(partition)
                && !cluster.is_fallback(partition)
                && cluster.member_writers(partition).next().is_some()
        };
        let has_stranded_hints =
            unless_mutant!(LeaverKeepsHints, replica.store().hints() > 0 && cluster.partitions().any(is_stranded), false);

        let is_verifying = will_hold_last_copy(cluster) && (replica.store().is_verifying() || !self.records.is_empty());
        done == total && !has_stranded_hints && !is_verifying && !self.anti_entropy.has_replicas_to_drop()
    }
}

/// True in phase copy of a change that leaves this peer as the only owner of a partition. Pulls compare hashes that are in memory,
/// so only a scrub can find a corrupt record while the other owners still have it.
fn will_hold_last_copy(cluster: &Cluster) -> bool {
    mutant!(LastCopyUnverified, return false);
    let Some(topology) = cluster.topology().filter(|_| cluster.phase() == Some(Phase::Copy)) else { return false };
    let is_other_source = |owner: &MemberId| *owner != cluster.me() && !topology.config().evicted.contains(owner);
    topology.routes().iter().any(|route| route.target() == [cluster.me()] && route.old().iter().any(is_other_source))
}

impl AntiEntropy {
    /// Reschedules everything for a new configuration. `is_finished` means that its pulls were completed before a restart.
    pub fn on_new_epoch(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, is_finished: bool) {
        let cluster = cx.cluster;
        let now_ms = cx.now.monotonic_ms;
        let Some(topology) = cluster.topology() else { return };

        let owned = cluster.partitions().filter(|partition| cluster.is_owner(*partition));
        let pairs: BTreeSet<(PartitionId, MemberId)> =
            owned.flat_map(|partition| cluster.other_owners(partition).map(move |other| (partition, other))).collect();
        let is_obsolete = |pull: &&Pull| !pairs.contains(&(pull.partition(), pull.partner()));
        self.pulls.abandon_all(now_ms, replica.store_mut(), &mut self.scheduler, is_obsolete, "the ring has changed");
        self.scheduler.set_pairs(now_ms, pairs.iter().copied());
        self.scheduler.retain_totals(|member| cluster.is_member(member));

        for (partition, other) in pairs.into_iter().filter(|(partition, _)| !replica.store().is_complete(*partition)) {
            self.scheduler.request(partition, other);
        }

        self.transfer = Transfer::default();
        self.orphans = OrphanDetector::default();
        if !is_finished {
            if will_hold_last_copy(cluster) {
                replica.store_mut().verify();
            }
            for partition in cluster.partitions() {
                mutant!(CopySkipped, break);
                let sources = cluster.route(partition).sources(cluster.me(), &topology.config().evicted);
                // The data comes from the first source, and only differences from the others.
                self.transfer.require(&mut self.scheduler, partition, cluster.nearest_first(sources).into());
            }
        }

        for partition in cluster.partitions() {
            // A replica has nothing more to wait for if its remaining sources have been evicted, or it never had any.
            if cluster.is_owner(partition) || (cluster.is_holder(partition) && cluster.phase() == Some(Phase::Copy)) {
                self.record_exchange(cx, replica, partition, None);
            }
        }

        self.to_drop = cluster.partitions().filter(|id| !cluster.is_holder(*id) && replica.store().has_replica(*id)).collect();
        self.begin_pulls(cx);

        mutant!(SealsDuringChange, return);
        // Sealing during a ring change could delete a dot that only a former owner holds.
        self.gap_sealing.cancel();
    }

    /// Allows clock gaps to be sealed only while all members are known to be in the same stable epoch. Otherwise a dot held only
    /// by a former owner could be marked as seen, which would delete it.
    pub fn set_ring_settled(&mut self, now: Now, is_settled: bool) {
        let is_settled = unless_mutant!(SealsDuringChange, is_settled, true);
        if is_settled && !self.is_ring_settled {
            self.gap_sealing.on_cluster_change(now.monotonic_ms);
        }
        self.is_ring_settled = is_settled;
    }

    /// The number of finished and of required pulls.
    pub fn transfer_progress(&self) -> (u32, u32) {
        self.transfer.progress()
    }

    pub fn yield_to_clients(&mut self, has_clients: bool) {
        let (done, total) = self.transfer.progress();
        self.pulls.yield_to_clients(has_clients && done < total);
    }

    pub fn has_replicas_to_drop(&self) -> bool {
        !self.to_drop.is_empty()
    }

    /// Drops some of the replicas that this peer no longer holds. A removed peer keeps its data, for the operator to delete.
    pub fn drop_former_replicas(&mut self, now: Now, cluster: &Cluster, replica: &mut Replica) {
        if !cluster.is_confirmed() || !cluster.is_member(cluster.me()) || !replica.store().accepts_deletes() {
            return;
        }

        for _ in 0..self.to_drop.len() {
            if now.monotonic_ms < self.next_drop_ms {
                return;
            }

            let Some(partition) = self.to_drop.pop_front() else { return };
            // A queued task may be serving a pull, which would take the missing keys for deleted.
            let is_in_use = replica.has_waiting_in(partition) || replica.store().has_hints_in(partition);
            if is_in_use {
                self.to_drop.push_back(partition);
            } else {
                let (keys, _) = replica.store().summary(partition);
                self.next_drop_ms = now.monotonic_ms + keys * DROP_PAUSE_US_PER_KEY / 1_000;
                self.drop_partition(now, replica, partition);
                self.doubtful.remove(&partition);
            }
        }
    }
}
