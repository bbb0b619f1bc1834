//! Partition ownership, a pure function of the ordered list of membership changes.

use super::bounded_load;
use super::partition::{self, PartitionId};
use super::share::{self, ZoneQuotas};
use super::virtual_nodes;
use super::{Change, ClusterId, MemberId, MemberIndex, MemberInfo};
use crate::broken::mutant;
use crate::limits;
use std::collections::BTreeSet;
use std::fmt;
use thiserror::Error;

/// The only supported version of the placement algorithm.
const PLACEMENT_RULE: u16 = 1;

/// The owners and fallback nodes of every partition of a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Placement {
    cluster: ClusterId,
    secret: [u8; 16],
    partitions: u16,
    replicas: u8,
    members: Vec<MemberInfo>,
    owners: usize,
    /// The concatenated preference lists: for each partition its owners, then its fallback nodes, both in ring order.
    preference_lists: Vec<MemberIndex>,
    shares: Vec<u64>,
}

/// Why a list of membership changes is invalid. The whole list is rejected, and the previous placement stays in effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PlacementError {
    /// The list is empty or does not begin with `Change::Formed`.
    #[error("the list of membership changes does not begin with cluster formation: fetch the whole list from a member")]
    NotFormed,
    /// A later entry forms a cluster again.
    #[error("membership change {at} forms a cluster again: a cluster is formed once, by change 0")]
    FormedAgain {
        /// The entry's index in the list.
        at: usize,
    },
    /// A newer version of henge formed this cluster.
    #[error("this cluster places its data by rule {0}, and this version supports rule 1 only: use a newer version")]
    UnknownRule(u16),
    /// The partition count is out of range or not a power of two.
    #[error("{0} partitions: the count must be a power of two from 1 to {max}", max = limits::PARTITIONS_MAX)]
    Partitions(u16),
    /// The replication factor is out of range.
    #[error("{0} replicas: there must be 1 to {max}", max = limits::REPLICAS_MAX)]
    Replicas(u8),
    /// No member, or too many.
    #[error("{0} members: a cluster has 1 to {max}", max = limits::MEMBERS_MAX)]
    Members(usize),
    /// Duplicate member id.
    #[error("two members have the id {0}: was a data directory copied? Give one of them a fresh one")]
    MemberTwice(MemberId),
    /// Duplicate member address.
    #[error("two members have the address {0}: each needs a unique address")]
    AddressTwice(String),
    /// A member's weight is out of range.
    #[error("member {member} has weight {weight}: it must be 1 to {max}", max = limits::WEIGHT_MAX)]
    Weight {
        /// The member.
        member: MemberId,
        /// The member's weight.
        weight: u16,
    },
    /// The total weight exceeds the limit.
    #[error("the weights of all members add up to {0}, over the limit of {max}: only their ratios matter, so scale them down", max = limits::TOTAL_WEIGHT_MAX)]
    Weights(u32),
    /// A name, address or zone is too long, is empty where it must not be, or holds control characters.
    #[error("the {what} of member {member} must be {min} to {max} bytes without control characters")]
    Text {
        /// `name`, `address` or `zone`.
        what: &'static str,
        /// The member.
        member: MemberId,
        /// Minimum length (bytes).
        min: usize,
        /// Maximum length (bytes).
        max: usize,
    },
}

impl Placement {
    /// The placement after all these changes, in their order.
    ///
    /// Every peer that knows the same list gets the same placement; the order of the founders inside change 0 does not matter.
    ///
    /// # Errors
    /// [`PlacementError`]: the list may come from a disk or another peer, so all of it is checked.
    pub fn from_changes(changes: &[Change]) -> Result<Placement, PlacementError> {
        let &Change::Formed { cluster, secret, partitions, replicas, ref founders, .. } = validate_changes(changes)?;

        // Sorted, so that the placement does not depend on the order in which the founders are listed.
        let mut members = founders.clone();
        members.sort_unstable_by_key(|member| member.member);

        let quotas = ZoneQuotas::new(&members, usize::from(replicas));
        let shares = share::fair_shares(&members, &quotas, partitions);
        let bounds = share::bounds(&members, &shares, &quotas, partitions);

        let ids: Vec<MemberId> = members.iter().map(|member| member.member).collect();
        let weighted: Vec<(MemberId, u16)> = members.iter().map(|member| (member.member, member.weight)).collect();
        let mut preference_lists = virtual_nodes::walks(&weighted, partitions);
        let owned = bounded_load::assign(&ids, &preference_lists, &quotas, &bounds);
        for (row, owned) in preference_lists.chunks_mut(members.len()).zip(owned.chunks(members.len())) {
            // A stable sort moves the owners to the front and keeps both groups in ring order.
            row.sort_by_key(|member| !owned[member.as_usize()]);
        }

        Ok(Placement { cluster, secret, partitions, replicas, members, owners: quotas.owners, preference_lists, shares })
    }

    /// The cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The key for signing contexts and for Merkle hashes. Known only to members.
    pub fn secret(&self) -> &[u8; 16] {
        &self.secret
    }

    /// Number of partitions: a power of two.
    pub fn partitions(&self) -> u16 {
        self.partitions
    }

    /// All partitions, in order.
    pub fn partition_ids(&self) -> impl DoubleEndedIterator<Item = PartitionId> + use<> {
        (0..self.partitions).map(PartitionId)
    }

    /// Owners per partition: N, or the member count if that is lower.
    pub fn replicas(&self) -> u8 {
        self.owners as u8
    }

    /// The configured N, regardless of the member count.
    pub fn configured_replicas(&self) -> u8 {
        self.replicas
    }

    /// All members, sorted by id. A [`MemberIndex`] indexes this slice.
    pub fn members(&self) -> &[MemberInfo] {
        &self.members
    }

    /// A member.
    ///
    /// Requires: the index is from this placement.
    pub fn member(&self, member: MemberIndex) -> &MemberInfo {
        &self.members[member.as_usize()]
    }

    /// The index of a member, or `None` for an unknown id.
    pub fn index_of(&self, member: MemberId) -> Option<MemberIndex> {
        self.members.binary_search_by_key(&member, |known| known.member).ok().map(|index| MemberIndex(index as u16))
    }

    /// The partition of a key; see [`partition_of`](super::partition_of).
    pub fn partition(&self, key: &[u8]) -> PartitionId {
        partition::partition_of(key, self.partitions)
    }

    /// The partitions that may have keys with a prefix: one if that includes a whole hash tag, and otherwise all.
    pub(crate) fn partitions_with(&self, prefix: &[u8]) -> std::ops::Range<u16> {
        let PartitionId(own) = self.partition(prefix);
        if super::routing_key(prefix) == super::database::key_name(prefix) { 0..self.partitions() } else { own..own + 1 }
    }

    /// A partition's owners in ring order: [`replicas`](Placement::replicas) distinct members, spread across zones as evenly as
    /// possible.
    ///
    /// Panics if the partition is out of range.
    pub fn owners(&self, partition: PartitionId) -> &[MemberIndex] {
        &self.preference_list(partition)[..self.owners]
    }

    /// The fallback nodes, which accept writes for owners that are down: all non-owners, in ring order.
    ///
    /// Panics if the partition is out of range.
    pub fn fallbacks(&self, partition: PartitionId) -> &[MemberIndex] {
        mutant!(StandInOwner, return &self.preference_list(partition)[self.owners - 1..]);
        &self.preference_list(partition)[self.owners..]
    }

    /// The preference list: the owners, then the fallback nodes. Every member appears once.
    ///
    /// Panics if the partition is out of range.
    pub fn preference_list(&self, partition: PartitionId) -> &[MemberIndex] {
        assert!(partition.0 < self.partitions, "partition {partition} of {}", self.partitions);
        &self.preference_lists[usize::from(partition.0) * self.members.len()..][..self.members.len()]
    }

    /// Whether a member owns a partition.
    pub fn is_owner(&self, member: MemberIndex, partition: PartitionId) -> bool {
        self.owners(partition).contains(&member)
    }

    /// The partitions that a member owns, in order. Scans the owners of all partitions.
    pub fn partitions_of(&self, member: MemberIndex) -> impl Iterator<Item = PartitionId> + '_ {
        self.partition_ids().filter(move |&partition| self.is_owner(member, partition))
    }

    /// The fair share of each member, by index, in 1/65536 of a partition: by weight, as far as distinct owners and zones allow.
    pub(super) fn shares(&self) -> &[u64] {
        &self.shares
    }
}

impl fmt::Debug for Placement {
    /// Omits the secret and the large tables.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Placement")
            .field("cluster", &self.cluster)
            .field("partitions", &self.partitions)
            .field("replicas", &self.replicas)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

/// Validates the whole list and returns its `Change::Formed`, without the cost of computing the placement.
///
/// # Errors
/// The same as [`Placement::from_changes`], which succeeds for any list that passes here.
pub fn validate_changes(changes: &[Change]) -> Result<&Change, PlacementError> {
    let (first, later) = changes.split_first().ok_or(PlacementError::NotFormed)?;
    let Change::Formed { partitions, replicas, placement_rule, founders, .. } = first;

    if *placement_rule != PLACEMENT_RULE {
        return Err(PlacementError::UnknownRule(*placement_rule));
    }
    if !partitions.is_power_of_two() || *partitions > limits::PARTITIONS_MAX {
        return Err(PlacementError::Partitions(*partitions));
    }
    if !(1..=limits::REPLICAS_MAX).contains(replicas) {
        return Err(PlacementError::Replicas(*replicas));
    }
    check_members(founders)?;

    match later.first() {
        Some(Change::Formed { .. }) => Err(PlacementError::FormedAgain { at: 1 }),
        None => Ok(first),
    }
}

fn check_members(members: &[MemberInfo]) -> Result<(), PlacementError> {
    if !(1..=limits::MEMBERS_MAX).contains(&members.len()) {
        return Err(PlacementError::Members(members.len()));
    }

    let mut ids = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    let mut weights = 0;
    for MemberInfo { member, name, address, zone, weight } in members {
        let member = *member;
        let weight = *weight;
        if !ids.insert(member) {
            return Err(PlacementError::MemberTwice(member));
        }
        if !(1..=limits::WEIGHT_MAX).contains(&weight) {
            return Err(PlacementError::Weight { member, weight });
        }
        weights += u32::from(weight);

        check_text("name", member, name, 1, limits::MEMBER_NAME_BYTES_MAX)?;
        check_text("address", member, address, 1, limits::MEMBER_ADDRESS_BYTES_MAX)?;
        // The zone may be empty. All members without a zone share one.
        check_text("zone", member, zone, 0, limits::ZONE_BYTES_MAX)?;
        if !addresses.insert(address) {
            return Err(PlacementError::AddressTwice(address.clone()));
        }
    }

    if weights > limits::TOTAL_WEIGHT_MAX {
        return Err(PlacementError::Weights(weights));
    }
    Ok(())
}

fn check_text(what: &'static str, member: MemberId, text: &str, min: usize, max: usize) -> Result<(), PlacementError> {
    if !(min..=max).contains(&text.len()) || text.chars().any(char::is_control) {
        return Err(PlacementError::Text { what, member, min, max });
    }
    Ok(())
}
