//! The commands that remove members by their position.
//!
//! Under the key's lock, a query finds the members. A conditional write then removes them if they still have those scores. So even
//! without the lock no member is popped twice, and the cost does not depend on the other members.

use super::arguments::{By, saturate};
use super::read::{pairs_reply, ranked_in, scores_of};
use crate::broken::mutant;
use crate::limits::RESP_SWAP_ATTEMPTS_MAX;
use crate::message::lock::LockMode;
use crate::message::update::Update;
use crate::ops::Part;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::database::Database;
use crate::ops::redis::multi::run_on_copy;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::ops::redis::select::name_reply;
use crate::ops::redis::strings::parse_integer;
use crate::vclock::sorted::{RankQuery, Scored, Span};
use bytes::Bytes;

/// A transaction can remove this many members, whatever their names.
const WRITE_MEMBERS_MAX: usize = 16_000;
/// More are removed in parts of this size. Larger parts would read and guard the whole set, so any write would restart them.
const PART_MEMBERS: usize = 1_000;

/// Removes and returns the members that a query returns.
async fn take<B: RedisBackend>(db: &Database<B>, key: &Bytes, query: &RankQuery) -> Result<Vec<Scored>, Response> {
    if db.is_staged() {
        return take_from_copy(db, key, query).await;
    }

    let db = db.lock([key.clone()], LockMode::Exclusive).await;
    let mut removed = Vec::new();
    match take_locked(&db, key, query.clone(), &mut removed).await {
        Ok(()) => Ok(removed),
        Err(error) if removed.is_empty() => Err(error),
        Err(_) => Err(Response::error("UNKNOWN the command was interrupted after it had removed some of the members")),
    }
}

/// Adds to `removed` after each write.
async fn take_locked<B: RedisBackend>(
    db: &Database<B>,
    key: &Bytes,
    mut query: RankQuery,
    removed: &mut Vec<Scored>,
) -> Result<(), Response> {
    for _ in 0..RESP_SWAP_ATTEMPTS_MAX {
        let Some(members) = find(db, key, &query).await? else { break };

        // A single write starts over if a member has changed. Several pass over such members.
        let is_single = members.len() <= WRITE_MEMBERS_MAX;
        let mut missing = members.len();
        for part in members.chunks(if is_single { WRITE_MEMBERS_MAX } else { PART_MEMBERS }) {
            let unchanged = remove_unchanged(db, key, part, is_single).await?;
            missing -= unchanged.len();
            removed.extend(unchanged);
        }

        match missing {
            0 => return Ok(()),
            _ if is_single => break,
            // A short reply would tell the client of a pop that the set is empty.
            _ if query.span == Span::ALL => query.limit = saturate(missing as i64),
            _ => return Ok(()),
        }
    }

    let on_copy = async |copy: &Database<B>| take_from_copy(copy, key, &query).await;
    removed.extend(run_on_copy(db, key, Part::whole_sample(), on_copy).await?);
    Ok(())
}

/// `None` if only a transaction can find the members.
async fn find(db: &Database<impl RedisBackend>, key: &Bytes, query: &RankQuery) -> Result<Option<Vec<Scored>>, Response> {
    if db.is_linearizable(key) {
        return Ok(None);
    }

    let found = db.peek(key, Part::Ranks(Box::new(query.clone()))).await?;
    let may_be_stale = found.as_ref().is_some_and(|found| found.stood_in > 0);
    let members = ranked_in(found, query)?.members;
    Ok((!may_be_stale).then_some(members))
}

async fn take_from_copy(copy: &Database<impl RedisBackend>, key: &Bytes, query: &RankQuery) -> Result<Vec<Scored>, Response> {
    let members = ranked_in(copy.peek(key, Part::Whole).await?, query)?.members;
    remove(copy, key, &members).await?;
    Ok(members)
}

/// Removes and returns the members that still have their scores. With `needs_all`, it removes all or none.
async fn remove_unchanged<B: RedisBackend>(
    db: &Database<B>,
    key: &Bytes,
    members: &[Scored],
    needs_all: bool,
) -> Result<Vec<Scored>, Response> {
    mutant!(PopUnconditional, return remove(db, key, members).await.map(|()| members.to_vec()));

    let on_copy = async |copy: &Database<B>| {
        let scores = scores_of(copy.peek(key, Part::Whole).await?)?;
        let unchanged = Vec::from_iter(members.iter().filter(|member| scores.get(&member.name) == Some(&member.score)).cloned());
        if needs_all && unchanged.len() < members.len() {
            return Ok(Vec::new());
        }

        remove(copy, key, &unchanged).await?;
        Ok(unchanged)
    };
    run_on_copy(db, key, Part::sample_of(members.iter().map(|member| &member.name)), on_copy).await
}

async fn remove(db: &Database<impl RedisBackend>, key: &Bytes, members: &[Scored]) -> Result<(), Response> {
    if !members.is_empty() {
        db.update(key, Update::RemoveScores(members.iter().map(|member| member.name.clone()).collect())).await?;
    }
    Ok(())
}

fn first_members(count: i64, is_reversed: bool) -> RankQuery {
    RankQuery { is_reversed, limit: saturate(count), ..RankQuery::of(Span::ALL) }
}

fn member_reply(member: Scored) -> Response {
    Response::Array(vec![Response::Bulk(member.name), Response::Double(member.score)])
}

async fn pop(db: &Database<impl RedisBackend>, args: &[Bytes], is_reversed: bool) -> CommandResult {
    match &args[2..] {
        [] => Ok(take(db, &args[1], &first_members(1, is_reversed)).await?.pop().map_or(Response::Array(Vec::new()), member_reply)),
        [count] => {
            let count = at_least(0, count, "ERR value is out of range, must be positive")?;
            Ok(pairs_reply(take(db, &args[1], &first_members(count, is_reversed)).await?))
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
    let count = saturate(at_least(1, &args[1], "ERR numkeys should be greater than 0")?);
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
        [option, count] if option.eq_ignore_ascii_case(b"COUNT") => at_least(1, count, "ERR count should be greater than 0")?,
        _ => return Err(syntax_error()),
    };

    for key in keys {
        let members = take(db, key, &first_members(count, is_reversed)).await?;
        if !members.is_empty() {
            return Ok(Response::Array(vec![name_reply(key), Response::Array(members.into_iter().map(member_reply).collect())]));
        }
    }
    Ok(Response::NullArray)
}

async fn remove_range(db: &Database<impl RedisBackend>, args: &[Bytes], by: By) -> CommandResult {
    Ok(Response::count(take(db, &args[1], &RankQuery::of(by.parse_span(&args[2], &args[3])?)).await?.len()))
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
