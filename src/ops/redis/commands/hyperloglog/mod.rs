//! PFADD, PFCOUNT and PFMERGE. A HyperLogLog is a string with Redis's bytes, so either server can continue the other's.

mod sketch;

pub use sketch::count_sketch;

use crate::message::Expiry;
use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response};
use bytes::Bytes;
use sketch::{FormatError, Sketch};

impl From<FormatError> for Response {
    fn from(error: FormatError) -> Response {
        match error {
            FormatError::OtherString => ErrorCode::WrongType.reply("Key is not a valid HyperLogLog string value."),
            FormatError::Corrupt => ErrorCode::InvalidObject.reply("Corrupted HLL object detected"),
        }
    }
}

/// The key's sketch, and its string unless it is missing.
async fn read(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<(Sketch, Option<Bytes>), Response> {
    let stored = db.read_string(key).await?;
    Ok((stored.as_deref().map(Sketch::decode).transpose()?.unwrap_or_default(), stored))
}

/// Writes only the bytes that differ, which in a large sketch are usually those of one register.
async fn write(db: &Database<impl RedisBackend>, key: &Bytes, sketch: &Sketch, stored: Option<Bytes>) -> Result<(), Response> {
    let stored = stored.unwrap_or_default();
    let encoded = Bytes::from(sketch.encode());
    if encoded.len() < stored.len() {
        return db.run(key, Operation::Put(encoded, Expiry::Keep)).await.map(drop);
    }

    let differs = |index: &usize| stored.get(*index) != encoded.get(*index);
    let start = (0..encoded.len()).find(differs).unwrap_or(0);
    let end = (start..encoded.len()).rfind(differs).map_or(start, |last| last + 1);
    db.patch(key, stored, start, encoded.slice(start..end)).await.map(drop)
}

/// `PFADD key [element …]`: returns 1 if the estimate may have changed.
pub(crate) async fn pfadd(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (mut sketch, stored) = read(db, &args[1]).await?;
    let mut has_changed = stored.is_none();
    for element in &args[2..] {
        has_changed |= sketch.add(element);
    }

    if has_changed {
        write(db, &args[1], &sketch, stored).await?;
    }
    Ok(Response::Integer(has_changed.into()))
}

/// `PFCOUNT key …`. Unlike in Redis, it does not cache its result in the string, and so is a read.
pub(crate) async fn pfcount(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut union = Sketch::default();
    for key in &args[1..] {
        union.merge(&read(db, key).await?.0);
    }
    Ok(Response::Integer(union.estimate()))
}

/// `PFMERGE destination [key …]`. The destination is also a source.
pub(crate) async fn pfmerge(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (mut union, stored) = read(db, &args[1]).await?;
    for key in &args[2..] {
        union.merge(&read(db, key).await?.0);
    }
    write(db, &args[1], &union, stored).await.map(|()| Response::OK)
}
