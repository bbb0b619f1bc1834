//! The commands that remove members by their position.

use super::arguments::By;
use super::read::members_reply;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::commands::pop_arguments::{MultiPop, parse_pop_count, parse_wait};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::wait::Awaited;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, name_reply, syntax_error};
use crate::vclock::sorted::Scored;
use bytes::Bytes;

fn member_reply(member: Scored) -> Response {
    Response::Array(vec![Response::Bulk(member.name), Response::Double(member.score)])
}

async fn pop(db: &Database<impl RedisBackend>, args: &[Bytes], is_reversed: bool) -> CommandResult {
    match &args[2..] {
        [] => Ok(db.pop_scored(&args[1], 1, is_reversed).await?.pop().map_or(Response::Array(Vec::new()), member_reply)),
        [count] => Ok(members_reply(db.pop_scored(&args[1], parse_pop_count(count)?, is_reversed).await?, true)),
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

/// Pops from the first key that exists, and replies with its name and its members. If no key exists, the command waits for one.
fn pop_or_wait(
    workspace: &mut Workspace,
    pop: MultiPop<'_, bool>,
    timeout: &Bytes,
    reply: fn(Response, Vec<Scored>) -> Vec<Response>,
) -> CommandResult {
    let wait = parse_wait(timeout, Awaited::SortedSet)?;
    for key in pop.keys {
        let members = workspace.pop_scored(key, pop.count, pop.end)?;
        if !members.is_empty() {
            return Ok(Response::Array(reply(name_reply(key), members)));
        }
    }

    workspace.wait(wait);
    Ok(Response::NullArray)
}

fn nested_reply(key: Response, members: Vec<Scored>) -> Vec<Response> {
    vec![key, Response::Array(members.into_iter().map(member_reply).collect())]
}

/// `ZMPOP numkeys key … MIN | MAX [COUNT count]`.
pub async fn zmpop(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let pop = MultiPop::parse(&args[1..], parse_end)?;
    for key in pop.keys {
        let members = db.pop_scored(key, pop.count, pop.end).await?;
        if !members.is_empty() {
            return Ok(Response::Array(nested_reply(name_reply(key), members)));
        }
    }
    Ok(Response::NullArray)
}

/// `BZMPOP timeout numkeys key … MIN | MAX [COUNT count]`.
pub fn bzmpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    pop_or_wait(workspace, MultiPop::parse(&args[2..], parse_end)?, &args[1], nested_reply)
}

fn blocking_pop(workspace: &mut Workspace, args: &[Bytes], is_reversed: bool) -> CommandResult {
    let pop = MultiPop { keys: &args[1..args.len() - 1], end: is_reversed, count: 1 };
    let reply = |key, members: Vec<Scored>| vec![key, Response::Bulk(members[0].name.clone()), Response::Double(members[0].score)];
    pop_or_wait(workspace, pop, &args[args.len() - 1], reply)
}

/// `BZPOPMIN key … timeout`.
pub fn bzpopmin(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    blocking_pop(workspace, args, false)
}

/// `BZPOPMAX key … timeout`.
pub fn bzpopmax(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    blocking_pop(workspace, args, true)
}

async fn remove_range(db: &Database<impl RedisBackend>, args: &[Bytes], by: By) -> CommandResult {
    db.remove_span(&args[1], by.parse_span(&args[2], &args[3])?).await.map(Response::count)
}

/// `ZREMRANGEBYRANK key start stop`.
pub async fn zremrangebyrank(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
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
