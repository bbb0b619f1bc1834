//! The Redis commands that rebuild a key, for `redis-cli --pipe`.

use crate::gateway::resp::encode_command;
use crate::message::{self, DatabaseId};
use crate::ops::redis::to_item;
use crate::serial::stream::{Delivery, History, StreamChange};
use crate::serial::{Item, KeyChange, Value};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::Display;

pub(super) fn select(database: DatabaseId) -> Vec<u8> {
    encode_command(words(format_args!("SELECT {database}")))
}

pub(super) fn of_library(source: Bytes) -> Vec<u8> {
    encode_command([words("FUNCTION LOAD REPLACE"), vec![source]].concat())
}

/// The commands that recreate a key. They begin with a delete, so that a load can be repeated.
pub(super) fn of_item(name: &[u8], item: &Item) -> impl Iterator<Item = Vec<u8>> {
    let is_empty_stream = matches!(&item.value, Value::Stream(stream) if stream.entries.is_empty());
    let creation = is_empty_stream.then(|| {
        // Unlike an entry that is added and trimmed, a group leaves no trace.
        [("XGROUP CREATE", words("temporary 0 MKSTREAM")), ("XGROUP DESTROY", words("temporary"))]
    });

    let key = Bytes::copy_from_slice(name);
    let all = [("DEL", Vec::new())].into_iter().chain(creation.into_iter().flatten()).chain(item.changes().flat_map(commands));
    all.map(move |(name, arguments)| encode_command([words(name), vec![key.clone()], arguments].concat()))
}

/// A value of the sharded port, with the type that TYPE reports. An `expiry_ms` of 0 means never.
pub(super) fn of_value(name: &[u8], value: &message::Value, expiry_ms: u64) -> Vec<u8> {
    of_item(name, &to_item(value, (expiry_ms != 0).then_some(expiry_ms))).flatten().collect()
}

/// Like [`command`], for a change that may take several.
fn commands(change: KeyChange) -> Vec<(&'static str, Vec<Bytes>)> {
    let KeyChange::ExpireFields(fields) = change else { return vec![command(change)] };

    let mut names_by_expiry: BTreeMap<u64, Vec<Bytes>> = BTreeMap::new();
    for (name, expiry_ms) in fields {
        if let Some(expiry_ms) = expiry_ms {
            names_by_expiry.entry(expiry_ms).or_default().push(name);
        }
    }
    let arguments = |expiry_ms, names: Vec<Bytes>| [words(format_args!("{expiry_ms} FIELDS {}", names.len())), names].concat();
    names_by_expiry.into_iter().map(|(expiry_ms, names)| ("HPEXPIREAT", arguments(expiry_ms, names))).collect()
}

/// The name of the command that makes a change, and its arguments after the key.
fn command(change: KeyChange) -> (&'static str, Vec<Bytes>) {
    match change {
        KeyChange::Put(value) => ("SET", vec![value]),
        KeyChange::SetFields(fields) => ("HSET", fields.into_iter().flat_map(|(name, value)| [name, value]).collect()),
        KeyChange::AddMembers(members) => ("SADD", members),
        KeyChange::SetScores(members) => {
            ("ZADD", members.into_iter().flat_map(|it| [it.score.to_string().into(), it.name]).collect())
        }
        KeyChange::Insert { elements, .. } => ("RPUSH", elements),
        KeyChange::Expire(Some(expiry_ms)) => ("PEXPIREAT", words(expiry_ms)),
        KeyChange::Stream(change) => stream_command(change),
        other => unreachable!("no snapshot has {other:?}"),
    }
}

fn stream_command(change: StreamChange) -> (&'static str, Vec<Bytes>) {
    match change {
        StreamChange::Add(id, fields) => ("XADD", [words(id), fields].concat()),
        StreamChange::SetHistory(History { last_id, max_deleted_id, entries_added }) => {
            ("XSETID", words(format_args!("{last_id} ENTRIESADDED {entries_added} MAXDELETEDID {max_deleted_id}")))
        }
        StreamChange::SetGroup { group, cursor } => {
            let entries_read = cursor.entries_read.map_or(-1, i128::from);
            ("XGROUP CREATE", [vec![group], words(format_args!("{} ENTRIESREAD {entries_read}", cursor.last_id))].concat())
        }
        StreamChange::SetConsumer { group, consumer, .. } => ("XGROUP CREATECONSUMER", vec![group, consumer]),
        StreamChange::SetPending { group, id, delivery: Delivery { consumer, time_ms, count } } => {
            let options = words(format_args!("0 {id} TIME {time_ms} RETRYCOUNT {count} FORCE JUSTID"));
            ("XCLAIM", [vec![group, consumer], options].concat())
        }
        other => unreachable!("no snapshot has {other:?}"),
    }
}

fn words(text: impl Display) -> Vec<Bytes> {
    text.to_string().split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}
