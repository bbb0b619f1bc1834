//! INCR and related commands.
//!
//! A missing key becomes a counter. Each increment is a separate version, so none is lost across peers or network partitions. The
//! response is a majority read plus this increment, both under the key's lock.
//!
//! A number that was written as a string stays a string, and each increment is a transaction.

use super::backend::RedisBackend;
use super::database::{Database, Mode};
use super::hashes::is_hash;
use super::quorums::Quorums;
use super::response::{CommandResult, Response, wrong_type};
use super::strings::parse_integer;
use super::update::Update;
use crate::broken::mutant;
use crate::message::{Condition, KeyOperation, Mutation, Value};
use crate::ops::{Change, unexpected_reply};
use crate::vclock::counter_add;
use bytes::Bytes;

/// `INCR key`.
pub(super) async fn incr(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.update(&args[1], Update::Add(1)).await
}

/// `DECR key`.
pub(super) async fn decr(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.update(&args[1], Update::Add(-1)).await
}

/// `INCRBY key amount`.
pub(super) async fn incrby(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.update(&args[1], Update::Add(parse_integer(&args[2])?)).await
}

/// `DECRBY key amount`.
pub(super) async fn decrby(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let amount = parse_integer(&args[2])?.checked_neg().ok_or_else(|| Response::error("ERR decrement would overflow"))?;
    db.update(&args[1], Update::Add(amount)).await
}

/// The write of an [`Update::Add`]. Returns the number before it.
pub(super) async fn add_to_key(db: &Database<impl RedisBackend>, key: &Bytes, amount: i64) -> Result<i128, Response> {
    // Neither the value nor the other path may enlarge the future, of which thousands are in flight.
    let before = match db.get(key).await?.map(|found| found.value) {
        Some(Some(value)) if is_hash(&value) => return Err(wrong_type()),
        Some(Some(Value::Bytes(_) | Value::Typed(_) | Value::Json(_))) => None,
        current => Some(sum(current)?),
    };
    match before {
        Some(before) => add_to_counter(db, key, before, amount).await,
        None => Box::pin(add_to_string(db, key, amount)).await,
    }
}

async fn add_to_string(db: &Database<impl RedisBackend>, key: &Bytes, amount: i64) -> Result<i128, Response> {
    let mut may_be_local = matches!(db.mode, Mode::Unordered);
    mutant!(IncrementMissesLocalString, may_be_local = false);
    if may_be_local {
        // The transaction reads any majority. A majority read from here first repairs those that lack this site's string.
        db.unordered(Quorums::default()).get(key).await?;
    }
    // If the string is gone by now, other clients may be incrementing a counter. A new string would conflict with it.
    let conditions = vec![Condition::Present, Condition::NotACounter, Condition::NotASet];
    let operation = KeyOperation { conditions, ..KeyOperation::new(key.clone()) };
    let outcome = db.apply(operation.then(Mutation::Add(amount)).returning_value()).await?;
    match outcome.failed {
        None => Ok(i128::from(outcome.number.ok_or_else(unexpected_reply)?) - i128::from(amount)),
        Some(_) => add_to_counter(db, key, sum(outcome.previous.map(|found| found.value))?, amount).await,
    }
}

async fn add_to_counter(db: &Database<impl RedisBackend>, key: &Bytes, before: i128, amount: i64) -> Result<i128, Response> {
    counter_add(before, amount).ok_or_else(overflow)?;
    db.write_briefly(key, Change::Increment { path: String::new(), amount }).await?;
    Ok(before)
}

/// The sum of a counter, or 0 if the key is missing.
fn sum(current: Option<Option<Value>>) -> Result<i128, Response> {
    match current {
        None => Ok(0),
        Some(Some(Value::Counter(sum))) => std::str::from_utf8(&sum).ok().and_then(|sum| sum.parse().ok()).ok_or_else(overflow),
        Some(_) => Err(wrong_type()),
    }
}

pub(super) fn overflow() -> Response {
    Response::error("ERR increment or decrement would overflow")
}
