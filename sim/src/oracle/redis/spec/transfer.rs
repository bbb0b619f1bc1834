//! The commands that write one key from others, or from a payload.

use super::key::{Key, Reply, count, flag};
use super::{OK, State};
use crate::workload::redis::payloads;
use henge::unstable::redis::Response;
use std::collections::BTreeMap;

impl State {
    /// `None` for any other command.
    pub(super) fn transfer(&mut self, command: &[&str], writer: usize) -> Option<Response> {
        let reply = match *command {
            [name @ ("RENAME" | "RENAMENX"), from, to] => self.rename(from, to, name == "RENAME", writer),
            ["COPY", from, to, ref options @ ..] => self.copy(from, to, options == ["REPLACE"], writer),
            ["RESTORE" | "RESTORE-ASKING", to, "0", payload, ref options @ ..] => {
                self.restore(to, payload, options == ["REPLACE"], writer)
            }
            ["SMOVE", from, to, member] => self.move_member(from, to, member, writer),
            ["BITOP", "OR", to, left, right] => self.store_or(to, left, right, writer),
            ["PFMERGE", to, ..] => self.merge_sketches(to, &command[1..], writer),
            ["ZRANGESTORE", to, from, "0", "0"] => self.store_lowest(to, from, writer),
            ["GEOSEARCHSTORE", to, from, ..] | ["GEORADIUS", from, .., "STORE", to] => self.store_places(to, from, None, writer),
            ["GEORADIUSBYMEMBER", from, center, .., "STORE", to] => self.store_places(to, from, Some(center), writer),
            [name, to, left, right] | [name, to, "2", left, right] if name.ends_with("STORE") => {
                self.store_combined(name, to, left, right, writer)
            }
            _ => return None,
        };
        Some(reply.unwrap_or_else(Response::verbatim_error))
    }

    fn replace(&mut self, name: &str, key: Key, writer: usize) {
        self.run_on_key(&["DEL", name], writer);
        if key.exists() {
            self.keys.insert(name.into(), key.written_by(writer));
            self.watches.values_mut().filter(|watch| watch.key == name).for_each(|watch| watch.was_changed = true);
        }
    }

    fn rename(&mut self, from: &str, to: &str, may_replace: bool, writer: usize) -> Reply {
        let key = self.keys.get(from).cloned().ok_or("ERR")?;
        let moves = from != to && (may_replace || !self.keys.contains_key(to));
        if moves {
            self.run_on_key(&["DEL", from], writer);
            self.replace(to, key, writer);
        }
        Ok(if may_replace { OK } else { flag(moves) })
    }

    fn copy(&mut self, from: &str, to: &str, may_replace: bool, writer: usize) -> Reply {
        if from == to {
            return Err("ERR");
        }

        let copies = self.keys.contains_key(from) && (may_replace || !self.keys.contains_key(to));
        if copies {
            self.replace(to, self.key(from), writer);
        }
        Ok(flag(copies))
    }

    fn restore(&mut self, to: &str, payload: &str, may_replace: bool, writer: usize) -> Reply {
        if !may_replace && self.keys.contains_key(to) {
            return Err("BUSYKEY");
        }

        let mut key = Key::default();
        match payload {
            payloads::STRING => key.run(&["SET", to, "r13"], writer),
            payloads::SET => key.run(&["SADD", to, "r360"], writer),
            _ => panic!("not in the specification: {payload:?}"),
        };
        self.replace(to, key, writer);
        Ok(OK)
    }

    fn move_member(&mut self, from: &str, to: &str, member: &str, writer: usize) -> Reply {
        if !self.keys.contains_key(from) {
            return Ok(flag(false));
        }

        let is_found = self.key(from).scores(false)?.contains_key(member);
        self.key(to).scores(false)?;
        if is_found && from != to {
            self.run_on_key(&["SREM", from, member], writer);
            self.run_on_key(&["SADD", to, member], writer);
        }
        Ok(flag(is_found))
    }

    fn store_or(&mut self, to: &str, left: &str, right: &str, writer: usize) -> Reply {
        let (mut bytes, other) = (self.key(left).bytes()?, self.key(right).bytes()?);
        bytes.resize(bytes.len().max(other.len()), 0);
        bytes.iter_mut().zip(other).for_each(|(byte, other)| *byte |= other);

        let mut key = Key::default();
        if !bytes.is_empty() {
            key.write_bytes(&bytes, writer);
        }
        self.replace(to, key, writer);
        Ok(count(bytes.len()))
    }

    fn merge_sketches(&mut self, to: &str, inputs: &[&str], writer: usize) -> Reply {
        let elements = inputs.iter().try_fold(0, |union, input| self.key(input).sketch().map(|elements| union | elements))?;
        let mut key = self.key(to);
        key.write_sketch(elements, writer);
        self.replace(to, key, writer);
        Ok(OK)
    }

    fn store_lowest(&mut self, to: &str, from: &str, writer: usize) -> Reply {
        let mut source = self.key(from);
        if let Response::Error(_) = source.run(&["ZREMRANGEBYRANK", from, "1", "-1"], writer) {
            return Err("WRONGTYPE");
        }
        Ok(self.store_members(to, source.scores(true)?, true, writer))
    }

    /// Every search of the workload finds all members.
    fn store_places(&mut self, to: &str, from: &str, center: Option<&str>, writer: usize) -> Reply {
        let mut source = self.key(from);
        if let Response::Error(_) = source.run(&["ZCARD", from], writer) {
            return Err("WRONGTYPE");
        }

        let places = source.scores(true)?;
        if source.exists() && center.is_some_and(|center| !places.contains_key(center)) {
            return Err("ERR");
        }
        Ok(self.store_members(to, places, true, writer))
    }

    fn store_combined(&mut self, name: &str, to: &str, left: &str, right: &str, writer: usize) -> Reply {
        let is_sorted = name.starts_with('Z');
        let (mut members, other) = (self.key(left).scores(is_sorted)?, self.key(right).scores(is_sorted)?);
        match &name[1..] {
            "DIFFSTORE" => members.retain(|member, _| !other.contains_key(member)),
            "INTERSTORE" => members.retain(|member, score| other.get(member).map(|amount| *score += amount).is_some()),
            _ => other.into_iter().for_each(|(member, amount)| *members.entry(member).or_default() += amount),
        }
        Ok(self.store_members(to, members, is_sorted, writer))
    }

    fn store_members(&mut self, to: &str, members: BTreeMap<String, i64>, is_sorted: bool, writer: usize) -> Response {
        let mut key = Key::default();
        for (member, score) in &members {
            if is_sorted {
                key.run(&["ZADD", to, &score.to_string(), member], writer);
            } else {
                key.run(&["SADD", to, member], writer);
            }
        }
        self.replace(to, key, writer);
        count(members.len())
    }
}
