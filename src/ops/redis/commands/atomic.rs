//! String commands that read and write atomically, such as SET NX and APPEND.

use super::string_options::{GetexOptions, exchange};
use super::strings::{distinct_pairs, mset};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::operation::{Action, Conditional, Operation, Returns};
use crate::message::{Condition, Detail, Expiry, TransactionRequest};
use crate::ops::Backend;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, wrong_arity};
use crate::ops::redis::text::{require_string, text_reply};
use crate::ops::redis::unsupported;
use crate::ring::routing_key;
use bytes::Bytes;

fn create(value: &Bytes) -> Conditional {
    Conditional::new([Condition::Absent], Action::Put(value.clone(), Expiry::Never), Returns::Flag)
}

fn delete_if(comparison: Condition) -> Operation {
    Conditional::new([Condition::Present, comparison], Action::Delete, Returns::Flag).on_string().into()
}

/// `SETNX key value`.
pub(crate) fn setnx(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(create(&args[2]).into())
}

/// `MSETNX key value …`. Keys that share a partition only by chance are refused too, so that the result is the same on any cluster.
pub(crate) async fn msetnx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let pairs = distinct_pairs(db, &args[1..], "msetnx")?;
    if let Some(is_free) = db.workspace().map(|mut workspace| pairs.keys().all(|key| workspace.item(key).is_none())) {
        if is_free {
            Box::pin(mset(db, args)).await?;
        }
        return Ok(Response::Integer(is_free.into()));
    }

    let tag = routing_key(&args[1]);
    if pairs.keys().any(|key| routing_key(key) != tag) {
        return Err(
            ErrorCode::CrossSlot.reply(format!("Keys in request don't hash to the same slot. {}", unsupported::SERIAL_ADVICE))
        );
    }

    if let Some((key, value)) = pairs.iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX) {
        if pairs.len() > 1 {
            return Err(Response::error(format!(
                "a value above {VALUE_BYTES_MAX} bytes cannot be written atomically with other keys: use SETNX or MSET"
            )));
        }
        return db.run(key, create(value).into()).await;
    }

    let wall_ms = db.wall_ms();
    let steps = pairs.into_iter().map(|(key, value)| create(value).to_step(key, wall_ms));
    let outcome = db.transact(TransactionRequest::new(steps).accepting_abridged().with_detail(Detail::Values)).await?;
    Ok(Response::Integer(outcome.succeeded().into()))
}

/// `GETSET key value`.
pub(crate) fn getset(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(exchange(None, Action::Put(args[2].clone(), Expiry::Never)))
}

/// `GETDEL key`.
pub(crate) fn getdel(_: &[Bytes]) -> Result<Operation, Response> {
    Ok(exchange(Some(Condition::Present), Action::Delete))
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`. Without options it is a plain read.
pub(crate) async fn getex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    match GetexOptions::parse(&args[2..])?.expiry {
        None => text_reply(db.get(&args[1]).await?),
        Some(Ok(expiry)) => {
            db.run(&args[1], exchange(Some(Condition::Present), Action::Expire(expiry.clamped(db.wall_ms())))).await
        }
        Some(Err(invalid)) => {
            let found = db.get(&args[1]).await?;
            require_string(found.as_ref())?;
            found.map_or(Ok(Response::Null), |_| Err(invalid))
        }
    }
}

/// `APPEND key value`.
pub(crate) fn append(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::Append(args[2].clone()))
}

/// Valkey's `DELIFEQ key value`.
pub(crate) fn delifeq(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(delete_if(Condition::Equals(args[2].clone())))
}

/// `DELEX key [IFEQ value | IFNE value]`.
pub(crate) async fn delex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let result = match &args[1..] {
        [key] => db.run(key, Conditional::new([Condition::Present], Action::Delete, Returns::Flag).into()).await,
        [key, option, value] => compare_and_delete(db, key, option, value).await,
        _ => Err(wrong_arity("delex")),
    };
    if result.as_ref().is_err_and(|error| error.error_code() == Some(ErrorCode::WrongType)) {
        return Err(Response::invalid("Key should be of string type if conditions are specified"));
    }
    result
}

async fn compare_and_delete(db: &Database<impl RedisBackend>, key: &Bytes, option: &[u8], value: &Bytes) -> CommandResult {
    match &option.to_ascii_uppercase()[..] {
        b"IFEQ" => db.run(key, delete_if(Condition::Equals(value.clone()))).await,
        b"IFNE" => db.run(key, delete_if(Condition::Differs(value.clone()))).await,
        b"IFDEQ" | b"IFDNE" => Err(Response::error(unsupported::DIGEST)),
        _ => {
            // Redis reports an unknown option only if the key holds a string.
            let found = db.get(key).await?;
            require_string(found.as_ref())?;
            found.map_or(Ok(Response::Integer(0)), |_| Err(Response::invalid("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")))
        }
    }
}
