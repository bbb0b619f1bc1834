//! Simulated operators, and the permanent loss of members.
//!
//! Losing a member counts as a disaster: it waits until the previous one is repaired, and leaves an owner of every partition. No
//! acknowledged write may then be lost, even in a forced recovery.

use super::driver::OPERATOR;
use super::{RingEvent, describe};
use crate::node::Node;
use crate::oracle::{Violation, replication_factor};
use crate::plan::ring::RingAction;
use crate::plan::schedule::OccurrenceId;
use crate::rng::SimRng;
use crate::world::disasters::durable_store;
use crate::world::{Event, World};
use henge::message::MemberId;
use henge::unstable::membership::{AdminReply, AdminRequest, Command, Consent, Phase, Proposal, RingConfig, Topology};
use henge::unstable::peer::Origin;
use std::collections::BTreeSet;

const CONSENT: Consent = Consent { fewer_replicas: true, data_loss: true };

/// A command that has not been answered.
pub(super) struct PendingCommand {
    node: usize,
    incarnation: u64,
    label: &'static str,
    planned: RingConfig,
}

impl World {
    /// Has one or two operators act, each at a random member.
    pub(in crate::world) fn operate(&mut self, name: OccurrenceId, mut rng: SimRng) {
        let Some(mut plan) = self.plan.ring.clone() else { return };
        for _ in 0..1 + u8::from(rng.chance(plan.rivals)) {
            let Some((n, config)) = self.pick_contact(&mut rng) else { return };
            rng.shuffle(&mut plan.actions);
            if let Some(action) = plan.actions.iter().find(|action| self.try_action(n, &config, **action, &mut rng)) {
                self.record(name, |world| format!("{action:?} at {}", world.nodes[n].name));
            }
        }
    }

    /// A running member and its configuration.
    fn pick_contact(&self, rng: &mut SimRng) -> Option<(usize, RingConfig)> {
        let members = self.nodes.iter().enumerate().filter(|(_, node)| node.is_member && !node.is_lost);
        let running: Vec<_> = members.filter_map(|(n, node)| Some((n, node.peer.as_ref()?.topology()?.config()))).collect();
        (!running.is_empty()).then(|| *rng.pick(&running)).map(|(n, config)| (n, config.clone()))
    }

    /// Returns false if the action does not apply now.
    fn try_action(&mut self, n: usize, config: &RingConfig, action: RingAction, rng: &mut SimRng) -> bool {
        let mut target = config.members.clone();
        rng.shuffle(&mut target);
        // The last machine is the reserve.
        let spares = self.nodes[..self.nodes.len() - 1].iter().filter(|node| node.is_spare).map(Node::founder);
        let spares: Vec<_> = spares.take(rng.between(1, 3) as usize).collect();
        match action {
            RingAction::Join => target.extend(spares),
            RingAction::Leave => target.truncate(target.len().saturating_sub(rng.between(1, 2) as usize).max(2)),
            RingAction::ShrinkToOne if spares.is_empty() => return false,
            RingAction::ShrinkToOne => target.truncate(1),
            RingAction::ReplaceAll => target = spares,
            RingAction::Set => (target[0].weight, target[0].zone) = (*rng.pick(&[1, 2, 5]), format!("zone {}", rng.below(3))),
            RingAction::SetReplicas => {
                let Some(plan) = &self.plan.ring else { return false };
                let replicas = *rng.pick(&plan.replication_factors);
                if usize::from(replicas) > target.len() || rng.chance(0.1) {
                    target.extend(spares);
                }
                return self.propose(n, Command::Replicate(target, replicas));
            }
            RingAction::Cancel => return rng.chance(0.3) && self.propose(n, Command::Cancel),
            RingAction::LoseJoiner | RingAction::LoseMember | RingAction::LoseMajority => return self.try_loss(action, rng),
        }
        self.propose(n, Command::Reshape(target))
    }

    fn try_loss(&mut self, action: RingAction, rng: &mut SimRng) -> bool {
        let config = self.config();
        let is_eligible = |member: &MemberId| action != RingAction::LoseJoiner || config.is_joining(*member);
        let mut victims: Vec<MemberId> = config.participants().filter(is_eligible).collect();
        rng.shuffle(&mut victims);
        victims.truncate(if action == RingAction::LoseMajority { victims.len().div_ceil(2) } else { 1 });
        // Such a joiner holds nothing that is needed, and the change cannot reach the switch without it.
        let is_harmless = action == RingAction::LoseJoiner && config.phase() < Some(Phase::Copy);
        if victims.is_empty()
            || (action != RingAction::LoseMajority && rng.chance(0.5))
            || !(is_harmless || self.can_lose(&victims))
        {
            return false;
        }
        self.stats.count_fault(&format!("ring: {action:?}"));
        self.record_lost_majorities(&victims);
        for n in victims.into_iter().filter_map(|member| self.index_of(member)).collect::<Vec<_>>() {
            self.cut_off(n);
            if action == RingAction::LoseMajority || rng.chance(0.5) {
                self.retire(n);
            }
            self.record_lost_values(n);
        }
        self.disks_lost += u64::from(!is_harmless);
        self.after(rng.log_uniform(10_000, 1_000_000), Event::Ring(RingEvent::Evict(Box::new(SimRng::new(rng.next_u64(), 0)))));
        true
    }

    fn can_lose(&self, victims: &[MemberId]) -> bool {
        self.plan.ring.as_ref().is_some_and(|ring| ring.loses_members())
            // A member that is cut off acknowledges W=1 writes alone and loses them when evicted. With N=1 every write is one.
            && self.replicas() > 1
            && self.is_ready_for_disaster()
            && self.ring_survives(victims)
            && (victims.len() == 1 || self.members().all(|node| durable_store(node).is_some()))
    }

    /// Whether earlier losses are repaired, and every partition has an owner besides `victims` in each layout in use.
    pub(in crate::world) fn ring_survives(&self, victims: &[MemberId]) -> bool {
        let survives = |owners: &[MemberId]| owners.iter().any(|owner| !victims.contains(owner));
        let mut routes = self.ring.epochs.since(self.oldest_epoch()).flat_map(|topology| topology.routes());
        self.config().evicted.is_empty()
            && self.members().all(|node| !node.is_lost && node.voter == Some(node.actor))
            && routes.all(|route| survives(route.old()) && survives(route.target()))
    }

    /// Cuts a member off from all peers until it has been evicted. Clients can still reach it.
    pub(crate) fn cut_off(&mut self, n: usize) {
        self.trace.event(self.time, format_args!("lost {n}"), || format!("{} is lost", self.nodes[n].name));
        self.nodes[n].is_lost = true;
        self.network.set_isolated(n, true);
        (0..self.nodes.len()).filter(|other| *other != n).for_each(|other| self.break_link(n, other, 500_000));
    }

    /// Tries to evict the lost members, and repeats until no member counts on them. Those that still run are then reconnected.
    pub(super) fn evict_lost(&mut self, mut rng: Box<SimRng>) {
        let lost_in = |world: &World, config: &RingConfig| -> Vec<usize> {
            config.participants().filter_map(|member| world.index_of(member)).filter(|n| world.nodes[*n].is_lost).collect()
        };
        if let Some((n, config)) = self.pick_contact(&mut rng) {
            let nodes = lost_in(self, &config);
            let lost: BTreeSet<MemberId> = nodes.iter().map(|n| self.nodes[*n].member).collect();
            let voters = config.voters();
            // A rebuilt member cannot recover its votes while another is lost.
            let can_vote = |node: &&Node| voters.contains(&node.member) && !node.is_lost && node.voter == Some(node.actor);
            if self.nodes.iter().filter(can_vote).count() <= voters.len() / 2 {
                nodes.into_iter().for_each(|n| self.retire(n));
                // A member may have learned of its own removal, and stopped, before this peer has heard of that.
                let has_left = |member: &MemberId| self.index_of(*member).is_some_and(|n| self.nodes[n].is_retired);
                self.propose(n, Command::Recover(config.participants().filter(has_left).collect()));
            } else if !lost.is_empty() && (rng.chance(0.3) || !self.propose(n, Command::Remove(lost))) {
                self.propose(n, Command::Cancel);
            }
        }
        for n in (0..self.nodes.len()).filter(|n| !self.nodes[*n].is_member && rng.chance(0.3)) {
            self.network.set_isolated(n, false);
        }
        let is_awaited = |epoch| self.ring.epochs.get(epoch).is_some_and(|topology| !lost_in(self, topology.config()).is_empty());
        let is_isolated = (0..self.nodes.len()).any(|n| self.network.is_isolated(n));
        if is_isolated || self.members().filter_map(|node| node.epoch).any(is_awaited) {
            self.after(rng.between(100_000, 700_000), Event::Ring(RingEvent::Evict(rng)));
        }
    }

    /// Joins the last machine to a cluster of one.
    pub(super) fn join_reserve(&mut self) {
        let mut target = self.config().members.clone();
        let n = self.index_of(target[0].member).expect("a member is a machine");
        target.extend(self.nodes.last().map(Node::founder));
        self.propose(n, Command::Reshape(target));
    }

    /// The topology that a command leads to from a peer's configuration, if it applies.
    pub(crate) fn plan_command(&self, n: usize, command: &Command) -> Option<Topology> {
        self.nodes[n].peer.as_ref()?.topology()?.plan(self.change.as_ref()?, command, CONSENT).ok()
    }

    /// Plans a command on a peer's configuration and sends it there. Returns false if it does not apply.
    pub(crate) fn propose(&mut self, n: usize, command: Command) -> bool {
        let node = &self.nodes[n];
        let Some(topology) = node.peer.as_ref().and_then(|peer| peer.topology()) else { return false };
        let Some(planned) = self.plan_command(n, &command) else { return false };
        self.violations.extend(replication_factor::check_plan(topology, &command, &planned));
        let planned = planned.config().clone();
        let label = match command {
            Command::Cancel => "cancel",
            Command::Remove(_) => "remove",
            Command::Recover(_) => "recover",
            Command::Replicate(..) => "replicate",
            Command::Upgrade(_) => "upgrade",
            _ => "reshape",
        };
        let (request, proposal) = (self.sequence, Proposal { epoch: topology.config().epoch, command, consent: CONSENT });
        self.trace.event(self.time, format_args!("propose {n} {label}"), || {
            format!("operator ⇒ {}: {label}, for {}", node.name, describe(&planned))
        });
        self.ring.commands.insert(request, PendingCommand { node: n, incarnation: node.incarnation, label, planned });
        self.send_admin(n, Origin { client: OPERATOR, request }, AdminRequest::Propose(proposal));
        true
    }

    /// Ring oracle: a command gets one reply, and is reported as committed only if its plan was chosen.
    pub(super) fn on_command_reply(&mut self, request: u64, reply: &AdminReply) {
        let Some(PendingCommand { node, label, planned, .. }) = self.ring.commands.remove(&request) else {
            return self.violations.push(Violation::new("ring", format!("a command got a second reply: {reply:?}")));
        };
        self.trace.event(self.time, format_args!("decided {node}"), || format!("{} ⇒ operator: {reply:?}", self.nodes[node].name));
        if let AdminReply::Committed(epoch) = reply {
            self.stats.count_fault(&format!("ring: {label} committed"));
            if self.ring.epochs.get(*epoch).is_some_and(|chosen| *chosen.config() != planned) {
                self.violations
                    .push(Violation::new("ring", format!("{} was not chosen, but reported as committed", describe(&planned))));
            }
        }
    }

    /// Whether a running process has yet to answer a command.
    pub(super) fn has_pending_commands(&self) -> bool {
        self.ring.commands.values().any(|command| {
            let node = &self.nodes[command.node];
            node.peer.is_some() && node.incarnation == command.incarnation
        })
    }
}
