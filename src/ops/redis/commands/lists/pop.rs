//! The commands that take elements from an end of a list, and their blocking forms.

use super::length;
use crate::ops::redis::commands::pop_arguments::{MultiPop, parse_pop_count, parse_wait};
use crate::ops::redis::execution::scratch::copied_bytes;
use crate::ops::redis::execution::wait::Awaited;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, name_reply, syntax_error, wrong_arity};
use crate::serial::{End, KeyChange, Value};
use bytes::Bytes;

fn parse_end(arg: &[u8]) -> Result<End, Response> {
    match &arg.to_ascii_uppercase()[..] {
        b"LEFT" => Ok(End::Left),
        b"RIGHT" => Ok(End::Right),
        _ => Err(syntax_error()),
    }
}

/// Removes and returns elements, the outermost first. `None` if the key is missing.
fn take(workspace: &mut Workspace, key: &Bytes, end: End, count: usize) -> Result<Option<Vec<Response>>, Response> {
    let count = count.min(length(workspace, key)?);
    workspace.scratch.claim(copied_bytes::<()>(count))?;

    let Some(list) = workspace.get(key, Value::as_list)? else { return Ok(None) };
    let index = end.index(list.len() - count);

    let mut replies = Vec::from_iter(list.range(index..index + count).map(Response::Bulk));
    if end == End::Right {
        replies.reverse();
    }
    workspace.pop(key, end, count);
    Ok(Some(replies))
}

fn pop(workspace: &mut Workspace, args: &[Bytes], end: End, command: &str) -> CommandResult {
    match &args[2..] {
        [] => Ok(take(workspace, &args[1], end, 1)?.map_or(Response::Null, only)),
        [count] => Ok(take(workspace, &args[1], end, parse_pop_count(count)?)?.map_or(Response::NullArray, Response::Array)),
        _ => Err(wrong_arity(command)),
    }
}

fn only(mut elements: Vec<Response>) -> Response {
    elements.swap_remove(0)
}

/// Pops from the first key that exists, and replies with its name and its elements.
fn pop_first(workspace: &mut Workspace, pop: MultiPop<'_, End>, reply: fn(Vec<Response>) -> Response) -> CommandResult {
    for key in pop.keys {
        if let Some(elements) = take(workspace, key, pop.end, pop.count)? {
            return Ok(Response::Array(vec![name_reply(key), reply(elements)]));
        }
    }
    Ok(Response::NullArray)
}

/// The element stays in the database, so it needs no hold.
fn move_element(workspace: &mut Workspace, source: &Bytes, target: &Bytes, from: End, to: End) -> CommandResult {
    let Some(list) = workspace.get(source, Value::as_list)? else { return Ok(Response::Null) };
    let index = from.index(list.len() - 1);
    let element = list.at(index);

    // It is inserted first, so that the rotation of a single element keeps the key's expiry.
    let target_index = to.index(length(workspace, target)?);
    workspace.name_event(if to == End::Left { "lpush" } else { "rpush" });
    workspace.change(target, KeyChange::Insert { index: target_index, elements: vec![element.clone()] });

    let shift = usize::from(source == target && to == End::Left);
    workspace.name_event(if from == End::Left { "lpop" } else { "rpop" });
    workspace.change(source, KeyChange::Remove { index: index + shift, count: 1 });
    Ok(Response::Bulk(element))
}

/// Runs a pop, and makes it wait if it finds nothing.
fn blocking(workspace: &mut Workspace, timeout: &[u8], pop: impl FnOnce(&mut Workspace) -> CommandResult) -> CommandResult {
    let wait = parse_wait(timeout, Awaited::List)?;
    let reply = pop(workspace)?;
    if matches!(reply, Response::Null | Response::NullArray) {
        workspace.wait(wait);
    }
    Ok(reply)
}

fn blocking_pop(workspace: &mut Workspace, args: &[Bytes], end: End) -> CommandResult {
    let (timeout, keys) = args[1..].split_last().ok_or_else(syntax_error)?;
    blocking(workspace, timeout, |workspace| pop_first(workspace, MultiPop { keys, end, count: 1 }, only))
}

/// `LPOP key [count]`.
pub fn lpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    pop(workspace, args, End::Left, "lpop")
}

/// `RPOP key [count]`.
pub fn rpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    pop(workspace, args, End::Right, "rpop")
}

/// `BLPOP key … timeout`.
pub fn blpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    blocking_pop(workspace, args, End::Left)
}

/// `BRPOP key … timeout`.
pub fn brpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    blocking_pop(workspace, args, End::Right)
}

/// `LMPOP numkeys key … LEFT | RIGHT [COUNT count]`.
pub fn lmpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    pop_first(workspace, MultiPop::parse(&args[1..], parse_end)?, Response::Array)
}

/// `BLMPOP timeout numkeys key … LEFT | RIGHT [COUNT count]`.
pub fn blmpop(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let pop = MultiPop::parse(&args[2..], parse_end)?;
    blocking(workspace, &args[1], |workspace| pop_first(workspace, pop, Response::Array))
}

/// `LMOVE source destination LEFT | RIGHT LEFT | RIGHT`.
pub fn lmove(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    move_element(workspace, &args[1], &args[2], parse_end(&args[3])?, parse_end(&args[4])?)
}

/// `BLMOVE source destination LEFT | RIGHT LEFT | RIGHT timeout`.
pub fn blmove(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    blocking(workspace, &args[5], |workspace| lmove(workspace, args))
}

/// `RPOPLPUSH source destination`.
pub fn rpoplpush(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    move_element(workspace, &args[1], &args[2], End::Right, End::Left)
}

/// `BRPOPLPUSH source destination timeout`.
pub fn brpoplpush(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    blocking(workspace, &args[3], |workspace| rpoplpush(workspace, args))
}
