//! Add-wins sets. Each member is a separate version, so concurrent adds on different peers all survive, and an add beats a
//! concurrent remove.

use super::member_scan;
use crate::message::operation::Operation;
use crate::message::{Found, Value};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::collection::{Collection, Entries};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, wrong_type};
use crate::serial;
use bytes::Bytes;

pub(super) const SET: Collection<()> = Collection { parse: members_of, view: serial::Value::as_set };

fn members_of(found: Option<Found>) -> Result<Entries<()>, Response> {
    match found.map(|found| found.value) {
        None => Ok(Entries::new()),
        Some(Some(Value::Set(members))) => Ok(members.iter().map(|member| (member, ())).collect()),
        Some(_) => Err(wrong_type()),
    }
}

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
