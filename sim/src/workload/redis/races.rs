//! Every write command, and reads, on a group of two keys with one hash tag. The keys change their types.

use super::atomic::{Round, Watched};
use super::{DAY_MS, Request, payloads, scripts};
use crate::plan::EPOCH_MS;
use crate::rng::SimRng;
use henge::unstable::ring::DatabaseId;

/// Every peer treats the keys with this prefix as linearizable.
pub const LINEARIZABLE_PREFIX: &str = "linearizable:";
/// Connections to one group. The check of a longer history would be slow.
const GROUP_CONNECTIONS: u64 = 16;
/// The earliest expiry in the future, beyond the reach of clock faults (days).
const DAYS_MIN: u64 = 4_000;

/// Two keys with one hash tag.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Group {
    /// Whether the keys have [`LINEARIZABLE_PREFIX`].
    pub is_linearizable: bool,
    /// Distinguishes the groups of one kind.
    pub number: u64,
    /// Groups that differ only in this have keys of the same names.
    pub database: DatabaseId,
}

/// The commands that suit a type of value.
#[derive(Clone, Copy, Debug)]
enum Family {
    String,
    Counter,
    Set,
    Hash,
    HyperLogLog,
    SortedSet,
}

const FAMILIES: [Family; 6] = [Family::String, Family::Counter, Family::Set, Family::Hash, Family::HyperLogLog, Family::SortedSet];

/// The generator that all clients share, for one kind of group.
#[derive(Debug)]
pub struct Workload {
    group: Group,
    /// The connections to the group so far.
    connections: u64,
    /// Most commands on a group are of one family, since the others would mostly fail.
    family: Family,
    /// The databases in use, from 0 on.
    databases: usize,
    /// Whether times may be relative. That needs clocks that are less than hours off.
    has_relative_times: bool,
    /// Whether the writes include the geo commands and MSETEX.
    has_geo: bool,
    /// The last value in a command. Values are unique, and far enough apart for increments.
    value: u64,
    /// The last value in a command that sets a string, for comparisons that sometimes hold.
    last_string: u64,
    /// The expiries so far. Each has a day of its own.
    expiries: u64,
}

impl Group {
    /// The start of both keys, which includes the hash tag.
    pub fn prefix(self) -> String {
        format!("{}{{race{}}}", if self.is_linearizable { LINEARIZABLE_PREFIX } else { "" }, self.number)
    }

    /// Identifies the group. It has the hash tag too.
    pub fn name(self) -> String {
        if self.database.is_default() { self.prefix() } else { format!("{} in database {}", self.prefix(), self.database) }
    }

    /// The keys.
    pub fn keys(self) -> [String; 2] {
        ["a", "b"].map(|name| self.prefix() + name)
    }

    /// Commands that show all of a key, whatever its type.
    pub fn reads_of(key: &str) -> [String; 4] {
        ["PEXPIRETIME", "TYPE", "GET", "SMEMBERS"].map(|name| format!("{name} {key}"))
    }
}

impl Workload {
    /// A generator whose first group has the number 0.
    pub fn new(is_linearizable: bool, has_relative_times: bool) -> Workload {
        let group = Group { is_linearizable, number: 0, database: DatabaseId::DEFAULT };
        Workload {
            group,
            connections: 0,
            family: Family::Counter,
            databases: 1,
            has_relative_times,
            has_geo: false,
            value: 0,
            last_string: 0,
            expiries: 0,
        }
    }

    /// Chooses whether the writes include the geo commands and MSETEX.
    pub fn with_geo(self, has_geo: bool) -> Workload {
        Workload { has_geo, ..self }
    }

    /// Uses the names of each group in this many databases, one after the other.
    pub fn in_databases(self, databases: usize) -> Workload {
        Workload { databases, ..self }
    }

    fn next_group(&self) -> Group {
        match DatabaseId::all().take(self.databases).find(|database| *database > self.group.database) {
            Some(database) => Group { database, ..self.group },
            None => Group { number: self.group.number + 1, database: DatabaseId::DEFAULT, ..self.group },
        }
    }

    /// The group of the last burst.
    pub fn group(&self) -> Group {
        self.group
    }

    /// Gives the next burst a new group.
    pub fn end_group(&mut self) {
        self.connections = GROUP_CONNECTIONS;
    }

    /// The rounds of up to `connections_max` connections that start together at one peer, and their group.
    pub fn next_burst(&mut self, connections_max: u64, rng: &mut SimRng) -> (Group, Vec<Round>) {
        self.leave_full_group(rng);
        let count = if rng.chance(0.6) { 1 } else { rng.between(2, connections_max) };
        self.connections += count;
        // A peer combines only commands of one kind on one key. Equal choices with different arguments give those.
        let (is_uniform, stream) = (rng.chance(0.7), rng.next_u64());
        let rounds = (0..count).map(|index| self.round(&mut SimRng::new(stream, if is_uniform { 0 } else { index }), rng));
        let rounds = rounds.collect();
        (self.group, rounds)
    }

    /// Like [`Workload::next_burst`], for one connection with one read.
    pub fn next_read(&mut self, rng: &mut SimRng) -> (Group, Vec<Round>) {
        self.leave_full_group(rng);
        self.connections += 1;
        (self.group, vec![Round::Pipeline(vec![self.read(rng).into()])])
    }

    fn leave_full_group(&mut self, rng: &mut SimRng) {
        if self.connections >= GROUP_CONNECTIONS {
            self.group = self.next_group();
            self.connections = 0;
            self.family = *rng.pick(&FAMILIES);
        }
    }

    /// `choices` selects the commands and keys, and `rng` their arguments.
    fn round(&mut self, choices: &mut SimRng, rng: &mut SimRng) -> Round {
        match choices.weighted(&[12, 2, 3, 1, 2]) {
            0 => Round::Pipeline(vec![self.write(choices, rng).into()]),
            1 => Round::Pipeline(vec![self.read(choices).into()]),
            2 => Round::Pipeline(vec![Request::Block(self.commands(choices, rng))]),
            3 => Round::Pipeline(self.commands(choices, rng).into_iter().map(Request::from).collect()),
            _ => {
                let key = self.key(choices);
                let reads = (0..choices.below(2)).map(|_| choices.pick(&Group::reads_of(&key)).clone()).collect();
                let (is_pipelined, pause) = (choices.chance(0.5), rng.log_uniform(100, 20_000));
                Round::Watched(Watched { key, reads, is_pipelined, pause, increments: false, block: self.commands(choices, rng) })
            }
        }
    }

    fn commands(&mut self, choices: &mut SimRng, rng: &mut SimRng) -> Vec<String> {
        let count = choices.between(1, 3);
        (0..count).map(|_| if choices.chance(0.8) { self.write(choices, rng) } else { self.read(choices) }).collect()
    }

    fn key(&self, choices: &mut SimRng) -> String {
        self.group.keys()[choices.weighted(&[5, 1])].clone()
    }

    fn family(&self, choices: &mut SimRng) -> Family {
        let chosen = if choices.chance(0.8) { self.family } else { *choices.pick(&FAMILIES) };
        match (self.family, chosen) {
            // No reply is specified for a HyperLogLog of which another command has changed a part.
            (Family::HyperLogLog, Family::String) | (_, Family::HyperLogLog) => self.family,
            _ => chosen,
        }
    }

    fn read(&self, choices: &mut SimRng) -> String {
        let (key, [a, b]) = (self.key(choices), self.group.keys());
        let templates: &[&str] = match self.family(choices) {
            _ if choices.chance(0.15) => return format!("{} {a} {b}", choices.pick(&["MGET", "EXISTS"])),
            _ if self.has_relative_times && choices.chance(0.1) => &["TTL $", "PTTL $"],
            _ if choices.chance(0.3) => &["TYPE $", "EXISTS $", "PEXPIRETIME $", "EXPIRETIME $"],
            Family::String | Family::Counter => &["GET $", "GET $", "STRLEN $"],
            Family::Set => &["SMEMBERS $", "SISMEMBER $ x", "SCARD $"],
            Family::Hash => &["HGETALL $", "HGET $ x", "HLEN $", "JSON.GET $"],
            Family::HyperLogLog => &["PFCOUNT $", "GET $"],
            Family::SortedSet => &["ZRANGE $ 0 -1", "ZSCORE $ x", "ZCARD $", "ZRANK $ y", "ZCOUNT $ 2 5"],
        };
        choices.pick(templates).replace('$', &key)
    }

    fn write(&mut self, choices: &mut SimRng, rng: &mut SimRng) -> String {
        self.value += 1_000;
        let (key, value) = (&self.key(choices), self.value);
        let members = *rng.pick(&["x", "x", "y", "x y", "y z"]);
        match (choices.weighted(&[12, 2, 4, 2, 3, 2]), self.family(choices)) {
            (0 | 5, Family::SortedSet) if self.has_geo && choices.chance(0.4) => self.write_places(key, choices),
            (3, _) if self.has_geo && choices.chance(0.3) => {
                let [a, b] = self.group.keys();
                let (unit, time) = self.time(choices, rng);
                format!("MSETEX 2 {a} {value} {b} {value} {unit} {time}")
            }
            (0, Family::String) => self.write_string(key, choices, rng),
            (0, Family::Counter) => match *choices.pick(&["INCR", "INCR", "INCRBY", "DECR", "DECRBY"]) {
                name if name.ends_with("BY") => format!("{name} {key} {}", rng.between(2, 9)),
                name => format!("{name} {key}"),
            },
            (0, Family::Set) => format!("{} {key} {members}", choices.pick(&["SADD", "SADD", "SREM"])),
            (0, Family::Hash) => write_hash(key, members, value, choices),
            (0, Family::HyperLogLog) => format!("PFADD {key} {}", rng.pick(&["x", "y", "x y"])),
            (0, Family::SortedSet) => write_sorted_set(key, members, rng.between(1, 8), choices),
            (1, _) => format!("{} {key}", choices.pick(&["DEL", "DEL", "UNLINK", "DELEX"])),
            (2, _) if choices.chance(0.25) => format!("PERSIST {key}"),
            (2, _) => {
                let (unit, time) = self.time(choices, rng);
                let name = format!("{}EXPIRE{}", if unit.starts_with('P') { "P" } else { "" }, &unit[2..]);
                format!("{name} {key} {time}{}", choices.pick(&["", "", "", "", " NX", " XX", " GT", " LT"]))
            }
            (4, _) => self.write_on_copy(key, choices),
            (5, family) => self.write_from_read(key, family, choices),
            _ => {
                let [a, b] = self.group.keys();
                match *choices.pick(&["SET", "SET", "SET", "MSET", "MSETNX", "DEL"]) {
                    "SET" => format!("SET {key} {value}"),
                    "DEL" => format!("DEL {a} {b}"),
                    name => format!("{name} {a} {value} {b} {value}"),
                }
            }
        }
    }

    /// A script, or a command that reads its keys before it writes them.
    fn write_on_copy(&self, key: &str, choices: &mut SimRng) -> String {
        let ([a, b], value) = (self.group.keys(), self.value);
        match choices.weighted(&[4, 2, 1, 2, 2, 1, 1]) {
            0 => format!("EVAL {} 2 {a} {b}", scripts::MIRROR),
            1 => format!("EVAL {} 1 {key} {}", scripts::RELEASE, self.last_string),
            2 => format!("EVAL {} 1 {key} {value}", scripts::FAIL),
            3 => format!("EVAL {} 1 {key} {value}", scripts::TRESPASS),
            4 => format!("{} {key} {}", choices.pick(&["RENAME", "RENAMENX"]), choices.pick(&[&a, &b, &b])),
            5 => format!("INCRBYFLOAT {key} 0.5"),
            _ => format!("HINCRBYFLOAT {key} x 0.5"),
        }
    }

    /// A command whose write depends on all of a value, or on both keys.
    fn write_from_read(&self, key: &str, family: Family, choices: &mut SimRng) -> String {
        let [a, b] = self.group.keys();
        let other = if key == a { &b } else { &a };
        if choices.chance(0.3) {
            let option = choices.pick(&["", " REPLACE"]);
            return match *choices.pick(&["COPY", "COPY", "RESTORE", "RESTORE-ASKING"]) {
                "COPY" => format!("COPY {key} {other}{option}"),
                name => format!("{name} {key} 0 {}{option}", choices.pick(&[payloads::STRING, payloads::SET])),
            };
        }

        let templates: &[&str] = match family {
            Family::String => &["SETRANGE $ 1 7", "SETBIT $ 7 0", "SETBIT $ 7 1", "BITFIELD $ INCRBY u1 7 1", "BITOP OR $ $ @"],
            Family::Counter | Family::Hash => &["COPY $ @ REPLACE", "COPY @ $ REPLACE"],
            Family::Set => &["SPOP $ 9", "SPOP $ 9", "SMOVE $ @ x", "SUNIONSTORE @ $ @", "SINTERSTORE $ $ @", "SDIFFSTORE $ $ @"],
            Family::HyperLogLog => &["PFMERGE $ @", "PFMERGE @ $"],
            Family::SortedSet => &["ZUNIONSTORE @ 2 $ @", "ZINTERSTORE $ 2 $ @", "ZDIFFSTORE $ 2 $ @", "ZRANGESTORE @ $ 0 0"],
        };
        choices.pick(templates).replace('$', key).replace('@', other)
    }

    /// Low scores are places in the south-west corner of the map. The new place has the score 0, and each search finds all members.
    fn write_places(&self, key: &str, choices: &mut SimRng) -> String {
        let [a, b] = self.group.keys();
        let templates = [
            "GEOADD $ -179.999999 -85.051128 x",
            "GEOSEARCHSTORE @ $ FROMLONLAT -179 -85 BYRADIUS 100 km",
            "GEORADIUS $ -179 -85 100 km STORE @",
            "GEORADIUSBYMEMBER $ x 100 km STORE @",
        ];
        choices.pick(&templates).replace('$', key).replace('@', if key == a { &b } else { &a })
    }

    fn write_string(&mut self, key: &str, choices: &mut SimRng, rng: &mut SimRng) -> String {
        let (value, expected) = (self.value, self.last_string);
        let (unit, time) = self.time(choices, rng);
        let expiry = choices.pick(&[String::new(), " KEEPTTL".into(), format!(" {unit} {time}")]).clone();
        let choice = choices.weighted(&[6, 1, 4, 1, 1, 1, 1, 2, 2, 1]);
        if choice < 5 {
            self.last_string = value;
        }
        match choice {
            1 if unit == "EX" => format!("SETEX {key} {time} {value}"),
            1 if unit == "PX" => format!("PSETEX {key} {time} {value}"),
            0 | 1 => format!("SET {key} {value}{expiry}"),
            2 => {
                let conditions = ["NX".into(), "XX".into(), format!("IFEQ {expected}"), format!("IFNE {expected}")];
                format!("SET {key} {value} {}{}{expiry}", choices.pick(&conditions), choices.pick(&["", " GET"]))
            }
            3 => format!("SETNX {key} {value}"),
            4 => format!("GETSET {key} {value}"),
            5 => format!("GETDEL {key}"),
            6 if choices.chance(0.3) => format!("GETEX {key} PERSIST"),
            6 => format!("GETEX {key} {unit} {time}"),
            7 => format!("APPEND {key} +{value}"),
            8 if choices.chance(0.5) => format!("DELIFEQ {key} {expected}"),
            8 => format!("DELEX {key} {} {expected}", choices.pick(&["IFEQ", "IFNE"])),
            _ => format!("INCR {key}"),
        }
    }

    /// An option of SET and its argument. The time is decades ago or years ahead, so that all clocks agree on whether it has passed.
    fn time(&mut self, choices: &mut SimRng, rng: &mut SimRng) -> (&'static str, u64) {
        self.expiries += 1;
        let ttl_ms = (DAYS_MIN + 1_000 * rng.below(20) + self.expiries % 1_000) * DAY_MS;
        match choices.below(if self.has_relative_times { 4 } else { 2 }) {
            0 if rng.chance(0.2) => ("PXAT", 1),
            0 => ("PXAT", EPOCH_MS + ttl_ms),
            1 => ("EXAT", (EPOCH_MS + ttl_ms) / 1_000),
            2 => ("PX", ttl_ms),
            _ => ("EX", ttl_ms / 1_000),
        }
    }
}

fn write_hash(key: &str, fields: &str, value: u64, choices: &mut SimRng) -> String {
    let (field, option) = (&fields[..1], choices.pick(&["", "", " NX", " XX"]));
    let pairs = Vec::from_iter(fields.split(' ').map(|field| format!("{field} {value}"))).join(" ");
    match choices.weighted(&[5, 1, 3, 1, 3, 2, 1, 1]) {
        0 => format!("HSET {key} {pairs}"),
        1 => format!("HMSET {key} {pairs}"),
        2 => format!("HDEL {key} {fields}"),
        3 => format!("HSETNX {key} {field} {value}"),
        4 => format!("HINCRBY {key} {field} 1"),
        5 => format!("JSON.SET {key} $.{field} \"{value}\"{option}"),
        6 => format!("JSON.SET {key} $ {{\"{field}\":\"{value}\"}}{option}"),
        _ if choices.chance(0.3) => format!("JSON.DEL {key}"),
        _ => format!("JSON.DEL {key} $.{field}"),
    }
}

fn write_sorted_set(key: &str, members: &str, score: u64, choices: &mut SimRng) -> String {
    let pairs = Vec::from_iter(members.split(' ').map(|member| format!("{score} {member}"))).join(" ");
    match choices.weighted(&[8, 3, 3, 2, 3, 1, 1, 1, 1]) {
        0 => format!("ZADD {key} {pairs}"),
        1 => format!("ZADD {key} {} CH {pairs}", choices.pick(&["NX", "XX", "GT", "LT"])),
        2 => format!("ZINCRBY {key} 1 {}", &members[..1]),
        3 => format!("ZREM {key} {members}"),
        4 => format!("{} {key}", choices.pick(&["ZPOPMIN", "ZPOPMAX"])),
        5 => format!("ZMPOP 1 {key} MIN"),
        6 => format!("ZREMRANGEBYSCORE {key} 0 {score}"),
        7 => format!("ZREMRANGEBYRANK {key} 1 -1"),
        _ => format!("ZREMRANGEBYLEX {key} - +"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::redis::{is_write, words};
    use std::collections::BTreeSet;

    #[test]
    fn the_workload_has_every_write_command_of_the_table() {
        let table = include_str!("../../../../src/ops/redis/table/rows.rs");
        // The rows of the serial port, whose commands this workload cannot send, follow those of the first.
        let rows = table.split("command(").filter_map(|rows| rows.split("serial(").next());
        let writes = rows.filter(|row| row.contains("Write(") && !row.contains("SerialOnly") && row.trim_start().starts_with('"'));
        let mut supported = BTreeSet::from_iter(writes.filter_map(|entry| Some(entry.split('"').nth(1)?.to_uppercase())));
        supported.insert("EVAL".into());
        let mut workload = Workload::new(false, true).with_geo(true);
        let choices = &mut SimRng::new(0, 0);
        let rng = &mut SimRng::new(0, 1);
        let commands = FAMILIES.into_iter().cycle().take(20_000).map(|family| {
            workload.family = family;
            workload.write(choices, rng)
        });
        let generated = BTreeSet::from_iter(commands.filter(|it| is_write(it)).map(|it| words(&it)[0].to_string()));
        assert_eq!(generated, supported);
    }
}
