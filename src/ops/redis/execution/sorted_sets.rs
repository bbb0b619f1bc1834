//! Reads and removes the members of a sorted set by their order.

use super::collection::{Collection, Entries};
use super::database::Database;
use super::members::Queried;
use super::scratch::{Scratch, copied_bytes};
use super::take::{self, Removal};
use super::workspace::Workspace;
use crate::evaluate::scores_in;
use crate::message::lock::LockMode;
use crate::message::operation::Operation;
use crate::message::{Found, FoundMembers};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::unexpected_reply;
use crate::serial::{self, End, KeyChange};
use crate::vclock::sorted::{Boundary, RankQuery, Ranked, Ranking, Score, Scored, Span};
use crate::vclock::{MemberQuery, MemberReport};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

pub(crate) const SCORES: Collection<Score> = Collection { parse: scores_of, view: serial::Value::as_scores };

/// Computes a result from the number of some members, and from as many of them as it needs.
type Scan<'a, T> = &'a dyn Fn(usize, &mut dyn Iterator<Item = Scored>, &mut Scratch) -> Result<T, Response>;

impl<B: RedisBackend> Database<B> {
    /// Runs a query of the order of a sorted set. A missing key is an empty set.
    pub(crate) async fn read_ranks(&self, key: &Bytes, query: RankQuery) -> Result<Ranked, Response> {
        if let Some(mut workspace) = self.workspace() {
            return workspace.read_ranks(key, &query);
        }

        let mut queried =
            self.read_members(key, MemberQuery::Ranks(Box::new(RankQuery { may_decline: true, ..query.clone() }))).await?;

        // The replicas of a set that keeps changing never agree, and merging them costs all its members. The lock pauses writes.
        if matches!(queried, Queried::Diverged) {
            let mut locked = self.lock([key.clone()], LockMode::Shared).await;
            locked.count_commands(0);
            locked.set_read_quorum(self.quorums.r);
            queried = locked.peek_members(key, MemberQuery::Ranks(Box::new(query.clone()))).await?;
        }
        ranked_in(queried, &query)
    }

    /// Scans the members in disjoint ranges of scores, one range after another. A missing key is an empty set.
    pub(crate) async fn scan_scores<T>(
        &self,
        key: &Bytes,
        ranges: &[RangeInclusive<Score>],
        scan: Scan<'_, T>,
    ) -> Result<T, Response> {
        if let Some(mut workspace) = self.workspace() {
            return workspace.scan_scores(key, ranges, scan);
        }

        // A sharded set is no larger than a document, so the members can be read at once.
        let members = Box::pin(self.read_score_ranges(key, ranges)).await?;
        scan(members.len(), &mut members.into_iter(), &mut Scratch::unlimited())
    }

    async fn read_score_ranges(&self, key: &Bytes, ranges: &[RangeInclusive<Score>]) -> Result<Vec<Scored>, Response> {
        // Each query of a copy or of a linearizable key would read and sort the whole set.
        if !self.reads_plainly(key) {
            return Ok(members_in(&SCORES.all(self, key).await?, ranges));
        }

        // The lock pauses writes, so that a member cannot move from a range that is read later to one that is read earlier.
        let mut locked = self.lock([key.clone()], LockMode::Shared).await;
        locked.count_commands(0);
        locked.set_read_quorum(self.quorums.r);
        let queries = ranges.iter().map(|range| locked.peek_members(key, MemberQuery::Ranks(Box::new(query_of(range)))));
        let replies = join_all(queries).await;
        self.count_lookup(!matches!(replies.first(), Some(Ok(Queried::Whole(None)))));

        let mut members = Vec::new();
        for (reply, range) in replies.into_iter().zip(ranges) {
            match reply? {
                Queried::Whole(found) => return Ok(members_in(&scores_of(found)?, ranges)),
                queried => members.extend(ranked_in(queried, &query_of(range))?.members),
            }
        }

        // Under faults, a write can bypass the lock.
        let mut names = BTreeSet::new();
        members.retain(|member| names.insert(member.name.clone()));
        Ok(members)
    }

    /// Removes and returns the lowest members in order, or with `is_reversed` the highest.
    pub(crate) async fn pop_scored(&self, key: &Bytes, count: usize, is_reversed: bool) -> Result<Vec<Scored>, Response> {
        if let Some(mut workspace) = self.workspace() {
            return workspace.pop_scored(key, count, is_reversed);
        }

        let mut removed = take::pop(self, key, &first_members(count, is_reversed)).await?;
        removed.sort();
        if is_reversed {
            removed.reverse();
        }
        Ok(removed)
    }

    /// Removes the members in a span, and returns their number.
    pub(crate) async fn remove_span(&self, key: &Bytes, span: Span) -> Result<usize, Response> {
        let query = RankQuery::of(span);
        if let Some(mut workspace) = self.workspace()
            && let Some(count) = workspace.remove_outer_span(key, &query)?
        {
            return Ok(count);
        }
        take::remove_all(self, key, &query).await
    }
}

impl Workspace {
    /// [`Database::pop_scored`] in a serial database.
    pub(crate) fn pop_scored(&mut self, key: &Bytes, count: usize, is_reversed: bool) -> Result<Vec<Scored>, Response> {
        let members = self.read_ranks(key, &first_members(count, is_reversed))?.members;
        self.pop(key, if is_reversed { End::Right } else { End::Left }, members.len());
        Ok(members)
    }

    fn scan_scores<T>(&mut self, key: &Bytes, ranges: &[RangeInclusive<Score>], scan: Scan<'_, T>) -> Result<T, Response> {
        let set = self.get(key, serial::Value::as_sorted_set)?.cloned().unwrap_or_default();
        let ranks = Vec::from_iter(ranges.iter().map(|range| {
            let ranked = RankQuery { limit: 0, ..query_of(range) }.evaluate(&set.ranking, |_| None);
            ranked.rank as usize..(ranked.rank + ranked.count) as usize
        }));

        let total = ranks.iter().map(ExactSizeIterator::len).sum();
        let mut members = ranks.into_iter().filter(|ranks| !ranks.is_empty()).flat_map(|ranks| set.ranking.range(ranks));
        scan(total, &mut members, &mut self.scratch)
    }

    fn read_ranks(&mut self, key: &Bytes, query: &RankQuery) -> Result<Ranked, Response> {
        let Some(set) = self.get(key, serial::Value::as_sorted_set)?.cloned() else { return Ok(Ranked::default()) };
        let selected = query.select(&set.ranking, |name| set.scores.get(name));
        self.scratch.claim(copied_bytes::<Score>(selected.returned.len()))?;
        Ok(query.read(&set.ranking, selected))
    }

    /// Removes a span that lies at an end of its set, and returns its number of members. `None` for any other span.
    ///
    /// The journal then needs their number and not a copy of each, so the removal takes no memory, however long the span.
    fn remove_outer_span(&mut self, key: &Bytes, query: &RankQuery) -> Result<Option<usize>, Response> {
        let Some(set) = self.get(key, serial::Value::as_sorted_set)? else { return Ok(Some(0)) };
        let ranks = query.select(&set.ranking, |name| set.scores.get(name)).returned;
        let end = match ranks.start {
            _ if ranks.is_empty() => return Ok(Some(0)),
            0 => End::Left,
            _ if ranks.end == set.ranking.len() => End::Right,
            _ => return Ok(None),
        };

        self.change(key, KeyChange::Pop { end, count: ranks.len(), hold: None });
        Ok(Some(ranks.len()))
    }
}

fn first_members(count: usize, is_reversed: bool) -> RankQuery {
    RankQuery { is_reversed, limit: count.try_into().unwrap_or(u32::MAX), ..RankQuery::of(Span::ALL) }
}

fn query_of(range: &RangeInclusive<Score>) -> RankQuery {
    RankQuery::of(Span::Between(Boundary::BeforeScore(*range.start()), Boundary::AfterScore(*range.end())))
}

/// The members in each range of scores, in order.
fn members_in(scores: &Entries<Score>, ranges: &[RangeInclusive<Score>]) -> Vec<Scored> {
    let mut members = Vec::new();
    for range in ranges {
        let start = members.len();
        let inside = scores.iter().filter(|(_, score)| range.contains(score));
        members.extend(inside.map(|(name, score)| Scored { score: *score, name: name.clone() }));
        members[start..].sort();
    }
    members
}

fn scores_of(found: Option<Found>) -> Result<Entries<Score>, Response> {
    Ok(scores_in(found.and_then(|found| found.value).as_ref())?)
}

/// The result of a query, from the reply to it or from the whole value.
fn ranked_in(queried: Queried, query: &RankQuery) -> Result<Ranked, Response> {
    match queried {
        Queried::Answered(FoundMembers { report: MemberReport::Ranks(ranked), .. }) => Ok(ranked),
        Queried::Whole(found) => {
            let scores = scores_of(found)?;
            let ranking = Ranking::new(scores.iter().map(|(name, score)| Scored { score: *score, name: name.clone() }).collect());
            Ok(query.evaluate(&ranking, |name| scores.get(name).copied()))
        }
        _ => Err(unexpected_reply().into()),
    }
}

impl Removal for RankQuery {
    type Member = Scored;

    fn name(member: &Scored) -> &Bytes {
        &member.name
    }

    fn limit(&self) -> usize {
        self.limit as usize
    }

    fn is_pop(&self) -> bool {
        self.span == Span::ALL
    }

    async fn find(&self, db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Option<Vec<Scored>>, Response> {
        let queried = db.peek_members(key, MemberQuery::Ranks(Box::new(self.clone()))).await?;
        let may_be_stale = matches!(&queried, Queried::Whole(Some(found)) if found.stood_in > 0);
        let members = ranked_in(queried, self)?.members;
        Ok((!may_be_stale).then_some(members))
    }

    async fn find_on_copy(&self, copy: &Database<impl RedisBackend>, key: &Bytes) -> Result<Vec<Scored>, Response> {
        Ok(copy.read_ranks(key, self.clone()).await?.members)
    }

    fn unchanged(members: &[Scored], found: Option<Found>) -> Result<Vec<Scored>, Response> {
        let scores = scores_of(found)?;
        Ok(members.iter().filter(|member| scores.get(&member.name) == Some(&member.score)).cloned().collect())
    }

    fn operation(names: BTreeSet<Bytes>) -> Operation {
        Operation::RemoveScores(names)
    }
}
