//! Members, and the ordered list of membership changes.

use serde::{Deserialize, Serialize};
use std::fmt;
use twox_hash::XxHash3_64;

/// A member's permanent random id. It identifies the peer in the member list and to operators, and determines its virtual nodes.
///
/// Packed, because a `u128` would force 16-byte alignment on every containing type, which takes a slower allocator path.
#[repr(Rust, packed(8))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(pub u128);

/// A compact index into [`Placement::members`](super::Placement::members). Valid only within one placement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MemberIndex(pub u16);

impl MemberIndex {
    /// The index as a `usize`.
    pub fn as_usize(self) -> usize {
        usize::from(self.0)
    }
}

/// The random id of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

/// The formation has no field for the protocol that it requires. Its id carries that, as a UUID carries its version: the lower
/// half is a hash of the upper half plus the protocol. A wholly random id is mistaken for such a one once in 2^56 times.
impl ClusterId {
    /// The id of a cluster that requires this protocol from its start.
    pub fn with_protocol(random: u64, protocol: u16) -> ClusterId {
        let check = XxHash3_64::oneshot(&random.to_le_bytes());
        ClusterId(u128::from(random) << 64 | u128::from(check.wrapping_add(protocol.into())))
    }

    pub(crate) fn initial_protocol(self) -> u16 {
        let base = ClusterId::with_protocol((self.0 >> 64) as u64, 0);
        u8::try_from((self.0 as u64).wrapping_sub(base.0 as u64)).map_or(1, u16::from)
    }
}

/// One entry of the ordered list of membership changes. Placement is a pure function of this list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Change 0: the cluster as it was formed.
    Formed {
        /// The cluster.
        cluster: ClusterId,
        /// The key for signing contexts and for Merkle hashes. Known only to members.
        secret: [u8; 16],
        /// Number of partitions: a power of two.
        partitions: u16,
        /// Replicas of each key (N).
        replicas: u8,
        /// Version of the placement algorithm. Only 1 exists.
        placement_rule: u16,
        /// The founding members.
        founders: Vec<MemberInfo>,
    },
}

/// A member's entry in the formation or in a ring configuration.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The member's id.
    pub member: MemberId,
    /// The member's display name.
    pub name: String,
    /// Where other peers and clients reach it: `host:port`.
    pub address: String,
    /// The member's failure zone; peers of one zone are expected to fail together.
    pub zone: String,
    /// The member's share of the data, relative to the others: 1 to `limits::WEIGHT_MAX`.
    pub weight: u16,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", { self.0 })
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", (self.0 >> 96) as u32)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", (self.0 >> 96) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_id_that_was_made_for_a_protocol_names_one() {
        for random in [0, 1, u64::MAX] {
            let id = ClusterId::with_protocol(random, 6);
            assert_eq!([id, ClusterId(id.0 ^ 1 << 64), ClusterId(random.into())].map(ClusterId::initial_protocol), [6, 1, 1]);
        }
    }
}
