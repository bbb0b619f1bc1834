//! The arguments that the pops of lists and of sorted sets share.

use crate::ops::redis::arguments::parse_at_least;
use crate::ops::redis::execution::wait::{Awaited, Wait};
use crate::ops::redis::response::{Response, syntax_error};
use bytes::Bytes;
use std::time::Duration;

/// `numkeys key … end [COUNT count]`, as in LMPOP and ZMPOP.
pub(super) struct MultiPop<'a, E> {
    pub keys: &'a [Bytes],
    pub end: E,
    pub count: usize,
}

impl<'a, E> MultiPop<'a, E> {
    pub fn parse(args: &'a [Bytes], parse_end: fn(&[u8]) -> Result<E, Response>) -> Result<MultiPop<'a, E>, Response> {
        let keys = popped_keys(args)?;
        let (end, options) = args[1 + keys.len()..].split_first().ok_or_else(syntax_error)?;
        let end = parse_end(end)?;

        let count = match options {
            [] => 1,
            [option, count] if option.eq_ignore_ascii_case(b"COUNT") => parse_at_least(1, count, "count should be greater than 0")?,
            _ => return Err(syntax_error()),
        };
        Ok(MultiPop { keys, end, count })
    }
}

/// The keys of `numkeys key …`.
pub(crate) fn popped_keys(args: &[Bytes]) -> Result<&[Bytes], Response> {
    args[1..].get(..parse_at_least(1, &args[0], "numkeys should be greater than 0")?).ok_or_else(syntax_error)
}

pub(super) fn parse_pop_count(arg: &[u8]) -> Result<usize, Response> {
    parse_at_least(0, arg, "value is out of range, must be positive")
}

/// The wait of a blocking pop, from its timeout in seconds. 0 stands for forever.
pub(super) fn parse_wait(timeout: &[u8], awaited: Awaited) -> Result<Wait, Response> {
    let seconds = str::from_utf8(timeout).ok().and_then(|text| text.parse::<f64>().ok()).filter(|seconds| !seconds.is_nan());
    let ms = (seconds.ok_or_else(|| Response::invalid("timeout is not a float or out of range"))? * 1_000.0).ceil();
    if ms < 0.0 {
        return Err(Response::invalid("timeout is negative"));
    }
    if ms >= i64::MAX as f64 {
        return Err(Response::invalid("timeout is out of range"));
    }
    Ok(Wait { timeout: (ms > 0.0).then(|| Duration::from_millis(ms as u64)), awaited: vec![awaited], resolved: Vec::new() })
}
