//! Partition ownership: the owners and fallback nodes of a key, and the role of this peer.

use super::Cluster;
use crate::broken::mutant;
use crate::coordinator::PreferenceList;
use crate::limits::{KEY_BYTES_MAX, READ_FALLBACKS_MAX};
use crate::membership::{Route, Topology};
use crate::ring::{MemberId, PartitionId};

/// This peer's role in a partition, precomputed because every message needs it. Each includes the ones before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Role {
    None,
    /// Keeps a replica.
    Holder,
    /// Is sent every write.
    Writer,
    /// Serves reads.
    Owner,
}

/// Why this peer does not serve a key.
#[derive(Debug, thiserror::Error)]
pub(in crate::peer) enum NotServed {
    #[error("{name} belongs to no cluster yet")]
    Unformed { name: String },
    #[error("a key must be 1 to {KEY_BYTES_MAX} bytes, got {0}")]
    KeyLength(usize),
    #[error("{name} does not own partition {}", partition.0)]
    NotOwned { name: String, partition: PartitionId },
}

impl Role {
    pub fn of(route: &Route, me: MemberId) -> Role {
        if !route.is_holder(me) {
            Role::None
        } else if route.owners().contains(&me) {
            Role::Owner
        } else if route.writers().any(|writer| writer == me) {
            Role::Writer
        } else {
            Role::Holder
        }
    }
}

impl Cluster {
    /// The number of partitions; 0 until the cluster is formed.
    #[inline]
    pub fn partition_count(&self) -> usize {
        self.roles.len()
    }

    /// The number of partitions that this peer owns.
    pub fn owned_count(&self) -> usize {
        self.roles.iter().filter(|role| **role == Role::Owner).count()
    }

    /// All partitions, owned or not.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.roles.len()).map(|index| PartitionId(index as u16))
    }

    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        self.topology.as_ref().map_or(PartitionId(0), |topology| topology.old().partition(key))
    }

    #[inline]
    pub fn route(&self, partition: PartitionId) -> &Route {
        self.topology
            .as_ref()
            .and_then(|topology| topology.routes().get(usize::from(partition.0)))
            .unwrap_or(const { &Route::EMPTY })
    }

    /// The owners that serve reads, in preference order, including evicted ones.
    #[inline]
    pub fn owners_of(&self, partition: PartitionId) -> &[MemberId] {
        self.route(partition).owners()
    }

    /// The recipients of a partition's writes that have not been evicted.
    pub fn member_writers(&self, partition: PartitionId) -> impl Iterator<Item = MemberId> {
        self.route(partition).writers().filter(|writer| self.is_member(*writer))
    }

    /// The owners from which this peer can pull.
    pub fn other_owners(&self, partition: PartitionId) -> impl Iterator<Item = MemberId> {
        self.owners_of(partition).iter().copied().filter(|owner| *owner != self.me && self.is_member(*owner))
    }

    #[inline]
    pub fn count_live(&self, members: &[MemberId]) -> usize {
        if self.are_all_live() { members.len() } else { members.iter().filter(|member| self.is_live(**member)).count() }
    }

    #[inline]
    fn role(&self, partition: PartitionId) -> Role {
        self.roles.get(usize::from(partition.0)).copied().unwrap_or(Role::None)
    }

    #[inline]
    pub fn is_owner(&self, partition: PartitionId) -> bool {
        self.role(partition) == Role::Owner
    }

    #[inline]
    pub fn is_writer(&self, partition: PartitionId) -> bool {
        self.role(partition) >= Role::Writer
    }

    #[inline]
    pub fn is_holder(&self, partition: PartitionId) -> bool {
        self.role(partition) >= Role::Holder
    }

    /// False if a ring change rules out hints for this partition here.
    pub fn is_fallback(&self, partition: PartitionId) -> bool {
        self.topology.as_ref().is_some_and(|topology| topology.is_fallback(partition, self.me))
    }

    /// The down owners of either layout, and the live fallback nodes. Both are empty while all owners are live.
    #[inline]
    pub fn preference_list(&self, partition: PartitionId) -> PreferenceList {
        if self.are_all_live() {
            return PreferenceList::default();
        }

        let down: Vec<MemberId> = self.route(partition).all().filter(|owner| !self.is_live(*owner)).collect();
        let fallbacks = if down.is_empty() { Vec::new() } else { self.fallbacks_by_zone(partition) };
        PreferenceList { down, stand_ins: fallbacks }
    }

    /// The live fallback nodes, starting with one from each zone that has no live owner. Only those that reads query change places.
    fn fallbacks_by_zone(&self, partition: PartitionId) -> Vec<MemberId> {
        let mut fallbacks: Vec<MemberId> = self.live_fallbacks(partition).collect();
        mutant!(FallbacksIgnoreZones, return fallbacks);
        let Some(placement) = self.topology.as_ref().map(Topology::serving) else { return fallbacks };

        let zone_of = |member: MemberId| placement.index_of(member).map(|index| &placement.member(index).zone);
        let live_owners = self.owners_of(partition).iter().copied().filter(|owner| self.is_live(*owner));
        let mut zones: Vec<_> = live_owners.map(zone_of).collect();

        let mut preferred = 0;
        for at in 0..fallbacks.len().min(READ_FALLBACKS_MAX) {
            let zone = zone_of(fallbacks[at]);
            if !zones.contains(&zone) {
                zones.push(zone);
                fallbacks[preferred..=at].rotate_right(1);
                preferred += 1;
            }
        }
        fallbacks
    }

    /// The live fallback nodes of a partition, in preference order.
    pub fn live_fallbacks(&self, partition: PartitionId) -> impl Iterator<Item = MemberId> {
        self.topology.iter().flat_map(move |topology| {
            let all = topology.serving().fallbacks(partition).iter().map(|member| topology.serving().member(*member).member);
            all.filter(move |member| self.is_live(*member) && topology.is_fallback(partition, *member))
        })
    }

    /// The key's partition, or an error if the key is invalid or this peer holds no replica of it.
    pub fn serves(&self, key: &[u8]) -> Result<PartitionId, NotServed> {
        let partition = self.partition_to_serve(key)?;
        if self.is_holder(partition) {
            Ok(partition)
        } else {
            Err(NotServed::NotOwned { name: self.config.name.clone(), partition })
        }
    }

    /// The key's partition, owned or not. Fails if the key is invalid or the cluster is not formed.
    pub fn partition_to_serve(&self, key: &[u8]) -> Result<PartitionId, NotServed> {
        let Some(placement) = self.placement() else {
            return Err(NotServed::Unformed { name: self.config.name.clone() });
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(NotServed::KeyLength(key.len()));
        }
        Ok(placement.partition(key))
    }
}
