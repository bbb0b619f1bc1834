//! Partition ownership: the owners and fallback nodes of a key, and the role of this peer.

use super::Cluster;
use crate::coordinator::PreferenceList;
use crate::limits::KEY_BYTES_MAX;
use crate::ring::{MemberId, PartitionId, Placement};

/// Partition ownership, indexed by partition.
#[derive(Default, Debug)]
pub(in crate::peer) struct Owners {
    /// The owners of each partition.
    all: Vec<Vec<MemberId>>,
    /// Whether this peer is an owner. Precomputed because every message needs it.
    own: Vec<bool>,
}

impl Owners {
    pub fn new(placement: &Placement, me: MemberId) -> Owners {
        let ids = |partition| placement.owners(partition).iter().map(|owner| placement.member(*owner).member).collect();
        let all: Vec<Vec<MemberId>> = placement.partition_ids().map(ids).collect();
        Owners { own: all.iter().map(|owners| owners.contains(&me)).collect(), all }
    }
}

impl Cluster {
    pub fn set_placement(&mut self, placement: Placement) {
        self.owners = Owners::new(&placement, self.me);
        self.placement = Some(placement);
    }

    /// The owners of each partition, in preference order. Empty until the cluster is formed.
    #[inline]
    pub fn owners(&self) -> &[Vec<MemberId>] {
        &self.owners.all
    }

    /// The number of partitions that this peer owns.
    pub fn owned_count(&self) -> usize {
        self.owners.own.iter().filter(|is_own| **is_own).count()
    }

    /// All partitions, owned or not.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.owners.all.len()).map(|index| PartitionId(index as u16))
    }

    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        self.placement.as_ref().map_or(PartitionId(0), |placement| placement.partition(key))
    }

    pub fn owners_of(&self, partition: PartitionId) -> &[MemberId] {
        self.owners.all.get(usize::from(partition.0)).map_or(&[], Vec::as_slice)
    }

    pub fn live_owners(&self, partition: PartitionId) -> usize {
        let owners = self.owners_of(partition);
        if self.are_all_live() { owners.len() } else { owners.iter().filter(|owner| self.is_live(**owner)).count() }
    }

    pub fn is_owner(&self, partition: PartitionId) -> bool {
        self.owners.own.get(usize::from(partition.0)).is_some_and(|is_own| *is_own)
    }

    /// The down owners and live fallback nodes in a partition's preference list. Both are empty while all owners are live.
    #[inline]
    pub fn preference_list(&self, partition: PartitionId) -> PreferenceList {
        if self.are_all_live() {
            return PreferenceList::default();
        }
        let down: Vec<MemberId> = self.owners_of(partition).iter().copied().filter(|owner| !self.is_live(*owner)).collect();
        let fallbacks = if down.is_empty() { Vec::new() } else { self.live_fallbacks(partition).collect() };
        PreferenceList { down, stand_ins: fallbacks }
    }

    /// The live fallback nodes of a partition, in preference order.
    pub fn live_fallbacks(&self, partition: PartitionId) -> impl Iterator<Item = MemberId> {
        let placement = self.placement.as_ref();
        let all = placement
            .into_iter()
            .flat_map(move |placement| placement.fallbacks(partition).iter().map(move |member| placement.member(*member).member));
        all.filter(|member| self.is_live(*member))
    }

    /// Succeeds if this peer may store a key, as an owner or as a fallback node for `hint_targets`.
    #[inline]
    pub fn check_may_store(&self, partition: PartitionId, key: &[u8], hint_targets: &[MemberId]) -> Result<(), String> {
        // A hint for a non-owner could never be delivered.
        let is_fallback =
            || !hint_targets.is_empty() && hint_targets.iter().all(|member| self.owners_of(partition).contains(member));
        match (1..=KEY_BYTES_MAX).contains(&key.len()) && (self.is_owner(partition) || is_fallback()) {
            true => Ok(()),
            false => self.serves(key).map(drop),
        }
    }

    /// The key's partition, or an error if the key is invalid or this peer does not own it.
    pub fn serves(&self, key: &[u8]) -> Result<PartitionId, String> {
        let partition = self.partition_to_serve(key)?;
        if self.owners_of(partition).contains(&self.me) {
            Ok(partition)
        } else {
            Err(format!("{} does not own partition {}", self.config.name, partition.0))
        }
    }

    /// The key's partition, owned or not. Fails if the key is invalid or the cluster is not formed.
    pub fn partition_to_serve(&self, key: &[u8]) -> Result<PartitionId, String> {
        let Some(placement) = &self.placement else {
            return Err(format!("{} belongs to no cluster yet", self.config.name));
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(format!("a key must be 1 to {KEY_BYTES_MAX} bytes, got {}", key.len()));
        }
        Ok(placement.partition(key))
    }
}
