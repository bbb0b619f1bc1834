//! RENAME, RENAMENX and COPY. On the sharded port, each is a block on two keys of a hash tag.

use crate::message::DatabaseId;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::ops::redis::unsupported;
use bytes::Bytes;

/// `RENAME key newkey`, on a copy of the keys.
pub(crate) async fn rename(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.rename_key(&args[1], &args[2], true).await.map(|_| Response::OK)
}

/// `RENAMENX key newkey`, on a copy of the keys.
pub(crate) async fn renamenx(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Integer(db.rename_key(&args[1], &args[2], false).await?.into()))
}

/// `COPY source destination [DB index] [REPLACE]`, on a copy of the keys.
pub(crate) async fn copy(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let [_, from, to, options @ ..] = args else { return Err(syntax_error()) };
    let may_replace = parse_copy_options(options, DatabaseId::of(from))?;
    db.check_key(to)?;
    if from == to {
        return Err(Response::invalid("source and destination objects are the same"));
    }

    Ok(Response::Integer(db.copy_key(from, to, may_replace).await?.into()))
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
