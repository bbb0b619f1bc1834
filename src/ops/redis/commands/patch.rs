//! Reads a string in order to change a part of it, as SETRANGE and the commands on bitmaps and HyperLogLogs do.

use crate::limits::{RESP_COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::Expiry;
use crate::message::operation::Operation;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::text::{TEXT_BYTES_MAX, Text, require_string};
use crate::ops::redis::unsupported::SERIAL_ADVICE;
use crate::serial::KeyChange;
use bytes::Bytes;

/// `SETRANGE key offset value`.
pub(crate) async fn setrange(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let offset = usize::try_from(parse_integer(&args[2])?).map_err(|_| Response::invalid("offset is out of range"))?;
    let stored = read_string(db, &args[1]).await?.unwrap_or_default();
    if args[3].is_empty() {
        return Ok(Response::count(stored.len()));
    }
    patch(db, &args[1], stored, offset, args[3].clone()).await.map(Response::count)
}

/// `None` if the key is missing.
pub(super) async fn read_string(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Option<Bytes>, Response> {
    let found = db.get(key).await?;
    require_string(found.as_ref())?;
    match found.map(Text::of).transpose()? {
        Some(text) => read_text(db, text).await.map(Some),
        None => Ok(None),
    }
}

/// Downloads a string if it is stored as an object.
pub(super) async fn read_text(db: &Database<impl RedisBackend>, text: Text) -> Result<Bytes, Response> {
    let object = match text {
        Text::Inline(bytes) => return Ok(bytes),
        Text::Object(object) if object.length <= TEXT_BYTES_MAX => *object,
        Text::Object(_) => return Err(Response::error(format!("the command reads a string of at most {TEXT_BYTES_MAX} bytes"))),
    };
    db.reserve(object.length as usize).await;

    let mut data = Vec::with_capacity(object.length as usize);
    let append = |piece: &[u8]| {
        data.extend_from_slice(piece);
        true
    };
    Box::pin(db.backend.download(object, append)).await?;
    Ok(data.into())
}

/// Overwrites a part of the key's string, and returns the new length. Requires: the command runs on a copy, and has read `stored`.
pub(super) async fn patch(
    db: &Database<impl RedisBackend>,
    key: &Bytes,
    stored: Bytes,
    offset: usize,
    bytes: Bytes,
) -> Result<usize, Response> {
    patch_parts(db, key, stored, vec![(offset, bytes)]).await
}

/// Like [`patch`], for several parts that do not overlap, in the order of their offsets.
pub(super) async fn patch_parts(
    db: &Database<impl RedisBackend>,
    key: &Bytes,
    stored: Bytes,
    parts: Vec<(usize, Bytes)>,
) -> Result<usize, Response> {
    let length = parts.iter().map(|(offset, bytes)| offset.saturating_add(bytes.len())).fold(stored.len(), usize::max);
    if length > RESP_COMMAND_BYTES_MAX {
        return Err(Response::error(format!("string exceeds maximum allowed size ({RESP_COMMAND_BYTES_MAX} bytes)")));
    }

    if let Some(mut workspace) = db.workspace() {
        // A string that is not shared is changed in place.
        drop(stored);
        // The last part comes first, so that the string grows only once.
        for (offset, bytes) in parts.into_iter().rev() {
            workspace.change(key, KeyChange::Patch { offset, bytes });
        }
        return Ok(length);
    }

    if length > VALUE_BYTES_MAX {
        return Err(Response::error(format!(
            "only a string of at most {VALUE_BYTES_MAX} bytes can be changed in part. {SERIAL_ADVICE}"
        )));
    }
    let mut string = Vec::from(stored);
    string.resize(length, 0);
    for (offset, bytes) in parts {
        string[offset..][..bytes.len()].copy_from_slice(&bytes);
    }
    db.run(key, Operation::Put(string.into(), Expiry::Keep)).await.map(|_| length)
}
