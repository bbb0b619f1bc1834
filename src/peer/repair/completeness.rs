//! Partition completeness after data loss.

use super::AntiEntropy;
use crate::message::Lsn;
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::{CompletenessProgress, PullSources};

/// Recovery progress of the incomplete partitions.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::peer) struct Incomplete {
    /// How many partitions are incomplete.
    pub partitions: u32,
    /// Finished pulls from complete owners.
    pub compared: u32,
    /// Total number of such pulls required.
    pub needed: u32,
}

impl AntiEntropy {
    /// Called once everything that `partner` held in the partition when the pull started is durable here.
    pub(super) fn on_pull_finished(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        partner: MemberId,
        partner_is_complete: bool,
    ) {
        self.record_exchange(cx, replica, partition, Some((partner, partner_is_complete)));
        self.seal_pulled_gaps(cx, replica);
    }

    pub(super) fn record_exchange(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        partner: Option<(MemberId, bool)>,
    ) {
        if !cx.cluster.is_writer(partition) || !cx.cluster.is_member(cx.cluster.me()) {
            return;
        }

        let cluster = cx.cluster;
        let route = cluster.route(partition);
        let is_former = |owner: &MemberId| !route.owners().contains(owner) && *owner != cluster.me() && cluster.is_member(*owner);
        let current: Vec<MemberId> = cluster.other_owners(partition).collect();
        let former: Vec<MemberId> = route.old().iter().copied().filter(is_former).collect();

        if !replica.store().is_complete(partition) {
            // Logged before the partition becomes complete, because restoring its data does not restore its Paxos votes.
            replica.store_mut().update_register(partition, |register| register.set_recovering(true));
        }

        let sources = PullSources { owners: route.owners().len(), current: &current, former: &former };
        let (_, progress) = replica.store_mut().record_pull(partition, partner, sources);
        match progress {
            CompletenessProgress::Restored => self.gap_sealing.on_cluster_change(cx.now.monotonic_ms),
            CompletenessProgress::Doubtful => {
                self.gap_sealing.on_cluster_change(cx.now.monotonic_ms);
                self.doubtful.insert(partition);
                let count = self.doubtful.len();
                cx.stats.replace_alarm(
                    "acknowledged writes may be missing",
                    format!(
                        "acknowledged writes may be missing in {count} of this peer's partitions: it lost data, and too few \
                         intact replicas remained to restore it; see docs/operate/recover.md"
                    ),
                );
            }
            CompletenessProgress::Whole | CompletenessProgress::Pending => {}
        }
    }

    /// See [`Peer::drop_partition`](crate::peer::Peer::drop_partition).
    pub fn drop_partition(&mut self, now: Now, replica: &mut Replica, partition: PartitionId) -> Lsn {
        self.gap_sealing.cancel_partition(partition);
        self.stop_exchanges_of(now, replica, partition);
        replica.drop_partition(partition)
    }
}

pub(in crate::peer) fn incomplete(cluster: &Cluster, replica: &Replica) -> Incomplete {
    let store = replica.store();
    let missing = cluster.partitions().filter(|partition| !store.is_complete(*partition) && cluster.is_owner(*partition));

    let mut total = Incomplete::default();
    for partition in missing {
        let (compared, needed) = store.completeness(partition).exchange_progress(cluster.owners_of(partition).len());
        total.partitions += 1;
        total.compared += compared.min(needed) as u32;
        total.needed += needed as u32;
    }
    total
}
