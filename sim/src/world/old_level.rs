//! Clusters whose stored protocol level is below [`PROTOCOL_MIN`], and the upgrade oracle.
//!
//! No peer writes at such a level, so a run cannot build up data there. It works at the current level instead, and then stops all
//! members and lowers the level in their data directories.

use super::{Event, Stream, World, frames};
use crate::node::{Down, Node};
use crate::oracle::Violation;
use crate::plan::schedule::Kind;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::membership::{PROTOCOL_MIN, RingConfig, Topology};
use henge::unstable::message::ForwardBody;
use henge::unstable::message::Reply;
use henge::unstable::peer::{Effect, Response};
use henge::unstable::peer_message::PeerMessage;
use std::collections::BTreeSet;

/// How often a run checks whether it can lower the level (microseconds).
const POLL_INTERVAL: u64 = 20_000;
/// The lowest level that any release has stored after epoch 0.
const LEVEL_OF_CHANGES: u16 = 2;
/// The lowest level that any release has stored with another N than that of the formation.
const LEVEL_OF_REPLICAS: u16 = 5;

/// The pairs of machines that have linked since the cluster was formed or its level was lowered, in both orders.
#[derive(Default)]
pub(super) struct Linked(BTreeSet<(usize, usize)>);

impl Linked {
    pub fn add(&mut self, a: usize, b: usize) {
        self.0.extend([(a, b), (b, a)]);
    }
}

impl World {
    /// Lowers the level at the first moment that allows it. The members then start one by one, some of them seconds later.
    pub(super) fn lower_level_when_possible(&mut self, _: usize) {
        if !self.faults_active {
            return;
        }
        if self.time < self.idle_until || !self.can_lower_level() {
            return self.after(POLL_INTERVAL, Event::Resume { client: 0, step: World::lower_level_when_possible });
        }

        let Some(mut injection) = self.schedule.next_injection(Kind::OldLevel) else { return };
        self.record(injection.name, |_| "all members restart from an old level".to_string());
        let how = *injection.rng.pick(&[Down::Kill, Down::PowerCut]);
        self.restart_from_old_level(how, |_| injection.rng.log_uniform(20_000, 3_000_000));
    }

    /// True if every remaining member runs on an intact disk and votes in the newest epoch. All of them can then forget their
    /// votes on the next epoch, which name the current level.
    pub(crate) fn can_lower_level(&self) -> bool {
        let is_ready = |node: &Node| {
            let votes = node.voter == Some(node.actor) && node.epoch == Some(self.config().epoch) && node.tentative_epoch.is_none();
            node.peer.is_some() && node.is_bootstrapped && node.has_intact_disk() && votes
        };
        let has_rollback = self.queue.values().any(|event| matches!(event, Event::DiskRollback { .. }));
        self.members().filter(|node| !node.is_retired).all(is_ready) && self.config().protocol >= PROTOCOL_MIN && !has_rollback
    }

    /// Stops all members at once, each for its `downtime` (microseconds), and gives their directories the plan's old level.
    pub(crate) fn restart_from_old_level(&mut self, how: Down, mut downtime: impl FnMut(usize) -> u64) {
        assert!(self.can_lower_level());
        let topology = self.lowered_topology();
        let level = topology.config().protocol;
        self.trace.event(self.time, format_args!("lower {level}"), || format!("all members stop, and store level {level}"));
        self.stats.old_level_restarts += 1;

        let members = Vec::from_iter((0..self.nodes.len()).filter(|n| self.nodes[*n].is_member && !self.nodes[*n].is_retired));
        for &n in &members {
            self.go_down_for(n, how, downtime(n));
        }
        for n in members {
            let mut rng = self.rng_for(Stream::OldLevel, n);
            if let Err(reason) = self.nodes[n].store_config(self.time, topology.config(), &mut rng) {
                self.cannot_start(n, reason);
            }
        }

        // These would bring back configurations at the current level, which such a cluster has never had.
        self.queue.retain(|_, event| match event {
            Event::LateDuplicate { frame, .. } => !frames::is_control(frame),
            event => !matches!(event, Event::Ring(super::RingEvent::Admin { .. })),
        });
        self.ring.epochs.replace(topology);
        self.linked = Linked::default();
    }

    fn lowered_topology(&self) -> Topology {
        let mut config = self.config().clone();
        let has_other_replicas = config.replicas.is_some() || config.transition.as_ref().is_some_and(|it| it.replicas.is_some());
        let floor = if has_other_replicas { LEVEL_OF_REPLICAS } else { LEVEL_OF_CHANGES };
        config.protocol = self.plan.old_level.expect("the plan has an old level").max(floor);

        let formed = self.change.as_ref().expect("the cluster is formed");
        Topology::new(formed, config, self.ring.epochs.newest()).expect("only the level differs")
    }

    /// The level of a running peer that belongs to a cluster.
    pub(crate) fn level_of(&self, n: usize) -> Option<u16> {
        Some(self.nodes[n].peer.as_ref()?.topology()?.config().protocol)
    }

    /// Upgrade oracle: a peer at an old level acknowledges no write, and neither proposes nor answers a transaction. It may still
    /// finish a batch that it finds in a register.
    pub(super) fn check_gate(&mut self, n: usize, effect: &Effect) {
        if let Some(level) = self.level_of(n).filter(|level| *level < PROTOCOL_MIN)
            && needs_upgrade(effect)
        {
            self.violations
                .push(Violation::new("upgrade", format!("{} is at level {level}, but sends {effect:?}", self.nodes[n].name)));
        }
    }

    /// Upgrade oracle: an old level is raised only once one peer has linked with every other participant.
    pub(super) fn check_raise(&mut self, config: &RingConfig) {
        let previous = self.predecessor_of(config.epoch).map(Topology::config);
        if config.protocol < PROTOCOL_MIN || previous.is_none_or(|previous| previous.protocol >= PROTOCOL_MIN) {
            return;
        }

        let participants = Vec::from_iter(config.participants().filter_map(|member| self.index_of(member)));
        let has_met_all = |n: &usize| participants.iter().all(|other| other == n || self.linked.0.contains(&(*n, *other)));
        if !participants.iter().any(has_met_all) {
            let what = format!("epoch {} raises the level, although no peer has linked with all members", config.epoch);
            self.violations.push(Violation::new("upgrade", what));
        }
    }

    /// Upgrade oracle: after healing, the members raise an old level unaided.
    pub(crate) fn await_raised_level(&mut self) {
        const TIMEOUT: u64 = 120_000_000;

        if self.plan.old_level.is_some() {
            self.poll_until(TIMEOUT, "upgrade", "every member has raised its level", |world| {
                (0..world.nodes.len()).all(|n| !world.nodes[n].is_member || world.level_of(n) >= Some(PROTOCOL_MIN))
            });
        }
    }
}

fn needs_upgrade(effect: &Effect) -> bool {
    let serves_transaction = |message: &ConsensusMessage| {
        frames::is_proposal(message) || matches!(message, ConsensusMessage::Tentative(_) | ConsensusMessage::Forwarded { .. })
    };
    match effect {
        Effect::Respond { response, .. } => {
            matches!(response, Response::Request(Reply::Written(_)) | Response::Transaction(Ok(_)))
        }
        Effect::Send { message: PeerMessage::Consensus(messages), .. } => messages.iter().any(serves_transaction),
        Effect::Send { message: PeerMessage::Forwarding(message), .. } => {
            matches!(message.body, ForwardBody::Reply(Reply::Written(_)))
        }
        _ => false,
    }
}
