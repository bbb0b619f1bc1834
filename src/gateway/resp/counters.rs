//! INCR and related commands. Each increment is a separate version, so none is lost across peers or network partitions.
//!
//! The response is a preceding majority read plus this increment, so it may omit concurrent increments.

use super::framing::Args;
use super::frontend::Frontend;
use super::queue::CommandFuture;
use super::request::{boxed, get, write, wrong_type};
use super::response::Response;
use super::session::CommandResult;
use super::strings::parse_integer;
use crate::message::{Request, Update, Value};
use crate::vclock::counter_add;
use bytes::Bytes;
use std::rc::Rc;

/// `INCR key`.
pub(super) fn incr(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    boxed(async move { add(&frontend, &args[1], 1).await })
}

/// `DECR key`.
pub(super) fn decr(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    boxed(async move { add(&frontend, &args[1], -1).await })
}

/// `INCRBY key amount`.
pub(super) fn incrby(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    boxed(async move { add(&frontend, &args[1], parse_integer(&args[2])?).await })
}

/// `DECRBY key amount`.
pub(super) fn decrby(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    boxed(async move {
        let amount = parse_integer(&args[2])?.checked_neg().ok_or_else(|| Response::error("ERR decrement would overflow"))?;
        add(&frontend, &args[1], amount).await
    })
}

async fn add(frontend: &Frontend, key: &Bytes, amount: i64) -> CommandResult {
    let before = match get(frontend, key).await?.map(|found| found.value) {
        None => 0,
        Some(Some(Value::Counter(sum))) => std::str::from_utf8(&sum).ok().and_then(|sum| sum.parse().ok()).ok_or_else(overflow)?,
        Some(Some(Value::Bytes(_) | Value::Typed(_) | Value::Json(_))) => return Err(Response::error(NO_COUNTER)),
        Some(_) => return Err(wrong_type()),
    };
    let after = counter_add(before, amount).ok_or_else(overflow)?;
    write(frontend, Request::Update(Update::increment(key.clone(), "", amount))).await?;
    // A counter on its way back into range does not fit a RESP integer yet.
    Ok(i64::try_from(after).map_or_else(|_| Response::Bulk(after.to_string().into()), Response::Integer))
}

const NO_COUNTER: &str = "WRONGTYPE the key holds a string, not a counter: concurrent increments of a string would be lost. To \
     convert it, DEL the key and INCRBY it by its previous value";

fn overflow() -> Response {
    Response::error("ERR increment or decrement would overflow")
}
