//! The sequential specification of Redis commands and WATCH, without expiry. It shares no logic with henge's commands.
//!
//! A key must keep its type, and the fields of a hash are strings.

use super::OK;
use crate::workload::redis::{Request, words};
use henge::unstable::redis::Response;
use std::collections::BTreeMap;

/// The members of a key by name; empty if it is missing. A string has one, named [`STRING`].
type Members = BTreeMap<String, Version>;
const STRING: &str = "";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    value: String,
    /// The request that wrote it.
    writer: usize,
}

/// The state of a group of keys.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    keys: Keys,
    /// By connection.
    watches: BTreeMap<u64, Watch>,
}

/// The keys that exist.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Keys(BTreeMap<String, Members>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Watch {
    key: String,
    /// The key at the time of WATCH.
    seen: Members,
    /// The key has changed since, if only for a while. EXEC may fail.
    was_changed: bool,
    /// The connection has read a change. EXEC must fail, even if the change was undone.
    was_change_read: bool,
}

/// A request in a history.
pub(super) struct Invocation<'a> {
    /// Unique in the history.
    pub id: usize,
    pub connection: u64,
    /// Whether the connection has sent WATCH before.
    pub is_watched: bool,
    pub request: &'a Request,
}

impl State {
    /// The state after a request; `None` if it cannot have this reply here. Without a reply, `None` if it has no effect.
    pub(super) fn after(&self, invocation: &Invocation<'_>, reply: Option<&Response>) -> Option<State> {
        let &Invocation { id, connection, is_watched, request } = invocation;
        let mut next = self.clone();
        let expected = match request {
            Request::Command(command) => next.run_command(&words(command), connection, id),
            Request::Block(commands) => {
                let watch = if is_watched { Some(next.watches.remove(&connection)?) } else { None };
                match watch {
                    Some(watch) if watch.was_change_read || watch.seen != self.keys.get(&watch.key) => Response::NullArray,
                    Some(watch) if watch.was_changed && reply == Some(&Response::NullArray) => Response::NullArray,
                    _ => Response::Array(commands.iter().map(|command| next.keys.run(&words(command), id)).collect()),
                }
            }
        };
        for watch in next.watches.values_mut() {
            watch.was_changed |= watch.seen != next.keys.get(&watch.key);
        }
        reply.map_or(next.keys != self.keys, |reply| agrees(&expected, reply)).then_some(next)
    }

    fn run_command(&mut self, command: &[&str], connection: u64, writer: usize) -> Response {
        if let ["WATCH", key] = *command {
            let watch = Watch { key: key.into(), seen: self.keys.get(key), was_changed: false, was_change_read: false };
            self.watches.insert(connection, watch);
            return OK;
        }
        let reply = self.keys.run(command, writer);
        if let Some(watch) = self.watches.get_mut(&connection).filter(|watch| watch.key == command[1]) {
            watch.was_change_read |= reply != run_on(&mut watch.seen.clone(), command, writer);
        }
        reply
    }
}

/// Errors need only have the same code.
fn agrees(expected: &Response, reply: &Response) -> bool {
    match (expected, reply) {
        (Response::Error(code), Response::Error(text)) => text.split(' ').next() == Some(code),
        (Response::Array(expected), Response::Array(replies)) => {
            expected.len() == replies.len() && expected.iter().zip(replies).all(|(expected, reply)| agrees(expected, reply))
        }
        _ => expected == reply,
    }
}

impl Keys {
    fn get(&self, key: &str) -> Members {
        self.0.get(key).cloned().unwrap_or_default()
    }

    fn run(&mut self, command: &[&str], writer: usize) -> Response {
        if let ["MSETNX", pairs @ ..] = command {
            let is_new = pairs.chunks(2).all(|pair| !self.0.contains_key(pair[0]));
            for pair in pairs.chunks(2).filter(|_| is_new) {
                self.run(&["SET", pair[0], pair[1]], writer);
            }
            return flag(is_new);
        }
        let mut members = self.0.remove(command[1]).unwrap_or_default();
        let reply = run_on(&mut members, command, writer);
        if !members.is_empty() {
            self.0.insert(command[1].into(), members);
        }
        reply
    }
}

/// Runs a command on its key.
fn run_on(members: &mut Members, command: &[&str], writer: usize) -> Response {
    let before = members.clone();
    let value_of = |name: &str| before.get(name).map(|version| version.value.as_str());
    let reply_with = |name: &str| value_of(name).map_or(Response::Null, bulk);
    let mut set_if = |holds: bool, name: &str, value: &str| {
        members.extend(holds.then(|| (name.into(), Version { value: value.into(), writer })));
        holds
    };
    let allows = |options: &[&str], name: &str| match *options {
        [] | ["GET"] => true,
        ["NX", ..] => value_of(name).is_none(),
        ["XX", ..] => value_of(name).is_some(),
        ["IFEQ", expected, ..] => value_of(name) == Some(expected),
        ["IFNE", expected, ..] => value_of(name) != Some(expected),
        _ => panic!("not in the specification: {command:?}"),
    };
    let mut add = |name: &str, amount: &str| {
        let number = |digits: &str| digits.parse::<i64>().expect("only numbers are incremented");
        let sum = value_of(name).map_or(0, number) + number(amount);
        set_if(true, name, &sum.to_string());
        Response::Integer(sum)
    };
    match (command[0], &command[2..]) {
        ("GET", []) => reply_with(STRING),
        ("EXISTS", []) => flag(!before.is_empty()),
        ("HGET", [name]) => reply_with(name),
        ("HGETALL", []) => Response::Map(before.iter().map(|(name, version)| (bulk(name), bulk(&version.value))).collect()),
        ("SISMEMBER", [name]) => flag(value_of(name).is_some()),
        ("SMEMBERS", []) => Response::Set(before.keys().map(|name| bulk(name)).collect()),
        ("INCRBY", [amount]) => add(STRING, amount),
        ("HINCRBY", [name, amount]) => add(name, amount),
        ("SET", [value, options @ ..]) => {
            let is_set = set_if(allows(options, STRING), STRING, value);
            if options.last() == Some(&"GET") { reply_with(STRING) } else { status(is_set) }
        }
        ("SETNX", [value]) => flag(set_if(before.is_empty(), STRING, value)),
        ("GETSET", [value]) => {
            set_if(true, STRING, value);
            reply_with(STRING)
        }
        ("APPEND", [suffix]) => {
            let value = [value_of(STRING).unwrap_or_default(), suffix].concat();
            set_if(true, STRING, &value);
            Response::Integer(value.len() as i64)
        }
        ("HSET", [name, value]) => flag(set_if(true, name, value) && value_of(name).is_none()),
        ("HSETNX", [name, value]) => flag(set_if(value_of(name).is_none(), name, value)),
        ("SADD", [name]) => flag(set_if(true, name, "") && value_of(name).is_none()),
        ("JSON.SET", ["$", json]) => {
            let fields: BTreeMap<String, String> = serde_json::from_str(json).expect("an object of strings");
            *members = fields.into_iter().map(|(name, value)| (name, Version { value, writer })).collect();
            OK
        }
        ("JSON.SET", [_, _, options @ ..]) if before.is_empty() && options != ["XX"] => Response::Error("ERR".into()),
        ("JSON.SET", [path, json, options @ ..]) => status(set_if(allows(options, &path[2..]), &path[2..], json.trim_matches('"'))),
        ("JSON.DEL", [path]) => flag(members.remove(&path[2..]).is_some()),
        ("HDEL" | "SREM", [name]) => flag(members.remove(*name).is_some()),
        ("GETDEL", []) => members.remove(STRING).map_or(Response::Null, |version| bulk(&version.value)),
        ("DELEX", options) => flag(allows(options, STRING) && members.remove(STRING).is_some()),
        ("DEL", []) => flag(!std::mem::take(members).is_empty()),
        _ => panic!("not in the specification: {command:?}"),
    }
}

fn bulk(text: &str) -> Response {
    Response::Bulk(text.to_string().into())
}

fn flag(holds: bool) -> Response {
    Response::Integer(holds.into())
}

fn status(is_set: bool) -> Response {
    if is_set { OK } else { Response::Null }
}
