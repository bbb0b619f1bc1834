//! The ring of virtual nodes, and the ring walk from each partition (Dynamo, SOSP 2007, §4.2 and §4.3).
//!
//! Built on the `consistent_hash_ring` crate, with these adjustments:
//!
//! * The crate derives virtual nodes by repeated rehashing, and each insert shifts its sorted vector. So every virtual node is
//!   added as a separate node. It then sits exactly at [`VirtualNode::position`], which any language can compute, and inserting in
//!   position order only appends.
//! * The crate's `replicas()` rehashes for each replica, unlike the paper's walk. The walk is built from `resident_ranges()`
//!   instead.
//! * A node of weight 0 would make the crate's iterator loop forever. All nodes here have weight 1.

use super::partition::{self, PartitionId};
use super::{MemberId, MemberIndex};
use crate::limits;
use consistent_hash_ring::{Ring, RingBuilder};
use std::hash::{BuildHasher, Hash, Hasher};
use twox_hash::XxHash3_64;

/// One of a member's points on the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct VirtualNode {
    id: MemberId,
    index: u32,
    member: MemberIndex,
}

impl VirtualNode {
    /// xxh3-64, seed 0, of the member id (16 bytes, little-endian) and the index (4 bytes, little-endian).
    fn position(&self) -> u64 {
        Xxh3.hash_one(self)
    }
}

impl Hash for VirtualNode {
    // `member` is excluded: it derives from `id`, and positions must not depend on the member list.
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.id.0.to_le_bytes());
        state.write(&self.index.to_le_bytes());
    }
}

/// The hasher of the ring: xxh3-64 of the bytes written, the same on every machine and in every version.
#[derive(Clone, Copy)]
struct Xxh3;

/// Buffers the bytes to hash: at most an id and an index.
struct BufferedHasher {
    bytes: [u8; 20],
    length: usize,
}

impl BuildHasher for Xxh3 {
    type Hasher = BufferedHasher;
    fn build_hasher(&self) -> BufferedHasher {
        BufferedHasher { bytes: [0; 20], length: 0 }
    }
}

impl Hasher for BufferedHasher {
    fn write(&mut self, bytes: &[u8]) {
        // The input is always a virtual node or a position (which the crate rehashes), so it fits.
        self.bytes[self.length..self.length + bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }

    fn write_u64(&mut self, value: u64) {
        self.write(&value.to_le_bytes());
    }

    fn finish(&self) -> u64 {
        XxHash3_64::oneshot(&self.bytes[..self.length])
    }
}

/// For each partition, all members in order of first appearance on the ring from its position. The result is flat, with
/// `members.len()` entries per partition.
///
/// `members` holds ids and weights in member index order. The cost grows with virtual nodes + partitions × members.
///
/// Requires: each weight is at least 1, ids are distinct, `partitions` is a power of two.
pub(super) fn walks(members: &[(MemberId, u16)], partitions: u16) -> Vec<MemberIndex> {
    let ring = ring(members);
    let walk: Vec<(u64, MemberIndex)> = {
        let mut ends: Vec<_> = ring.resident_ranges().map(|range| (*range.keys().end(), range.node().member)).collect();
        // The last range wraps around to the first virtual node, so its end is not a virtual node.
        ends.pop();
        ends
    };

    // Most-recently-visited order on a backward walk equals first-visited order on a forward walk. One lap initializes that order,
    // and a second reads it at each partition.
    let mut order = MoveToFrontList::new(members.len());
    for &(_, member) in walk.iter().rev() {
        order.touch(member);
    }

    let mut candidates = vec![MemberIndex(0); usize::from(partitions) * members.len()];
    let mut remaining = walk.iter().rev().peekable();
    for partition in (0..partitions).rev() {
        let position = partition::position(PartitionId(partition), partitions);
        while let Some(&(_, member)) = remaining.next_if(|&&(end, _)| end >= position) {
            order.touch(member);
        }
        let row = usize::from(partition) * members.len();
        order.copy_to(&mut candidates[row..row + members.len()]);
    }
    candidates
}

fn ring(members: &[(MemberId, u16)]) -> Ring<VirtualNode, Xxh3> {
    let mut nodes: Vec<(u64, VirtualNode)> = Vec::new();
    for (member, &(id, weight)) in members.iter().enumerate() {
        assert!(weight > 0, "a ring member must have a positive weight");
        let count = usize::from(weight) * limits::VIRTUAL_NODES_PER_WEIGHT;
        nodes.extend((0..count as u32).map(|index| {
            let node = VirtualNode { id, index, member: MemberIndex(member as u16) };
            (node.position(), node)
        }));
    }

    // On a position collision the crate keeps the later node, so ties need a deterministic order too.
    nodes.sort_unstable_by_key(|&(position, node)| (position, node.id, node.index));

    let mut ring = RingBuilder::new(Xxh3).vnodes(1).build();
    for (_, node) in nodes {
        ring.insert(node);
    }
    ring
}

/// Members in most-recently-touched order. A doubly linked list stored in two vectors makes `touch` O(1).
struct MoveToFrontList {
    next: Vec<u16>,
    previous: Vec<u16>,
}

impl MoveToFrontList {
    /// The list is circular, with a sentinel at index `members`.
    fn new(members: usize) -> MoveToFrontList {
        assert!(members <= limits::MEMBERS_MAX);
        let len = members as u16 + 1;
        MoveToFrontList {
            next: (0..len).map(|index| (index + 1) % len).collect(),
            previous: (0..len).map(|index| (index + len - 1) % len).collect(),
        }
    }

    fn end(&self) -> u16 {
        self.next.len() as u16 - 1
    }

    fn touch(&mut self, member: MemberIndex) {
        let index = member.0;
        let end = self.end();
        let before = self.previous[usize::from(index)];
        let after = self.next[usize::from(index)];
        self.link(before, after);

        let first = self.next[usize::from(end)];
        self.link(end, index);
        self.link(index, first);
    }

    fn link(&mut self, before: u16, after: u16) {
        self.next[usize::from(before)] = after;
        self.previous[usize::from(after)] = before;
    }

    fn copy_to(&self, row: &mut [MemberIndex]) {
        let mut index = self.end();
        for slot in row {
            index = self.next[usize::from(index)];
            *slot = MemberIndex(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Vec<(MemberId, u16)> {
        [1u16, 3, 1, 2, 1].iter().enumerate().map(|(i, &weight)| (MemberId(0x9e37_79b9 * (i as u128 + 1)), weight)).collect()
    }

    /// Reference implementation of the paper's walk: forward from the position, skipping members already visited.
    fn walk_by_definition(members: &[(MemberId, u16)], position: u64) -> Vec<MemberIndex> {
        let mut nodes = Vec::new();
        for (member, &(id, weight)) in members.iter().enumerate() {
            for index in 0..128 * u32::from(weight) {
                let mut bytes = id.0.to_le_bytes().to_vec();
                bytes.extend(index.to_le_bytes());
                nodes.push((XxHash3_64::oneshot(&bytes), MemberIndex(member as u16)));
            }
        }
        nodes.sort_unstable_by_key(|node| node.0);
        let start = nodes.partition_point(|node| node.0 < position);
        let mut order = Vec::new();
        for &(_, member) in nodes[start..].iter().chain(&nodes[..start]) {
            if !order.contains(&member) {
                order.push(member);
            }
        }
        order
    }

    #[test]
    fn walk_matches_the_reference_implementation() {
        let members = members();
        for partitions in [1u16, 2, 64, 1024] {
            let walks = walks(&members, partitions);
            for (partition, row) in walks.chunks(members.len()).enumerate() {
                let position = partition::position(PartitionId(partition as u16), partitions);
                assert_eq!(row, walk_by_definition(&members, position), "partition {partition} of {partitions}");
            }
        }
    }

    #[test]
    fn sole_member_appears_in_every_walk() {
        assert_eq!(walks(&members()[..1], 4), vec![MemberIndex(0); 4]);
    }

    #[test]
    fn virtual_node_positions_match_golden_values() {
        let node = |id: u128, index| VirtualNode { id: MemberId(id), index, member: MemberIndex(0) }.position();
        assert_eq!(
            [node(0, 0), node(1, 0), node(1, 127), node(u128::MAX, 8191)],
            [0x1677_3ceb_7fe4_97b1, 0x24b1_9d35_0849_7315, 0x15ec_792d_683b_3566, 0x7c69_2eec_f6bd_2f2d]
        );
    }

    #[test]
    fn every_virtual_node_is_on_the_ring_once() {
        assert_eq!(ring(&members()).vnodes(), 8 * 128);
    }
}
