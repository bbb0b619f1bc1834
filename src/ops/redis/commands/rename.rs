//! RENAME and RENAMENX. On the first port, each is a block that writes one key of a hash tag and deletes another.

use crate::limits::{DOCUMENT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::operation::Edit;
use crate::message::{Body, Change, Expiry, KeyStep, Manifest, Value, key_name};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response};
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

/// Returns true if the value has moved.
async fn move_value(db: &Database<impl RedisBackend>, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
    db.check_key(to)?;
    let found = db.get(from).await?;
    let expiry = found.as_ref().map_or(Expiry::Never, |found| Expiry::exactly(found.expires_at()));
    let value = found.and_then(|found| found.value).ok_or_else(|| Response::error("no such key"))?;

    let is_taken = db.get(to).await?.is_some();
    if from == to || (is_taken && !may_replace) {
        return Ok(false);
    }
    if let Some(mut workspace) = db.workspace() {
        workspace.change(from, KeyChange::Rename(to.slice_ref(key_name(to))));
        return Ok(true);
    }

    if Manifest::of(&value).is_some() {
        return Err(Response::error(format!(
            "a string above {VALUE_BYTES_MAX} bytes, or an S3 object in chunks, cannot be renamed: SET it again"
        )));
    }

    let write = async |key: &Bytes, edit| db.apply(KeyStep::new(key.clone()).then(edit)).await;
    match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => write(to, Edit::put(Body::Bytes(bytes), expiry)).await?,
        Value::Typed(typed) => write(to, Edit::put(Body::Typed(typed), expiry)).await?,
        Value::Json(json) if let Some((first, patch)) = split_oversized(&json) => {
            write(to, Edit::put(Body::Json(first), expiry)).await?;
            write(to, Edit { change: Change::Merge(patch), expiry: Expiry::Keep }).await?
        }
        Value::Json(json) => write(to, Edit::put(Body::Json(json), expiry)).await?,
        Value::Set(members) => {
            // Unlike a put, adding members would keep those that the target already has.
            write(to, Edit::DELETE_KEY).await?;
            let change = Change::Elements { path: String::new(), add: members.iter().collect(), remove: Vec::new() };
            write(to, Edit { change, expiry }).await?
        }
    };

    write(from, Edit::DELETE_KEY).await?;
    Ok(true)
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
