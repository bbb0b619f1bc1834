//! SELECT, and the keys that a command's names have in the selected database. Handlers see only those keys.

use super::command::{Args, Command};
use crate::limits::{KEY_BYTES_MAX, SERIAL_KEY_BYTES_MAX};
use crate::message::{DatabaseId, is_reserved_name};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{Response, reserved_key};
use bytes::Bytes;

/// The argument of SELECT.
pub(in crate::ops::redis) fn parse_database(arg: &[u8]) -> Result<DatabaseId, Response> {
    DatabaseId::new(parse_integer(arg)?).ok_or_else(|| Response::invalid("DB index is out of range"))
}

/// Replaces the names among a command's arguments with their keys. Requires: its arity has been checked.
#[inline]
pub(in crate::ops::redis) fn qualify_keys(
    database: DatabaseId,
    is_serial: bool,
    command: &Command<impl RedisBackend>,
    args: &mut Args,
) -> Result<(), Response> {
    for index in command.key_indexes(args) {
        if is_serial && args[index].len() > SERIAL_KEY_BYTES_MAX {
            return Err(Response::error(format!("a key has at most {SERIAL_KEY_BYTES_MAX} bytes")));
        }
        if !database.is_default() || is_reserved_name(&args[index]) {
            args[index] = qualify(database, is_serial, &args[index])?;
        }
    }
    Ok(())
}

fn qualify(database: DatabaseId, is_serial: bool, name: &[u8]) -> Result<Bytes, Response> {
    if is_reserved_name(name) {
        return Err(reserved_key());
    }

    let key = database.key(name);
    if !is_serial && (name.is_empty() || key.len() > KEY_BYTES_MAX) {
        let bytes_max = KEY_BYTES_MAX - (key.len() - name.len());
        return Err(Response::error(format!("a key must be 1 to {bytes_max} bytes in database {database}, got {}", name.len())));
    }
    Ok(key)
}
