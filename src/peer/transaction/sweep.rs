//! Decides the batches that their proposers have left behind, so that they neither use memory nor take effect much later.
//!
//! It also retires the registers of partitions that have moved away. Ballots start over if a partition loses all its registers, so
//! even a settled batch could override newer ones when the partition returns.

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
    /// Called whenever a register may have accepted a batch, and in each new epoch.
    pub fn arm(&mut self, cx: &Cx<'_>) {
        self.due_ms.get_or_insert(cx.now.monotonic_ms + INTERVAL_MS);
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.due_ms
    }

    pub fn run(&mut self, cx: &Cx<'_>, store: &mut Store, schedule: &mut Schedule) {
        let with_batch = cx.cluster.partitions().filter(|partition| store.register(*partition).votes().value().is_some());
        let (held, moved): (Vec<_>, Vec<_>) = with_batch.partition(|partition| cx.cluster.is_holder(*partition));

        let unsettled = held.into_iter().filter(|partition| !store.register(*partition).unsettled().is_empty());
        let unsettled: BTreeSet<_> =
            unsettled.map(|partition| (partition, store.register(partition).votes().accepted_ballot())).collect();

        let may_write = cx.cluster.is_confirmed() && store.accepts_deletes();
        if may_write {
            for (partition, _) in unsettled.intersection(&self.unsettled) {
                schedule.get_or_create(*partition, store).recommit();
            }
            // An old owner is a holder for as long as the change can be undone, so no quorum needs these votes.
            for partition in &moved {
                store.update_register(*partition, Register::retire);
            }
        }

        let has_work = !unsettled.is_empty() || (!may_write && !moved.is_empty());
        self.due_ms = has_work.then_some(cx.now.monotonic_ms + INTERVAL_MS);
        self.unsettled = unsettled;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Batch;
    use crate::membership::AdminReply;
    use crate::message::DatabaseId;
    use crate::message::journal_key::JournalKey;
    use crate::peer::testing::TestCluster;
    use crate::vclock::Actor;

    #[test]
    fn only_a_holder_reports_and_keeps_a_settled_batch() {
        let ballot = Ballot { round: 100, actor: Actor(9) };
        let mut settled = Register::BLANK;
        settled.accept(ballot, Batch::default()).unwrap();

        let mut cluster = TestCluster::new(4);
        let partition = cluster.peer(0).env.cluster.partition_of(&JournalKey::Head.of(DatabaseId::default()));
        for node in 0..4 {
            let peer = cluster.peer_mut(node);
            peer.replica.store_mut().set_register(partition, settled.clone());
            let is_reported = matches!(peer.journal_tail(0), AdminReply::JournalTail(Some(_), _));
            assert_eq!(is_reported, peer.env.cluster.is_holder(partition));
        }

        cluster.wait(3 * INTERVAL_MS);
        for peer in (0..4).map(|node| cluster.peer(node)) {
            let register = peer.store().register(partition);
            assert_eq!(register.votes().value().is_some(), peer.env.cluster.is_holder(partition));
            assert!(register.promised() >= settled.promised());
        }
    }
}
