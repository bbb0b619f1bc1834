//! The commands on one key. As `docs/use/redis.md` says, commands that only read a string see a hash or sorted set as JSON.

mod bytes;
mod sorted_set;

use crate::oracle::redis::OK;
use crate::plan::EPOCH_MS;
use henge::unstable::redis::Response;
use std::collections::BTreeMap;

/// The name of a string's only member.
const STRING: &str = "";

/// A reply, or the code of an error.
pub(super) type Reply<T = Response> = Result<T, &'static str>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyType {
    String,
    Hash,
    Set,
    SortedSet,
}

/// The default is a missing key.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    key_type: Option<KeyType>,
    members: BTreeMap<String, Version>,
    /// Unix milliseconds.
    expiry_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    /// Each character stands for one byte.
    value: String,
    /// The request that wrote it.
    writer: usize,
}

impl Key {
    pub fn exists(&self) -> bool {
        self.key_type.is_some()
    }

    /// The key's contents, as new versions.
    pub fn written_by(mut self, writer: usize) -> Key {
        self.members.values_mut().for_each(|version| version.writer = writer);
        self
    }

    pub fn run(&mut self, command: &[&str], writer: usize) -> Response {
        let (name, args) = (command[0], &command[2..]);
        let reply = match name {
            "SADD" | "SREM" | "SISMEMBER" | "SMEMBERS" | "SCARD" | "SPOP" => self.run_on_set(name, args, writer),
            "SETRANGE" | "SETBIT" | "BITFIELD" | "PFADD" | "PFCOUNT" => self.run_on_bytes(name, args, writer),
            _ if name.starts_with('Z') => self.run_on_sorted_set(name, args, writer),
            _ if name.starts_with('H') || name.starts_with("JSON.") => self.run_on_hash(name, args, writer),
            _ if name.contains("EXPIRE") || name.ends_with("TTL") || name == "PERSIST" => Ok(self.run_on_expiry(name, args)),
            _ => self.run_on_string(name, args, writer),
        };
        if self.members.is_empty() || self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= EPOCH_MS) {
            *self = Key::default();
        }
        reply.unwrap_or_else(Response::verbatim_error)
    }

    /// The members of a set, each with the score 1, or those of a sorted set.
    pub fn scores(&self, accepts_sorted_set: bool) -> Reply<BTreeMap<String, i64>> {
        if accepts_sorted_set && self.key_type == Some(KeyType::SortedSet) {
            return Ok(self.members.iter().map(|(name, version)| (name.clone(), integer(&version.value))).collect());
        }
        self.require(KeyType::Set)?;
        Ok(self.members.keys().map(|name| (name.clone(), 1)).collect())
    }

    fn require(&self, key_type: KeyType) -> Reply<()> {
        if self.key_type.is_none_or(|actual| actual == key_type) { Ok(()) } else { Err("WRONGTYPE") }
    }

    fn member(&self, name: &str) -> Option<&str> {
        self.members.get(name).map(|version| version.value.as_str())
    }

    /// Returns true if the member is new.
    fn insert(&mut self, key_type: KeyType, name: &str, value: &str, writer: usize) -> bool {
        if self.key_type.replace(key_type) != Some(key_type) {
            self.members.clear();
        }
        self.members.insert(name.into(), Version { value: value.into(), writer }).is_none()
    }

    fn remove(&mut self, names: &[&str]) -> Response {
        count(names.iter().filter(|name| self.members.remove(**name).is_some()).count())
    }

    fn delete_if(&mut self, holds: bool) -> Response {
        flag(holds && std::mem::take(self).exists())
    }

    fn add(&mut self, key_type: KeyType, name: &str, amount: i64, writer: usize) -> Reply {
        self.require(key_type)?;
        let digits = self.member(name).unwrap_or("0");
        let sum = digits.parse::<i64>().ok().filter(|number| number.to_string() == digits).ok_or("ERR")? + amount;
        self.insert(key_type, name, &sum.to_string(), writer);
        Ok(Response::Integer(sum))
    }

    /// The amounts of the workload have exact sums.
    fn add_float(&mut self, key_type: KeyType, name: &str, amount: &str, writer: usize) -> Reply {
        self.require(key_type)?;
        let parse = |digits: &str| digits.parse::<f64>().or(Err("ERR"));
        let sum = (parse(self.member(name).unwrap_or("0"))? + parse(amount)?).to_string();
        self.insert(key_type, name, &sum, writer);
        Ok(bulk(sum))
    }

    fn text(&self) -> Reply<Option<String>> {
        match self.key_type {
            Some(KeyType::Set) => Err("WRONGTYPE"),
            Some(KeyType::Hash) => {
                let fields = self.members.iter().map(|(name, version)| (name.clone(), version.value.clone()));
                Ok(Some(serde_json::Value::from_iter(fields).to_string()))
            }
            Some(KeyType::SortedSet) => {
                let members = Vec::from_iter(self.members.iter().map(|(name, version)| format!("\"{name}\":{}E-0", version.value)));
                Ok(Some(format!("{{{}}}", members.join(","))))
            }
            Some(KeyType::String) | None => Ok(self.member(STRING).map(String::from)),
        }
    }

    /// The value for a command that may change it.
    fn string(&self) -> Reply<Option<String>> {
        self.require(KeyType::String)?;
        self.text()
    }

    /// Whether the condition of a SET or DELEX holds.
    fn allows(&self, options: &[&str]) -> Reply<bool> {
        Ok(match *options {
            ["NX", ..] => !self.exists(),
            ["XX", ..] => self.exists(),
            ["IFEQ", expected, ..] => self.string()?.as_deref() == Some(expected),
            ["IFNE", expected, ..] => self.string()?.as_deref() != Some(expected),
            _ => true,
        })
    }

    /// The options are in the order of the documentation: condition, GET, expiry.
    fn set(&mut self, value: &str, options: &[&str], writer: usize) -> Reply {
        let previous = options.contains(&"GET").then(|| self.string()).transpose()?;
        let holds = self.allows(options)?;
        if holds {
            self.insert(KeyType::String, STRING, value, writer);
            self.expiry_ms = match *options {
                [.., "KEEPTTL"] => self.expiry_ms,
                [.., unit @ ("EX" | "PX" | "EXAT" | "PXAT"), time] => Some(expiry_ms(unit, time)),
                _ => None,
            };
        }
        Ok(previous.map_or(status(holds), nullable))
    }

    /// Also runs the commands for keys of any type.
    fn run_on_string(&mut self, name: &str, args: &[&str], writer: usize) -> Reply {
        Ok(match (name, args) {
            ("EXISTS", []) => flag(self.exists()),
            ("TYPE", []) => Response::Simple(match self.key_type {
                None => "none",
                Some(KeyType::String) => "string",
                Some(KeyType::Hash) => "hash",
                Some(KeyType::Set) => "set",
                Some(KeyType::SortedSet) => "zset",
            }),
            ("DEL", []) => self.delete_if(true),
            ("DELEX", options) => self.delete_if(self.allows(options).or(Err("ERR"))?),
            ("DELIFEQ", [expected]) => self.delete_if(self.allows(&["IFEQ", expected])?),
            ("GET", []) => nullable(self.text()?),
            ("STRLEN", []) => count(self.text()?.map_or(0, |text| text.chars().count())),
            ("SET", [value, options @ ..]) => self.set(value, options, writer)?,
            ("SETEX", [time, value]) => self.set(value, &["EX", time], writer)?,
            ("PSETEX", [time, value]) => self.set(value, &["PX", time], writer)?,
            ("SETNX", [value]) => flag(self.set(value, &["NX"], writer)? == OK),
            ("GETSET", [value]) => self.set(value, &["GET"], writer)?,
            ("GETDEL", []) => {
                let previous = self.string()?;
                self.delete_if(true);
                nullable(previous)
            }
            ("GETEX", options) => {
                let text = self.string()?;
                self.expiry_ms = if let [unit, time] = options { Some(expiry_ms(unit, time)) } else { None };
                nullable(text)
            }
            ("APPEND", [suffix]) => {
                let value = self.string()?.unwrap_or_default() + suffix;
                self.insert(KeyType::String, STRING, &value, writer);
                count(value.len())
            }
            ("INCR", []) => self.add(KeyType::String, STRING, 1, writer)?,
            ("DECR", []) => self.add(KeyType::String, STRING, -1, writer)?,
            ("INCRBY", [amount]) => self.add(KeyType::String, STRING, integer(amount), writer)?,
            ("INCRBYFLOAT", [amount]) => self.add_float(KeyType::String, STRING, amount, writer)?,
            ("DECRBY", [amount]) => self.add(KeyType::String, STRING, -integer(amount), writer)?,
            _ => panic!("not in the specification: {name} {args:?}"),
        })
    }

    fn run_on_expiry(&mut self, name: &str, args: &[&str]) -> Response {
        let report = |base_ms: u64, unit_ms: u64| {
            let time = self.expiry_ms.map_or(-1, |expiry_ms| ((expiry_ms - base_ms) / unit_ms) as i64);
            Response::Integer(if self.exists() { time } else { -2 })
        };
        let unit = match name {
            "TTL" => return report(EPOCH_MS, 1_000),
            "PTTL" => return report(EPOCH_MS, 1),
            "EXPIRETIME" => return report(0, 1_000),
            "PEXPIRETIME" => return report(0, 1),
            "PERSIST" => return flag(self.expiry_ms.take().is_some()),
            "EXPIRE" => "EX",
            "PEXPIRE" => "PX",
            "EXPIREAT" => "EXAT",
            _ => "PXAT",
        };
        let (old, new) = (self.expiry_ms.unwrap_or(u64::MAX), expiry_ms(unit, args[0]));
        let holds = match args[1..] {
            [] => true,
            ["NX"] => self.expiry_ms.is_none(),
            ["XX"] => self.expiry_ms.is_some(),
            ["GT"] => new > old,
            ["LT"] => new < old,
            _ => panic!("not in the specification: {name} {args:?}"),
        };
        if holds {
            self.expiry_ms = Some(new);
        }
        flag(holds && self.exists())
    }

    fn run_on_set(&mut self, name: &str, args: &[&str], writer: usize) -> Reply {
        self.require(KeyType::Set)?;
        Ok(match (name, args) {
            ("SISMEMBER", [member]) => flag(self.member(member).is_some()),
            ("SMEMBERS", []) => Response::Set(self.members.keys().map(bulk).collect()),
            ("SCARD", []) => count(self.members.len()),
            ("SADD", members) => count(members.iter().filter(|member| self.insert(KeyType::Set, member, "", writer)).count()),
            ("SREM", members) => self.remove(members),
            // No set has more members.
            ("SPOP", ["9"]) => Response::Set(std::mem::take(&mut self.members).into_keys().map(bulk).collect()),
            _ => panic!("not in the specification: {name} {args:?}"),
        })
    }

    fn run_on_hash(&mut self, name: &str, args: &[&str], writer: usize) -> Reply {
        if name != "JSON.GET" || self.key_type != Some(KeyType::SortedSet) {
            self.require(KeyType::Hash)?;
        }
        Ok(match (name, args) {
            ("HGET", [field]) => nullable(self.member(field)),
            ("HGETALL", []) => Response::Map(self.members.iter().map(|(name, it)| (bulk(name), bulk(&it.value))).collect()),
            ("HLEN", []) => count(self.members.len()),
            ("HSET" | "HMSET", pairs) => {
                let new = pairs.chunks(2).filter(|pair| self.insert(KeyType::Hash, pair[0], pair[1], writer)).count();
                if name == "HSET" { count(new) } else { OK }
            }
            ("HSETNX", [field, value]) => flag(self.member(field).is_none() && self.insert(KeyType::Hash, field, value, writer)),
            ("HINCRBY", [field, amount]) => self.add(KeyType::Hash, field, integer(amount), writer)?,
            ("HINCRBYFLOAT", [field, amount]) => self.add_float(KeyType::Hash, field, amount, writer)?,
            ("HDEL", fields) => self.remove(fields),
            ("JSON.GET", []) => nullable(self.text()?),
            ("JSON.SET", ["$", _, options @ ..]) if !self.allows(options)? => Response::Null,
            ("JSON.SET", ["$", json, ..]) => {
                self.members.clear();
                for (field, value) in serde_json::from_str::<BTreeMap<&str, &str>>(json).expect("an object of strings") {
                    self.insert(KeyType::Hash, field, value, writer);
                }
                OK
            }
            ("JSON.SET", [_, _, options @ ..]) if !self.exists() && options != ["XX"] => return Err("ERR"),
            ("JSON.SET", [path, json, options @ ..]) => {
                let holds = options != [if self.member(&path[2..]).is_some() { "NX" } else { "XX" }];
                if holds {
                    self.insert(KeyType::Hash, &path[2..], json.trim_matches('"'), writer);
                }
                status(holds)
            }
            ("JSON.DEL", []) => self.delete_if(true),
            ("JSON.DEL", [path]) => self.remove(&[&path[2..]]),
            _ => panic!("not in the specification: {name} {args:?}"),
        })
    }
}

fn integer(digits: &str) -> i64 {
    digits.parse().expect("an argument is an integer")
}

/// The Unix time in milliseconds that an option of SET stands for.
fn expiry_ms(unit: &str, time: &str) -> u64 {
    let ms = integer(time).unsigned_abs() * if unit.starts_with('P') { 1 } else { 1_000 };
    if unit.ends_with("AT") { ms } else { EPOCH_MS + ms }
}

fn to_bytes(text: &str) -> Vec<u8> {
    text.chars().map(|character| character as u8).collect()
}

fn bulk(text: impl Into<String>) -> Response {
    Response::Bulk(to_bytes(&text.into()).into())
}

fn nullable(text: Option<impl Into<String>>) -> Response {
    text.map_or(Response::Null, bulk)
}

pub(super) fn count(count: usize) -> Response {
    Response::Integer(count as i64)
}

pub(super) fn flag(holds: bool) -> Response {
    Response::Integer(holds.into())
}

fn status(is_set: bool) -> Response {
    if is_set { OK } else { Response::Null }
}
