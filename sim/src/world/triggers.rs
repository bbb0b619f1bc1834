//! Triggered faults, injected in specific states that random timing would rarely hit.

use super::{Event, World};
use crate::node::Down;
use crate::node::Node;
use crate::plan::schedule::Kind;
use crate::plan::{HINT_DELIVERY_CUT, STALL};
use crate::replication::applies;
use crate::rng::SimRng;
use henge::message::MemberId;
use henge::unstable::message::Apply;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::ring::PartitionId;

/// Maximum isolation of an anti-entropy pair (microseconds), long enough for the damaged peer to restart.
const ISOLATION: u64 = 8_000_000;

impl World {
    /// May cut a coordinator's power if it acknowledges a write while its own WAL is unsynced.
    pub(super) fn maybe_cut_power_after_ack(&mut self, n: usize, is_ack: bool) {
        let is_unsynced =
            |world: &World| world.nodes[n].peer.as_ref().is_some_and(|peer| peer.durable_lsn() < peer.store().appended());
        if self.faults_active
            && self.plan.triggers.power_cut_after_ack > 0.0
            && is_ack
            && is_unsynced(self)
            && self.schedule.chance(Kind::CutAcknowledgement, self.plan.triggers.power_cut_after_ack)
            && let Some(injection) = self.schedule.next_injection(Kind::CutAcknowledgement)
        {
            self.record(injection.name, |world| format!("{} loses power after an acknowledgement", world.nodes[n].name));
            self.stats.count_fault("power cut behind an acknowledgement");
            self.hint_cut_armed = true;
            let incarnation = self.nodes[n].incarnation;
            self.after(0, Event::Down { node: n, incarnation, how: Down::PowerCut });
        }
    }

    /// Draws the extra latency of a WAL write (microseconds); 0 unless the disk stalls.
    pub(super) fn stall(&mut self, n: usize) -> u64 {
        if !self.faults_active || !self.schedule.chance(Kind::StalledDisk, self.plan.triggers.stalls) {
            return 0;
        }
        let Some(mut injection) = self.schedule.next_injection(Kind::StalledDisk) else { return 0 };
        self.stats.count_fault("stalled disk");
        let length = injection.rng.log_uniform(STALL / 50, STALL);
        self.record(injection.name, |world| format!("the disk of {} stalls for {} ms", world.nodes[n].name, length / 1_000));
        length
    }

    /// Whether all disk jobs started during the fault phase have finished.
    pub(crate) fn has_done_slow_jobs(&self) -> bool {
        self.nodes.iter().all(|node| node.jobs.keys().all(|job| *job > self.slow_jobs))
    }

    /// May cut the link just before a hint is delivered, if a coordinator has lost power after an acknowledgement. Other faults are
    /// suspended meanwhile, so that clock gaps get sealed.
    pub(super) fn maybe_block_hint(&mut self, n: usize, to: MemberId, message: &PeerMessage) {
        let is_commit = |apply: &Apply| self.named_keys.contains(&apply.key);
        if self.faults_active
            && self.hint_cut_armed
            && matches!(applies(message)[..], [apply] if apply.needs_sync && apply.hint_targets.is_empty() && !is_commit(apply))
            && let Some(to) = self.index_of(to)
            && self.schedule.chance(Kind::CutHintDelivery, self.plan.triggers.cut_before_hint_delivery)
            && let Some(mut injection) = self.schedule.next_injection(Kind::CutHintDelivery)
        {
            self.stats.count_fault("cut before a payment");
            self.hint_cut_armed = false;
            let length = injection.rng.log_uniform(HINT_DELIVERY_CUT / 4, HINT_DELIVERY_CUT);
            self.idle_until = self.idle_until.max(self.time + length);
            self.record(injection.name, |world| {
                let names = (&world.nodes[n].name, &world.nodes[to].name);
                format!("{} and {} are cut off from each other for {} ms, before hint delivery", names.0, names.1, length / 1_000)
            });
            self.cut_links(vec![(n, to), (to, n)], length, 0, injection.rng);
        }
    }

    /// May isolate `puller` and its `source`, whose disk is about to be damaged, from all other peers.
    pub(super) fn isolate_exchange(&mut self, puller: usize, source: usize) {
        if self.plan.triggers.isolates_exchanges
            && let Some(mut injection) = self.schedule.next_injection(Kind::IsolatedExchange)
        {
            self.stats.count_fault("isolated learner");
            let others = (0..self.nodes.len()).filter(|other| ![puller, source].contains(other));
            let both = |other: usize| [(puller, other), (other, puller), (source, other), (other, source)];
            let directions = others.flat_map(both).collect();
            let length = injection.rng.log_uniform(ISOLATION / 8, ISOLATION);
            self.record(injection.name, |world| {
                let names = (&world.nodes[puller].name, &world.nodes[source].name);
                format!("{} and {} are cut off from all others for {} ms", names.0, names.1, length / 1_000)
            });
            self.cut_links(directions, length, 0, injection.rng);
        }
    }

    /// Makes a peer drop an owned partition that no peer is pulling from it. Returns whether it did.
    pub(super) fn drop_copy(&mut self, n: usize, rng: &mut SimRng) -> bool {
        let member = self.nodes[n].member;
        let is_being_pulled = |world: &World, partition: PartitionId| {
            world.nodes.iter().filter_map(|node| node.peer.as_ref()).any(|peer| peer.is_pulling(partition, member))
        };
        // Held acknowledgements, and local ones counted for writes in progress, would refer to the dropped copy.
        let is_idle = |node: &Node| node.held.is_empty() && node.peer.as_ref().is_some_and(|peer| peer.load().operations == 0);
        let is_up = is_idle(&self.nodes[n]) && !self.nodes[n].stopping;
        let owned: Vec<PartitionId> = self
            .partitions()
            .into_iter()
            .filter(|partition| self.owners_of(*partition).contains(&n) && !is_being_pulled(self, *partition))
            .filter(|partition| self.nodes[n].peer.as_ref().is_some_and(|peer| peer.store().is_loaded(*partition)))
            .collect();
        if !is_up || owned.is_empty() {
            return false;
        }
        let partition = *rng.pick(&owned);
        self.reset_partition(n, partition);
        true
    }

    /// Makes a peer drop a partition and immediately own it again. No peer may be pulling that partition from it.
    pub(crate) fn reset_partition(&mut self, n: usize, partition: PartitionId) {
        if let Some(peer) = self.nodes[n].peer.as_mut() {
            peer.drop_partition(partition);
            let dropped: Vec<_> = self.all_keys().into_iter().filter(|key| self.partition_of(key) == partition).collect();
            self.nodes[n].shadow.forget(|key| dropped.contains(key));
            self.flush(n);
        }
    }
}
