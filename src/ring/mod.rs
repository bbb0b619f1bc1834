//! Partitions, virtual nodes, placement, preference lists and membership, as pure values.
//!
//! Every peer and client independently computes the same [`Placement`] from the ordered list of membership changes.
//!
//! Sources: DeCandia et al., "Dynamo: Amazon's Highly Available Key-value Store" (SOSP 2007), §4.2 and §4.3 for virtual nodes and
//! preference lists, §6.2 strategy 3 for fixed partitions that decouple partitioning from placement; Mirrokni, Thorup and
//! Zadimoghaddam, "Consistent Hashing with Bounded Loads" (2016) for the bound on a member's share.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod balance;
mod bounded_load;
pub(crate) mod database;
mod member;
mod partition;
mod placement;
mod share;
mod virtual_nodes;

#[cfg(test)]
mod tests;

pub use member::{Change, ClusterId, MemberId, MemberIndex, MemberInfo};
pub use partition::{PartitionId, partition_of, routing_hash, routing_key};
pub use placement::{Placement, PlacementError, validate_changes};
