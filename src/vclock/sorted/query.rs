//! Counts, ranks and ranges of a sorted set, which are all one kind of query.

use super::{Ranking, Score, Scored};
use crate::limits::PATH_BYTES_MAX;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Locates consecutive members of a sorted set, and returns some of them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RankQuery {
    pub(crate) span: Span,
    /// Ranks and the offset count from the highest score.
    pub(crate) is_reversed: bool,
    /// The members of the span to skip.
    pub(crate) offset: u32,
    /// The most members to return.
    pub(crate) limit: u32,
    /// If the replicas differ, the coordinator reports that instead of reading the whole set.
    pub(crate) may_decline: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Span {
    /// The first and the last rank. A negative one counts from the end.
    Ranks(i64, i64),
    /// The lower and the upper boundary, in either direction.
    Between(Boundary, Boundary),
    Member(Bytes),
}

/// A position between two members. One by name is meaningful only if all scores are equal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Boundary {
    Start,
    BeforeScore(Score),
    AfterScore(Score),
    BeforeName(Bytes),
    AfterName(Bytes),
    End,
}

/// The result of a [`RankQuery`], in its direction.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Ranked {
    /// The rank of the span's first member, if it has any.
    pub rank: u32,
    /// The number of members in the span.
    pub count: u32,
    pub members: Vec<Scored>,
}

/// The place of a query's members in a ranking.
#[derive(Default)]
pub(crate) struct SelectedRanks {
    /// In the direction of the query.
    span: Range<usize>,
    /// The ascending ranks of the members that it returns.
    pub returned: Range<usize>,
}

impl Span {
    pub const ALL: Span = Span::Ranks(0, -1);
}

impl RankQuery {
    /// Returns all members of a span, in ascending order.
    pub(crate) fn of(span: Span) -> RankQuery {
        RankQuery { span, is_reversed: false, offset: 0, limit: u32::MAX, may_decline: false }
    }

    /// Every member of a document is shorter than a path, and so compares with a shortened name as with the whole one.
    pub(crate) fn shorten_names(&mut self) {
        match &mut self.span {
            Span::Ranks(..) => {}
            Span::Member(name) => name.truncate(PATH_BYTES_MAX),
            Span::Between(lower, upper) => {
                for boundary in [lower, upper] {
                    if let Boundary::BeforeName(name) | Boundary::AfterName(name) = boundary {
                        name.truncate(PATH_BYTES_MAX);
                    }
                }
            }
        }
    }

    /// `score_of` looks up a member of the ranking by name.
    pub(crate) fn evaluate(&self, ranking: &Ranking, score_of: impl Fn(&Bytes) -> Option<Score>) -> Ranked {
        self.read(ranking, self.select(ranking, score_of))
    }

    /// The first half of [`RankQuery::evaluate`], which copies no member.
    pub(crate) fn select(&self, ranking: &Ranking, score_of: impl Fn(&Bytes) -> Option<Score>) -> SelectedRanks {
        let len = ranking.len();
        // Converts between ascending ranks and those of the query, either way.
        let directed = |ranks: Range<usize>| if self.is_reversed { len - ranks.end..len - ranks.start } else { ranks };

        let span = match &self.span {
            Span::Ranks(first, last) => {
                let from_start = |rank: i64| if rank < 0 { rank + len as i64 } else { rank };
                let clamp = |rank: i64| rank.clamp(0, len as i64) as usize;
                clamp(from_start(*first))..clamp(from_start(*last).saturating_add(1))
            }
            Span::Between(lower, upper) => directed(lower.rank_in(ranking)..upper.rank_in(ranking)),
            Span::Member(name) => {
                let Some(score) = score_of(name) else { return SelectedRanks::default() };
                let rank = ranking.rank_of(score, name);
                directed(rank..rank + 1)
            }
        };

        let skipped = span.len().min(self.offset as usize);
        let count = (span.len() - skipped).min(self.limit as usize);
        let returned = directed(span.start + skipped..span.start + skipped + count);
        SelectedRanks { span, returned }
    }

    /// The second half of [`RankQuery::evaluate`].
    pub(crate) fn read(&self, ranking: &Ranking, SelectedRanks { span, returned }: SelectedRanks) -> Ranked {
        let mut members = Vec::from_iter(ranking.range(returned));
        if self.is_reversed {
            members.reverse();
        }
        Ranked { rank: span.start as u32, count: span.len() as u32, members }
    }
}

impl Boundary {
    fn rank_in(&self, ranking: &Ranking) -> usize {
        match self {
            Boundary::Start => 0,
            Boundary::BeforeScore(limit) => ranking.count_before(Some(*limit), &|score, _| score < *limit),
            Boundary::AfterScore(limit) => ranking.count_before(Some(*limit), &|score, _| score <= *limit),
            Boundary::BeforeName(limit) => ranking.count_before(None, &|_, name| name < &limit[..]),
            Boundary::AfterName(limit) => ranking.count_before(None, &|_, name| name <= &limit[..]),
            Boundary::End => ranking.len(),
        }
    }
}
