//! Deprecated aliases of renamed items.

use super::{Change, MemberIndex, PartitionId, Placement, PlacementError};

#[doc(hidden)]
#[deprecated = "renamed to `routing_key`"]
pub fn group(key: &[u8]) -> &[u8] {
    super::routing_key(key)
}

#[doc(hidden)]
#[deprecated = "renamed to `routing_hash`"]
pub fn group_hash(key: &[u8]) -> u64 {
    super::routing_hash(key)
}

#[doc(hidden)]
#[deprecated = "renamed to `validate_changes`"]
pub fn checked(changes: &[Change]) -> Result<&Change, PlacementError> {
    super::validate_changes(changes)
}

impl MemberIndex {
    #[doc(hidden)]
    #[deprecated = "renamed to `as_usize`"]
    pub fn place(self) -> usize {
        self.as_usize()
    }
}

impl Placement {
    #[doc(hidden)]
    #[deprecated = "renamed to `fallbacks`"]
    pub fn stand_ins(&self, partition: PartitionId) -> &[MemberIndex] {
        self.fallbacks(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `preference_list`"]
    pub fn candidates(&self, partition: PartitionId) -> &[MemberIndex] {
        self.preference_list(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `configured_replicas`"]
    pub fn replicas_wanted(&self) -> u8 {
        self.configured_replicas()
    }
}
