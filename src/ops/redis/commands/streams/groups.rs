//! The commands that manage groups, and list and acknowledge their pending entries.

use super::ids::{parse_bound, parse_end, parse_id, parse_start};
use super::{GroupName, change, claim_reply, id_reply, number_reply, unknown_subcommand};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::serial::Value;
use crate::serial::stream::{Cursor, Delivery, Group, Stream, StreamChange, StreamId};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The options of XGROUP CREATE and SETID.
#[derive(Default)]
struct Options {
    may_create: bool,
    entries_read: Option<u64>,
}

impl Options {
    fn parse(mut args: &[Bytes], allows_create: bool) -> Result<Options, Response> {
        let mut options = Options::default();
        while let Some(option) = args.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                b"MKSTREAM" if allows_create => options.may_create = true,
                b"ENTRIESREAD" => {
                    options.entries_read = match parse_integer(args.split_off_first().ok_or_else(syntax_error)?)? {
                        ..-1 => return Err(Response::invalid("value for ENTRIESREAD must be positive or -1")),
                        count => u64::try_from(count).ok(),
                    };
                }
                _ => return Err(syntax_error()),
            }
        }
        Ok(options)
    }
}

/// `XGROUP CREATE | SETID | DESTROY | CREATECONSUMER | DELCONSUMER key group …`.
pub fn xgroup(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let unknown = || unknown_subcommand(&args[1], "XGROUP CREATE, SETID, DESTROY, CREATECONSUMER, DELCONSUMER");
    let [_, subcommand, key, name, rest @ ..] = args else { return Err(unknown()) };
    let subcommand = subcommand.to_ascii_uppercase();
    let group = GroupName { key, name };

    let options = match (&subcommand[..], rest) {
        (b"CREATE", [_, options @ ..]) => Options::parse(options, true)?,
        (b"SETID", [_, options @ ..]) => Options::parse(options, false)?,
        (b"DESTROY", []) | (b"CREATECONSUMER" | b"DELCONSUMER", [_]) => Options::default(),
        _ => return Err(unknown()),
    };
    let stream = workspace.get(key, Value::as_stream)?.cloned().or_else(|| options.may_create.then(Stream::default));
    let stream = stream.ok_or_else(|| {
        Response::invalid("The XGROUP subcommand requires the key to exist. With MKSTREAM, CREATE makes an empty stream")
    })?;
    let exists = stream.groups.get(name).is_some();

    match (&subcommand[..], rest) {
        (b"CREATE", [id, ..]) => {
            let last_id = if id == "$" { stream.history.last_id } else { parse_id(id)? };
            if exists {
                return Err(ErrorCode::BusyGroup.reply("Consumer Group name already exists"));
            }
            set_cursor(workspace, group, Cursor { last_id, entries_read: options.entries_read })
        }
        (b"SETID", [id, ..]) => {
            group.find(workspace)?;
            let last_id = if id == "$" { stream.history.last_id } else { parse_bound(id, 0)? };
            set_cursor(workspace, group, Cursor { last_id, entries_read: options.entries_read })
        }
        (b"DESTROY", []) => {
            if exists {
                change(workspace, key, StreamChange::RemoveGroup { group: name.clone() });
            }
            Ok(Response::Integer(exists.into()))
        }
        (b"CREATECONSUMER", [consumer]) => create_consumer(workspace, group, consumer),
        (b"DELCONSUMER", [consumer]) => delete_consumer(workspace, group, consumer),
        _ => Err(unknown()),
    }
}

fn set_cursor(workspace: &mut Workspace, group: GroupName<'_>, cursor: Cursor) -> CommandResult {
    change(workspace, group.key, StreamChange::SetGroup { group: group.name.clone(), cursor });
    Ok(Response::OK)
}

fn create_consumer(workspace: &mut Workspace, name: GroupName<'_>, consumer: &Bytes) -> CommandResult {
    let (_, group) = name.find(workspace)?;
    let is_new = group.consumers.get(consumer).is_none();
    if is_new {
        name.see(workspace, consumer);
    }
    Ok(Response::Integer(is_new.into()))
}

/// Returns the number of entries that it had pending.
fn delete_consumer(workspace: &mut Workspace, name: GroupName<'_>, consumer: &Bytes) -> CommandResult {
    let (_, group) = name.find(workspace)?;
    let Some(deleted) = group.consumers.get(consumer) else { return Ok(Response::Integer(0)) };

    change(workspace, name.key, StreamChange::RemoveConsumer { group: name.name.clone(), consumer: consumer.clone() });
    Ok(Response::count(deleted.pending.len()))
}

/// `XACK key group id …`.
pub fn xack(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let stream = workspace.get(&args[1], Value::as_stream)?;
    let Some(group) = stream.and_then(|stream| stream.groups.get(&args[2])) else { return Ok(Response::Integer(0)) };
    let mut ids: BTreeSet<StreamId> = args[3..].iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    ids.retain(|id| group.pending.contains(id));

    for id in &ids {
        change(workspace, &args[1], StreamChange::RemovePending { group: args[2].clone(), id: *id });
    }
    Ok(Response::count(ids.len()))
}

/// `XPENDING key group [[IDLE ms] start end count [consumer]]`.
pub fn xpending(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let name = GroupName { key: &args[1], name: &args[2] };
    let (idle_ms_min, range) = match &args[3..] {
        [] => return name.find(workspace).map(|(_, group)| pending_summary(&group)),
        [option, ms, range @ ..] if option.eq_ignore_ascii_case(b"IDLE") => (parse_integer(ms)?.try_into().unwrap_or(0), range),
        range => (0, range),
    };
    let ([start, end, count] | [start, end, count, _]) = range else { return Err(syntax_error()) };
    let count = parse_integer(count)?.try_into().unwrap_or(0);
    let first = parse_start(start)?;
    let last = parse_end(end)?;

    let (_, group) = name.find(workspace)?;
    let time_ms = workspace.time_ms();
    let mut describe = |(id, delivery): (StreamId, Delivery)| {
        let idle_ms = time_ms.saturating_sub(delivery.time_ms);
        if idle_ms < idle_ms_min {
            return None;
        }
        let reply = vec![id_reply(id), Response::Bulk(delivery.consumer), number_reply(idle_ms), number_reply(delivery.count)];
        Some(claim_reply(&mut workspace.scratch, Response::Array(reply)))
    };
    let replies: Result<_, _> = match range.get(3) {
        Some(consumer) => group.pending_of(consumer, first, last).filter_map(&mut describe).take(count).collect(),
        None => group.pending.between(first, last).filter_map(&mut describe).take(count).collect(),
    };
    replies.map(Response::Array)
}

fn pending_summary(Group { pending, consumers, .. }: &Group) -> Response {
    let Some((first, last)) = pending.keys().next().zip(pending.last_key()) else {
        return Response::Array(vec![Response::Integer(0), Response::Null, Response::Null, Response::NullArray]);
    };

    let counts = consumers.iter().filter(|(_, consumer)| !consumer.pending.is_empty()).map(|(name, consumer)| {
        Response::Array(vec![Response::Bulk(name.clone()), Response::Bulk(consumer.pending.len().to_string().into())])
    });
    Response::Array(vec![Response::count(pending.len()), id_reply(first), id_reply(last), Response::Array(counts.collect())])
}
