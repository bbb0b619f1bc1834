//! A ranking, and an index of its scores by name.

use super::members::Members;
use crate::sequence::{Packed, Reader, Writer};
use crate::vclock::sorted::{Ranking, Score, Scored};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Clone, Default, Debug)]
pub(crate) struct SortedSet {
    pub ranking: Ranking,
    /// While the ranking is one leaf, this is only a view of it, and is not stored.
    pub scores: Members<Score>,
}

impl SortedSet {
    /// The last score of each name is kept.
    pub(super) fn insert_all(&mut self, members: Vec<Scored>) {
        if members.len() == 1 || !self.can_append(&members) {
            return members.into_iter().for_each(|Scored { score, name }| self.insert(name, score));
        }

        let had_index = self.has_index();
        self.ranking.append(members.iter().cloned());
        self.update_index(had_index, |index| members.into_iter().for_each(|Scored { score, name }| index.insert_new(name, score)));
    }

    /// True if the members are new and follow all others in order, as those of a snapshot do.
    fn can_append(&self, members: &[Scored]) -> bool {
        let mut names = BTreeSet::new();
        self.ranking.last().iter().chain(members).is_sorted()
            && members.iter().all(|member| names.insert(&member.name) && !self.scores.contains(&member.name))
    }

    fn insert(&mut self, name: Bytes, score: Score) {
        let had_index = self.has_index();
        if let Some(score) = self.scores.get(&name) {
            self.ranking.remove(&Scored { score, name: name.clone() });
        }
        self.ranking.insert(Scored { score, name: name.clone() });
        self.update_index(had_index, |index| index.insert(name, score));
    }

    /// `None` if the name is missing.
    pub(super) fn remove(&mut self, name: &Bytes) -> Option<()> {
        let had_index = self.has_index();
        self.ranking.remove(&Scored { score: self.scores.get(name)?, name: name.clone() });
        self.update_index(had_index, |index| _ = index.remove(name));
        Some(())
    }

    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) -> Vec<Scored> {
        let had_index = self.has_index();
        let members = Vec::from_iter(self.ranking.range(ranks.clone()));
        self.ranking.remove_ranks(ranks);
        self.update_index(had_index, |index| members.iter().for_each(|member| _ = index.remove(&member.name)));
        members
    }

    fn has_index(&self) -> bool {
        !self.ranking.is_one_leaf()
    }

    /// Repeats a change of the ranking in the index, unless that has to be created or dropped.
    fn update_index(&mut self, had_index: bool, change: impl FnOnce(&mut Members<Score>)) {
        if !self.has_index() {
            self.scores = Members::view_of(&self.ranking);
        } else if had_index {
            change(&mut self.scores);
        } else {
            self.scores = Members::of(self.ranking.range_as(0..self.ranking.len()));
        }
    }
}

impl PartialEq for SortedSet {
    fn eq(&self, other: &SortedSet) -> bool {
        self.ranking == other.ranking
    }
}

impl Packed for SortedSet {
    fn pack(&self, writer: &mut Writer) {
        self.ranking.pack(writer);
        if self.has_index() {
            self.scores.pack(writer);
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> SortedSet {
        let ranking: Ranking = reader.read();
        let scores = if ranking.is_one_leaf() { Members::view_of(&ranking) } else { reader.read() };
        SortedSet { ranking, scores }
    }
}
