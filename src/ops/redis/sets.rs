//! Add-wins sets. Each member is a separate version, so concurrent adds on different peers all survive, and an add beats a
//! concurrent remove.

use super::expiry::{kept_expiry, write_with_expiry};
use super::framing::Args;
use super::frontend::Frontend;
use super::member_scan;
use super::queue::CommandFuture;
use super::request::{current_sample, get, sample, wrong_type};
use super::response::Response;
use super::scan::parse_cursor;
use crate::message::{Found, Request, Update, Value};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::rc::Rc;

async fn members(frontend: &Frontend, key: &Bytes) -> Result<BTreeSet<Bytes>, Response> {
    as_set(get(frontend, key).await?)
}

/// Like [`members`], but may omit those that the command does not name.
async fn named_members(frontend: &Frontend, args: &Args) -> Result<BTreeSet<Bytes>, Response> {
    as_set(sample(frontend, &args[1], &args[2..]).await?)
}

fn as_set(found: Option<Found>) -> Result<BTreeSet<Bytes>, Response> {
    match found.map(|found| found.value) {
        None => Ok(BTreeSet::new()),
        Some(Some(Value::Set(members))) => Ok(members.iter().collect()),
        Some(_) => Err(wrong_type()),
    }
}

async fn change(frontend: &Frontend, key: &Bytes, add: Vec<Bytes>, remove: Vec<Bytes>, expiry_ms: u64) -> Result<(), Response> {
    let update = |ttl_ms| Request::Update(Update { ttl_ms, ..Update::elements(key.clone(), "", add.clone(), remove.clone()) });
    write_with_expiry(frontend, expiry_ms, update).await
}

/// `SADD key member …`: returns the number of new members. Existing members are rewritten so that they survive a concurrent remove.
pub(super) fn sadd(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let found = sample(&frontend, &args[1], &args[2..]).await?;
        let (expiry_ms, existing) = (kept_expiry(found.as_ref())?, as_set(found)?);
        let added: BTreeSet<Bytes> = args[2..].iter().cloned().collect();
        let new = added.difference(&existing).count();
        change(&frontend, &args[1], added.into_iter().collect(), Vec::new(), expiry_ms).await?;
        Ok(Response::count(new))
    })
}

/// `SREM key member …`: returns the number of members removed.
pub(super) fn srem(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let existing = as_set(current_sample(&frontend, &args[1], &args[2..]).await?)?;
        let removed: BTreeSet<Bytes> = args[2..].iter().filter(|member| existing.contains(*member)).cloned().collect();
        let count = removed.len();
        if count > 0 {
            change(&frontend, &args[1], Vec::new(), removed.into_iter().collect(), 0).await?;
        }
        Ok(Response::count(count))
    })
}

/// `SMEMBERS key`.
pub(super) fn smembers(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { Ok(Response::Set(members(&frontend, &args[1]).await?.into_iter().map(Response::Bulk).collect())) })
}

/// `SISMEMBER key member`.
pub(super) fn sismember(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { Ok(is_member(&named_members(&frontend, &args).await?, &args[2])) })
}

/// `SMISMEMBER key member …`.
pub(super) fn smismember(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let existing = named_members(&frontend, &args).await?;
        Ok(Response::Array(args[2..].iter().map(|member| is_member(&existing, member)).collect()))
    })
}

fn is_member(members: &BTreeSet<Bytes>, member: &Bytes) -> Response {
    Response::Integer(members.contains(member).into())
}

/// `SCARD key`.
pub(super) fn scard(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { Ok(Response::count(members(&frontend, &args[1]).await?.len())) })
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(super) fn sscan(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let cursor = parse_cursor(&args[2])?;
        let existing = members(&frontend, &args[1]).await?;
        member_scan::page(existing.into_iter().map(|member| (member, None)).collect(), cursor, &args[3..]).await
    })
}
