//! RENAME and RENAMENX, between keys that share a hash tag. Each is a block that writes one key and deletes the other.

use super::backend::RedisBackend;
use super::database::Database;
use super::keys::check_key;
use super::response::{CommandResult, Response};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Body, Expiry, KeyOperation, Manifest, Mutation, Value};
use bytes::Bytes;

/// `RENAME key newkey`, on a copy of the keys.
pub(super) async fn rename(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    move_value(db, &args[1], &args[2], true).await.map(|_| Response::OK)
}

/// `RENAMENX key newkey`, on a copy of the keys.
pub(super) async fn renamenx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Integer(move_value(db, &args[1], &args[2], false).await?.into()))
}

/// Returns true if the value has moved.
async fn move_value(db: &Database<impl RedisBackend>, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
    check_key(to)?;
    let found = db.get(from).await?;
    let expiry = found.as_ref().filter(|found| found.expiry_ms != 0).map_or(Expiry::Never, |found| Expiry::At(found.expiry_ms));
    let value = found.and_then(|found| found.value).ok_or_else(|| Response::error("ERR no such key"))?;

    let is_taken = db.get(to).await?.is_some();
    if from == to || (is_taken && !may_replace) {
        return Ok(false);
    }
    if Manifest::of(&value).is_some() {
        return Err(Response::error(format!(
            "ERR a string above {VALUE_BYTES_MAX} bytes, or an S3 object in chunks, cannot be renamed: SET it again"
        )));
    }

    let delete = |key: &Bytes| KeyOperation::new(key.clone()).then(Mutation::Delete(String::new()));
    let write = match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => Mutation::Put(Body::Bytes(bytes), expiry),
        Value::Typed(typed) => Mutation::Put(Body::Typed(typed), expiry),
        Value::Json(json) => Mutation::Put(Body::Json(json), expiry),
        Value::Set(members) => {
            // Unlike a put, adding members would keep those that the target already has.
            db.apply(delete(to)).await?;
            Mutation::Elements(String::new(), members.iter().collect(), Vec::new(), expiry)
        }
    };

    db.apply(KeyOperation::new(to.clone()).then(write)).await?;
    db.apply(delete(from)).await?;
    Ok(true)
}
