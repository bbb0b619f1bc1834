//! Owner selection by consistent hashing with bounded loads (Mirrokni, Thorup, Zadimoghaddam 2016), in two passes.
//!
//! The first pass is plain consistent hashing and ignores the bounds, so a joining or leaving member moves only its own partitions.
//! In the second, each overloaded member transfers its excess to the next members on the ring with spare capacity, through a chain
//! of transfers if necessary. Few members are overloaded, so a membership change moves little beyond its own share. The paper's
//! single pass meets the same bound but moves more, because an early partition can fill up the natural owner of a later one.

use super::share::ZoneQuotas;
use super::{MemberId, MemberIndex};
use crate::broken::mutant;
use std::collections::VecDeque;
use twox_hash::XxHash3_64;

/// Maximum (partition, candidate) pairs that the second pass examines, which limits a pathological member list to about a second.
/// After that, the load bound is not enforced.
const STEPS_MAX: u64 = 100_000_000;

/// An assignment of partitions to members, under construction.
struct Assignment<'a> {
    walks: &'a [MemberIndex],
    quotas: &'a ZoneQuotas,
    bounds: &'a [u32],
    /// Flat, by partition: whether each member owns it.
    owned: Vec<bool>,
    /// Flat, by partition: how many of its owners each zone has.
    zone_counts: Vec<u8>,
    /// How many partitions each member owns.
    loads: Vec<u32>,
    /// The order in which partitions are transferred and, in `offsets`, each member's offset into it. Hashed, so that ring
    /// neighbours, which share successors, are not transferred together. Fixed, so that lowering a bound by one moves one
    /// partition.
    order: Vec<usize>,
    offsets: Vec<usize>,
}

/// The move of one partition between two members, which are given by index.
struct Transfer {
    partition: usize,
    source: usize,
    target: usize,
}

/// Returns the ownership matrix, flat, with one row per partition and one column per member.
///
/// `walks` comes from `virtual_nodes::walks`; `bounds` holds the maximum partition count by member index. A bound may be exceeded
/// if there is no alternative. The owner count and the zone constraints always hold.
pub(super) fn assign(ids: &[MemberId], walks: &[MemberIndex], quotas: &ZoneQuotas, bounds: &[u32]) -> Vec<bool> {
    let partitions = walks.len() / ids.len();
    let mut assignment = Assignment {
        walks,
        quotas,
        bounds,
        owned: vec![false; walks.len()],
        zone_counts: vec![0; partitions * quotas.min_owners.len()],
        loads: vec![0; ids.len()],
        order: by_hash(partitions),
        offsets: ids.iter().map(|id| (XxHash3_64::oneshot(&id.0.to_le_bytes()) % partitions as u64) as usize).collect(),
    };

    assignment.assign_natural_owners();
    assignment.shed_excess_load();
    assignment.owned
}

impl Assignment<'_> {
    fn members(&self) -> usize {
        self.loads.len()
    }

    fn partitions(&self) -> usize {
        self.walks.len() / self.members()
    }

    fn walk(&self, partition: usize) -> &[MemberIndex] {
        &self.walks[partition * self.members()..][..self.members()]
    }

    fn owns(&self, member: usize, partition: usize) -> bool {
        self.owned[partition * self.members() + member]
    }

    fn owners_in(&mut self, zone: usize, partition: usize) -> &mut u8 {
        &mut self.zone_counts[partition * self.quotas.min_owners.len() + zone]
    }

    fn set(&mut self, member: usize, partition: usize, owns: bool) {
        let index = partition * self.members() + member;
        assert_ne!(self.owned[index], owns);
        self.owned[index] = owns;

        let zone = self.quotas.zone_of[member];
        if owns {
            self.loads[member] += 1;
            *self.owners_in(zone, partition) += 1;
        } else {
            self.loads[member] -= 1;
            *self.owners_in(zone, partition) -= 1;
        }
    }

    fn transfer(&mut self, partition: usize, source: usize, target: usize) {
        self.set(source, partition, false);
        self.set(target, partition, true);
    }

    /// True if the zone constraints still hold after moving a partition from `source` to `target`.
    fn can_transfer(&self, partition: usize, source: usize, target: usize) -> bool {
        mutant!(ZonesIgnored, return !self.owns(target, partition));

        let from = self.quotas.zone_of[source];
        let to = self.quotas.zone_of[target];
        let row = &self.zone_counts[partition * self.quotas.min_owners.len()..][..self.quotas.min_owners.len()];
        !self.owns(target, partition)
            && (from == to
                || usize::from(row[from]) > self.quotas.min_owners[from] && usize::from(row[to]) < self.quotas.max_owners[to])
    }

    /// First pass: fills each zone's minimum in ring order, then the remaining owner slots.
    fn assign_natural_owners(&mut self) {
        for partition in 0..self.partitions() {
            let mut needed = self.quotas.owners;
            for quota in [&self.quotas.min_owners, &self.quotas.max_owners] {
                for step in 0..self.members() {
                    let member = self.walk(partition)[step].as_usize();
                    let zone = self.quotas.zone_of[member];
                    if needed > 0 && !self.owns(member, partition) && usize::from(*self.owners_in(zone, partition)) < quota[zone] {
                        self.set(member, partition, true);
                        needed -= 1;
                    }
                }
            }
            assert_eq!(needed, 0, "the relaxed zone quotas must yield enough owners");
        }
    }

    /// Second pass: moves partitions from overloaded members to members with spare capacity.
    fn shed_excess_load(&mut self) {
        let mut steps = STEPS_MAX;
        for member in 0..self.members() {
            while self.loads[member] > self.bounds[member] {
                let Some(chain) = self.chain_from(member, &mut steps) else { break };
                // Last transfer first, so that each member frees a slot before it receives a partition.
                for Transfer { partition, source, target } in chain {
                    self.transfer(partition, source, target);
                }
            }
        }
    }

    /// The shortest chain of transfers from `member` to a member with spare capacity, last transfer first. Usually it has length
    /// one.
    fn chain_from(&self, member: usize, steps: &mut u64) -> Option<Vec<Transfer>> {
        let mut reached: Vec<Option<(usize, usize)>> = vec![None; self.members()];
        let mut queue = VecDeque::from([member]);
        while let Some(source) = queue.pop_front() {
            let (behind, ahead) = self.order.split_at(self.offsets[source]);
            for partition in ahead.iter().chain(behind).copied().filter(|&partition| self.owns(source, partition)) {
                for target in self.walk(partition).iter().map(|candidate| candidate.as_usize()) {
                    *steps = steps.checked_sub(1)?;
                    if target == member || reached[target].is_some() || !self.can_transfer(partition, source, target) {
                        continue;
                    }

                    reached[target] = Some((source, partition));
                    if self.loads[target] < self.bounds[target] {
                        return chain_to(target, &reached);
                    }
                    queue.push_back(target);
                }
            }
        }
        None
    }
}

/// Traces the chain back to the start of the search. Returns `None` if a partition appears twice, which zones can cause, because
/// the zone constraints were checked for each transfer in isolation.
fn chain_to(end: usize, reached: &[Option<(usize, usize)>]) -> Option<Vec<Transfer>> {
    let mut chain: Vec<Transfer> = Vec::new();
    let mut target = end;
    while let Some((source, partition)) = reached[target] {
        if chain.iter().any(|transfer| transfer.partition == partition) {
            return None;
        }
        chain.push(Transfer { partition, source, target });
        target = source;
    }
    Some(chain)
}

/// All partitions in the order of the hash (xxh3-64, seed 0) of their numbers (2 bytes, little-endian).
fn by_hash(partitions: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..partitions).collect();
    order.sort_unstable_by_key(|&partition| (XxHash3_64::oneshot(&(partition as u16).to_le_bytes()), partition));
    order
}
