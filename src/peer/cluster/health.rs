//! The one judgement of the members' health, from which requests choose their owners.
//!
//! It combines three sensors: `heartbeats`, `latency` and `reports`. They only decide which live member a request prefers, so they
//! can judge quickly and be wrong. Whether a member is live at all is decided by links and gossip (`liveness`).

use super::Cluster;
use super::distance::Distance;
use super::latency::LatencyTracker;
use super::reports::Reports;
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::{RankedOwners, Responsiveness};
use crate::message::Quorum;
use crate::message::heartbeat::Stage;
use crate::peer::Now;
use crate::ring::{MemberId, PartitionId};

/// A view of all sensors at one instant.
#[derive(Clone, Copy)]
pub(in crate::peer) struct Health<'a> {
    pub cluster: &'a Cluster,
    pub latency: &'a LatencyTracker,
    pub reports: &'a Reports,
    pub now: Now,
}

/// A condition that a healthy member meets. Each of the first four implies those before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum Criterion {
    /// The member is live, and heartbeats flow promptly in both directions.
    Responsive,
    /// The member's disk is neither stalled nor full, so its replica delays no write.
    Writable,
    /// The member's clock is right.
    Serving,
    /// The member reaches a majority of this partition's owners.
    CanCoordinate(PartitionId),
    /// None of its responses or acks is overdue.
    Prompt,
    /// The member has not announced that it is stopping.
    NotDraining,
    /// The member has not recently used fallback nodes in place of owners that this peer reaches.
    NotCutOff,
}

/// The kind of call that an owner is chosen for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum Purpose {
    Read,
    Write,
    /// A read or write whose quorum is below a majority.
    Minority,
    /// A read or write under a lock.
    Locked,
    Transaction,
}

impl Purpose {
    /// The purpose of a read or write of a partition, without a lock.
    pub fn of(cluster: &Cluster, partition: PartitionId, quorum: Quorum, is_write: bool) -> Purpose {
        match quorum {
            Quorum::Exactly(count) if usize::from(count) <= cluster.owners_of(partition).len() / 2 => Purpose::Minority,
            _ if is_write => Purpose::Write,
            _ => Purpose::Read,
        }
    }
}

/// The sort key of [`Health::best_owner`]. Fields compare in order, and the lowest rank wins.
#[derive(PartialEq, Eq, PartialOrd, Ord, Default)]
struct OwnerRank {
    is_unresponsive: bool,
    is_draining: bool,
    /// For a minority quorum: whether the owner is stuck, and then its distance.
    nearest: Option<(bool, Option<Distance>)>,
    is_impaired: bool,
    /// The owner is restarting, so that some members may not be linked to it, or it has stepped back.
    is_handing_over: bool,
    /// Another owner is the bridge across a cut link.
    is_bridged: bool,
    responds_slowly: bool,
    is_cut_off: bool,
    distance: Option<Distance>,
}

impl Health<'_> {
    #[inline]
    pub fn meets(self, member: MemberId, criterion: Criterion) -> bool {
        let cluster = self.cluster;
        let is_responsive = || cluster.is_live(member) && !cluster.heartbeats.is_interrupted(member, cluster.me());
        // A heartbeat has one flag for a stalled disk, a full disk and a wrong clock.
        let is_stalled = || cluster.heartbeats.faults_of(member).is_some_and(|faults| faults.is_stalled);

        match criterion {
            Criterion::Responsive => is_responsive(),
            Criterion::Writable => is_responsive() && (!is_stalled() || cluster.is_clock_wrong(member, self.now)),
            Criterion::Serving => is_responsive() && !is_stalled(),
            Criterion::CanCoordinate(partition) => is_responsive() && !is_stalled() && self.reaches_majority(member, partition),
            Criterion::Prompt => !self.latency.is_late(member, self.now.monotonic_ms),
            Criterion::NotDraining => !self.reports.is_draining(cluster, member),
            Criterion::NotCutOff => !self.reports.is_cut_off(member, self.now.monotonic_ms),
        }
    }

    /// False if every member can coordinate. That is the common case, and needs no lookup per member.
    #[inline]
    pub fn has_faults(self) -> bool {
        self.cluster.heartbeats.has_faults() || !self.cluster.are_all_live()
    }

    /// True if a majority of a partition's owners is responsive.
    #[inline]
    pub fn has_majority(self, partition: PartitionId) -> bool {
        let owners = self.cluster.owners_of(partition);
        !self.has_faults() || owners.iter().filter(|owner| self.meets(**owner, Criterion::Responsive)).count() > owners.len() / 2
    }

    /// Classifies each owner as quick, slow or down, in preference order.
    pub fn classify(self, owners: &[MemberId]) -> RankedOwners {
        let mut ranked = self.latency.classify_owners(self.cluster, owners, self.now.monotonic_ms);
        if self.has_faults() {
            for (owner, responsiveness) in &mut ranked {
                if !self.cluster.is_live(*owner) {
                    *responsiveness = Responsiveness::Down;
                } else if *owner != self.cluster.me() && !self.meets(*owner, Criterion::Serving) {
                    *responsiveness = Responsiveness::Slow;
                }
            }
        }

        mutant!(SlowPeerCoordinates, return ranked);
        if !self.cluster.stages.are_all_serving() {
            for (owner, responsiveness) in &mut ranked {
                if *responsiveness == Responsiveness::Quick && self.is_passed_over(*owner, owners) {
                    *responsiveness = Responsiveness::Slow;
                }
            }
        }
        ranked
    }

    /// True if another member has stepped back, and a third owner is as near. A distant one would be slower still.
    pub fn is_passed_over(self, owner: MemberId, owners: &[MemberId]) -> bool {
        let cluster = self.cluster;
        let is_substitute = |other: &MemberId| {
            *other != owner && *other != cluster.me() && !cluster.distance(*other).takes_longer_than(cluster.distance(owner))
        };
        owner != cluster.me() && cluster.stages.of(owner).has_stepped_back() && owners.iter().any(is_substitute)
    }

    /// The owner that should serve a call, among those that are live and eligible: the one in the best condition, then the
    /// nearest, then the first.
    pub fn best_owner(self, partition: PartitionId, purpose: Purpose, is_eligible: impl Fn(MemberId) -> bool) -> Option<MemberId> {
        let owners = self.cluster.owners_of(partition);
        // Latency plays no part in these purposes, so no owner can beat a first one that has the lowest possible rank.
        let first = *owners.first()?;
        if matches!(purpose, Purpose::Transaction | Purpose::Locked)
            && !self.has_faults()
            && is_eligible(first)
            && self.rank(first, Responsiveness::Quick, partition, purpose) == OwnerRank::default()
        {
            return Some(first);
        }

        self.classify(owners)
            .into_iter()
            .filter(|(owner, responsiveness)| *responsiveness != Responsiveness::Down && is_eligible(*owner))
            .min_by_key(|(owner, responsiveness)| self.rank(*owner, *responsiveness, partition, purpose))
            .map(|(owner, _)| owner)
    }

    fn rank(self, owner: MemberId, responsiveness: Responsiveness, partition: PartitionId, purpose: Purpose) -> OwnerRank {
        let fails = |criterion| !self.meets(owner, criterion);

        let has_faults = unless_mutant!(ImpairedOwnerChosen, self.has_faults(), false);
        let is_unresponsive = has_faults && fails(Criterion::Responsive);
        let is_impaired = has_faults && fails(Criterion::CanCoordinate(partition));
        let is_draining = fails(Criterion::NotDraining);

        // Peers disagree about which owner is slow or near. They must agree on the lock server, and also on the proposer, because
        // competing proposers preempt each other.
        let is_any_owner = matches!(purpose, Purpose::Read | Purpose::Write | Purpose::Minority);
        let mut is_handing_over = !is_any_owner && self.cluster.stages.of(owner) != Stage::Serving;
        mutant!(SlowPeerProposes, is_handing_over &= !self.cluster.stages.of(owner).has_stepped_back());
        let responds_slowly = is_any_owner && responsiveness == Responsiveness::Slow;
        let distance = is_any_owner.then(|| self.cluster.distance(owner));

        let needs_bridge = unless_mutant!(ProposerIgnoresBridge, has_faults && purpose == Purpose::Transaction, false);
        let bridge = if needs_bridge { self.bridge(self.cluster.owners_of(partition)) } else { None };
        let is_bridged = bridge.is_some_and(|bridge| bridge != owner);
        is_handing_over &= bridge != Some(owner);

        let is_cut_off = unless_mutant!(
            CutOffOwnerWrites,
            matches!(purpose, Purpose::Write | Purpose::Minority | Purpose::Locked) && fails(Criterion::NotCutOff),
            false
        );

        // A near owner that has lost the majority can still serve a minority quorum. Its loss may also be the first sign that this
        // whole site is cut off, and a write to a far owner would then wait for its deadline.
        let nearest = unless_mutant!(
            MinorityAvoidsCutOffOwner,
            (purpose == Purpose::Minority).then(|| (is_impaired && fails(Criterion::Serving), distance)),
            None
        );

        OwnerRank {
            is_unresponsive,
            is_draining,
            nearest,
            is_impaired,
            is_handing_over,
            is_bridged,
            responds_slowly,
            is_cut_off,
            distance,
        }
    }

    /// True if a member reaches all those that this peer reaches.
    pub fn reaches_as_many(self, member: MemberId) -> bool {
        let mut unreachable = self.cluster.heartbeats.faults_of(member).into_iter().flat_map(|faults| &faults.unreachable);
        !unreachable.any(|other| self.meets(*other, Criterion::Responsive))
    }

    fn reaches_majority(self, member: MemberId, partition: PartitionId) -> bool {
        let Some(faults) = self.cluster.heartbeats.faults_of(member) else { return true };
        let owners = self.cluster.owners_of(partition);
        2 * owners.iter().filter(|owner| faults.unreachable.contains(owner)).count() < owners.len()
    }
}
