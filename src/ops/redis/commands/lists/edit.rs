//! The commands that add, replace and delete elements.

use super::{checked_index, clamped_range, length, occurrences};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::serial::{Effect, End, KeyChange, Value};
use bytes::Bytes;
use std::ops::Range;

fn push(workspace: &mut Workspace, args: &[Bytes], end: End) -> CommandResult {
    let len = length(workspace, &args[1])?;
    let mut elements = args[2..].to_vec();
    if end == End::Left {
        elements.reverse();
    }

    workspace.change(&args[1], KeyChange::Insert { index: end.index(len), elements });
    Ok(Response::count(len + args[2..].len()))
}

fn push_if_present(workspace: &mut Workspace, args: &[Bytes], end: End) -> CommandResult {
    if length(workspace, &args[1])? == 0 { Ok(Response::Integer(0)) } else { push(workspace, args, end) }
}

/// `LPUSH key element …`.
pub fn lpush(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    push(workspace, args, End::Left)
}

/// `RPUSH key element …`.
pub fn rpush(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    push(workspace, args, End::Right)
}

/// `LPUSHX key element …`.
pub fn lpushx(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    push_if_present(workspace, args, End::Left)
}

/// `RPUSHX key element …`.
pub fn rpushx(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    push_if_present(workspace, args, End::Right)
}

/// `LINSERT key BEFORE | AFTER pivot element`.
pub fn linsert(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let offset = match &args[2].to_ascii_uppercase()[..] {
        b"BEFORE" => 0,
        b"AFTER" => 1,
        _ => return Err(syntax_error()),
    };
    let Some(list) = workspace.get(&args[1], Value::as_list)? else { return Ok(Response::Integer(0)) };
    let Some(pivot) = list.iter().position(|element| element == args[3]) else { return Ok(Response::Integer(-1)) };

    workspace.change(&args[1], KeyChange::Insert { index: pivot + offset, elements: vec![args[4].clone()] });
    length(workspace, &args[1]).map(Response::count)
}

/// `LSET key index element`.
pub fn lset(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let list = workspace.get(&args[1], Value::as_list)?.ok_or_else(|| Response::invalid("no such key"))?;
    let index = checked_index(parse_integer(&args[2])?, list.len()).ok_or_else(|| Response::invalid("index out of range"))?;

    // In this order, so that a list of one element keeps its expiry.
    workspace.change(&args[1], KeyChange::Insert { index: index + 1, elements: vec![args[3].clone()] });
    workspace.change(&args[1], KeyChange::Remove { index, count: 1 });
    Ok(Response::OK)
}

/// `LREM key count element`.
pub fn lrem(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let count = parse_integer(&args[2])?;
    let Some(list) = workspace.get(&args[1], Value::as_list)?.cloned() else { return Ok(Response::Integer(0)) };

    let end = if count < 0 { End::Right } else { End::Left };
    let limit = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let mut runs = workspace
        .scratch
        .collect(runs_of(occurrences(&list, &args[3], end, usize::MAX).take(limit)), |_| 2 * size_of::<Effect>())?;
    // A list that is not shared is changed in place.
    drop(list);

    // From the right, so that the other indexes stay valid.
    if end == End::Left {
        runs.reverse();
    }
    for run in &runs {
        workspace.change(&args[1], KeyChange::Remove { index: run.start, count: run.len() });
    }
    Ok(Response::count(runs.iter().map(Range::len).sum()))
}

/// Joins neighbouring indexes, which either all rise or all fall.
fn runs_of(indexes: impl Iterator<Item = usize>) -> impl Iterator<Item = Range<usize>> {
    let mut indexes = indexes.peekable();
    std::iter::from_fn(move || {
        let first = indexes.next()?;
        let mut last = first;
        while let Some(next) = indexes.next_if(|next| next.abs_diff(last) == 1) {
            last = next;
        }
        Some(first.min(last)..first.max(last) + 1)
    })
}

/// `LTRIM key start stop`.
pub fn ltrim(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let first = parse_integer(&args[2])?;
    let last = parse_integer(&args[3])?;
    let len = length(workspace, &args[1])?;

    let kept = clamped_range(first, last, len);
    if len > 0 && kept.len() == len {
        workspace.report_event(&args[1]);
    }
    for removed in [kept.end..len, 0..kept.start].into_iter().filter(|range| !range.is_empty()) {
        workspace.change(&args[1], KeyChange::Remove { index: removed.start, count: removed.len() });
    }
    Ok(Response::OK)
}
