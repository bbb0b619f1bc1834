//! Hashes, which are JSON objects with one string per field. Writes to different fields on different peers all survive.
//!
//! Names and values that are not UTF-8 are escaped like set members. A member that is not a string reads as its JSON text.

use super::backend::RedisBackend;
use super::database::Database;
use super::lock::Swaps;
use super::member_scan;
use super::response::{CommandResult, Response, wrong_arity, wrong_type};
use super::shape::{Attempt, Shape};
use super::strings::{bounded, parse_integer};
use crate::limits::{DOCUMENT_BYTES_MAX, PATH_BYTES_MAX};
use crate::message::update::{Update, patch_bytes};
use crate::message::{Condition, Expiry, Found, KeyOperation, Mutation, Value, ValueType};
use crate::ops::unexpected_reply;
use crate::vclock::{Contents, DocumentError, PageRequest, Path, element_member, element_text};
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
        let Some(Value::Json(json)) = found.value.as_ref().filter(|value| !value.is_sorted_set()) else { return Err(wrong_type()) };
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

/// True for an object that HSET could have written. Other documents have the type `string`, since only GET shows them in full.
pub(super) fn is_hash(value: &Value) -> bool {
    ValueType::of(value) == ValueType::Map && Contents::parse(value).is_some_and(|contents| contents.is_hash())
}

pub(super) fn field_path(name: &[u8]) -> Result<Path, Response> {
    let too_long = |_| {
        Response::error(format!(
            "ERR a field or member must be under {PATH_BYTES_MAX} bytes, or about half that if it is not UTF-8"
        ))
    };
    Path::ROOT.push(&element_text(name)).map_err(too_long)
}

fn to_json(value: &[u8]) -> serde_json::Value {
    element_text(value).into()
}

/// `HSET key field value …`: returns the number of new fields.
pub(super) fn hset(args: &[Bytes]) -> Result<Update, Response> {
    set_fields(args, "hset")
}

/// `HMSET key field value …`.
pub(super) async fn hmset(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.update(&args[1], set_fields(args, "hmset")?).await.map(|_| Response::OK)
}

fn set_fields(args: &[Bytes], command: &str) -> Result<Update, Response> {
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(command)) };

    let mut fields = BTreeMap::new();
    for [name, value] in pairs {
        field_path(name)?;
        fields.insert(name.clone(), value.clone());
    }

    // The peer would refuse it too, but only after encoding all of it while other requests wait.
    let bytes = patch_bytes(&fields);
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(Response::error(format!("ERR {}", DocumentError::TooLarge { bytes })));
    }
    Ok(Update::SetFields(fields))
}

/// `HSETNX key field value`.
pub(super) async fn hsetnx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let key = &args[1];
    let path = field_path(&args[2])?.to_text();
    let set = Mutation::Set(path.clone(), to_json(&args[3]).to_string().into(), Expiry::Keep);
    let create = KeyOperation::new(key.clone()).at(path).when(Condition::Absent).then(set);

    let mut shape = Shape::Object;
    let mut swaps = Swaps::optimistic(db, key);
    loop {
        match shape.transact(swaps.next().await?, key, vec![create.clone()]).await? {
            Attempt::Applied(_) => return Ok(Response::Integer(1)),
            Attempt::Unmet(_) => return Ok(Response::Integer(0)),
            Attempt::OtherShape(Shape::Leaf) => return Err(wrong_type()),
            Attempt::OtherShape(actual) => shape = actual,
        }
    }
}

/// `HINCRBY key field amount`.
pub(super) async fn hincrby(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let key = &args[1];
    let amount = parse_integer(&args[3])?;
    let path = field_path(&args[2])?.to_text();

    let mut add = KeyOperation::new(key.clone()).at(path.clone()).then(Mutation::AddToField(path.clone(), amount));
    // Another frontend may have made the field a counter. A string would conflict with its further increments.
    if !db.is_linearizable(key) {
        add.conditions.push(Condition::NotACounter);
    }

    let mut shape = Shape::Object;
    let mut swaps = Swaps::optimistic(db, key);
    loop {
        let db = swaps.next().await?;
        match shape.transact(db, key, vec![add.clone()]).await? {
            Attempt::Applied(sum) => return Ok(Response::Integer(sum.ok_or_else(unexpected_reply)?)),
            Attempt::Unmet(_) if db.is_exclusive() => return db.update(key, Update::AddAt(path, amount)).await,
            // The field is a counter, whose read and increment are separate requests and need the exclusive lock.
            Attempt::Unmet(_) => swaps.stop_sharing(),
            Attempt::OtherShape(Shape::Leaf) => return Err(wrong_type()),
            Attempt::OtherShape(actual) => shape = actual,
        }
    }
}

/// `HDEL key field …`: returns the number of fields removed.
pub(super) fn hdel(args: &[Bytes]) -> Result<Update, Response> {
    Ok(Update::RemoveFields(args[2..].iter().cloned().collect()))
}

/// Replies with a function of the value of one field.
async fn read_field(db: &Database<impl RedisBackend>, args: &[Bytes], reply: fn(Option<Bytes>) -> Response) -> CommandResult {
    Ok(reply(Hash::part(db, &args[1], &args[2..]).await?.fields.remove(&args[2])))
}

/// `HGET key field`.
pub(super) async fn hget(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    read_field(db, args, |value| value.map_or(Response::Null, Response::Bulk)).await
}

/// `HEXISTS key field`.
pub(super) async fn hexists(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    read_field(db, args, |value| Response::Integer(value.is_some().into())).await
}

/// `HSTRLEN key field`.
pub(super) async fn hstrlen(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    read_field(db, args, |value| Response::count(value.map_or(0, |value| value.len()))).await
}

/// `HMGET key field …`.
pub(super) async fn hmget(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let hash = Hash::part(db, &args[1], &args[2..]).await?;
    // A field may be named any number of times.
    bounded(Response::Array(args[2..].iter().map(|name| hash.reply(name)).collect()))
}

/// `HLEN key`.
pub(super) async fn hlen(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let found = db.cardinality(&args[1], PageRequest::default()).await?;
    let cardinality = found.as_ref().and_then(Found::cardinality);
    let hash = Hash::of(found)?;
    Ok(Response::count(cardinality.map_or(hash.fields.len(), |cardinality| cardinality.members as usize)))
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`.
pub(super) async fn hscan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    member_scan::scan(db, args, |found| Ok(Hash::of(found)?.fields.into_iter().map(|(name, value)| (name, Some(value))).collect()))
        .await
}
