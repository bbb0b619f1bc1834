//! A ranking, and an index of its scores by name.

use super::members::Members;
use crate::base::btree::{Packed, Reader, Writer};
use crate::vclock::sorted::{Ranking, Score, Scored};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

/// The members of a range that are decoded at once, in order to remove them from the index.
const DISCARDED_PER_STEP: usize = 4_096;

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
        if had_index {
            members.into_iter().for_each(|Scored { score, name }| self.scores.insert(name, score));
        }
        self.refresh_index(had_index);
    }

    /// True if the members are new and follow all others in order, as those of a snapshot do.
    fn can_append(&self, members: &[Scored]) -> bool {
        let mut names = BTreeSet::new();
        self.ranking.last().iter().chain(members).is_sorted()
            && members.iter().all(|member| names.insert(&member.name) && !self.scores.contains(&member.name))
    }

    fn insert(&mut self, name: Bytes, score: Score) {
        let had_index = self.has_index();
        let previous = if had_index { self.scores.replace(name.clone(), score) } else { self.scores.get(&name) };
        if let Some(score) = previous {
            self.ranking.remove(&Scored { score, name: name.clone() });
        }
        self.ranking.insert(Scored { score, name });
        self.refresh_index(had_index);
    }

    /// `None` if the name is missing.
    pub(super) fn remove(&mut self, name: &Bytes) -> Option<()> {
        let had_index = self.has_index();
        let score = if had_index { self.scores.remove(name) } else { self.scores.get(name) }?;
        self.ranking.remove(&Scored { score, name: name.clone() });
        self.refresh_index(had_index);
        Some(())
    }

    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) -> Vec<Scored> {
        let had_index = self.has_index();
        let members = Vec::from_iter(self.ranking.range(ranks.clone()));
        self.ranking.remove_ranks(ranks);
        if had_index && self.has_index() {
            members.iter().for_each(|member| _ = self.scores.remove(&member.name));
        }
        self.refresh_index(had_index);
        members
    }

    /// Like [`SortedSet::remove_ranks`], and takes no memory for the members.
    pub(super) fn discard_ranks(&mut self, mut ranks: Range<usize>) {
        // If most members go, indexing the others is quicker. It also copies fewer of the leaves that a clone shares.
        if ranks.len() > DISCARDED_PER_STEP && ranks.len() > self.ranking.len() / 2 {
            self.ranking.remove_ranks(ranks);
            self.scores = Members::default();
            for member in self.ranking.iter() {
                self.scores.insert(member.name, member.score);
            }
            return self.refresh_index(true);
        }

        while !ranks.is_empty() {
            let count = ranks.len().min(DISCARDED_PER_STEP);
            self.remove_ranks(ranks.start..ranks.start + count);
            ranks.end -= count;
        }
    }

    fn has_index(&self) -> bool {
        !self.ranking.is_one_leaf()
    }

    /// Renews the view after a change of the ranking, or creates the index once the ranking has outgrown one leaf.
    fn refresh_index(&mut self, had_index: bool) {
        if !self.has_index() {
            self.scores = Members::view_of(&self.ranking);
        } else if !had_index {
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
