//! Ring requests and control messages, and the dispatch of a new configuration to the other subsystems.

use super::ring::{Obstacle, Unwritable};
use super::{Effect, Now, Origin, Peer, State};
use crate::broken::{mutant, unless_mutant};
use crate::membership::{AdminReply, AdminRequest, Control, Phase, Progress, RingConfig, RingState, Snapshot, Topology};
use crate::message::Lsn;
use crate::ring::{Change, MemberId};

impl Peer {
    pub(super) fn on_control_message(&mut self, now: Now, from: MemberId, message: Control) {
        if self.check_ring_writable().is_ok()
            && message.config().is_none_or(|config| self.is_valid(config))
            && let Some(agent) = self.ring.agent_mut(now)
        {
            agent.on_message(from, message);
        }
    }

    /// Exactly one response follows, in every state of the peer.
    pub(super) fn on_ring_request(&mut self, now: Now, from: Origin, request: AdminRequest, outbox: &mut Vec<Effect>) {
        let ready = self.check_ring_writable();
        match request {
            AdminRequest::Inspect => self.ring.reply(from, AdminReply::Report(Box::new(self.ring_report()))),
            AdminRequest::RoundTrips => self.ring.reply(from, AdminReply::RoundTrips(self.round_trips())),
            AdminRequest::Time => self.ring.reply(from, AdminReply::Time(now.wall_ms, self.checked_time(now).is_some())),
            AdminRequest::JournalTail(database) => self.ring.reply(from, self.journal_tail(database)),
            AdminRequest::Options
            | AdminRequest::BackupCompleted
            | AdminRequest::Activity(_)
            | AdminRequest::Counters
            | AdminRequest::Follower(..)
            | AdminRequest::Followers
            | AdminRequest::Warnings => {
                self.ring.reply(from, AdminReply::Refused("only `henge serve` answers this request".into()));
            }
            AdminRequest::Exchange(offered) => {
                if ready.is_ok()
                    && let Some(snapshot) = offered
                {
                    self.on_snapshot(now, snapshot, outbox);
                }
                self.ring.reply(from, AdminReply::Snapshot(self.ring_snapshot()));
            }
            AdminRequest::Propose(proposal) => {
                match ready.and(self.replica.store().membership().first().ok_or(Unwritable::NotFormed)) {
                    Ok(formed) => self.ring.on_proposal(now, &self.env.cluster, formed, from, &proposal),
                    Err(reason) => {
                        let obstacle = Obstacle::Unwritable { name: self.env.cluster.config().name.clone(), reason };
                        self.ring.reply(from, AdminReply::Refused(obstacle.to_string()));
                    }
                }
            }
        }
    }

    /// The cluster's formation and its newest known configuration.
    pub fn ring_snapshot(&self) -> Option<Snapshot> {
        Some(Snapshot { formed: self.formed()?.clone(), config: self.topology()?.config().clone() })
    }

    /// The configuration in force, with its placements. `None` until the peer belongs to a cluster.
    pub fn topology(&self) -> Option<&Topology> {
        self.env.cluster.topology()
    }

    /// True if this peer has left its cluster or has been removed from it.
    pub fn is_removed(&self) -> bool {
        self.topology().is_some_and(|topology| !topology.config().is_participant(self.env.cluster.me()))
    }

    /// True for a removed peer, and for a leaver in the last phase, when every member reports a ring without it.
    #[inline]
    pub(crate) fn is_departing(&self) -> bool {
        self.env.cluster.is_departing()
    }

    fn formed(&self) -> Option<&Change> {
        self.replica.store().membership().first()
    }

    fn is_valid(&self, config: &RingConfig) -> bool {
        self.formed().is_some_and(|formed| Topology::new(formed, config.clone(), self.topology()).is_ok())
    }

    /// Fails if the ring state must not change now.
    pub(super) fn check_ring_writable(&self) -> Result<(), Unwritable> {
        if self.state == State::Stopping {
            Err(Unwritable::Stopping)
        } else if self.state == State::DiscardingBatch {
            Err(Unwritable::Paused)
        } else if self.is_removed() {
            Err(Unwritable::Removed)
        } else if !self.replica.store().accepts_deletes() {
            Err(Unwritable::DiskFull)
        } else {
            Ok(())
        }
    }

    /// Adopts a newer configuration of this cluster, or joins the cluster that invites this peer.
    fn on_snapshot(&mut self, now: Now, Snapshot { formed, config }: Snapshot, outbox: &mut Vec<Effect>) {
        let me = self.env.cluster.me();
        if self.formed() == Some(&formed) && self.is_valid(&config) {
            self.ring.agent_mut(now).expect("a member has an agent").adopt(config);
            self.poll_ring(now, outbox);
            return;
        }

        let is_invited = config.phase() == Some(Phase::Announce) && config.is_joining(me) && config.is_participant(me);
        let is_valid = || {
            crate::ring::Placement::from_changes(std::slice::from_ref(&formed)).is_ok()
                && Topology::new(&formed, config.clone(), None).is_ok()
        };
        if self.formed().is_none() && is_invited && is_valid() {
            let store = self.replica.store_mut();
            let lsn = store.join_cluster(&formed, &RingState::new(config, Some(store.actor())));
            tracing::info!("joining the cluster");
            self.start_ring(now, lsn, outbox);
            self.ring.announce_members();
        }
    }

    /// Puts the stored configuration, which is durable at `lsn`, into force.
    pub(super) fn start_ring(&mut self, now: Now, lsn: Lsn, outbox: &mut Vec<Effect>) {
        self.ring.start(now, self.replica.store(), lsn);
        self.follow_agent(now, outbox);
    }

    /// Does this peer's share of the current phase, and collects the agent's effects.
    #[cold]
    pub(super) fn poll_ring(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        self.follow_agent(now, outbox);
        let is_upgrade_due = self.upgrade_if_due(now);

        let cx = &mut self.env.cx(now, outbox);
        let (done, total) = self.repair.anti_entropy.transfer_progress();
        let progress = Progress { done, total, has_clients: cx.stats.has_clients(now) };
        let has_old_requests = self.requests.has_requests_of_earlier_epochs() || self.locks.has_claims_of_earlier_epochs();
        let is_finished = cx.cluster.phase().is_some()
            && !unless_mutant!(OldRequestsIgnored, has_old_requests, false)
            && self.repair.is_phase_finished(cx.cluster, &self.replica)
            && self.transactions.is_phase_finished(cx.cluster, self.replica.store());

        if let Some(agent) = self.ring.agent_mut(now).filter(|_| self.replica.store().accepts_deletes()) {
            agent.set_progress(progress);
            if is_finished {
                agent.finish();
            }
            self.ring.propose_if_due(now, cx.cluster);
        }

        // A sole voter decides at once.
        self.follow_agent(now, outbox);
        self.repair.anti_entropy.yield_to_clients(self.ring.agent().is_some_and(|agent| agent.has_clients()));

        self.ring.persist(now, self.replica.store_mut(), is_upgrade_due || self.repair.anti_entropy.has_replicas_to_drop());
        // The drop must follow its configuration in the WAL.
        self.repair.anti_entropy.drop_former_replicas(now, &self.env.cluster, &mut self.replica);
    }

    /// After a rollback, lets the writes in flight stop waiting for the joiners. The configuration must be durable, because a
    /// restart could otherwise undo a sole voter's decision.
    #[cold]
    pub(super) fn release_joint_writes(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let Some(config) = self.topology().map(Topology::config) else { return };
        if config.is_rollback() && config.phase() >= Some(Phase::Release) {
            self.requests.on_rollback(&mut self.env.cx(now, outbox), &mut self.replica);
        }
    }

    /// Brings the other subsystems up to date with the agent.
    fn follow_agent(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let Some(agent) = self.ring.agent() else { return };
        let Some(formed) = self.formed() else { return };

        let config = agent.config();
        let is_current = agent.is_current();
        let is_finished = agent.is_finished();
        let is_settled = is_current && config.phase().is_none() && (config.epoch == 0 || agent.is_known_to_all());

        if self.topology().is_none_or(|topology| topology.config().epoch != config.epoch) {
            let topology = Topology::new(formed, config.clone(), self.topology()).expect("it was validated before it was adopted");
            self.install(now, topology, is_finished, outbox);
        }

        self.env.cluster.set_confirmed(is_current);
        self.repair.anti_entropy.set_ring_settled(now, is_settled);
    }

    fn install(&mut self, now: Now, topology: Topology, is_finished: bool, outbox: &mut Vec<Effect>) {
        let me = self.env.cluster.me();
        let config = topology.config();
        if config.epoch > 0 {
            tracing::info!(epoch = config.epoch, phase = config.phase().map_or("stable", Phase::name), "ring configuration");
        }
        if config.awaits_upgrade() {
            tracing::warn!("the cluster's minimum protocol is {}: writes wait until every member is up", config.protocol);
        } else if self.topology().is_some_and(|former| former.config().protocol < config.protocol) {
            tracing::info!("the cluster's minimum protocol is now {}", config.protocol);
        }

        self.requests.end_epoch(&mut self.env.cx(now, outbox), &mut self.replica);
        self.locks.end_epoch(&self.env.cluster);
        self.feeds.on_owners_changed();

        // `set_topology` requires the links to former members to be down.
        let is_gone = |member: &MemberId| !config.is_participant(*member) || !config.is_participant(me);
        let gone: Vec<MemberId> = self.env.cluster.links().keys().copied().filter(is_gone).collect();
        for member in gone {
            self.on_link_down(now, member, outbox);
        }

        // These records precede the configuration in the WAL, so an empty replica never appears complete.
        for (partition, route) in self.env.cluster.partitions().zip(topology.routes()) {
            if route.is_holder(me) && !self.env.cluster.is_holder(partition) {
                mutant!(GainedComplete, continue);
                self.replica.store_mut().mark_incomplete(partition);
            }
        }

        self.env.cluster.set_topology(now, topology, self.replica.store());
        self.repair.hints.forget_former_members(&self.env.cluster);
        self.repair.anti_entropy.on_new_epoch(&mut self.env.cx(now, outbox), &mut self.replica, is_finished);
        self.transactions.on_new_epoch(&self.env.cx(now, outbox));
        mutant!(CancelUnsynced, self.release_joint_writes(now, outbox));
    }
}
