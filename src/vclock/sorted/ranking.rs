//! The members of a sorted set in order.

use super::Score;
use crate::sequence::{Element, HeapSize, Sequence};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A member. Those of equal score are in the order of their names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Scored {
    pub score: Score,
    pub name: Bytes,
}

impl HeapSize for Scored {
    fn heap_bytes(&self) -> usize {
        self.name.heap_bytes()
    }
}

impl Element for Scored {}

#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Ranking(Sequence<Scored>);

impl Ranking {
    /// Requires: the names are distinct.
    pub fn new(mut members: Vec<Scored>) -> Ranking {
        members.sort_unstable();

        let mut sequence = Sequence::default();
        for member in members {
            sequence.insert(sequence.len(), member);
        }
        Ranking(sequence)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    /// Requires: no member has its name.
    pub fn insert(&mut self, member: Scored) {
        self.0.insert(self.rank(|other| *other < member), member);
    }

    /// Requires: it is a member, with this score.
    pub fn remove(&mut self, member: &Scored) {
        let removed = self.0.remove(self.rank(|other| other < member));
        debug_assert_eq!(removed, *member);
    }

    /// The number of leading members for which `is_before` holds.
    pub(super) fn rank(&self, is_before: impl Fn(&Scored) -> bool) -> usize {
        self.0.partition_point(is_before)
    }

    /// The members from this rank on.
    pub fn starting_at(&self, rank: usize) -> impl Iterator<Item = &Scored> {
        self.0.range(rank..self.len())
    }
}
