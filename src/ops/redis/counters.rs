//! INCR and related commands.
//!
//! A missing key becomes a counter. Each increment is a separate version, so none is lost across peers or network partitions. The
//! response is a majority read plus this increment, both under the key's lock. The increment takes effect at the instant of
//! that read, so it ends with the count that it reports even if the TTL runs out before it is written.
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
use crate::message::{Condition, CounterRead, Found, KeyOperation, Mutation, Value};
use crate::ops::unexpected_reply;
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
    // Drop the value before the write and box the string path, to keep the future small: thousands are in flight.
    let counter = match db.get(key).await? {
        Some(Found { value: Some(value), .. }) if is_hash(&value) => return Err(wrong_type()),
        Some(Found { value: Some(Value::Bytes(_) | Value::Typed(_) | Value::Json(_)), .. }) => None,
        found => Some(Counter::of_key(db, found)?),
    };

    match counter {
        Some(counter) => counter.add(db, key, "", amount).await,
        None => Box::pin(add_to_string(db, key, amount)).await,
    }
}

async fn add_to_string(db: &Database<impl RedisBackend>, key: &Bytes, amount: i64) -> Result<i128, Response> {
    let mut may_be_local = matches!(db.mode, Mode::Unordered);
    mutant!(IncrementMissesLocalString, may_be_local = false);
    if may_be_local {
        // The transaction reads any majority. A majority read from here first repairs the replicas that lack this site's string.
        db.unordered(Quorums::default()).get(key).await?;
    }

    // If the string is gone by now, other clients may be incrementing a counter. A new string would conflict with it.
    let conditions = vec![Condition::Present, Condition::NotACounter, Condition::NotASet];
    let operation = KeyOperation { conditions, ..KeyOperation::new(key.clone()) };
    let outcome = db.apply(operation.then(Mutation::Add(amount)).returning_value()).await?;

    match outcome.failed {
        None => Ok(i128::from(outcome.number.ok_or_else(unexpected_reply)?) - i128::from(amount)),
        Some(_) => Counter::of_key(db, outcome.previous)?.add(db, key, "", amount).await,
    }
}

/// A counter as a command has read it.
pub(super) struct Counter {
    sum: i128,
    read: Option<CounterRead>,
}

impl Counter {
    /// A missing counter is 0.
    pub(super) fn of(found: Option<Found>) -> Result<Counter, Response> {
        let Some(found) = found else { return Ok(Counter { sum: 0, read: None }) };
        let Some(Value::Counter(digits)) = &found.value else { return Err(wrong_type()) };

        let sum = std::str::from_utf8(digits).ok().and_then(|sum| sum.parse().ok()).ok_or_else(overflow)?;
        let read = (found.expiry_ms != 0).then_some(CounterRead::LiveUntil(found.expiry_ms));
        Ok(Counter { sum, read })
    }

    /// Like [`Counter::of`], for the read of a whole key.
    fn of_key(db: &Database<impl RedisBackend>, found: Option<Found>) -> Result<Counter, Response> {
        // A read under the lock reaches a majority. A smaller quorum may have missed an extension of the TTL.
        if found.is_none() && db.is_exclusive() {
            return Ok(Counter { sum: 0, read: Some(CounterRead::Missing) });
        }
        Counter::of(found)
    }

    /// Writes an increment, and returns the number before it.
    pub(super) async fn add(
        self,
        db: &Database<impl RedisBackend>,
        key: &Bytes,
        path: &str,
        amount: i64,
    ) -> Result<i128, Response> {
        counter_add(self.sum, amount).ok_or_else(overflow)?;
        db.increment(key, path, amount, self.read).await?;
        Ok(self.sum)
    }
}

/// The reply with a counter's new value. A sum that is still outside the range of a RESP integer is sent as a bulk string.
pub(super) fn reply(sum: i128) -> Response {
    i64::try_from(sum).map_or_else(|_| Response::Bulk(sum.to_string().into()), Response::Integer)
}

pub(super) fn overflow() -> Response {
    Response::error("ERR increment or decrement would overflow")
}
