//! This peer's view of the cluster: members, partition ownership, links, liveness and latency.

mod bridge;
pub(super) mod distance;
mod foreign;
pub(super) mod handshake;
pub(super) mod health;
mod heartbeats;
pub(super) mod latency;
mod legacy;
mod liveness;
pub(super) mod membership;
pub(super) mod ownership;
mod pace;
mod pulse;
pub(super) mod reports;
mod stages;
#[cfg(test)]
mod tests;

use super::{Now, PeerConfig};
use crate::membership::{Phase, Topology};
use crate::message::{Failure, FailureKind};
use crate::ring::{MemberId, MemberInfo, Placement};
use crate::storage::Store;
use crate::vclock::{Actor, Generation};
use distance::Distances;
use foreign::Encounter;
use handshake::KnownGeneration;
use heartbeats::Heartbeats;
use liveness::Liveness;
use ownership::Role;
use pace::PaceMonitor;
use pace::step_back::StepBacks;
use stages::Stages;
use std::collections::BTreeMap;

/// The actor and generation at the remote end of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Link {
    pub actor: Actor,
    pub generation: Generation,
}

/// Membership, ownership and reachability, as known to this peer.
#[derive(Debug)]
pub(super) struct Cluster {
    config: PeerConfig,
    me: MemberId,
    /// `None` until this peer belongs to a cluster.
    topology: Option<Topology>,
    /// The participants, sorted by id. Empty once this peer has been removed.
    members: Vec<MemberInfo>,
    /// This peer's role in each partition.
    roles: Vec<Role>,
    /// False while this peer's store has been rebuilt and its configuration may be outdated.
    is_confirmed: bool,
    /// True from the last phase of this peer's departure on.
    is_departing: bool,
    /// See [`Cluster::check_clock`].
    has_wrong_clock: bool,
    /// The protocol version of each member's latest link.
    protocols: BTreeMap<MemberId, u16>,
    /// The links that are up.
    links: BTreeMap<MemberId, Link>,
    /// The newest generation of each member seen on a link.
    generations: BTreeMap<MemberId, KnownGeneration>,
    gossip: Liveness,
    /// True while a member takes its messages more slowly than writes make them, and its queue has reached its limit.
    pub has_full_link: bool,
    pub heartbeats: Heartbeats,
    pub stages: Stages,
    pub pace: PaceMonitor,
    pub step_backs: StepBacks,
    distances: Distances,
    /// The latest contact with another cluster.
    encounter: Option<Encounter>,
}

impl Cluster {
    pub fn new(store: &Store, config: PeerConfig, seed: u64) -> Cluster {
        let gossip = Liveness::new(store, &config, seed);
        let me = store.member();
        Cluster {
            config,
            me,
            topology: None,
            members: Vec::new(),
            roles: Vec::new(),
            is_confirmed: true,
            is_departing: false,
            has_wrong_clock: false,
            protocols: BTreeMap::new(),
            links: BTreeMap::new(),
            generations: BTreeMap::new(),
            gossip,
            has_full_link: false,
            heartbeats: Heartbeats::default(),
            stages: Stages::new(me, store.generation()),
            pace: PaceMonitor::default(),
            step_backs: StepBacks::default(),
            distances: Distances::default(),
            encounter: None,
        }
    }

    /// Fails if this peer must coordinate no write now. Its own clients wait long before that, but other peers forward theirs.
    #[inline]
    pub fn check_links(&self) -> Result<(), Failure> {
        if !self.has_full_link {
            return Ok(());
        }
        let message = format!("{} is overloaded: its link to another peer is full; nothing was written", self.config.name);
        Err(Failure::new(FailureKind::Overloaded, message))
    }

    /// Fails unless all members understand the requests with which a backup copies a partition.
    pub fn check_copies(&self) -> Result<(), Failure> {
        if self.topology().is_some_and(|topology| topology.config().has_copies()) {
            return Ok(());
        }
        Err(Failure::needs_upgrade())
    }

    pub fn config(&self) -> &PeerConfig {
        &self.config
    }

    #[inline]
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// The placement that serves reads. `None` until the cluster is formed.
    #[inline]
    pub fn placement(&self) -> Option<&Placement> {
        self.topology.as_ref().map(|topology| &**topology.serving())
    }

    #[inline]
    pub fn topology(&self) -> Option<&Topology> {
        self.topology.as_ref()
    }

    pub fn phase(&self) -> Option<Phase> {
        self.topology.as_ref()?.config().phase()
    }

    #[inline]
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// False if this peer should leave the reads of its own keys to other owners.
    pub fn is_fit_to_coordinate(&self) -> bool {
        self.is_confirmed && !self.has_wrong_clock
    }

    /// The epoch of the ring configuration. `None` outside a cluster.
    pub fn epoch(&self) -> Option<u64> {
        self.topology().map(|topology| topology.config().epoch)
    }

    pub fn set_confirmed(&mut self, is_confirmed: bool) {
        self.is_confirmed = is_confirmed;
    }

    #[inline]
    pub fn is_departing(&self) -> bool {
        self.is_departing
    }

    /// Puts a configuration into force. The links to former members must be down.
    pub fn set_topology(&mut self, now: Now, topology: Topology, store: &Store) {
        let config = topology.config();
        let is_removed = !config.is_participant(self.me);
        self.members = config.all_members().filter(|member| config.is_participant(member.member) && !is_removed).cloned().collect();
        self.members.sort_unstable_by_key(|member| member.member);
        self.stages.retain(|member| config.is_participant(member));
        self.generations.retain(|member, _| config.is_participant(*member));
        self.is_departing = is_removed || (config.is_leaving(self.me) && config.phase() == Some(Phase::Drain));
        self.roles = topology.routes().iter().map(|route| Role::of(route, self.me)).collect();
        self.topology = Some(topology);

        self.update_distances();
        self.update_partners();
        self.update_gossip_members(now, store);
    }

    /// The links that are up.
    #[inline]
    pub fn links(&self) -> &BTreeMap<MemberId, Link> {
        &self.links
    }

    pub fn gossip(&self) -> &Liveness {
        &self.gossip
    }

    pub fn is_live(&self, member: MemberId) -> bool {
        member == self.me || self.gossip.is_reachable(member)
    }

    /// True if all members are live, the common case, which needs no per-member lookup. A count suffices because only members have
    /// links.
    pub fn are_all_live(&self) -> bool {
        self.gossip.reachable() + 1 == self.members.len()
            && self.topology.as_ref().is_some_and(|topology| topology.config().evicted.is_empty())
    }
}
