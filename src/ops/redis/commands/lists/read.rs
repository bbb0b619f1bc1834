//! The commands that read a list.

use super::{checked_index, clamped_range, length, occurrences};
use crate::ops::redis::arguments::{parse_at_least, parse_integer};
use crate::ops::redis::execution::scratch::REPLY_ELEMENT_BYTES;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::serial::{End, Value};
use bytes::Bytes;

/// `LLEN key`.
pub fn llen(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    length(workspace, &args[1]).map(Response::count)
}

/// `LINDEX key index`.
pub fn lindex(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let Some(list) = workspace.get(&args[1], Value::as_list)? else { return Ok(Response::Null) };
    let index = checked_index(parse_integer(&args[2])?, list.len());
    Ok(index.map_or(Response::Null, |index| Response::Bulk(list.at(index))))
}

/// `LRANGE key start stop`.
pub fn lrange(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let first = parse_integer(&args[2])?;
    let last = parse_integer(&args[3])?;

    let Some(list) = workspace.get(&args[1], Value::as_list)?.cloned() else { return Ok(Response::Array(Vec::new())) };
    let indexes = clamped_range(first, last, list.len());
    workspace.scratch.claim(indexes.len() * REPLY_ELEMENT_BYTES)?;
    Ok(Response::Array(list.range(indexes).map(Response::Bulk).collect()))
}

/// The options of LPOS.
struct Search {
    /// The first match to return, from 1. A negative one counts from the end.
    rank: i64,
    count: Option<usize>,
    compared_max: usize,
}

impl Search {
    fn parse(mut args: &[Bytes]) -> Result<Search, Response> {
        let unlimited_if_zero = |count| if count == 0 { usize::MAX } else { count };
        let mut search = Search { rank: 1, count: None, compared_max: usize::MAX };
        while let [option, value, rest @ ..] = args {
            args = rest;
            match &option.to_ascii_uppercase()[..] {
                b"RANK" => search.rank = parse_integer(value)?,
                b"COUNT" => search.count = Some(unlimited_if_zero(parse_at_least(0, value, "COUNT can't be negative")?)),
                b"MAXLEN" => search.compared_max = unlimited_if_zero(parse_at_least(0, value, "MAXLEN can't be negative")?),
                _ => return Err(syntax_error()),
            }

            if search.rank == 0 {
                return Err(Response::invalid("RANK can't be zero: use 1 for the first match, or -1 for the last"));
            }
        }
        if args.is_empty() { Ok(search) } else { Err(syntax_error()) }
    }
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`.
pub fn lpos(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let Search { rank, count, compared_max } = Search::parse(&args[3..])?;
    let list = workspace.get(&args[1], Value::as_list)?.cloned().unwrap_or_default();

    let end = if rank < 0 { End::Right } else { End::Left };
    let mut matches = occurrences(&list, &args[2], end, compared_max).skip(rank.unsigned_abs() as usize - 1).map(Response::count);
    Ok(match count {
        Some(count) => Response::Array(workspace.scratch.collect(matches.take(count), |_| REPLY_ELEMENT_BYTES)?),
        None => matches.next().unwrap_or(Response::Null),
    })
}
