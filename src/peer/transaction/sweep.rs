//! Decides the batches that their proposers have left behind, so that they neither use memory nor take effect much later.

use super::schedule::Schedule;
use crate::consensus::Register;
use crate::membership::paxos::Ballot;
use crate::peer::env::Cx;
use crate::ring::PartitionId;
use crate::storage::Store;
use std::collections::BTreeSet;

/// A batch counts as abandoned if two sweeps in a row find it unsettled.
const INTERVAL_MS: u64 = 2_000;

#[derive(Default, Debug)]
pub(super) struct Sweep {
    unsettled: BTreeSet<(PartitionId, Option<Ballot>)>,
    due_ms: Option<u64>,
}

impl Sweep {
    /// Called whenever a register may have accepted a batch.
    pub fn arm(&mut self, cx: &Cx<'_>) {
        self.due_ms.get_or_insert(cx.now.monotonic_ms + INTERVAL_MS);
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.due_ms
    }

    pub fn run(&mut self, cx: &Cx<'_>, store: &mut Store, schedule: &mut Schedule) {
        let unsettled = cx.cluster.partitions().filter(|partition| !store.register(*partition).unsettled().is_empty());
        let unsettled: BTreeSet<_> =
            unsettled.map(|partition| (partition, store.register(partition).votes().accepted_ballot())).collect();

        if cx.cluster.is_confirmed() && store.accepts_deletes() {
            for (partition, _) in unsettled.intersection(&self.unsettled) {
                if cx.cluster.is_holder(*partition) {
                    schedule.get_or_create(*partition, store).recommit();
                } else {
                    store.update_register(*partition, Register::retire);
                }
            }
        }

        self.due_ms = (!unsettled.is_empty()).then_some(cx.now.monotonic_ms + INTERVAL_MS);
        self.unsettled = unsettled;
    }
}
