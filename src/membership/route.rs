//! The replicas that reads, writes and pulls use in each phase.

use super::legacy::PROTOCOL_REPLICAS;
use super::{Phase, PlanError, RingConfig};
use crate::broken::{mutant, unless_mutant};
use crate::ring::{Change, MemberId, MemberInfo, PartitionId, Placement, PlacementError};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The old and target owners of one partition, and their roles in the current phase.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Route {
    /// `None` if the partition is not moving.
    phase: Option<Phase>,
    /// Inline, which saves every request a cache miss.
    old: SmallVec<MemberId, 3>,
    target: SmallVec<MemberId, 3>,
}

impl Route {
    /// The route of no partition, which has no owners.
    pub const EMPTY: Route = Route { phase: None, old: SmallVec::new(), target: SmallVec::new() };

    /// Creates a route from the old and the target owners. Both lists are in preference order. Outside a change they are equal.
    pub fn new(phase: Option<Phase>, old: Vec<MemberId>, target: Vec<MemberId>) -> Route {
        let is_moving = old.len() != target.len() || old.iter().any(|owner| !target.contains(owner));
        Route { phase: phase.filter(|_| is_moving), old: old[..].into(), target: target[..].into() }
    }

    /// True if the partition's set of owners is changing.
    #[inline]
    pub fn is_moving(&self) -> bool {
        self.phase.is_some()
    }

    /// The owners in the old layout.
    pub fn old(&self) -> &[MemberId] {
        &self.old
    }

    /// The owners in the target layout.
    pub fn target(&self) -> &[MemberId] {
        &self.target
    }

    /// The owners that serve reads and coordinate requests. Every write needs a quorum of them.
    #[inline]
    pub fn owners(&self) -> &[MemberId] {
        if self.phase >= Some(Phase::Switch) { &self.target } else { &self.old }
    }

    /// The other layout's owners, while writes need a quorum of them too.
    #[inline]
    pub fn joint_owners(&self) -> Option<&[MemberId]> {
        mutant!(SingleWrite, return None);
        match self.phase? {
            Phase::DualWrite | Phase::Copy => Some(&self.target),
            Phase::Switch => Some(&self.old),
            _ => None,
        }
    }

    /// The members to which writes and hints are sent.
    pub fn writers(&self) -> impl Iterator<Item = MemberId> {
        let others = self.joint_owners().unwrap_or_default().iter().filter(|member| !self.owners().contains(member));
        self.owners().iter().chain(others).copied()
    }

    /// The owners in either layout.
    pub fn all(&self) -> impl Iterator<Item = MemberId> {
        self.old.iter().chain(self.target.iter().filter(|member| !self.old.contains(member))).copied()
    }

    /// True if the member keeps a replica. It does from one phase before it is sent writes until the change has ended.
    pub fn is_holder(&self, member: MemberId) -> bool {
        self.old.contains(&member) || (self.phase >= Some(Phase::Prepare) && self.target.contains(&member))
    }

    /// True if the member is an owner in either layout, which rules it out as a fallback node.
    pub fn involves(&self, member: MemberId) -> bool {
        self.old.contains(&member) || self.target.contains(&member)
    }

    /// The members from which `me` must pull before this phase can end.
    ///
    /// A write keeps its number of copies if a new owner replaces each former one. Retained owners pull only where that is not so:
    /// going from ABC to A would otherwise lose a write on BC. An owner that is out of space thus does not stall a join.
    pub fn sources(&self, me: MemberId, evicted: &BTreeSet<MemberId>) -> impl Iterator<Item = MemberId> {
        let is_shrinking = unless_mutant!(RetainedOwnerIdle, self.target.len() < self.old.len(), false);
        let has_lost_owner = self.target.iter().any(|owner| evicted.contains(owner));
        let pulls = self.target.contains(&me) && (is_shrinking || has_lost_owner || !self.old.contains(&me));
        self.old.iter().copied().filter(|source| !evicted.contains(source)).filter(move |source| match self.phase {
            Some(Phase::Copy) => pulls && *source != me,
            Some(Phase::Drain) => pulls && !self.target.contains(source),
            _ => false,
        })
    }
}

/// The placements and routes that follow from a configuration.
#[derive(Clone, Debug)]
pub struct Topology {
    config: RingConfig,
    old: Arc<Placement>,
    target: Arc<Placement>,
    routes: Vec<Route>,
}

impl Topology {
    /// Computes the topology, reusing the placements of `previous` (of the same cluster) where the layouts are equal.
    ///
    /// # Errors
    /// If the configuration is invalid. It may come from a disk or another peer.
    pub fn new(formed: &Change, config: RingConfig, previous: Option<&Topology>) -> Result<Topology, PlanError> {
        let place = |members: &[MemberInfo], replicas: u8| {
            let is_equal = |known: &&Arc<Placement>| {
                mutant!(PlacementReused, return known.members() == members);
                known.members() == members && known.configured_replicas() == replicas
            };
            let mut known = previous.into_iter().flat_map(|previous| [&previous.old, &previous.target]);
            known.find(is_equal).cloned().map_or_else(|| placement_of(formed, members, replicas).map(Arc::new), Ok)
        };
        let [old_replicas, target_replicas] = config.replication_factors(formed);
        let old = place(&config.members, old_replicas)?;
        let target = if config.transition.is_some() { place(config.target(), target_replicas)? } else { old.clone() };
        // Layouts are compared by their fields, so each N must have one form.
        let Change::Formed { replicas: initial, .. } = *formed;
        let repeats_initial = [config.replicas, config.target_replicas()].contains(&Some(initial));
        if repeats_initial || (config.overrides_replicas() && config.protocol < PROTOCOL_REPLICAS) {
            return Err(PlanError::Malformed);
        }
        if old.members() != config.members || target.members() != config.target() || config.epoch > u64::MAX / 2 {
            return Err(PlanError::Malformed);
        }
        if config.voters().is_empty() || config.survivors(config.target()).is_empty() {
            return Err(PlanError::NoMemberLeft);
        }
        let owners = |placement: &Placement, partition| {
            placement.owners(partition).iter().map(|owner| placement.member(*owner).member).collect()
        };
        let routes = old.partition_ids().map(|id| Route::new(config.phase(), owners(&old, id), owners(&target, id))).collect();
        Ok(Topology { config, old, target, routes })
    }

    /// The configuration.
    #[inline]
    pub fn config(&self) -> &RingConfig {
        &self.config
    }

    /// The placement that serves reads.
    #[inline]
    pub fn serving(&self) -> &Arc<Placement> {
        if self.config.phase() >= Some(Phase::Switch) { &self.target } else { &self.old }
    }

    /// The placement before the change in progress.
    pub fn old(&self) -> &Placement {
        &self.old
    }

    /// The placement after the change in progress.
    pub fn target(&self) -> &Placement {
        &self.target
    }

    /// The routes, indexed by partition.
    #[inline]
    pub fn routes(&self) -> &[Route] {
        &self.routes
    }

    /// Counts the partitions in which fewer than a majority of the owners are up, in any layout that writes need.
    #[cfg(feature = "server")]
    pub(crate) fn partitions_without_majority(&self, is_up: impl Fn(MemberId) -> bool) -> usize {
        let lacks_majority = |owners: &[MemberId]| owners.iter().filter(|owner| is_up(**owner)).count() <= owners.len() / 2;
        self.routes
            .iter()
            .filter(|route| lacks_majority(route.owners()) || route.joint_owners().is_some_and(lacks_majority))
            .count()
    }

    /// True if a member may store hints for a partition. It must outlast the change whether or not that is cancelled, and must not
    /// hold the partition: dropping a replica would drop its hints.
    pub fn is_fallback(&self, partition: PartitionId, member: MemberId) -> bool {
        let route = &self.routes[usize::from(partition.0)];
        !(self.config.is_joining(member) || self.config.is_leaving(member) || (route.is_moving() && route.involves(member)))
    }
}

fn placement_of(formed: &Change, members: &[MemberInfo], replicas: u8) -> Result<Placement, PlacementError> {
    let Change::Formed { cluster, secret, partitions, placement_rule, .. } = *formed;
    Placement::from_changes(&[Change::Formed { cluster, secret, partitions, replicas, placement_rule, founders: members.to_vec() }])
}
