//! String commands that read and write atomically, such as SET NX and APPEND.

use super::string_options::{GetexOptions, MsetexOptions, exchange};
use super::strings::{distinct_pairs, get};
use crate::message::operation::{Action, Conditional, Operation, Returns};
use crate::message::{Condition, Expiry};
use crate::ops::redis::arguments::parse_at_least;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::strings::create;
use crate::ops::redis::response::{CommandResult, Response, syntax_error, wrong_arity};
use bytes::Bytes;

fn delete_if(comparison: Condition) -> Operation {
    Conditional::new([Condition::Present, comparison], Action::Delete, Returns::Flag).on_string().into()
}

/// `SETNX key value`.
pub(crate) fn setnx(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(create(&args[2]).into())
}

/// `MSETNX key value …`.
pub(crate) async fn msetnx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let pairs = distinct_pairs(db, &args[1..], "msetnx")?;
    db.create_all(pairs).await
}

/// `MSETEX count key value … [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`: replies 1 if it has set the keys.
pub(crate) async fn msetex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let pairs = counted_pairs(args)?;
    let options = MsetexOptions::parse(&args[2 + pairs.len()..])?;
    let pairs = distinct_pairs(db, pairs, "msetex")?;

    if let Some(must_exist) = options.must_exist {
        for key in pairs.keys() {
            if db.exists(key).await? != must_exist {
                return Ok(Response::Integer(0));
            }
        }
    }
    for (key, value) in pairs {
        db.run(key, Operation::Put(value.clone(), options.expiry)).await?;
    }
    Ok(Response::Integer(1))
}

/// The alternating keys and values of MSETEX.
pub(crate) fn counted_pairs(args: &[Bytes]) -> Result<&[Bytes], Response> {
    const INVALID: &str = "invalid numkeys value or out of range";
    let count = parse_at_least(1, &args[1], INVALID)?;
    i32::try_from(count).map_err(|_| Response::invalid(INVALID))?;
    args[2..].get(..2 * count).ok_or_else(syntax_error)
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
        None => get(db, args).await,
        Some(Ok(expiry)) => db.run(&args[1], exchange(Some(Condition::Present), Action::Expire(expiry))).await,
        Some(Err(invalid)) => {
            let found = db.get_string(&args[1]).await?;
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

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`.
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
    let comparison = match &option.to_ascii_uppercase()[..] {
        b"IFEQ" => Condition::Equals(value.clone()),
        b"IFNE" => Condition::Differs(value.clone()),
        b"IFDEQ" => Condition::Equals(db.string_for_digest(key, value)?),
        b"IFDNE" => Condition::Differs(db.string_for_digest(key, value)?),
        _ => {
            // Redis reports an unknown option only if the key holds a string.
            let found = db.get_string(key).await?;
            let invalid = Response::invalid("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            return found.map_or(Ok(Response::Integer(0)), |_| Err(invalid));
        }
    };
    db.run(key, delete_if(comparison)).await
}
