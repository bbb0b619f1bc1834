//! What a cluster loses with a zone.

use crate::membership::{Route, Topology};
use crate::ring::MemberId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The cluster survives a failure if this is the default.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
pub(super) struct Loss {
    /// Partitions that lack a majority of their owners. During a ring change, writes may need one in both layouts.
    pub(super) partitions_without_majority: usize,
    /// The partitions without a majority that have no owner left at all.
    pub(super) partitions_without_replica: usize,
    /// True if no majority of the members is left.
    pub(super) stops_ring_changes: bool,
}

/// The loss for each of `zones` zones. `running` has the zone of each member that is up; all others count as lost in every case.
pub(super) fn by_zone(topology: &Topology, running: &BTreeMap<MemberId, usize>, zones: usize) -> Vec<Loss> {
    let voters: Vec<MemberId> = topology.config().voters().into_iter().collect();
    let mut losses = vec![Loss::default(); zones];

    // A partition is evaluated only for the zones of its owners. For all other zones it stays as it is now.
    let mut present = Loss::default();
    for route in topology.routes() {
        let now = Survivors { running, lost_zone: None }.condition_of(route);
        present.count(Condition::Majority, now);
        for zone in route.writers().filter_map(|owner| running.get(&owner).copied()).collect::<BTreeSet<_>>() {
            losses[zone].count(now, Survivors { running, lost_zone: Some(zone) }.condition_of(route));
        }
    }

    for (zone, loss) in losses.iter_mut().enumerate() {
        loss.partitions_without_majority += present.partitions_without_majority;
        loss.partitions_without_replica += present.partitions_without_replica;
        loss.stops_ring_changes = !Survivors { running, lost_zone: Some(zone) }.are_majority_of(&voters);
    }
    losses
}

/// How many of a partition's owners are left, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Majority,
    Minority,
    NoReplica,
}

impl Loss {
    /// Counts a partition for what it has lost between the two conditions.
    fn count(&mut self, before: Condition, after: Condition) {
        let has_reached = |condition| usize::from(before < condition && after >= condition);
        self.partitions_without_majority += has_reached(Condition::Minority);
        self.partitions_without_replica += has_reached(Condition::NoReplica);
    }
}

struct Survivors<'a> {
    running: &'a BTreeMap<MemberId, usize>,
    lost_zone: Option<usize>,
}

impl Survivors<'_> {
    fn count_in(&self, members: &[MemberId]) -> usize {
        members.iter().filter_map(|member| self.running.get(member)).filter(|zone| Some(**zone) != self.lost_zone).count()
    }

    fn are_majority_of(&self, members: &[MemberId]) -> bool {
        2 * self.count_in(members) > members.len()
    }

    fn condition_of(&self, route: &Route) -> Condition {
        if self.count_in(route.owners()) == 0 {
            Condition::NoReplica
        } else if self.are_majority_of(route.owners()) && route.joint_owners().is_none_or(|owners| self.are_majority_of(owners)) {
            Condition::Majority
        } else {
            Condition::Minority
        }
    }
}
