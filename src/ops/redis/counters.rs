//! INCR and related commands.
//!
//! A missing key becomes a counter. Each increment is a separate version, so none is lost across peers or network partitions. The
//! response is a majority read plus this increment, both under the key's lock.
//!
//! A number that was written as a string stays a string, and each increment is a transaction.

use super::response::Response;
use super::strings::parse_integer;
use crate::message::update::Update;
use bytes::Bytes;

/// `INCR key`.
pub(super) fn incr(_: &[Bytes]) -> Result<Update, Response> {
    Ok(Update::Add(1))
}

/// `DECR key`.
pub(super) fn decr(_: &[Bytes]) -> Result<Update, Response> {
    Ok(Update::Add(-1))
}

/// `INCRBY key amount`.
pub(super) fn incrby(args: &[Bytes]) -> Result<Update, Response> {
    parse_integer(&args[2]).map(Update::Add)
}

/// `DECRBY key amount`.
pub(super) fn decrby(args: &[Bytes]) -> Result<Update, Response> {
    parse_integer(&args[2])?.checked_neg().map(Update::Add).ok_or_else(|| Response::error("ERR decrement would overflow"))
}

/// The reply with a counter's new value. A sum that is still outside the range of a RESP integer is sent as a bulk string.
pub(super) fn reply(sum: i128) -> Response {
    i64::try_from(sum).map_or_else(|_| Response::Bulk(sum.to_string().into()), Response::Integer)
}

pub(super) fn overflow() -> Response {
    Response::error("ERR increment or decrement would overflow")
}
