//! The one judgement of what a peer can do now.
//!
//! Probes, Sentinel, PING and the operator's commands each name the [`Ability`] that they need, and ask [`Readiness::can`]. The
//! facts behind the answer are private. A new ability or [`Obstacle`] compiles only once `Ability::is_prevented_by` has its rule.

#[cfg(test)]
mod tests;

use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::membership::{Impairments, Phase, RingConfig, Slowness, Topology};
use crate::message::{Quorum, Status, ViewState};
use crate::ops::redis::Quorums;
use crate::ring::MemberId;
use std::collections::BTreeSet;

/// Something that a peer may be asked to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ability {
    /// Serve every key of every port, with the default quorums.
    ServeAll,
    /// Serve every sharded key with this quorum.
    ServeKeys(Quorum),
    /// Serve every S3 object.
    ServeS3,
    /// Take clients at the HTTP port, even if some keys lack a quorum.
    ServeMostKeys,
    /// Take clients at the S3 port, even if some objects lack a quorum.
    ServeMostObjects,
    /// Take clients at the sharded Redis port, whose plain commands have these quorums.
    ServeSharded(Quorums),
    /// Serve at least the reads or the writes of a client at the sharded Redis port, which may know no other peer.
    ServeShardedInPart(Quorums),
    /// Take clients at the serial port.
    ServeSerial,
    /// Count towards a majority, and take over clients, while another member is stopped.
    StandIn,
    /// Store a replica of a new key.
    TakeNewKeys,
    /// Be stopped without interrupting a repair of its log.
    Restart,
    /// Be preferred by clients that have a choice of peers.
    KeepPace,
}

/// Why a peer lacks an ability. The text follows the peer's name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("is stopping")]
    Stopping,
    #[error("is leaving the cluster")]
    Leaving,
    #[error("is in no cluster")]
    NoCluster,
    /// The cluster still admits members that are too old for this release, so the peer takes no writes.
    #[error("awaits an upgrade: {0}")]
    AwaitsUpgrade(String),
    /// A majority of the clocks contradicts the peer's.
    #[error("has a wrong clock: {0}")]
    WrongClock(String),
    /// The peer's clock differs from others, and any of them may be the right one.
    #[error("has a wrong clock")]
    DoubtfulClock,
    #[error("is cut off from a majority of the owners of most partitions")]
    CutOff,
    #[error("can reach {} owners of {partitions} partitions", if *.quorum == Quorum::Default { "no majority of" } else { "too few" })]
    LacksQuorums { partitions: usize, quorum: Quorum },
    #[error("can reach no majority of owners with correct clocks in some partitions")]
    SkewedOwners,
    #[error("is loading its serial databases")]
    Loading,
    #[error("is repairing")]
    Repairing,
    #[error("has a full disk")]
    FullDisk,
    #[error("has a stalled disk")]
    StalledDisk,
    #[error("has no memory left for new keys")]
    OutOfMemory,
    #[error("lacks the memory to catch up on missed writes")]
    CannotCatchUp,
    #[error("is repairing its log from the other owners, and might not start again before it has finished")]
    RepairingLog,
    #[error("has stepped back, because {}", match .0 {
        Slowness::Disk => "its disk syncs much more slowly than those of the other owners",
        Slowness::Lag => "it responds much later than the other owners",
    })]
    Slow(Slowness),
}

impl Ability {
    /// A shortage never prevents serving clients. Other owners may have room, and only clients can drain a queue or flush a cache.
    fn is_prevented_by(self, obstacle: &Obstacle) -> bool {
        use Ability::*;
        use Obstacle::*;

        let serves_clients = match self {
            ServeAll | ServeKeys(_) | ServeS3 | ServeMostKeys | ServeMostObjects => true,
            ServeSharded(_) | ServeShardedInPart(_) | ServeSerial => true,
            StandIn | TakeNewKeys | Restart | KeepPace => false,
        };
        match obstacle {
            Stopping | NoCluster => !matches!(self, Restart | KeepPace),
            // Such a peer forwards most plain commands.
            WrongClock(_) => serves_clients && !matches!(self, ServeShardedInPart(_)),
            // Such a peer serves plain reads.
            AwaitsUpgrade(_) => serves_clients && !matches!(self, ServeShardedInPart(_)),
            Leaving | CutOff | LacksQuorums { .. } | SkewedOwners => serves_clients,
            Loading => matches!(self, ServeAll | ServeSerial | StandIn),
            // Every batch of a serial database needs a checked time.
            DoubtfulClock => matches!(self, ServeSerial | StandIn),
            Repairing | FullDisk | StalledDisk | CannotCatchUp => self == StandIn,
            OutOfMemory => self == TakeNewKeys,
            RepairingLog => self == Restart,
            Slow(_) => self == KeepPace,
        }
    }
}

/// The state of one peer at one time.
#[derive(Debug)]
pub(crate) struct Readiness {
    me: MemberId,
    /// The obstacles that depend on no quorum, in the order in which they are reported.
    obstacles: Vec<Obstacle>,
    /// The reachable members, including the peer itself.
    reachable: BTreeSet<MemberId>,
    /// The members that have fallen silent, even if so recently that they still count as reachable.
    faltering: BTreeSet<MemberId>,
    /// The members that have stepped back.
    stepped_back: BTreeSet<MemberId>,
    /// The members whose clocks are too far from the peer's.
    skewed: BTreeSet<MemberId>,
    topology: Option<Topology>,
}

impl Readiness {
    /// Judges a peer by its own reports. `topology` is `None` if no cluster is known.
    pub(crate) fn new(status: &Status, impairments: Impairments, topology: Option<&Topology>) -> Readiness {
        let Status { member, gossip, .. } = status;
        let Impairments {
            is_disk_full,
            is_disk_stalled,
            is_out_of_memory,
            cannot_catch_up,
            is_loading,
            is_repairing_log,
            slowness,
        } = impairments;
        let conditions = [
            (topology.is_some_and(|topology| is_departing(topology.config(), member.member)), Obstacle::Leaving),
            (member.cluster.is_none(), Obstacle::NoCluster),
            (gossip.has_wrong_clock(), Obstacle::WrongClock(gossip.clock_trouble.clone().unwrap_or_default())),
            (member.incomplete_partitions > 0, Obstacle::Repairing),
            (is_disk_full, Obstacle::FullDisk),
            (gossip.clock_trouble.is_some(), Obstacle::DoubtfulClock),
            (is_disk_stalled, Obstacle::StalledDisk),
            (is_out_of_memory, Obstacle::OutOfMemory),
            (cannot_catch_up, Obstacle::CannotCatchUp),
            (is_loading, Obstacle::Loading),
            (is_repairing_log, Obstacle::RepairingLog),
        ];

        let obstacles = conditions.into_iter().filter(|(holds, _)| *holds).map(|(_, obstacle)| obstacle);
        Readiness {
            me: member.member,
            obstacles: obstacles.chain(slowness.map(Obstacle::Slow)).collect(),
            reachable: reachable_members(status),
            faltering: BTreeSet::new(),
            stepped_back: BTreeSet::new(),
            skewed: skewed_members(status),
            topology: topology.cloned(),
        }
    }

    /// Succeeds if the peer has the ability now.
    pub(crate) fn can(&self, ability: Ability) -> Result<(), Obstacle> {
        let own = self.obstacles.iter().find(|obstacle| ability.is_prevented_by(obstacle));
        match own {
            None => self.check_reach(ability),
            // A peer that is cut off cannot load, so the cut is the cause to report.
            Some(Obstacle::Loading) => self.check_reach(ability).and(Err(Obstacle::Loading)),
            Some(obstacle) => Err(obstacle.clone()),
        }
    }

    /// Succeeds if `self` can do all the work that is left to it when `stopped` stops. `stopped` is `None` if it does not respond.
    pub(crate) fn can_replace(&self, stopped: Option<&Readiness>) -> Result<(), Obstacle> {
        self.can(Ability::StandIn)?;

        // If all peers are full, the cure is to restart them with more memory, and no new key depends on the first one.
        if stopped.is_some_and(|stopped| stopped.can(Ability::TakeNewKeys).is_err()) {
            return Ok(());
        }
        self.can(Ability::TakeNewKeys)
    }

    /// The readiness that the peer would have if these members were unreachable.
    pub(crate) fn without(mut self, members: &BTreeSet<MemberId>) -> Readiness {
        self.reachable.retain(|member| !members.contains(member));
        self
    }

    /// Records the upgrade that the peer waits for, if any. It is reported first, since it also keeps databases from loading.
    pub(super) fn with_awaited_upgrade(mut self, reason: Option<String>) -> Readiness {
        if let Some(reason) = reason {
            self.obstacles.insert(0, Obstacle::AwaitsUpgrade(reason));
        }
        self
    }

    /// Records the members that have fallen silent.
    pub(super) fn with_faltering(self, faltering: BTreeSet<MemberId>) -> Readiness {
        Readiness { faltering, ..self }
    }

    /// Records the members that have stepped back.
    pub(super) fn with_stepped_back(self, stepped_back: BTreeSet<MemberId>) -> Readiness {
        Readiness { stepped_back, ..self }
    }

    /// True if, for all that the peer knows, a member has stepped back.
    pub(crate) fn has_stepped_back(&self, member: MemberId) -> bool {
        self.stepped_back.contains(&member)
    }

    /// The readiness that the peer will have unless its silent members answer soon.
    pub(crate) fn without_faltering(mut self) -> Readiness {
        let faltering = std::mem::take(&mut self.faltering);
        self.without(&faltering)
    }

    /// The peer's own id.
    pub(crate) fn member(&self) -> MemberId {
        self.me
    }

    /// The members that the peer reaches, including itself.
    pub(crate) fn reachable(&self) -> &BTreeSet<MemberId> {
        &self.reachable
    }

    /// True if, for all that the peer knows, another member's clock is right.
    pub(crate) fn trusts_clock_of(&self, member: MemberId) -> bool {
        // If the peer's own clock is wrong, the right ones are those that differ from it.
        self.skewed.contains(&member) == self.obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::WrongClock(_)))
    }

    /// True if `member` is certain to leave, or has left.
    pub(crate) fn is_departing(&self, member: MemberId) -> bool {
        self.topology.as_ref().is_some_and(|topology| is_departing(topology.config(), member))
    }

    /// The number of members in the cluster, reachable or not. 0 outside a cluster.
    pub(crate) fn member_count(&self) -> usize {
        self.topology.as_ref().map_or(0, |topology| topology.serving().members().len())
    }

    /// No peer across a network cut can have more majorities than one that has half of them.
    pub(crate) fn is_on_larger_side(&self) -> bool {
        self.has_most_majorities(&self.reachable)
    }

    fn has_most_majorities(&self, members: &BTreeSet<MemberId>) -> bool {
        let partitions = self.topology.as_ref().map_or(0, |topology| topology.routes().len());
        2 * self.partitions_without(Quorum::Default, members) <= partitions
    }

    fn check_reach(&self, ability: Ability) -> Result<(), Obstacle> {
        match ability {
            Ability::ServeAll => self.check_quorum(Quorum::Default),
            Ability::ServeKeys(quorum) => self.check_quorum(quorum),
            Ability::ServeS3 => self.check_quorum(Quorum::Default).and_then(|()| self.check_clocks_of_owners()),
            Ability::ServeSharded(quorums) => self.check_side(quorums),
            Ability::ServeShardedInPart(Quorums { r, w }) => {
                self.check_side(Quorums { r, w: r }).or_else(|_| self.check_side(Quorums { r: w, w }))
            }
            Ability::ServeMostObjects => self.check_side(Quorums::default()).and_then(|()| self.check_clocks_of_most_owners()),
            Ability::ServeSerial | Ability::ServeMostKeys => self.check_side(Quorums::default()),
            Ability::StandIn | Ability::TakeNewKeys | Ability::Restart | Ability::KeepPace => Ok(()),
        }
    }

    fn check_quorum(&self, quorum: Quorum) -> Result<(), Obstacle> {
        match self.partitions_without(quorum, &self.reachable) {
            0 => Ok(()),
            partitions => Err(Obstacle::LacksQuorums { partitions, quorum }),
        }
    }

    /// Every S3 request is a conditional operation, which an owner with a wrong clock refuses.
    fn check_clocks_of_owners(&self) -> Result<(), Obstacle> {
        let usable = &self.reachable - &self.skewed;
        if self.partitions_without(Quorum::Default, &usable) == 0 { Ok(()) } else { Err(Obstacle::SkewedOwners) }
    }

    fn check_clocks_of_most_owners(&self) -> Result<(), Obstacle> {
        let usable = &self.reachable - &self.skewed;
        if self.has_most_majorities(&usable) { Ok(()) } else { Err(Obstacle::SkewedOwners) }
    }

    /// With two of five peers down, all others lack some quorums. If they refused clients, a partial outage would become total.
    fn check_side(&self, Quorums { r, w }: Quorums) -> Result<(), Obstacle> {
        let has_all_quorums = || self.check_quorum(r).is_ok() && self.check_quorum(w).is_ok();
        if self.is_on_larger_side() || has_all_quorums() { Ok(()) } else { Err(Obstacle::CutOff) }
    }

    /// Counts the partitions that have fewer than `quorum` of their owners among `members`.
    fn partitions_without(&self, quorum: Quorum, members: &BTreeSet<MemberId>) -> usize {
        let lacks_quorum =
            |owners: &[MemberId]| owners.iter().filter(|owner| members.contains(owner)).count() < quorum.capped_size(owners.len());
        self.topology.iter().flat_map(Topology::routes).filter(|route| lacks_quorum(route.owners())).count()
    }
}

/// True once a member's departure is certain: two phases before it refuses requests, to give load balancers some notice.
fn is_departing(config: &RingConfig, member: MemberId) -> bool {
    !config.is_participant(member) || (config.is_leaving(member) && config.phase() >= Some(Phase::Switch))
}

/// As for the coordinator, reachable means linked and not declared dead: gossip alone presumes every member alive after a restart.
fn reachable_members(status: &Status) -> BTreeSet<MemberId> {
    let dead: BTreeSet<MemberId> =
        status.gossip.others.iter().filter(|view| view.state == ViewState::Dead).map(|view| view.member).collect();
    let linked = status.links.iter().filter(|link| link.up && !dead.contains(&link.member)).map(|link| link.member);
    linked.chain([status.member.member]).collect()
}

fn skewed_members(status: &Status) -> BTreeSet<MemberId> {
    let is_skewed = |offset_ms: i64| offset_ms.unsigned_abs() > CLOCK_AHEAD_MS_MAX;
    status.gossip.others.iter().filter(|view| view.wall_offset_ms.is_some_and(is_skewed)).map(|view| view.member).collect()
}
