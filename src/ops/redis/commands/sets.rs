//! Add-wins sets. Each member is a separate version, so concurrent adds on different peers all survive, and an add beats a
//! concurrent remove.

use super::member_scan;
use crate::coordinator::DraftError;
use crate::limits::DOCUMENT_LEAVES_MAX;
use crate::message::operation::Operation;
use crate::message::{Found, Value};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, wrong_type};
use crate::vclock::PageRequest;
use bytes::Bytes;
use std::collections::BTreeSet;

type Members = BTreeSet<Bytes>;

/// The members of a set. May omit those that the command does not name.
async fn named_members(db: &Database<impl RedisBackend>, args: &[Bytes]) -> Result<Members, Response> {
    as_set(db.sample(&args[1], &args[2..]).await?)
}

pub(super) fn as_set(found: Option<Found>) -> Result<Members, Response> {
    match found.map(|found| found.value) {
        None => Ok(Members::new()),
        Some(Some(Value::Set(members))) => Ok(members.iter().collect()),
        Some(_) => Err(wrong_type()),
    }
}

/// `SADD key member …`: returns the number of new members.
pub(crate) fn sadd(args: &[Bytes]) -> Result<Operation, Response> {
    let members: Members = args[2..].iter().cloned().collect();
    if members.len() > DOCUMENT_LEAVES_MAX {
        return Err(Response::error(format!("{}", DraftError::TooManyMembers(members.len()))));
    }
    Ok(Operation::AddMembers(members))
}

/// `SREM key member …`: returns the number of members removed.
pub(crate) fn srem(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::RemoveMembers(args[2..].iter().cloned().collect()))
}

/// `SISMEMBER key member`.
pub(crate) async fn sismember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(is_member(&named_members(db, args).await?, &args[2]))
}

/// `SMISMEMBER key member …`.
pub(crate) async fn smismember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let existing = named_members(db, args).await?;
    Ok(Response::Array(args[2..].iter().map(|member| is_member(&existing, member)).collect()))
}

fn is_member(members: &Members, member: &Bytes) -> Response {
    Response::Integer(members.contains(member).into())
}

/// `SCARD key`.
pub(crate) async fn scard(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (found, cardinality) = db.cardinality(&args[1], PageRequest::default()).await?;
    let set = as_set(found)?;
    Ok(Response::count(cardinality.map_or(set.len(), |cardinality| cardinality.members as usize)))
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(crate) async fn sscan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    member_scan::scan(db, args, |found| Ok(as_set(found)?.into_iter().map(|member| (member, None)).collect())).await
}
