//! The commands that remove members by their position.

use super::arguments::By;
use super::read::{members_reply, ranked_in, read_ranks, scores_of};
use crate::message::Found;
use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::commands::pop_arguments::{MultiPop, parse_pop_count, parse_wait};
use crate::ops::redis::commands::take::{self, Removal};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::members::Queried;
use crate::ops::redis::execution::wait::Awaited;
use crate::ops::redis::response::{CommandResult, Response, name_reply, syntax_error};
use crate::serial::{End, KeyChange};
use crate::vclock::MemberQuery;
use crate::vclock::sorted::{RankQuery, Scored, Span};
use bytes::Bytes;
use std::collections::BTreeSet;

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
        Ok(read_ranks(copy, key, self.clone()).await?.members)
    }

    fn unchanged(members: &[Scored], found: Option<Found>) -> Result<Vec<Scored>, Response> {
        let scores = scores_of(found)?;
        Ok(members.iter().filter(|member| scores.get(&member.name) == Some(&member.score)).cloned().collect())
    }

    fn operation(names: BTreeSet<Bytes>) -> Operation {
        Operation::RemoveScores(names)
    }
}

/// Removes and returns the members at one end, in order.
async fn take_first(
    db: &Database<impl RedisBackend>,
    key: &Bytes,
    count: usize,
    is_reversed: bool,
) -> Result<Vec<Scored>, Response> {
    let query = RankQuery { is_reversed, limit: count.try_into().unwrap_or(u32::MAX), ..RankQuery::of(Span::ALL) };
    if db.is_serial() {
        return take_serial(db, key, query).await;
    }

    let mut removed = take::pop(db, key, &query).await?;
    removed.sort();
    if is_reversed {
        removed.reverse();
    }
    Ok(removed)
}

async fn take_serial(db: &Database<impl RedisBackend>, key: &Bytes, query: RankQuery) -> Result<Vec<Scored>, Response> {
    let end = if query.is_reversed { End::Right } else { End::Left };
    let members = read_ranks(db, key, query).await?.members;
    if let Some(mut workspace) = db.workspace() {
        workspace.pop(key, end, members.len());
    }
    Ok(members)
}

fn member_reply(member: Scored) -> Response {
    Response::Array(vec![Response::Bulk(member.name), Response::Double(member.score)])
}

async fn pop(db: &Database<impl RedisBackend>, args: &[Bytes], is_reversed: bool) -> CommandResult {
    match &args[2..] {
        [] => Ok(take_first(db, &args[1], 1, is_reversed).await?.pop().map_or(Response::Array(Vec::new()), member_reply)),
        [count] => Ok(members_reply(take_first(db, &args[1], parse_pop_count(count)?, is_reversed).await?, true)),
        _ => Err(syntax_error()),
    }
}

/// `ZPOPMIN key [count]`.
pub async fn zpopmin(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    pop(db, args, false).await
}

/// `ZPOPMAX key [count]`.
pub async fn zpopmax(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    pop(db, args, true).await
}

/// True for the end with the highest scores.
fn parse_end(arg: &[u8]) -> Result<bool, Response> {
    match &arg.to_ascii_uppercase()[..] {
        b"MIN" => Ok(false),
        b"MAX" => Ok(true),
        _ => Err(syntax_error()),
    }
}

/// Pops from the first key that exists, and replies with its name and its members. With a timeout, it waits for one.
async fn pop_first(
    db: &Database<impl RedisBackend>,
    pop: MultiPop<'_, bool>,
    timeout: Option<&Bytes>,
    reply: fn(Response, Vec<Scored>) -> Vec<Response>,
) -> CommandResult {
    let wait = timeout.map(|timeout| parse_wait(timeout, Awaited::SortedSet)).transpose()?;
    for key in pop.keys {
        let members = take_first(db, key, pop.count, pop.end).await?;
        if !members.is_empty() {
            return Ok(Response::Array(reply(name_reply(key), members)));
        }
    }

    if let Some((wait, mut workspace)) = wait.zip(db.workspace()) {
        workspace.wait(wait);
    }
    Ok(Response::NullArray)
}

fn nested_reply(key: Response, members: Vec<Scored>) -> Vec<Response> {
    vec![key, Response::Array(members.into_iter().map(member_reply).collect())]
}

/// `ZMPOP numkeys key … MIN | MAX [COUNT count]`.
pub async fn zmpop(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    pop_first(db, MultiPop::parse(&args[1..], parse_end)?, None, nested_reply).await
}

/// `BZMPOP timeout numkeys key … MIN | MAX [COUNT count]`.
pub async fn bzmpop(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    pop_first(db, MultiPop::parse(&args[2..], parse_end)?, Some(&args[1]), nested_reply).await
}

async fn blocking_pop(db: &Database<impl RedisBackend>, args: &[Bytes], is_reversed: bool) -> CommandResult {
    let pop = MultiPop { keys: &args[1..args.len() - 1], end: is_reversed, count: 1 };
    let reply = |key, members: Vec<Scored>| vec![key, Response::Bulk(members[0].name.clone()), Response::Double(members[0].score)];
    pop_first(db, pop, args.last(), reply).await
}

/// `BZPOPMIN key … timeout`.
pub async fn bzpopmin(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    blocking_pop(db, args, false).await
}

/// `BZPOPMAX key … timeout`.
pub async fn bzpopmax(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    blocking_pop(db, args, true).await
}

async fn remove_range(db: &Database<impl RedisBackend>, args: &[Bytes], by: By) -> CommandResult {
    let query = RankQuery::of(by.parse_span(&args[2], &args[3])?);
    take::remove_all(db, &args[1], &query).await.map(Response::count)
}

/// `ZREMRANGEBYRANK key start stop`.
pub async fn zremrangebyrank(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    // A scheduler removes its due jobs in this way. The journal then needs their number, and not a copy of each.
    if db.is_serial() && args[2] == "0" {
        let count = read_ranks(db, &args[1], RankQuery::of(By::Rank.parse_span(&args[2], &args[3])?)).await?.members.len();
        if count > 0
            && let Some(mut workspace) = db.workspace()
        {
            workspace.change(&args[1], KeyChange::Pop { end: End::Left, count, hold: None });
        }
        return Ok(Response::count(count));
    }
    remove_range(db, args, By::Rank).await
}

/// `ZREMRANGEBYSCORE key min max`.
pub async fn zremrangebyscore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    remove_range(db, args, By::Score).await
}

/// `ZREMRANGEBYLEX key min max`.
pub async fn zremrangebylex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    remove_range(db, args, By::Name).await
}
