//! Ring changes: the driver's part, the operators, and ownership over time.

mod driver;
mod handover;
mod operators;
mod quorums;

use super::{Event, World};
use crate::history::KeyId;
use crate::node::{Down, Node};
use crate::oracle::epochs::Epochs;
use crate::oracle::{Violation, placement, replication_factor};
use handover::Handover;
use henge::message::{MemberInfo, SyncMode};
use henge::unstable::membership::{RingConfig, Route, Topology};
use henge::unstable::ring::PartitionId;
use operators::PendingCommand;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use driver::RingEvent;

/// Time for the ring to settle after healing (microseconds).
const SETTLE_TIMEOUT: u64 = 120_000_000;
/// Time for a voter to propose a value that another left undecided (microseconds).
const UNDECIDED: u64 = 5_000_000;

/// The ring, as seen from outside the peers.
#[derive(Default)]
pub(crate) struct Ring {
    pub epochs: Epochs,
    /// Topologies that a sole voter used before they were durable. Requests may have run in them.
    tentative: Vec<Topology>,
    /// The epochs that a peer has lost in a crash before it had synced them.
    reverted: BTreeSet<u64>,
    /// The handover of the current phase.
    handover: Option<Handover>,
    /// Unanswered commands, by request id.
    commands: BTreeMap<u64, PendingCommand>,
}

impl World {
    /// The participants of the newest configuration.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_member)
    }

    /// The newest configuration. At least one peer must have been formed.
    pub(crate) fn config(&self) -> &RingConfig {
        self.ring.epochs.newest().expect("the cluster is formed").config()
    }

    pub(crate) fn route_in<'a>(&self, topology: &'a Topology, key: KeyId) -> &'a Route {
        &topology.routes()[usize::from(self.partition(key).0)]
    }

    /// Whether a peer keeps a replica of the partition, by its own configuration.
    pub(super) fn holds(&self, n: usize, partition: PartitionId) -> bool {
        let topology = self.ring.epochs.get(self.nodes[n].epoch.unwrap_or_default());
        topology.is_some_and(|topology| topology.routes()[usize::from(partition.0)].is_holder(self.nodes[n].member))
    }

    /// Reports a peer's configuration to the oracles, if it has changed.
    pub(super) fn observe_ring(&mut self, n: usize) {
        let node = &self.nodes[n];
        let topology = node.peer.as_ref().and_then(|peer| peer.topology());
        let Some(topology) = topology.filter(|topology| Some(topology.config().epoch) != node.epoch).cloned() else { return };
        let config = topology.config();
        if self.is_tentative(n, config.epoch) {
            // It may go on to the next epoch before this one is durable.
            self.ring.epochs.enter(self.nodes[n].member, config.epoch);
            self.check_raise(config);
            if self.ring.tentative.iter().all(|known| known.config() != config) {
                self.ring.tentative.push(topology);
            }
            return;
        }
        let node = &self.nodes[n];
        let is_newest = self.ring.epochs.since(config.epoch).next().is_none();
        self.violations.extend(self.ring.epochs.record(node.member, &topology));
        self.trace
            .event(self.time, format_args!("epoch {n} {}", config.epoch), || format!("{} enters {}", node.name, describe(config)));
        if let Some(lost) = self.nodes[n].epoch.replace(config.epoch).filter(|lost| *lost == config.epoch + 1) {
            self.ring.reverted.insert(lost);
        }
        if config.epoch == 0 {
            return;
        }
        // Peers raise the protocol by themselves, perhaps before a founder has synced its formation. It must still acknowledge.
        self.nodes[n].is_bootstrapped |= config.epoch > 1 || config.phase().is_some();
        let released: Vec<_> = self.all_keys().into_iter().filter(|key| !self.holds(n, self.partition_of(key))).collect();
        self.nodes[n].shadow.forget(|key| released.contains(key));
        if is_newest {
            self.on_new_epoch(&topology);
        }
    }

    /// The last topology before an epoch, including one that a lone voter has left before it was durable.
    pub(super) fn predecessor_of(&self, epoch: u64) -> Option<&Topology> {
        let passed = self.ring.tentative.iter().rfind(|topology| topology.config().epoch + 1 == epoch);
        let recorded = self.ring.epochs.before(epoch);
        recorded.filter(|topology| topology.config().epoch + 1 == epoch).or(passed).or(recorded)
    }

    /// Whether a peer has chosen this epoch alone and would still forget it in a crash. Other sync modes have no crashes.
    fn is_tentative(&mut self, n: usize, epoch: u64) -> bool {
        let node = &self.nodes[n];
        let (Some(peer), Some(previous)) = (&node.peer, node.epoch.and_then(|epoch| self.ring.epochs.get(epoch))) else {
            return false;
        };
        let is_alone = previous
            .config()
            .voters()
            .into_iter()
            .filter_map(|voter| self.index_of(voter))
            .all(|voter| voter == n || self.nodes[voter].is_lost);
        let lsn = node.tentative_epoch.filter(|known| known.0 == epoch).map_or(peer.store().appended(), |known| known.1);
        let is_tentative =
            is_alone && self.plan.sync == SyncMode::Always && self.ring.epochs.get(epoch).is_none() && peer.durable_lsn() < lsn;
        self.nodes[n].tentative_epoch = is_tentative.then_some((epoch, lsn));
        is_tentative
    }

    fn on_new_epoch(&mut self, topology: &Topology) {
        let config = topology.config();
        self.check_raise(config);
        if let Some(previous) = self.ring.epochs.get(config.epoch - 1) {
            self.violations.extend(replication_factor::check_step(previous, topology));
            let has_switched = previous.serving().replicas() != topology.serving().replicas()
                && previous.serving().configured_replicas() != topology.serving().configured_replicas();
            if has_switched {
                self.stats.count_fault("ring: reads switched to another N");
            }
        }
        self.placement = Some(topology.serving().as_ref().clone());
        for node in &mut self.nodes {
            node.is_member = config.is_participant(node.member);
            node.is_spare &= !node.is_member;
        }
        if config.phase().is_none() {
            let previous = self.ring.epochs.get(config.epoch - 1).map(Topology::config);
            let is_upgrade = previous.is_some_and(|previous| previous.phase().is_none() && previous.protocol < config.protocol);
            self.stats.ring_changes += u64::from(!is_upgrade);
            self.violations.extend(placement::check(topology.serving()));
        }
        if let Some(handover) = self.ring.handover.take().filter(|_| self.ring.epochs.ended_by(config).is_some()) {
            self.after(0, Event::Ring(RingEvent::HandedOver(handover)));
        }
        self.ring.handover = self.begin_handover(topology);
    }

    /// Whether every command is answered and all members are in the same epoch, with no change running.
    pub(crate) fn is_ring_stable(&self) -> bool {
        let config = self.config();
        config.phase().is_none()
            && !self.has_pending_commands()
            && self.members().all(|node| !node.is_lost && node.epoch == Some(config.epoch))
    }

    /// Ring oracle, after healing: the change ends, and removed peers stop. Then turns off all machines but the members.
    pub(super) fn settle_ring(&mut self) {
        while self.violations.is_empty() {
            self.idle_until = u64::MAX;
            if !self.run_until(SETTLE_TIMEOUT, World::is_ring_stable) && self.violations.is_empty() {
                return self.report_stalled_change();
            }
            let epoch = self.config().epoch;
            self.run_to(self.time + UNDECIDED);
            match self.members().count() {
                _ if self.config().epoch != epoch => {}
                // The oracles query a peer on behalf of another member.
                1 => self.join_reserve(),
                _ => break,
            }
        }
        if !self.violations.is_empty() {
            return;
        }
        self.idle_until = self.time;
        self.poll_until(SETTLE_TIMEOUT, "ring", "removed peers stop", |world| {
            let can_ask = |node: &Node| world.members().any(|member| node.dials(member.member));
            !world.nodes.iter().any(|node| !node.is_member && can_ask(node))
        });
        for n in (0..self.nodes.len()).filter(|n| !self.nodes[*n].is_member).collect::<Vec<_>>() {
            self.retire(n);
        }
    }

    fn report_stalled_change(&mut self) {
        let state = |node: &Node| {
            let report = node.peer.as_ref().map(|peer| peer.ring_report().members).unwrap_or_default();
            let awaited = report.iter().filter(|member| member.is_awaited);
            let awaited = awaited.map(|it| format!("{} {}/{}", it.member.name, it.progress.done, it.progress.total));
            format!("{} in {:?} awaits [{}]", node.name, node.epoch, awaited.collect::<Vec<_>>().join(", "))
        };
        let states: Vec<String> = self.members().map(state).collect();
        self.violations
            .push(Violation::new("ring", format!("the ring is stuck in {}: {}", describe(self.config()), states.join("; "))));
    }

    /// Ring oracle: whether only the owners of a partition hold any of it.
    pub(super) fn only_owners_hold_data(&self) -> bool {
        self.partitions().into_iter().all(|partition| {
            let owners = self.owners_of(partition);
            let others = (0..self.nodes.len()).filter(|n| !owners.contains(n));
            !others.filter_map(|n| self.nodes[n].peer.as_ref()).any(|peer| peer.store().has_replica(partition))
        })
    }

    /// Turns a machine off for good.
    pub(crate) fn retire(&mut self, n: usize) {
        self.nodes[n].is_retired = true;
        self.go_down(n, Down::PowerCut);
    }
}

/// Formats a configuration as `epoch 4, copy, AB(C) → ABD`, with evicted members in parentheses, and `/N` after a layout whose
/// N is not that of the formation.
fn describe(config: &RingConfig) -> String {
    let name = |it: &MemberInfo| if config.evicted.contains(&it.member) { format!("({})", it.name) } else { it.name.clone() };
    let layout = |members: &[MemberInfo], replicas: Option<u8>| {
        members.iter().map(name).chain(replicas.map(|replicas| format!("/{replicas}"))).collect::<String>()
    };
    let (epoch, old) = (config.epoch, layout(&config.members, config.replicas));
    match &config.transition {
        Some(change) => format!("epoch {epoch}, {}, {old} → {}", change.phase.name(), layout(&change.target, change.replicas)),
        None => format!("epoch {epoch}, {old}"),
    }
}
