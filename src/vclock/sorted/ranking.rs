//! The members of a sorted set in order.
//!
//! They are kept in short runs. A change moves the members of one run, and a rank adds up the lengths of a few hundred.

use super::Score;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A run is split when it has twice this many members. Tests use short runs, so that a few members fill several.
const RUN_MEMBERS: usize = if cfg!(test) { 4 } else { 128 };
/// Approximate memory of a member besides its name, with the spare capacity of its run.
const MEMBER_BYTES: usize = 2 * size_of::<Scored>() + 16;

/// A member. Those of equal score are in the order of their names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Scored {
    pub score: Score,
    pub name: Bytes,
}

#[derive(Default, Debug)]
pub(crate) struct Ranking {
    /// None is empty.
    runs: Vec<Vec<Scored>>,
    len: usize,
    name_bytes: usize,
}

impl Ranking {
    /// Requires: the names are distinct.
    pub fn new(mut members: Vec<Scored>) -> Ranking {
        members.sort_unstable();
        let len = members.len();
        let name_bytes = members.iter().map(|member| member.name.len()).sum();

        let mut members = members.into_iter();
        let runs = (0..len.div_ceil(RUN_MEMBERS)).map(|_| members.by_ref().take(RUN_MEMBERS).collect()).collect();
        Ranking { runs, len, name_bytes }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn memory_bytes(&self) -> usize {
        self.len * MEMBER_BYTES + self.name_bytes
    }

    /// Requires: no member has its name.
    pub fn insert(&mut self, member: Scored) {
        self.len += 1;
        self.name_bytes += member.name.len();
        let Some((index, offset)) = self.locate(|other| *other < member) else { return self.runs.push(vec![member]) };

        let run = &mut self.runs[index];
        run.insert(offset, member);
        if run.len() == 2 * RUN_MEMBERS {
            let upper = run.split_off(RUN_MEMBERS);
            self.runs.insert(index + 1, upper);
        }
    }

    /// Requires: it is a member, with this score.
    pub fn remove(&mut self, member: &Scored) {
        let (index, offset) = self.locate(|other| other <= member).expect("it is a member");
        let removed = self.runs[index].remove(offset - 1);
        debug_assert_eq!(removed, *member);
        self.len -= 1;
        self.name_bytes -= member.name.len();

        if self.runs[index].is_empty() {
            self.runs.remove(index);
        }
        // Sparse runs would keep their capacity, and make ranks slow.
        if self.runs.len() > 4 * self.len.div_ceil(RUN_MEMBERS) {
            *self = Ranking::new(self.runs.drain(..).flatten().collect());
        }
    }

    /// The number of leading members for which `is_before` holds.
    pub(super) fn rank(&self, is_before: impl Fn(&Scored) -> bool) -> usize {
        self.locate(is_before).map_or(0, |(index, offset)| self.runs[..index].iter().map(Vec::len).sum::<usize>() + offset)
    }

    /// The members from this rank on.
    pub(super) fn starting_at(&self, mut rank: usize) -> impl Iterator<Item = &Scored> {
        let mut runs = &self.runs[..];
        while let [first, rest @ ..] = runs
            && first.len() <= rank
        {
            rank -= first.len();
            runs = rest;
        }
        runs.iter().flatten().skip(rank)
    }

    /// The run and the offset in it at which those members end. `None` if there is no run.
    fn locate(&self, is_before: impl Fn(&Scored) -> bool) -> Option<(usize, usize)> {
        let index = self.runs.partition_point(|run| is_before(&run[0])).saturating_sub(1);
        Some((index, self.runs.get(index)?.partition_point(is_before)))
    }
}
