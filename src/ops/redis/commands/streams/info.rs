//! XINFO.

use super::write::NODE_ENTRIES;
use super::{GroupName, entry_replies, entry_reply, existing, id_reply, number_reply, unknown_subcommand};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::execution::scratch::REPLY_ELEMENT_BYTES;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response};
use crate::serial::stream::{Fields, Group, Stream, StreamId};
use bytes::Bytes;

/// The length of each list in the reply of `FULL`.
const FULL_COUNT_DEFAULT: usize = 10;
/// The most memory that the description of a consumer or of a pending entry takes, in bytes.
const DESCRIPTION_BYTES: usize = 10 * REPLY_ELEMENT_BYTES;

type Property = (&'static str, Response);

/// `XINFO STREAM key [FULL [COUNT count]]`, `XINFO GROUPS key` and `XINFO CONSUMERS key group`.
pub fn xinfo(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"STREAM", [key]) => Ok(summary(existing(workspace, key)?)),
        (b"STREAM", [key, mode]) if mode.eq_ignore_ascii_case(b"FULL") => full(workspace, key, FULL_COUNT_DEFAULT),
        (b"STREAM", [key, mode, option, count]) if mode.eq_ignore_ascii_case(b"FULL") && option.eq_ignore_ascii_case(b"COUNT") => {
            let count = parse_integer(count)?.try_into().unwrap_or(FULL_COUNT_DEFAULT);
            full(workspace, key, if count == 0 { usize::MAX } else { count })
        }
        (b"GROUPS", [key]) => Ok(groups(existing(workspace, key)?)),
        (b"CONSUMERS", [key, name]) => {
            existing(workspace, key)?;
            let (_, group) = GroupName { key, name }.find(workspace)?;
            workspace.scratch.claim(group.consumers.len() * DESCRIPTION_BYTES)?;
            Ok(consumers(&group, workspace.time_ms()))
        }
        _ => Err(unknown_subcommand(&args[1], "XINFO STREAM, GROUPS, CONSUMERS")),
    }
}

fn map(properties: impl IntoIterator<Item = Property>) -> Response {
    Response::Map(properties.into_iter().map(|(name, value)| (Response::bulk(name), value)).collect())
}

fn totals(stream: &Stream) -> [Property; 7] {
    // There is no radix tree, but typed clients require these fields.
    let nodes = Response::count(stream.entries.len().div_ceil(NODE_ENTRIES));
    [
        ("length", Response::count(stream.entries.len())),
        ("radix-tree-keys", nodes.clone()),
        ("radix-tree-nodes", nodes),
        ("last-generated-id", id_reply(stream.history.last_id)),
        ("max-deleted-entry-id", id_reply(stream.history.max_deleted_id)),
        ("entries-added", number_reply(stream.history.entries_added)),
        ("recorded-first-entry-id", id_reply(stream.first_id())),
    ]
}

fn progress(stream: &Stream, Group { cursor, .. }: &Group) -> [Property; 3] {
    [
        ("last-delivered-id", id_reply(cursor.last_id)),
        ("entries-read", cursor.entries_read.map_or(Response::Null, number_reply)),
        ("lag", stream.lag(*cursor).map_or(Response::Null, number_reply)),
    ]
}

fn summary(stream: &Stream) -> Response {
    let reply = |entry: Option<(StreamId, Fields)>| entry.map_or(Response::Null, |(id, fields)| entry_reply(id, Some(fields)));
    let contents = [
        ("groups", Response::count(stream.groups.len())),
        ("first-entry", reply(stream.entries.iter().next())),
        ("last-entry", reply(stream.entries.iter().next_back())),
    ];
    map(totals(stream).into_iter().chain(contents))
}

fn groups(stream: &Stream) -> Response {
    let groups = stream.groups.iter().map(|(name, group)| {
        let counts = [
            ("name", Response::Bulk(name.clone())),
            ("consumers", Response::count(group.consumers.len())),
            ("pending", Response::count(group.pending.len())),
        ];
        map(counts.into_iter().chain(progress(stream, &group)))
    });
    Response::Array(groups.collect())
}

fn consumers(group: &Group, time_ms: u64) -> Response {
    let consumers = group.consumers.iter().map(|(name, consumer)| {
        map([
            ("name", Response::Bulk(name.clone())),
            ("pending", Response::count(consumer.pending.len())),
            ("idle", number_reply(time_ms.saturating_sub(consumer.seen_ms))),
        ])
    });
    Response::Array(consumers.collect())
}

fn full(workspace: &mut Workspace, key: &Bytes, count: usize) -> CommandResult {
    let stream = &existing(workspace, key)?.clone();
    for (_, group) in stream.groups.iter() {
        let own_pending: usize = group.consumers.iter().map(|(_, consumer)| consumer.pending.len().min(count)).sum();
        let descriptions = 1 + group.pending.len().min(count) + group.consumers.len() + own_pending;
        workspace.scratch.claim(descriptions * DESCRIPTION_BYTES)?;
    }

    let entries = entry_replies(&mut workspace.scratch, stream.entries.iter().take(count))?;
    let groups = stream.groups.iter().map(|(name, group)| {
        map([("name", Response::Bulk(name))].into_iter().chain(progress(stream, &group)).chain(deliveries(&group, count)))
    });
    Ok(map(totals(stream)
        .into_iter()
        .chain([("entries", Response::Array(entries)), ("groups", Response::Array(groups.collect()))])))
}

fn deliveries(group: &Group, count: usize) -> [Property; 3] {
    let pending = group.pending.iter().take(count).map(|(id, delivery)| {
        let consumer = Response::Bulk(delivery.consumer.clone());
        Response::Array(vec![id_reply(id), consumer, number_reply(delivery.time_ms), number_reply(delivery.count)])
    });

    let consumers = group.consumers.iter().map(|(name, consumer)| {
        let own = group.pending_of(&name, StreamId::MIN, StreamId::MAX).take(count).map(|(id, delivery)| {
            Response::Array(vec![id_reply(id), number_reply(delivery.time_ms), number_reply(delivery.count)])
        });
        map([
            ("name", Response::Bulk(name.clone())),
            ("seen-time", number_reply(consumer.seen_ms)),
            ("pel-count", Response::count(consumer.pending.len())),
            ("pending", Response::Array(own.collect())),
        ])
    });

    [
        ("pel-count", Response::count(group.pending.len())),
        ("pending", Response::Array(pending.collect())),
        ("consumers", Response::Array(consumers.collect())),
    ]
}
