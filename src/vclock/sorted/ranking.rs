//! The members of a sorted set in order.

use super::Score;
use crate::base::btree::{Packed, Place, Reader, Sequence, Writer};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{Deref, Range};

/// A member. Those of equal score are in the order of their names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Scored {
    pub score: Score,
    pub name: Bytes,
}

/// Dereferences to its members.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Ranking(Sequence<Scored>);

impl Ranking {
    /// Requires: the names are distinct.
    pub fn new(mut members: Vec<Scored>) -> Ranking {
        members.sort_unstable();
        Ranking(Sequence::from_iter(members))
    }

    pub fn memory_bytes(&self) -> usize {
        self.size().memory_bytes
    }

    /// Requires: no member has its name.
    pub fn insert(&mut self, member: Scored) {
        self.0.insert(self.place_of_member(member.score, &member.name), &member);
    }

    /// Requires: it is a member, with this score.
    pub fn remove(&mut self, member: &Scored) {
        let place = self.place_of_member(member.score, &member.name);
        debug_assert_eq!(self.at(place.index()), *member);
        self.0.remove_at(place);
    }

    /// Requires: the members have new names, and follow all others in order.
    pub fn append(&mut self, members: impl Iterator<Item = Scored>) {
        self.0.insert_all(self.len(), members);
    }

    pub fn remove_ranks(&mut self, ranks: Range<usize>) {
        self.0.remove(ranks);
    }

    pub fn into_members(self) -> Sequence<Scored> {
        self.0
    }

    /// The number of members before this one.
    pub(super) fn rank_of(&self, score: Score, name: &[u8]) -> usize {
        self.place_of_member(score, name).index()
    }

    fn place_of_member(&self, score: Score, name: &[u8]) -> Place {
        let (place, _) = self.search(Some(ordered_bits(score)), |mut record| {
            let other_name = record.slice();
            (record.read::<Score>(), other_name).cmp(&(score, name))
        });
        place
    }

    /// The number of leading members for which `is_before` holds. `boundary` is the score at which that ends, if it is known.
    pub(super) fn count_before(&self, boundary: Option<Score>, is_before: &dyn Fn(Score, &[u8]) -> bool) -> usize {
        self.rank(boundary.map(ordered_bits), &|mut record| {
            let name = record.slice();
            is_before(record.read(), name)
        })
    }
}

/// A number with the order of the score.
fn ordered_bits(score: Score) -> u64 {
    if score.get() < 0.0 { !u64::from(score) } else { u64::from(score) | 1 << 63 }
}

impl Deref for Ranking {
    type Target = Sequence<Scored>;

    fn deref(&self) -> &Sequence<Scored> {
        &self.0
    }
}

impl Packed for Score {
    fn pack(&self, writer: &mut Writer) {
        writer.fixed((*self).into());
    }

    fn unpack(reader: &mut Reader<'_>) -> Score {
        reader.fixed().try_into().expect("a score was written here")
    }
}

/// The name comes first, so that a small ranking can be read as a map of names to scores.
impl Packed for Scored {
    fn pack(&self, writer: &mut Writer) {
        writer.name(&self.name);
        self.score.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Scored {
        Scored { name: reader.read(), score: reader.read() }
    }

    fn sort_prefix(mut record: Reader<'_>) -> u64 {
        record.slice();
        ordered_bits(record.read())
    }
}

impl Packed for Ranking {
    fn pack(&self, writer: &mut Writer) {
        self.0.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Ranking {
        Ranking(reader.read())
    }
}
