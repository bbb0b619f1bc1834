//! The sequential specification of Redis commands and WATCH. It shares no logic with henge's commands.
//!
//! Time stands still: an expiry is either before the run, or days after it. Documents are objects of strings, and so hashes.

mod key;
mod transfer;

use super::OK;
use crate::workload::redis::{DAY_MS, Request, keys_of, scripts, words};
use henge::unstable::redis::Response;
use key::{Key, flag};
use std::collections::BTreeMap;

/// The state of a group of keys.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    /// The keys that exist.
    keys: BTreeMap<String, Key>,
    /// By connection.
    watches: BTreeMap<u64, Watch>,
    /// By request: the reply for the first key of a command that is between its two keys.
    first_counts: BTreeMap<usize, i64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Watch {
    key: String,
    /// The key at the time of WATCH.
    seen: Key,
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
        let is_expected = match request {
            Request::Command(command) => {
                let command = &words(command);
                let expected = next.run_command(command, connection, id);
                reply.map(|reply| agrees(command, &expected, reply))
            }
            Request::Block(commands) => {
                let watch = if is_watched { Some(next.watches.remove(&connection)?) } else { None };
                let has_tripped = reply == Some(&Response::NullArray);
                match watch {
                    Some(watch) if watch.was_change_read || watch.seen != self.key(&watch.key) => Some(has_tripped),
                    Some(watch) if watch.was_changed && has_tripped => Some(true),
                    _ => next.run_block(commands, id, reply),
                }
            }
        };
        is_expected.unwrap_or_else(|| next.differs_from(self)).then_some(next)
    }

    /// Like [`State::after`], for one of the two keys of an MGET, DEL, UNLINK or EXISTS that is not atomic.
    pub(super) fn after_part(&self, id: usize, command: &[&str], index: usize, reply: Option<&Response>) -> Option<State> {
        let mut next = self.clone();
        let is_expected = match *command {
            ["MGET", ref keys @ ..] => reply.map(|reply| match reply {
                Response::Array(values) if values.len() == keys.len() => {
                    next.run(&["MGET", keys[index]], id) == Response::Array(vec![values[index].clone()])
                }
                _ => false,
            }),
            _ => {
                let count = i64::from(next.run(&[command[0], command[1 + index]], id) == flag(true));
                reply.map(|reply| match next.first_counts.remove(&id) {
                    Some(first) => *reply == Response::Integer(first + count),
                    None => next.first_counts.insert(id, count).is_none(),
                })
            }
        };
        is_expected.unwrap_or_else(|| next.differs_from(self)).then_some(next)
    }

    /// Whether a key differs, or a watch that both states have.
    fn differs_from(&self, earlier: &State) -> bool {
        self.keys != earlier.keys || self.watches.iter().any(|(connection, watch)| earlier.watches.get(connection) != Some(watch))
    }

    fn key(&self, name: &str) -> Key {
        self.keys.get(name).cloned().unwrap_or_default()
    }

    /// Returns whether the reply is right, if there is one.
    fn run_block(&mut self, commands: &[String], writer: usize, reply: Option<&Response>) -> Option<bool> {
        // A script that is stopped undoes its whole block.
        if commands.iter().any(|command| command.contains(scripts::TRESPASS)) {
            return Some(agrees(&["EXEC"], &Response::verbatim_error("ERR"), reply?));
        }

        let expected = Vec::from_iter(commands.iter().map(|command| self.run(&words(command), writer)));
        let Response::Array(replies) = reply? else { return Some(false) };
        let mut pairs = commands.iter().zip(&expected).zip(replies);
        Some(replies.len() == commands.len() && pairs.all(|((command, expected), reply)| agrees(&words(command), expected, reply)))
    }

    fn run_command(&mut self, command: &[&str], connection: u64, writer: usize) -> Response {
        if let ["WATCH", key] = *command {
            let watch = Watch { key: key.into(), seen: self.key(key), was_changed: false, was_change_read: false };
            self.watches.insert(connection, watch);
            return OK;
        }
        let reply = self.run(command, writer);
        if let Some(watch) = self.watches.get_mut(&connection).filter(|watch| watch.key == command[1]) {
            watch.was_change_read |= reply != watch.seen.clone().run(command, writer);
        }
        reply
    }

    fn run(&mut self, command: &[&str], writer: usize) -> Response {
        let keys = keys_of(command).into_iter();
        match command[0] {
            "MSETNX" if keys.clone().any(|key| self.keys.contains_key(key)) => flag(false),
            name @ ("MSET" | "MSETNX") => {
                for pair in command[1..].chunks(2) {
                    self.run_on_key(&["SET", pair[0], pair[1]], writer);
                }
                if name == "MSET" { OK } else { flag(true) }
            }
            "MSETEX" => {
                let (pairs, expiry) = command[2..].split_at(4);
                for pair in pairs.chunks(2) {
                    self.run_on_key(&[&["SET"], pair, expiry].concat(), writer);
                }
                flag(true)
            }
            "GEOADD" => self.run_on_key(&["ZADD", command[1], "0", command[4]], writer),
            "DEL" | "UNLINK" => {
                Response::Integer(keys.filter(|key| self.run_on_key(&["DEL", key], writer) == flag(true)).count() as i64)
            }
            "EXISTS" => Response::Integer(keys.filter(|key| self.keys.contains_key(*key)).count() as i64),
            "MGET" => {
                let values = keys.map(|key| self.run_on_key(&["GET", key], writer));
                Response::Array(values.map(|value| if let Response::Error(_) = value { Response::Null } else { value }).collect())
            }
            "ZMPOP" => match self.run_on_key(&["ZPOPMIN", command[2]], writer) {
                Response::Array(popped) if popped.is_empty() => Response::NullArray,
                popped @ Response::Array(_) => {
                    Response::Array(vec![Response::Bulk(command[2].to_string().into()), Response::Array(vec![popped])])
                }
                error => error,
            },
            "EVAL" => self.run_script(command[1], &command[3..], writer),
            _ => self.transfer(command, writer).unwrap_or_else(|| self.run_on_key(command, writer)),
        }
    }

    /// `args` are the keys and then the other arguments.
    fn run_script(&mut self, script: &str, args: &[&str], writer: usize) -> Response {
        match (script, args) {
            (scripts::RELEASE, [key, token]) => match self.run_on_key(&["GET", key], writer) {
                error @ Response::Error(_) => error,
                Response::Bulk(value) if value == token.as_bytes() => self.run_on_key(&["DEL", key], writer),
                _ => flag(false),
            },
            (scripts::MIRROR, [from, to]) => {
                let reply = self.run_on_key(&["INCR", from], writer);
                if let Response::Integer(number) = reply {
                    self.run_on_key(&["SET", to, &number.to_string()], writer);
                }
                reply
            }
            (scripts::FAIL, [key, .., value]) => {
                self.run_on_key(&["SET", key, value], writer);
                Response::verbatim_error("ERR")
            }
            (scripts::TRESPASS, _) => Response::verbatim_error("ERR"),
            _ => panic!("not in the specification: {script} {args:?}"),
        }
    }

    fn run_on_key(&mut self, command: &[&str], writer: usize) -> Response {
        let mut key = self.keys.remove(command[1]).unwrap_or_default();
        let reply = key.run(command, writer);
        // PERSIST may rewrite a key that has no expiry.
        let may_rewrite = key.exists() && (command[0] == "PERSIST" || command.last() == Some(&"PERSIST"));
        for watch in self.watches.values_mut().filter(|watch| watch.key == command[1]) {
            watch.was_changed |= may_rewrite || watch.seen != key;
        }
        if key.exists() {
            self.keys.insert(command[1].into(), key);
        }
        reply
    }
}

/// Errors need only have the same code, and times the same day.
fn agrees(command: &[&str], expected: &Response, reply: &Response) -> bool {
    let day = match command[0] {
        "PTTL" | "PEXPIRETIME" => DAY_MS,
        "TTL" | "EXPIRETIME" => DAY_MS / 1_000,
        _ => 0,
    };
    match (expected, reply) {
        (Response::Error(code), Response::Error(text)) => text.to_string().split(' ').next() == Some(&code.to_string()),
        (Response::Integer(expected @ 0..), Response::Integer(time)) => expected.abs_diff(*time) <= day / 2,
        _ => expected == reply,
    }
}
