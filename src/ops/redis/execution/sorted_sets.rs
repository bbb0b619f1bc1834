//! Reads and removes the members of a sorted set by their order.

use super::collection::{Collection, Entries};
use super::database::Database;
use super::members::Queried;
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
use crate::vclock::sorted::{RankQuery, Ranked, Ranking, Score, Scored, Span};
use crate::vclock::{MemberQuery, MemberReport};
use bytes::Bytes;
use std::collections::BTreeSet;

pub(crate) const SCORES: Collection<Score> = Collection { parse: scores_of, view: serial::Value::as_scores };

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

        // A scheduler removes its due jobs by their ranks from 0. The journal then needs their number, and not a copy of each.
        if matches!(query.span, Span::Ranks(0, _))
            && let Some(mut workspace) = self.workspace()
        {
            let count = workspace.read_ranks(key, &query)?.members.len();
            if count > 0 {
                workspace.change(key, KeyChange::Pop { end: End::Left, count, hold: None });
            }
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

    fn read_ranks(&mut self, key: &Bytes, query: &RankQuery) -> Result<Ranked, Response> {
        let set = self.get(key, serial::Value::as_sorted_set)?;
        Ok(set.map(|set| query.evaluate(&set.ranking, |name| set.scores.get(name))).unwrap_or_default())
    }
}

fn first_members(count: usize, is_reversed: bool) -> RankQuery {
    RankQuery { is_reversed, limit: count.try_into().unwrap_or(u32::MAX), ..RankQuery::of(Span::ALL) }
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
