//! RENAME, RENAMENX and COPY. On the first port, each is a block on two keys of a hash tag.

use crate::limits::{DOCUMENT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::operation::Edit;
use crate::message::{Body, Change, DatabaseId, Expiry, KeyStep, Manifest, Value, key_name};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::ops::redis::unsupported;
use crate::serial::KeyChange;
use bytes::Bytes;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// `RENAME key newkey`, on a copy of the keys.
pub(crate) async fn rename(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    move_value(db, &args[1], &args[2], true).await.map(|_| Response::OK)
}

/// `RENAMENX key newkey`, on a copy of the keys.
pub(crate) async fn renamenx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Integer(move_value(db, &args[1], &args[2], false).await?.into()))
}

/// `COPY source destination [DB index] [REPLACE]`, on a copy of the keys.
pub(crate) async fn copy(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let [_, from, to, options @ ..] = args else { return Err(syntax_error()) };
    let may_replace = parse_copy_options(options, DatabaseId::of(from))?;
    db.check_key(to)?;
    if from == to {
        return Err(Response::invalid("source and destination objects are the same"));
    }

    let Some((expiry, value)) = read_value(db, from).await? else { return Ok(Response::Integer(0)) };
    if !may_replace && db.sample(to, &[]).await?.is_some() {
        return Ok(Response::Integer(0));
    }

    let serial_item = db.workspace().and_then(|mut workspace| workspace.item(from).cloned());
    if let Some((mut workspace, item)) = db.workspace().zip(serial_item) {
        workspace.replace(to, item.changes());
        return Ok(Response::Integer(1));
    }

    db.all_or_nothing(write_value(db, to, value, expiry)).await.map(|()| Response::Integer(1))
}

/// Returns true if the destination may be replaced.
fn parse_copy_options(mut options: &[Bytes], database: DatabaseId) -> Result<bool, Response> {
    let mut may_replace = false;
    while let Some(option) = options.split_off_first() {
        match &option.to_ascii_uppercase()[..] {
            b"REPLACE" => may_replace = true,
            b"DB" if DatabaseId::new(parse_integer(options.first().ok_or_else(syntax_error)?)?) == Some(database) => {
                options = &options[1..]
            }
            b"DB" => return Err(Response::error(unsupported::MOVE)),
            _ => return Err(syntax_error()),
        }
    }
    Ok(may_replace)
}

/// Returns true if the value has moved.
async fn move_value(db: &Database<impl RedisBackend>, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
    db.check_key(to)?;
    let (expiry, value) = read_value(db, from).await?.ok_or_else(|| Response::invalid("no such key"))?;

    let is_taken = db.get(to).await?.is_some();
    if from == to || (is_taken && !may_replace) {
        return Ok(false);
    }
    if let Some(mut workspace) = db.workspace() {
        workspace.change(from, KeyChange::Rename(to.slice_ref(key_name(to))));
        return Ok(true);
    }

    db.all_or_nothing(write_value(db, to, value, expiry)).await?;
    db.apply(KeyStep::new(from.clone()).then(Edit::DELETE_KEY)).await?;
    Ok(true)
}

async fn read_value(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Option<(Expiry, Value)>, Response> {
    Ok(db.get(key).await?.and_then(|found| Some((Expiry::exactly(found.expires_at()), found.value?))))
}

async fn write_value(db: &Database<impl RedisBackend>, to: &Bytes, value: Value, expiry: Expiry) -> Result<(), Response> {
    if Manifest::of(&value).is_some() {
        return Err(Response::error(format!(
            "a string above {VALUE_BYTES_MAX} bytes, or an S3 object in chunks, cannot be renamed or copied: SET it again"
        )));
    }

    let write = async |edit| db.apply(KeyStep::new(to.clone()).then(edit)).await;
    match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => write(Edit::put(Body::Bytes(bytes), expiry)).await?,
        Value::Typed(typed) => write(Edit::put(Body::Typed(typed), expiry)).await?,
        Value::Json(json) if let Some((first, patch)) = split_oversized(&json) => {
            write(Edit::put(Body::Json(first), expiry)).await?;
            write(Edit { change: Change::Merge(patch), expiry: Expiry::Keep }).await?
        }
        Value::Json(json) => write(Edit::put(Body::Json(json), expiry)).await?,
        Value::Set(members) => {
            // Unlike a put, adding members would keep those that the target already has.
            write(Edit::DELETE_KEY).await?;
            let change = Change::Elements { path: String::new(), add: members.iter().collect(), remove: Vec::new() };
            write(Edit { change, expiry }).await?
        }
    };
    Ok(())
}

/// A hash or sorted set can be within its limits although its text, with all its punctuation, exceeds that of one write. Splits
/// such an object into a smaller one and a merge patch.
fn split_oversized(json: &[u8]) -> Option<(Bytes, Bytes)> {
    if json.len() <= DOCUMENT_BYTES_MAX {
        return None;
    }

    let mut members: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
    let mut room = DOCUMENT_BYTES_MAX - "{}".len();
    let patch = BTreeMap::from_iter(members.extract_if(.., |name, value| {
        let bytes = encode(name).len() + value.get().len() + ":,".len();
        // A patch would drop a null, also one inside an object.
        let is_taken = bytes <= room && !value.get().starts_with(['n', '{']);
        if is_taken {
            room -= bytes;
        }
        is_taken
    }));
    Some((encode(&members), encode(&patch)))
}

fn encode(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).expect("it was parsed from JSON").into()
}
