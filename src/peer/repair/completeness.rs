//! Partition completeness after data loss.

use crate::message::Position;
use crate::peer::{Now, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::Completeness;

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

impl Peer {
    /// Called once everything that `partner` held in the partition when the pull started is durable here.
    pub(super) fn on_pull_finished(&mut self, now: Now, partition: PartitionId, partner: MemberId, partner_is_complete: bool) {
        self.note_compared(now, partition, Some((partner, partner_is_complete)));
        self.seal_pulled_gaps(now);
    }

    /// Resolves the completeness of partitions that have no other owner to pull from.
    pub(in crate::peer) fn resolve_unshared_partitions(&mut self, now: Now) {
        for partition in self.cluster.partitions() {
            if self.cluster.owners_of(partition) == [self.cluster.me()] {
                self.note_compared(now, partition, None);
            }
        }
    }

    fn note_compared(&mut self, now: Now, partition: PartitionId, partner: Option<(MemberId, bool)>) {
        if !self.cluster.owners_of(partition).contains(&self.cluster.me()) {
            return;
        }
        let others: Vec<MemberId> =
            self.cluster.owners_of(partition).iter().copied().filter(|owner| *owner != self.cluster.me()).collect();
        let (_, progress) = self.replica.store_mut().note_compared(partition, partner, &others);
        match progress {
            Completeness::Restored => self.repair.gap_sealing.look_soon(now.monotonic_ms),
            Completeness::Doubtful => {
                self.repair.gap_sealing.look_soon(now.monotonic_ms);
                self.repair.doubtful.insert(partition);
                let count = self.repair.doubtful.len();
                self.stats.alarm_in_place(
                    "acknowledged writes may be missing",
                    format!(
                        "acknowledged writes may be missing in {count} of this peer's partitions: it lost data, and too few \
                         intact replicas remained to restore it; see docs/operations.md"
                    ),
                );
            }
            Completeness::Whole | Completeness::Pending => {}
        }
    }

    /// Drops the local copy of a partition, as if this peer had lost ownership and immediately regained it. Returns the LSN that
    /// must be durable for the drop to take effect.
    ///
    /// Requires: the partition is loaded, and no other peer is pulling it from this one.
    pub fn begin_anew(&mut self, partition: PartitionId) -> Position {
        self.repair.gap_sealing.give_up(partition);
        self.stop_exchanges_of(partition);
        let store = self.replica.store();
        self.repair.losses.note_copy(partition, store.clock(partition), store.actor());
        self.replica.store_mut().begin_anew(partition)
    }

    pub(in crate::peer) fn incomplete(&self) -> Incomplete {
        let store = self.replica.store();
        let missing =
            self.cluster.partitions().filter(|partition| !store.is_complete(*partition) && self.cluster.is_owner(*partition));
        missing.fold(Incomplete::default(), |sum, partition| {
            let (compared, needed) = store.standing(partition).compared_of(self.cluster.owners_of(partition).len());
            Incomplete {
                partitions: sum.partitions + 1,
                compared: sum.compared + compared.min(needed) as u32,
                needed: sum.needed + needed as u32,
            }
        })
    }
}
