//! Add-wins sets. Each member is a separate version, so concurrent adds on different peers all survive, and an add beats a
//! concurrent remove.

use super::member_scan;
use super::pop_arguments::parse_pop_count;
use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::collection::Entries;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::sets::SET;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use bytes::Bytes;

/// `SADD key member …`: returns the number of new members.
pub(crate) fn sadd(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::AddMembers(args[2..].iter().cloned().collect()))
}

/// `SREM key member …`: returns the number of members removed.
pub(crate) fn srem(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::RemoveMembers(args[2..].iter().cloned().collect()))
}

/// `SISMEMBER key member`.
pub(crate) async fn sismember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(is_member(&SET.named(db, &args[1], &args[2..]).await?, &args[2]))
}

/// `SMISMEMBER key member …`.
pub(crate) async fn smismember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let existing = SET.named(db, &args[1], &args[2..]).await?;
    Ok(Response::Array(args[2..].iter().map(|member| is_member(&existing, member)).collect()))
}

fn is_member(members: &Entries<()>, member: &Bytes) -> Response {
    Response::Integer(members.contains_key(member).into())
}

/// `SCARD key`.
pub(crate) async fn scard(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    SET.count(db, &args[1]).await.map(Response::count)
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(crate) async fn sscan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    member_scan::scan(db, args, &SET, |()| None).await
}

/// `SMOVE source destination member`, on a copy of the keys.
pub(crate) async fn smove(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let [_, source, destination, member] = args else { return Err(syntax_error()) };
    if !db.exists(source).await? {
        return Ok(Response::Integer(0));
    }

    let is_found = SET.named(db, source, &args[3..]).await?.contains_key(member);
    // Only for its type.
    SET.named(db, destination, &[]).await?;

    if is_found && source != destination {
        let steps = async {
            db.run(source, Operation::RemoveMembers([member.clone()].into())).await?;
            db.run(destination, Operation::AddMembers([member.clone()].into())).await
        };
        db.all_or_nothing(steps).await?;
    }
    Ok(Response::Integer(is_found.into()))
}

/// `SPOP key [count]`.
pub(crate) async fn spop(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    match &args[2..] {
        [] => Ok(db.pop_random(&args[1], 1).await?.pop().map_or(Response::Null, Response::Bulk)),
        [count] => {
            Ok(Response::Set(db.pop_random(&args[1], parse_pop_count(count)?).await?.into_iter().map(Response::Bulk).collect()))
        }
        _ => Err(syntax_error()),
    }
}
