//! Per-partition completeness, and fences.
//!
//! A replica that has lost an unknown set of data is *incomplete*. It does not count towards reads, deletes without a context, or
//! another replica's completeness. Anti-entropy exchanges make it complete again (see `docs/consistency.md`).

use crate::broken::{Rule, is_broken};
use crate::message::Position;
use crate::ring::{MemberId, PartitionId};
use crate::storage::log::record::{Batch, COMPARED_BYTES, Record};
use crate::storage::store::Store;
use crate::vclock::{Actor, Interval, Seen, Start};
use bytes::BytesMut;
use std::collections::BTreeMap;

/// The completeness of a partition's local replica.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Standing {
    /// No write that this store acknowledged is missing.
    #[default]
    Complete,
    /// Acknowledged writes may be missing.
    Incomplete {
        /// The owners pulled from since the loss, and whether each was complete.
        compared: BTreeMap<MemberId, bool>,
    },
}

/// The effect of an anti-entropy exchange on a partition's completeness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// It was complete already.
    Whole,
    /// More exchanges are needed.
    Pending,
    /// It has pulled from enough complete owners to intersect every majority write quorum.
    Restored,
    /// It has pulled from all other owners, but they may have lost the same data, so acknowledged writes may be missing.
    Doubtful,
}

impl Standing {
    /// The state immediately after data loss.
    pub fn lost() -> Standing {
        Standing::Incomplete { compared: BTreeMap::new() }
    }

    /// The number of complete owners pulled from, and the number needed, for a partition with `owners` replicas.
    pub fn compared_of(&self, owners: usize) -> (usize, usize) {
        let needed = needed(owners);
        match self {
            Standing::Complete => (needed, needed),
            Standing::Incomplete { compared } => (compared.values().filter(|complete| **complete).count(), needed),
        }
    }

    /// Evaluates completeness, given the other owners.
    fn evaluate(&self, others: &[MemberId]) -> Progress {
        let Standing::Incomplete { compared } = self else { return Progress::Whole };
        let (complete, needed) = self.compared_of(others.len() + 1);
        if !others.is_empty() && complete >= needed {
            Progress::Restored
        } else if others.iter().all(|other| compared.contains_key(other)) {
            Progress::Doubtful
        } else {
            Progress::Pending
        }
    }

    fn note(&mut self, partner: MemberId, partner_is_complete: bool) {
        if let Standing::Incomplete { compared } = self {
            let known = compared.entry(partner).or_default();
            *known |= partner_is_complete;
        }
    }

    /// Encodes `compared` for a log record.
    pub(in crate::storage) fn coded(&self) -> Vec<u8> {
        match self {
            Standing::Complete => Vec::new(),
            Standing::Incomplete { compared } => compared
                .iter()
                .flat_map(|(member, complete)| member.0.to_le_bytes().into_iter().chain([u8::from(*complete)]))
                .collect(),
        }
    }

    /// Inverse of [`coded`](Standing::coded).
    pub(in crate::storage) fn decoded(incomplete: bool, compared: &[u8]) -> Standing {
        if !incomplete {
            return Standing::Complete;
        }
        let one = |bytes: &[u8]| {
            let (member, complete) = bytes.split_at(COMPARED_BYTES - 1);
            (MemberId(u128::from_le_bytes(member.try_into().expect("sixteen bytes"))), complete[0] != 0)
        };
        Standing::Incomplete { compared: compared.chunks_exact(COMPARED_BYTES).map(one).collect() }
    }
}

/// The number of complete owners to pull from: any N − W + 1 of N owners intersect every write quorum of W, where W is a majority.
fn needed(owners: usize) -> usize {
    let majority = owners / 2 + 1;
    if is_broken(Rule::WholeAfterOne) {
        return 1;
    }
    owners - majority + 1
}

/// A durable commitment to reject messages from an actor's ended generations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fence {
    /// The member that the actor belongs or belonged to; 0 if unknown.
    pub member: MemberId,
    /// The lowest generation still accepted.
    pub below: Start,
    /// LSN of the fence record; 0 if restored by replay.
    pub(in crate::storage) position: Position,
}

impl Store {
    /// True if this store has lost no write to the partition that it acknowledged.
    pub fn is_complete(&self, partition: PartitionId) -> bool {
        !self.index.has(partition) || self.index.partition(partition).standing == Standing::Complete
    }

    /// The partition's completeness.
    pub fn standing(&self, partition: PartitionId) -> &Standing {
        &self.index.partition(partition).standing
    }

    /// Records that a pull has durably copied all of an owner's data. `partner` is that owner and whether it was complete, or
    /// `None` if there is no other owner. `others` lists all other owners.
    pub fn note_compared(
        &mut self,
        partition: PartitionId,
        partner: Option<(MemberId, bool)>,
        others: &[MemberId],
    ) -> (Position, Progress) {
        let standing = &mut self.index.partition_mut(partition).standing;
        let before = standing.clone();
        if let Some((partner, is_complete)) = partner.filter(|(partner, _)| others.contains(partner)) {
            standing.note(partner, is_complete);
        }
        let progress = standing.evaluate(others);
        if matches!(progress, Progress::Restored | Progress::Doubtful) {
            *standing = Standing::Complete;
        }
        let standing = standing.clone();
        if standing == before {
            return (Position(0), progress);
        }
        (self.append_completeness(partition, &standing), progress)
    }

    pub(in crate::storage) fn append_completeness(&mut self, partition: PartitionId, standing: &Standing) -> Position {
        let (compared, incomplete) = (standing.coded(), *standing != Standing::Complete);
        let record = Record::Standing { partition: partition.0, epoch: 0, incomplete, compared: &compared };
        let (position, _) = self.append(&record);
        self.want_sync(position);
        position
    }

    /// Drops a partition's data and marks it incomplete, as for a peer that regains ownership. Both changes are in one record, so
    /// that an emptied replica can never appear complete. The dot counter is kept (mutant `drop_counter`). The partition must be
    /// loaded.
    pub fn begin_anew(&mut self, partition: PartitionId) -> Position {
        let mut batch = BytesMut::new();
        let compared = Standing::lost().coded();
        Batch::push(&mut batch, &Record::PartitionDropped { partition: partition.0, epoch: 0 });
        Batch::push(&mut batch, &Record::Standing { partition: partition.0, epoch: 0, incomplete: true, compared: &compared });
        let (position, _) = self.append(&Record::Batch(Batch::new(&batch).expect("freshly encoded data is valid")));
        self.index.clear(partition);
        self.index.partition_mut(partition).standing = Standing::lost();
        self.forget_removed(partition);
        self.want_sync(position);
        position
    }

    /// The explicit contexts of a partition, in the order of their keys.
    pub fn contexts_of(&self, partition: PartitionId) -> impl Iterator<Item = &Seen> {
        self.index.partition(partition).contexts.values()
    }

    /// Implements the mutant `skip_seen`: marks all of this store's dots from earlier generations as seen. This is wrong because
    /// other owners may hold writes that it lost.
    pub(in crate::storage) fn skip_seen(&mut self) {
        let (actor, start) = (self.identity.actor, self.identity.start);
        for partition in &mut self.index.partitions {
            partition.clock.insert_interval(Interval { actor, first: 1, last: start.base() });
        }
    }

    /// The lowest generation of `actor` whose messages are accepted; `None` if it is not fenced.
    pub fn fence(&self, actor: Actor) -> Option<Start> {
        self.fences.get(&actor).map(|fence| fence.below)
    }

    /// All fences.
    pub fn fences(&self) -> impl Iterator<Item = (Actor, Fence)> {
        self.fences.iter().map(|(actor, fence)| (*actor, *fence))
    }

    /// Fences off the generations of `actor` before `below`. A fence only rises. In every sync mode, it may be relied on only once
    /// the returned LSN is durable. A `member` of 0 means unknown and keeps the recorded member.
    pub fn raise_fence(&mut self, actor: Actor, member: MemberId, below: Start) -> Position {
        if let Some(known) = self.fences.get(&actor)
            && known.below >= below
        {
            return known.position;
        }
        let known = self.fences.get(&actor).map(|known| known.member);
        let member = known.filter(|_| member == MemberId(0)).unwrap_or(member);
        let (position, _) = self.append(&Record::Fence { actor, member, below });
        self.want_sync(position);
        self.fences.insert(actor, Fence { member, below, position });
        position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(compared: &[(u128, bool)]) -> Standing {
        Standing::Incomplete { compared: compared.iter().map(|(member, complete)| (MemberId(*member), *complete)).collect() }
    }

    #[test]
    fn restoring_one_of_three_owners_needs_both_others_complete() {
        let others = [MemberId(2), MemberId(3)];
        let judged = |compared: &[(u128, bool)]| standing(compared).evaluate(&others);
        assert_eq!(judged(&[]), Progress::Pending);
        assert_eq!(judged(&[(2, true)]), Progress::Pending);
        assert_eq!(judged(&[(2, true), (3, true)]), Progress::Restored);
        assert_eq!(judged(&[(2, true), (3, false)]), Progress::Doubtful);
        assert_eq!(Standing::Complete.evaluate(&others), Progress::Whole);
    }

    #[test]
    fn a_sole_owner_completes_immediately_and_reports_possible_loss() {
        assert_eq!(Standing::lost().evaluate(&[]), Progress::Doubtful);
        assert_eq!(
            standing(&[(2, true)]).evaluate(&[MemberId(2)]),
            Progress::Restored,
            "of two owners the other one has every write"
        );
    }

    #[test]
    fn the_required_partners_intersect_every_majority() {
        for owners in 1..=7 {
            let majority = owners / 2 + 1;
            assert_eq!(needed(owners) + majority, owners + 1);
            assert!(owners == 1 || needed(owners) < owners, "there are so many others");
        }
    }

    #[test]
    fn partner_completeness_is_sticky_and_round_trips() {
        let mut one = Standing::lost();
        one.note(MemberId(5), true);
        one.note(MemberId(5), false);
        one.note(MemberId(u128::MAX), false);
        assert_eq!(one, standing(&[(5, true), (u128::MAX, false)]));
        assert_eq!(Standing::decoded(true, &one.coded()), one);
        assert_eq!(Standing::decoded(false, &[]), Standing::Complete);
    }
}
