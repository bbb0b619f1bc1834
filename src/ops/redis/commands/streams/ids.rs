//! The ids of entries, as commands spell them.

use crate::ops::redis::response::Response;
use crate::serial::stream::StreamId;

/// `ms-sequence`, or `ms` for its first sequence number.
pub(super) fn parse_id(arg: &[u8]) -> Result<StreamId, Response> {
    parse_with_default(arg, 0)
}

/// The first id of a range. `(` excludes the given one.
pub(super) fn parse_start(arg: &[u8]) -> Result<StreamId, Response> {
    let Some(excluded) = arg.strip_prefix(b"(") else { return parse_bound(arg, 0) };
    parse_id(excluded)?.successor().ok_or_else(|| Response::invalid("invalid start ID for the interval"))
}

/// The last id of a range.
pub(super) fn parse_end(arg: &[u8]) -> Result<StreamId, Response> {
    let Some(excluded) = arg.strip_prefix(b"(") else { return parse_bound(arg, u64::MAX) };
    parse_with_default(excluded, u64::MAX)?.predecessor().ok_or_else(|| Response::invalid("invalid end ID for the interval"))
}

/// An id, or `-` or `+` for the least and the greatest.
pub(super) fn parse_bound(arg: &[u8], sequence: u64) -> Result<StreamId, Response> {
    match arg {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => parse_with_default(arg, sequence),
    }
}

fn parse_with_default(arg: &[u8], sequence: u64) -> Result<StreamId, Response> {
    match arg.iter().position(|byte| *byte == b'-') {
        Some(dash) => Ok(StreamId { ms: parse_number(&arg[..dash])?, sequence: parse_number(&arg[dash + 1..])? }),
        None => Ok(StreamId { ms: parse_number(arg)?, sequence }),
    }
}

fn parse_number(digits: &[u8]) -> Result<u64, Response> {
    let number = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| Response::invalid("Invalid stream ID specified as stream command argument"))
}

/// The id argument of XADD.
pub(super) enum NewId {
    /// `*`
    Next,
    /// `ms-*`
    NextAt(u64),
    Exact(StreamId),
}

impl NewId {
    pub fn parse(arg: &[u8]) -> Result<NewId, Response> {
        match arg {
            b"*" => Ok(NewId::Next),
            [ms @ .., b'-', b'*'] => parse_number(ms).map(NewId::NextAt),
            _ => parse_id(arg).map(NewId::Exact),
        }
    }

    pub fn resolve(self, last: StreamId, time_ms: u64) -> Result<StreamId, Response> {
        let exhausted = || Response::invalid("The stream has exhausted the last possible ID, unable to add more items");
        let least = last.successor().ok_or_else(exhausted)?;
        match self {
            NewId::Next => Ok(least.max(StreamId { ms: time_ms, sequence: 0 })),
            NewId::NextAt(ms) if ms >= least.ms => Ok(least.max(StreamId { ms, sequence: 0 })),
            NewId::Exact(id) if id >= least => Ok(id),
            _ => Err(Response::invalid("The ID specified in XADD is equal or smaller than the target stream top item")),
        }
    }
}
