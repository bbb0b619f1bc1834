//! INCR and related commands.
//!
//! A missing key becomes a counter. Each increment is a separate version, so none is lost across peers or network partitions. The
//! response is a majority read plus this increment, both under the key's lock.
//!
//! A number that was written as a string stays a string, and each increment is a transaction.

use crate::evaluate::FLOAT_BYTES_MAX;
use crate::message::operation::Operation;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::response::Response;
use bytes::Bytes;

/// `INCR key`.
pub(crate) fn incr(_: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::Add(1))
}

/// `DECR key`.
pub(crate) fn decr(_: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::Add(-1))
}

/// `INCRBY key amount`.
pub(crate) fn incrby(args: &[Bytes]) -> Result<Operation, Response> {
    parse_integer(&args[2]).map(Operation::Add)
}

/// `DECRBY key amount`.
pub(crate) fn decrby(args: &[Bytes]) -> Result<Operation, Response> {
    parse_integer(&args[2])?.checked_neg().map(Operation::Add).ok_or_else(|| Response::invalid("decrement would overflow"))
}

/// `INCRBYFLOAT key amount`.
pub(crate) fn incrbyfloat(args: &[Bytes]) -> Result<Operation, Response> {
    // The start of a very long amount is as invalid as all of it, and fits a transaction.
    Ok(Operation::AddFloat(args[2].slice(..args[2].len().min(FLOAT_BYTES_MAX))))
}
