//! String commands that read and write atomically, such as SET NX and APPEND. Each takes effect in one transaction.

use super::backend::RedisBackend;
use super::database::Database;
use super::expiry::clamp;
use super::objects::execute;
use super::response::{CommandResult, Response, wrong_arity, wrong_type};
use super::string_guard::{execute_on_string, require_string};
use super::string_options::{GetexOptions, SetOptions};
use super::strings::distinct_pairs;
use super::text::{TEXT_BYTES_MAX, text_reply};
use super::unsupported;
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Body, Condition, Detail, Expiry, KeyOperation, Mutation, Transaction};
use crate::ops::Backend;
use crate::ring::routing_key;
use bytes::Bytes;

const DELETE: Mutation = Mutation::Delete(String::new());

fn put(value: &Bytes, expiry: Expiry) -> Mutation {
    Mutation::Put(Body::Bytes(value.clone()), expiry)
}

fn create(key: &Bytes, value: &Bytes) -> KeyOperation {
    KeyOperation::new(key.clone()).when(Condition::Absent).then(put(value, Expiry::Never))
}

/// An operation on a key that must exist.
fn on_existing(key: &Bytes) -> KeyOperation {
    KeyOperation::new(key.clone()).when(Condition::Present)
}

/// Replies with the previous string, whether or not the operation's other conditions held.
async fn exchange(db: &Database<impl RedisBackend>, mut operation: KeyOperation) -> CommandResult {
    // A value that is too large to return must not be changed.
    operation.conditions.insert(0, Condition::NoObjectAbove(TEXT_BYTES_MAX));
    let previous = execute_on_string(db, operation.returning_value()).await?.previous;
    db.count_lookup(previous.is_some());
    text_reply(previous)
}

/// SET with a condition, `GET` or a large value.
pub(super) async fn set(db: &Database<impl RedisBackend>, key: &Bytes, value: &Bytes, options: SetOptions) -> CommandResult {
    let SetOptions { condition, returns_previous, expiry } = options;
    let compares = matches!(condition, Some(Condition::Equals(_) | Condition::Differs(_)));
    let mut operation = KeyOperation::new(key.clone()).then(put(value, clamp(expiry, db.wall_ms())));
    operation.conditions.extend(condition);

    if returns_previous {
        return exchange(db, operation).await;
    }
    let outcome = if compares { execute_on_string(db, operation).await? } else { execute(db, operation).await? };
    Ok(if outcome.failed.is_none() { Response::OK } else { Response::Null })
}

/// `SETNX key value`.
pub(super) async fn setnx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(execute(db, create(&args[1], &args[2])).await?.flag())
}

/// `MSETNX key value …`. Keys that share a partition only by chance are refused too, so that the result is the same on any cluster.
pub(super) async fn msetnx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let pairs = distinct_pairs(&args[1..], "msetnx")?;
    let tag = routing_key(&args[1]);
    if pairs.keys().any(|key| routing_key(key) != tag) {
        return Err(Response::error("CROSSSLOT Keys in request don't hash to the same slot"));
    }

    if let Some((key, value)) = pairs.iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX) {
        if pairs.len() > 1 {
            return Err(Response::error(format!(
                "ERR a value above {VALUE_BYTES_MAX} bytes cannot be written atomically with other keys: use SETNX or MSET"
            )));
        }
        return Ok(execute(db, create(key, value)).await?.flag());
    }

    let transaction =
        Transaction::new(pairs.into_iter().map(|(key, value)| create(key, value))).accepting_abridged().with_detail(Detail::Values);
    let outcome = db.transact(transaction).await?;
    Ok(Response::Integer(outcome.succeeded().into()))
}

/// `GETSET key value`.
pub(super) async fn getset(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    exchange(db, KeyOperation::new(args[1].clone()).then(put(&args[2], Expiry::Never))).await
}

/// `GETDEL key`.
pub(super) async fn getdel(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    exchange(db, on_existing(&args[1]).then(DELETE)).await
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`. Without options it is a plain read.
pub(super) async fn getex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    match GetexOptions::parse(&args[2..])?.expiry {
        None => text_reply(db.get(&args[1]).await?),
        Some(Ok(expiry)) => exchange(db, on_existing(&args[1]).then(Mutation::Expire(clamp(expiry, db.wall_ms())))).await,
        Some(Err(invalid)) => {
            let found = db.get(&args[1]).await?;
            require_string(found.as_ref())?;
            found.map_or(Ok(Response::Null), |_| Err(invalid))
        }
    }
}

/// `APPEND key value`.
pub(super) async fn append(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    execute_on_string(db, KeyOperation::new(args[1].clone()).then(Mutation::Append(args[2].clone()))).await?.number()
}

/// Valkey's `DELIFEQ key value`.
pub(super) async fn delifeq(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let operation = on_existing(&args[1]).when(Condition::Equals(args[2].clone())).then(DELETE);
    Ok(execute_on_string(db, operation).await?.flag())
}

/// `DELEX key [IFEQ value | IFNE value]`.
pub(super) async fn delex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    match &args[1..] {
        [key] => Ok(Response::Integer(delete(db, key).await?.into())),
        [key, option, value] => compare_and_delete(db, key, option, value).await,
        _ => Err(wrong_arity("delex")),
    }
}

/// Deletes a key of any type. Returns true if it existed.
pub(super) async fn delete(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<bool, Response> {
    Ok(db.apply(on_existing(key).then(DELETE)).await?.failed.is_none())
}

async fn compare_and_delete(db: &Database<impl RedisBackend>, key: &Bytes, option: &[u8], value: &Bytes) -> CommandResult {
    let lookup = on_existing(key);
    let operation = match &option.to_ascii_uppercase()[..] {
        b"IFEQ" => lookup.when(Condition::Equals(value.clone())).then(DELETE),
        b"IFNE" => lookup.when(Condition::Differs(value.clone())).then(DELETE),
        b"IFDEQ" | b"IFDNE" => return Err(Response::error(unsupported::DIGEST)),
        // Redis reports an unknown option only if the key holds a string.
        _ => lookup,
    };
    let is_unknown = operation.mutation.is_none();

    match execute_on_string(db, operation).await {
        Err(error) if error == wrong_type() => Err(Response::error("ERR Key should be of string type if conditions are specified")),
        Ok(outcome) if is_unknown && outcome.failed.is_none() => {
            Err(Response::error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))
        }
        outcome => Ok(outcome?.flag()),
    }
}
