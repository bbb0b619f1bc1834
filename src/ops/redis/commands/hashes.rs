//! Hashes, which are JSON objects with one string per field. Writes to different fields on different peers all survive.
//!
//! Names and values that are not UTF-8 are escaped like set members. A member that is not a string reads as its JSON text.

use super::member_scan;
use crate::message::operation::{Field, Operation};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::documents::HASH;
use crate::ops::redis::response::{CommandResult, Response, bounded, wrong_arity};
use bytes::Bytes;
use std::collections::BTreeMap;

/// `HSET key field value …`: returns the number of new fields.
pub(crate) fn hset(args: &[Bytes]) -> Result<Operation, Response> {
    set_fields(args, "hset")
}

/// `HMSET key field value …`.
pub(crate) async fn hmset(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.run(&args[1], set_fields(args, "hmset")?).await.map(|_| Response::OK)
}

fn set_fields(args: &[Bytes], command: &str) -> Result<Operation, Response> {
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(command)) };

    let mut fields = BTreeMap::new();
    for [name, value] in pairs {
        fields.insert(name.clone(), value.clone());
    }
    Ok(Operation::SetFields(fields))
}

/// `HSETNX key field value`.
pub(crate) fn hsetnx(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::CreateField(field_of(args)))
}

/// `HINCRBY key field amount`.
pub(crate) fn hincrby(args: &[Bytes]) -> Result<Operation, Response> {
    let amount = parse_integer(&args[3])?;
    Ok(Operation::AddToField(args[2].clone(), amount))
}

/// `HINCRBYFLOAT key field amount`.
pub(crate) fn hincrbyfloat(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::AddFloatToField(field_of(args)))
}

fn field_of(args: &[Bytes]) -> Box<Field> {
    Box::new(Field { name: args[2].clone(), value: args[3].clone() })
}

/// `HDEL key field …`: returns the number of fields removed.
pub(crate) fn hdel(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::RemoveFields(args[2..].iter().cloned().collect()))
}

/// Replies with a function of the value of one field.
async fn read_field(db: &Database<impl RedisBackend>, args: &[Bytes], reply: fn(Option<Bytes>) -> Response) -> CommandResult {
    Ok(reply(HASH.named(db, &args[1], &args[2..]).await?.remove(&args[2])))
}

/// `HGET key field`.
pub(crate) async fn hget(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    read_field(db, args, |value| value.map_or(Response::Null, Response::Bulk)).await
}

/// `HEXISTS key field`.
pub(crate) async fn hexists(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    read_field(db, args, |value| Response::Integer(value.is_some().into())).await
}

/// `HSTRLEN key field`.
pub(crate) async fn hstrlen(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    read_field(db, args, |value| Response::count(value.map_or(0, |value| value.len()))).await
}

/// `HMGET key field …`.
pub(crate) async fn hmget(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let hash = HASH.named(db, &args[1], &args[2..]).await?;
    // A field may be named any number of times.
    bounded(Response::Array(args[2..].iter().map(|name| hash.get(name).cloned().map_or(Response::Null, Response::Bulk)).collect()))
}

/// `HLEN key`.
pub(crate) async fn hlen(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    HASH.count(db, &args[1]).await.map(Response::count)
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`.
pub(crate) async fn hscan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    member_scan::scan(db, args, &HASH, Some).await
}
