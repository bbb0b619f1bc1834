//! The oracles that inspect the registers of consensus.

use super::World;
use crate::oracle::Violation;
use henge::unstable::consensus::{ConsensusMessage, Register};
use henge::unstable::peer::Peer;
use henge::unstable::ring::PartitionId;

/// Time for registers to recover or settle after healing (microseconds).
const TIMEOUT: u64 = 120_000_000;

impl World {
    /// A running member's register.
    fn register(&self, n: usize, partition: PartitionId) -> Option<&Register> {
        let store = self.nodes[n].peer.as_ref()?.store();
        store.has_partition(partition).then(|| store.register(partition))
    }

    /// The size of the writes in a peer's register, or 0 if the peer is down.
    pub(crate) fn unsettled_bytes(&self, n: usize, partition: PartitionId) -> usize {
        let deltas = self.register(n, partition).into_iter().flat_map(Register::unsettled);
        deltas.map(|delta| delta.key.len() + delta.entry.len()).sum()
    }

    /// Records the vote in a message that a peer sends, and counts the messages of journals.
    pub(super) fn observe_consensus(&mut self, n: usize, message: &ConsensusMessage) {
        self.nodes[n].shadow.promises.record(message);
        match message {
            ConsensusMessage::Peek(_) => self.stats.peeks += 1,
            ConsensusMessage::Tentative(_) => {
                let is_ring_changing = self.plan.ring.is_some() && self.config().phase().is_some();
                self.stats.tentative_replies += 1;
                self.stats.appends_in_ring_changes += u64::from(is_ring_changing);
                self.stats.appends_after_lost_disks += u64::from(self.disks_lost > 0);
            }
            _ => {}
        }
    }

    /// Counts the registers that hold writes of the journal's partition, just before all peers lose power.
    pub(super) fn observe_blackout(&mut self) {
        if self.stats.peeks > 0 {
            let partition = self.journal_partition();
            let registers = (0..self.nodes.len()).filter(|n| self.unsettled_bytes(*n, partition) > 0).count();
            self.stats.unsettled_in_blackouts += registers as u64;
        }
    }

    /// Durability oracle, for the votes of a peer that has just started.
    pub(super) fn check_promises(&mut self, n: usize) {
        let node = &self.nodes[n];
        let broken = node.shadow.promises.find_broken(|partition| self.register(n, partition)?.promised());
        self.violations.extend(broken.map(|what| Violation::new("durability", format!("{}: {what}", node.name))));
    }

    /// True if a peer is up, and has recovered both the data and the votes of a partition.
    pub(crate) fn is_voter(&self, n: usize, partition: PartitionId) -> bool {
        self.register(n, partition).is_some_and(|register| !register.is_recovering())
            && self.nodes[n].peer.as_ref().is_some_and(|peer| peer.store().is_complete(partition))
    }

    /// True if every owner is a voter.
    pub(crate) fn all_owners_vote(&self) -> bool {
        self.partitions().into_iter().all(|partition| self.owners_of(partition).iter().all(|n| self.is_voter(*n, partition)))
    }

    /// True if no running peer holds the writes of a batch.
    pub(crate) fn registers_are_settled(&self) -> bool {
        self.partitions().into_iter().all(|partition| {
            (0..self.nodes.len()).filter_map(|n| self.register(n, partition)).all(|register| register.unsettled().is_empty())
        })
    }

    /// Transaction oracle: after healing, every owner votes again.
    pub(super) fn await_voters(&mut self) {
        self.poll_until(TIMEOUT, "transaction", "every owner votes again", World::all_owners_vote);
    }

    /// Transaction oracle: without further transactions, every batch is freed, and the peers' gauges show that.
    pub(super) fn await_settled_registers(&mut self) {
        self.poll_until(TIMEOUT, "transaction", "every register is settled", World::registers_are_settled);
        self.poll_until(TIMEOUT, "transaction", "no peer reports an unsettled or recovering partition", |world| {
            let mut stats = world.members().filter_map(|node| node.peer.as_ref()).map(Peer::transaction_stats);
            stats.all(|stats| (stats.unsettled_partitions, stats.recovering_partitions) == (0, 0))
        });
    }
}
