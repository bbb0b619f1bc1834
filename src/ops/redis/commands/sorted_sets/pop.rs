//! The commands that remove members by their position.

use super::arguments::{By, saturate};
use super::read::pairs_reply;
use super::take::take;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, name_reply, syntax_error};
use crate::vclock::sorted::{RankQuery, Scored, Span};
use bytes::Bytes;

/// Removes and returns the members at one end, in order.
async fn take_first(db: &Database<impl RedisBackend>, key: &Bytes, count: i64, is_reversed: bool) -> Result<Vec<Scored>, Response> {
    let query = RankQuery { is_reversed, limit: saturate(count), ..RankQuery::of(Span::ALL) };
    let mut removed = Vec::new();

    match take(db, key, &query, &mut removed).await {
        Err(error) if removed.is_empty() => return Err(error),
        Err(error) if error.is_unknown() => return Err(interrupted()),
        // A refused write has removed nothing, and its error would lose the members of the earlier ones.
        Ok(()) | Err(_) => {}
    }

    removed.sort();
    if is_reversed {
        removed.reverse();
    }
    Ok(removed)
}

fn interrupted() -> Response {
    ErrorCode::Unknown.reply("the command was interrupted after it had removed some of the members")
}

fn member_reply(member: Scored) -> Response {
    Response::Array(vec![Response::Bulk(member.name), Response::Double(member.score)])
}

async fn pop(db: &Database<impl RedisBackend>, args: &[Bytes], is_reversed: bool) -> CommandResult {
    match &args[2..] {
        [] => Ok(take_first(db, &args[1], 1, is_reversed).await?.pop().map_or(Response::Array(Vec::new()), member_reply)),
        [count] => {
            let count = at_least(0, count, "value is out of range, must be positive")?;
            Ok(pairs_reply(take_first(db, &args[1], count, is_reversed).await?))
        }
        _ => Err(syntax_error()),
    }
}

fn at_least(least: i64, arg: &[u8], error: &'static str) -> Result<i64, Response> {
    parse_integer(arg).ok().filter(|number| *number >= least).ok_or_else(|| Response::error(error))
}

/// `ZPOPMIN key [count]`.
pub async fn zpopmin(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    pop(db, args, false).await
}

/// `ZPOPMAX key [count]`.
pub async fn zpopmax(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    pop(db, args, true).await
}

/// The keys of ZMPOP.
pub fn popped_keys(args: &[Bytes]) -> Result<&[Bytes], Response> {
    let count = saturate(at_least(1, &args[1], "numkeys should be greater than 0")?);
    args[2..].get(..count as usize).ok_or_else(syntax_error)
}

/// `ZMPOP numkeys key … MIN | MAX [COUNT count]`.
pub async fn zmpop(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let keys = popped_keys(args)?;
    let (end, options) = args[2 + keys.len()..].split_first().ok_or_else(syntax_error)?;
    let is_reversed = match &end.to_ascii_uppercase()[..] {
        b"MIN" => false,
        b"MAX" => true,
        _ => return Err(syntax_error()),
    };
    let count = match options {
        [] => 1,
        [option, count] if option.eq_ignore_ascii_case(b"COUNT") => at_least(1, count, "count should be greater than 0")?,
        _ => return Err(syntax_error()),
    };

    for key in keys {
        let members = take_first(db, key, count, is_reversed).await?;
        if !members.is_empty() {
            return Ok(Response::Array(vec![name_reply(key), Response::Array(members.into_iter().map(member_reply).collect())]));
        }
    }
    Ok(Response::NullArray)
}

async fn remove_range(db: &Database<impl RedisBackend>, args: &[Bytes], by: By) -> CommandResult {
    let query = RankQuery::of(by.parse_span(&args[2], &args[3])?);
    let mut removed = Vec::new();
    match take(db, &args[1], &query, &mut removed).await {
        Ok(()) => Ok(Response::count(removed.len())),
        Err(error) if removed.is_empty() => Err(error),
        Err(_) => Err(interrupted()),
    }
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
