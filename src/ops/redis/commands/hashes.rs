//! Hashes, which are JSON objects with one string per field. Writes to different fields on different peers all survive.
//!
//! Names and values that are not UTF-8 are escaped like set members. A member that is not a string reads as its JSON text.

use super::member_scan;
use crate::limits::{DOCUMENT_BYTES_MAX, PATH_BYTES_MAX};
use crate::message::operation::{Field, Operation};
use crate::message::{Found, Value};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, bounded, wrong_arity, wrong_type};
use crate::vclock::{DocumentError, PageRequest, Path, element_member, element_text};
use bytes::Bytes;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// All or some of a hash's fields. A missing key is an empty hash.
#[derive(Default)]
pub(super) struct Hash {
    pub fields: BTreeMap<Bytes, Bytes>,
}

impl Hash {
    pub fn of(found: Option<Found>) -> Result<Hash, Response> {
        let Some(found) = found else { return Ok(Hash::default()) };
        let json = found.value.as_ref().and_then(Value::as_fields).ok_or_else(wrong_type)?;
        serde_json::Deserializer::from_slice(json).deserialize_map(Hash::default()).map_err(|_| wrong_type())
    }

    /// May omit the fields that are not named.
    async fn part(db: &Database<impl RedisBackend>, key: &Bytes, names: &[Bytes]) -> Result<Hash, Response> {
        Hash::of(db.sample(key, names).await?)
    }

    fn reply(&self, name: &Bytes) -> Response {
        self.fields.get(name).cloned().map_or(Response::Null, Response::Bulk)
    }
}

impl<'de> Visitor<'de> for Hash {
    type Value = Hash;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Hash, A::Error> {
        while let Some((name, value)) = members.next_entry()? {
            self.fields.insert(from_json(name), from_json(value));
        }
        Ok(self)
    }
}

fn from_json(json: &RawValue) -> Bytes {
    let json = json.get();
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if !text.contains('\\') => element_member(text),
        Some(_) if let Ok(text) = serde_json::from_str::<String>(json) => element_member(&text),
        _ => Bytes::copy_from_slice(json.as_bytes()),
    }
}

/// Refuses a name that is too long for a path.
pub(super) fn check_field(name: &[u8]) -> Result<(), Response> {
    // Escaping little more than doubles a name.
    if name.len() < PATH_BYTES_MAX / 4 || Path::ROOT.push(&element_text(name)).is_ok() {
        return Ok(());
    }
    Err(Response::error(format!("a field or member must be under {PATH_BYTES_MAX} bytes, or about half that if it is not UTF-8")))
}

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
        check_field(name)?;
        fields.insert(name.clone(), value.clone());
    }

    // The peer would refuse it too, but only after encoding all of it while other requests wait.
    let operation = Operation::SetFields(fields);
    let bytes = 1 + operation.bytes(r#""":"","#.len());
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(Response::error(format!("{}", DocumentError::TooLarge { bytes })));
    }
    Ok(operation)
}

/// `HSETNX key field value`.
pub(crate) fn hsetnx(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::CreateField(field_of(args)?))
}

/// `HINCRBY key field amount`.
pub(crate) fn hincrby(args: &[Bytes]) -> Result<Operation, Response> {
    let amount = parse_integer(&args[3])?;
    check_field(&args[2])?;
    Ok(Operation::AddToField(args[2].clone(), amount))
}

/// `HINCRBYFLOAT key field amount`.
pub(crate) fn hincrbyfloat(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::AddFloatToField(field_of(args)?))
}

fn field_of(args: &[Bytes]) -> Result<Box<Field>, Response> {
    check_field(&args[2])?;
    Ok(Box::new(Field { name: args[2].clone(), value: args[3].clone() }))
}

/// `HDEL key field …`: returns the number of fields removed.
pub(crate) fn hdel(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::RemoveFields(args[2..].iter().cloned().collect()))
}

/// Replies with a function of the value of one field.
async fn read_field(db: &Database<impl RedisBackend>, args: &[Bytes], reply: fn(Option<Bytes>) -> Response) -> CommandResult {
    Ok(reply(Hash::part(db, &args[1], &args[2..]).await?.fields.remove(&args[2])))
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
    let hash = Hash::part(db, &args[1], &args[2..]).await?;
    // A field may be named any number of times.
    bounded(Response::Array(args[2..].iter().map(|name| hash.reply(name)).collect()))
}

/// `HLEN key`.
pub(crate) async fn hlen(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (found, cardinality) = db.cardinality(&args[1], PageRequest::default()).await?;
    let hash = Hash::of(found)?;
    Ok(Response::count(cardinality.map_or(hash.fields.len(), |cardinality| cardinality.members as usize)))
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`.
pub(crate) async fn hscan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    member_scan::scan(db, args, |found| Ok(Hash::of(found)?.fields.into_iter().map(|(name, value)| (name, Some(value))).collect()))
        .await
}
