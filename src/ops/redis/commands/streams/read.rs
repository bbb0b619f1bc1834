//! The commands that read entries, alone or as a consumer of a group.

use super::ids::{parse_end, parse_id, parse_start};
use super::{GroupName, ReplyBudget, SEEN_INTERVAL_MS, change, change_entry, check_name, claim_reply, entry_replies, entry_reply};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::execution::wait::{Awaited, Wait};
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, name_reply, syntax_error};
use crate::serial::Value;
use crate::serial::stream::{Delivery, Fields, Stream, StreamChange, StreamId};
use bytes::Bytes;
use std::ops::Range;
use std::time::Duration;

/// `XLEN key`.
pub fn xlen(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    Ok(Response::count(workspace.get(&args[1], Value::as_stream)?.map_or(0, |stream| stream.entries.len())))
}

/// `XRANGE key start end [COUNT count]`.
pub fn xrange(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    range(workspace, args, false)
}

/// `XREVRANGE key end start [COUNT count]`.
pub fn xrevrange(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    range(workspace, args, true)
}

fn range(workspace: &mut Workspace, args: &[Bytes], is_reversed: bool) -> CommandResult {
    let first = parse_start(&args[if is_reversed { 3 } else { 2 }])?;
    let last = parse_end(&args[if is_reversed { 2 } else { 3 }])?;
    let count = match &args[4..] {
        [] => usize::MAX,
        [option, count] if option.eq_ignore_ascii_case(b"COUNT") => parse_integer(count)?.try_into().unwrap_or(0),
        _ => return Err(syntax_error()),
    };

    let Some(stream) = workspace.get(&args[1], Value::as_stream)?.cloned() else { return Ok(Response::Array(Vec::new())) };
    let entries = stream.entries.between(first, last);
    Ok(match count {
        0 => Response::NullArray,
        _ if is_reversed => Response::Array(entry_replies(&mut workspace.scratch, entries.rev().take(count))?),
        _ => Response::Array(entry_replies(&mut workspace.scratch, entries.take(count))?),
    })
}

/// The arguments of XREAD and XREADGROUP.
struct ReadOptions<'a> {
    count: usize,
    wait: Option<Wait>,
    /// The names of the group and the consumer.
    group: Option<[&'a Bytes; 2]>,
    needs_ack: bool,
    /// The indexes of the keys. As many ids follow them.
    keys: Range<usize>,
}

impl ReadOptions<'_> {
    fn parse(args: &[Bytes]) -> Result<ReadOptions<'_>, Response> {
        let mut options = ReadOptions { count: usize::MAX, wait: None, group: None, needs_ack: true, keys: 0..0 };
        let mut rest = &args[1..];
        loop {
            let mut next = || rest.split_off_first().ok_or_else(syntax_error);
            match &next()?.to_ascii_uppercase()[..] {
                b"COUNT" => {
                    options.count = parse_integer(next()?)?.try_into().ok().filter(|count| *count > 0).unwrap_or(usize::MAX)
                }
                b"BLOCK" => options.wait = Some(parse_wait(next()?)?),
                b"GROUP" => options.group = Some([check_name(next()?)?, check_name(next()?)?]),
                b"NOACK" => options.needs_ack = false,
                b"STREAMS" => break,
                _ => return Err(syntax_error()),
            }
        }

        if rest.is_empty() || !rest.len().is_multiple_of(2) {
            return Err(Response::invalid("Unbalanced list of streams: each key needs an ID"));
        }
        Ok(ReadOptions { keys: args.len() - rest.len()..args.len() - rest.len() / 2, ..options })
    }

    /// Replies with the entries of each key, or waits if there are none.
    fn finish(self, workspace: &mut Workspace, found: Vec<(Response, Response)>) -> Response {
        if !found.is_empty() {
            return Response::Keyed(found);
        }
        if let Some(wait) = self.wait {
            workspace.wait(wait);
        }
        Response::NullArray
    }
}

fn parse_wait(timeout_ms: &[u8]) -> Result<Wait, Response> {
    let ms = parse_integer(timeout_ms).map_err(|_| Response::invalid("timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| Response::invalid("timeout is negative"))?;
    Ok(Wait { timeout: (ms > 0).then(|| Duration::from_millis(ms)), awaited: Vec::new(), resolved: Vec::new() })
}

/// The indexes of the keys of XREAD or XREADGROUP. Empty if the command is invalid.
pub fn read_keys(args: &[Bytes]) -> Range<usize> {
    ReadOptions::parse(args).map_or(0..0, |options| options.keys)
}

pub fn has_block_option(args: &[Bytes]) -> bool {
    ReadOptions::parse(args).is_ok_and(|options| options.wait.is_some())
}

fn entries_after(stream: &Stream, id: StreamId) -> impl Iterator<Item = (StreamId, Fields)> {
    stream.entries.between(id, StreamId::MAX).skip_while(move |(other, _)| *other == id)
}

/// `XREAD [COUNT count] [BLOCK ms] STREAMS key … id …`. The id `$` awaits new entries, and `+` reads the last one.
pub fn xread(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let mut options = ReadOptions::parse(args)?;
    if options.group.is_some() || !options.needs_ack {
        return Err(Response::invalid("GROUP and NOACK are options of XREADGROUP"));
    }

    let mut found = Vec::new();
    let mut budget = ReplyBudget::default();
    for (key, id_index) in args[options.keys.clone()].iter().zip(options.keys.end..) {
        let stream = workspace.get(key, Value::as_stream)?.cloned().unwrap_or_default();
        let after = match &args[id_index][..] {
            b"$" => stream.history.last_id,
            b"+" => stream.newest_entry().and_then(StreamId::predecessor).unwrap_or(stream.history.last_id),
            id => parse_id(id)?,
        };
        if let Some(wait) = &mut options.wait {
            wait.awaited.push(Awaited::EntryAfter(after));
            wait.resolved.push((id_index, after.to_string().into()));
        }

        let entries = entry_replies(&mut workspace.scratch, entries_after(&stream, after).take(options.count))?;
        budget.add(&entries);
        if !entries.is_empty() {
            found.push((name_reply(key), Response::Array(entries)));
        }
        if budget.is_exceeded() {
            break;
        }
    }
    Ok(options.finish(workspace, found))
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key … id …`.
pub fn xreadgroup(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let mut options = ReadOptions::parse(args)?;
    let [name, consumer] = options.group.ok_or_else(|| Response::invalid("Missing GROUP option for XREADGROUP"))?;
    if let Some(wait) = &mut options.wait {
        wait.awaited.push(Awaited::EntryForGroup(Bytes::copy_from_slice(name)));
    }

    // An error must come before any delivery.
    let mut reads = Vec::new();
    for (key, id) in args[options.keys.clone()].iter().zip(&args[options.keys.end..]) {
        let group = GroupName { key, name };
        group.find(workspace)?;
        reads.push((group, if id == ">" { None } else { Some(parse_id(id)?) }));
    }

    let mut found = Vec::new();
    let mut budget = ReplyBudget::default();
    for (group, after) in reads {
        let entries = match after {
            None => deliver_new(workspace, group, consumer, &options)?,
            Some(after) => deliver_again(workspace, group, consumer, after, options.count)?,
        };
        budget.add(&entries);
        if after.is_some() || !entries.is_empty() {
            found.push((name_reply(group.key), Response::Array(entries)));
        }
        if budget.is_exceeded() {
            break;
        }
    }
    Ok(options.finish(workspace, found))
}

fn deliver_new(
    workspace: &mut Workspace,
    name: GroupName<'_>,
    consumer: &Bytes,
    options: &ReadOptions<'_>,
) -> Result<Vec<Response>, Response> {
    let time_ms = workspace.time_ms();
    let (stream, group) = name.find(workspace)?;
    let replies = entry_replies(&mut workspace.scratch, entries_after(&stream, group.cursor.last_id).take(options.count))?;

    let is_recent = group.consumers.get(consumer).is_some_and(|known| time_ms.saturating_sub(known.seen_ms) < SEEN_INTERVAL_MS);
    if replies.is_empty() && is_recent {
        return Ok(Vec::new());
    }
    name.see(workspace, consumer);

    let mut cursor = group.cursor;
    let first = stream.entries.count_below(&cursor.last_id) + usize::from(stream.entries.contains(&cursor.last_id));
    for id in stream.entries.range_as(first..first + replies.len()) {
        cursor = stream.advance(cursor, id);
        if options.needs_ack {
            let delivery = Delivery { consumer: consumer.clone(), time_ms, count: 1 };
            change_entry(workspace, name.key, StreamChange::SetPending { group: name.name.clone(), id, delivery })?;
        }
    }
    change(workspace, name.key, StreamChange::SetGroup { group: name.name.clone(), cursor });
    Ok(replies)
}

/// The consumer's pending entries after an id.
fn deliver_again(
    workspace: &mut Workspace,
    name: GroupName<'_>,
    consumer: &Bytes,
    after: StreamId,
    count: usize,
) -> Result<Vec<Response>, Response> {
    let time_ms = workspace.time_ms();
    let (stream, group) = name.find(workspace)?;
    name.see(workspace, consumer);

    let mut replies = Vec::new();
    for (id, earlier) in group.pending_of(consumer, after, StreamId::MAX).filter(|(id, _)| *id > after).take(count) {
        let fields = stream.entries.get(&id);
        if fields.is_some() {
            let delivery = Delivery { consumer: consumer.clone(), time_ms, count: earlier.count.saturating_add(1) };
            change_entry(workspace, name.key, StreamChange::SetPending { group: name.name.clone(), id, delivery })?;
        }
        replies.push(claim_reply(&mut workspace.scratch, entry_reply(id, fields))?);
    }
    Ok(replies)
}
