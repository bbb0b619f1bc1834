//! Lists, which exist only in serial databases.

mod edit;
mod pop;
mod read;

pub(crate) use edit::{linsert, lpush, lpushx, lrem, lset, ltrim, rpush, rpushx};
pub(crate) use pop::{blmove, blmpop, blpop, brpop, brpoplpush, lmove, lmpop, lpop, rpop, rpoplpush};
pub(crate) use read::{lindex, llen, lpos, lrange};

use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::Response;
use crate::serial::{End, List, Value};
use bytes::Bytes;
use std::ops::Range;

fn length(workspace: &mut Workspace, key: &Bytes) -> Result<usize, Response> {
    Ok(workspace.get(key, Value::as_list)?.map_or(0, List::len))
}

/// A negative index counts from the end.
fn from_start(index: i64, len: usize) -> i64 {
    if index < 0 { index + len as i64 } else { index }
}

fn checked_index(index: i64, len: usize) -> Option<usize> {
    usize::try_from(from_start(index, len)).ok().filter(|index| *index < len)
}

/// The indexes from `first` to `last`, inclusive.
fn clamped_range(first: i64, last: i64, len: usize) -> Range<usize> {
    let start = from_start(first, len).clamp(0, len as i64);
    let end = from_start(last, len).saturating_add(1).clamp(start, len as i64);
    start as usize..end as usize
}

/// The indexes at which a list has an element, among the `compared_max` that are nearest to one end.
fn occurrences<'a>(list: &'a List, wanted: &'a [u8], end: End, compared_max: usize) -> impl Iterator<Item = usize> + 'a {
    let mut elements = list.iter().enumerate();
    let from_end = std::iter::from_fn(move || if end == End::Left { elements.next() } else { elements.next_back() });
    from_end.take(compared_max).filter(move |(_, element)| element == wanted).map(|(index, _)| index)
}
