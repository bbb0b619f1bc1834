//! The clients of a cache in the serial database. They write several times its memory, beside the clients of the queue.

use super::SECOND;
use crate::oracle::Violation;
use crate::oracle::redis::Outcome;
use crate::oracle::serial_cache::{Access, CacheHistory};
use crate::plan::schedule::Kind;
use crate::plan::serial::{CACHE_PREFIX, CacheScope};
use crate::rng::SimRng;
use crate::workload::redis::{DAY_MS, Request};
use crate::world::{Event, World};
use henge::unstable::redis::Response;

const CLIENTS: usize = 2;
/// Bounds the cost of a run that takes long to heal.
const TURNS_MAX: u64 = 300;
/// Most commands go to this many of the latest keys, of which some have been evicted.
const RECENT_KEYS: u64 = 10;
/// One key in this many is short. Only those get a PERSIST, or permanent keys would soon fill the database.
const SHORT_KEY_INTERVAL: u64 = 4;

/// The state of the workload.
#[derive(Default)]
pub(super) struct Cache {
    clients: Vec<SimRng>,
    /// The number of a turn is also the value that it writes.
    turns: u64,
    keys: u64,
    history: CacheHistory,
}

/// A command that extends a string to this length. Its record fits into one entry, however long the string is.
pub(crate) fn pad(key: &str, bytes: usize) -> String {
    format!("SETRANGE {key} {} .", bytes - 1)
}

fn name_of(key: u64) -> String {
    format!("{CACHE_PREFIX}{key}")
}

/// A request whose reply begins with the value that it has found. `bytes` is the length of a new key, unless that is a short one.
fn request_for(key: u64, access: Access, bytes: usize) -> Request {
    let name = name_of(key);
    match access {
        Access::Create(value) => {
            let set = format!("SET {name} {value} GET PX {DAY_MS}");
            if key.is_multiple_of(SHORT_KEY_INTERVAL) { set.into() } else { Request::Block(vec![set, pad(&name, bytes)]) }
        }
        Access::Replace(value) => format!("SET {name} {value} XX GET KEEPTTL").into(),
        Access::Persist => Request::Block(vec![format!("GET {name}"), format!("PERSIST {name}")]),
        Access::Read => format!("GET {name}").into(),
    }
}

/// The first value in a reply, without its padding. `None` if the key is missing.
fn value_in(reply: &Response) -> Option<u64> {
    match reply {
        Response::Null => None,
        Response::Bulk(text) if let Ok(value) = String::from_utf8_lossy(text).trim_end_matches(['\0', '.']).parse::<u64>() => {
            Some(value)
        }
        Response::Array(replies) if !replies.iter().any(|reply| matches!(reply, Response::Error(_))) => value_in(&replies[0]),
        _ => panic!("a command on the cache has replied {reply:?}"),
    }
}

impl Cache {
    fn draw_turn(&mut self, client: usize, scope: CacheScope) -> (u64, Access) {
        self.turns += 1;
        let rng = &mut self.clients[client];
        if self.keys == 0 || rng.chance(0.5) {
            self.keys += 1;
            return (self.keys - 1, Access::Create(self.turns));
        }

        let first = if rng.chance(0.8) { self.keys.saturating_sub(RECENT_KEYS) } else { 0 };
        let key = rng.between(first, self.keys - 1);
        match rng.below(4) {
            0 => (key, Access::Replace(self.turns)),
            // `allkeys-lru` evicts keys without a TTL too.
            1 if scope != CacheScope::AllWithPrefix => (key - key % SHORT_KEY_INTERVAL, Access::Persist),
            _ => (key, Access::Read),
        }
    }
}

impl World {
    pub(super) fn start_cache_clients(&mut self) {
        for _ in 0..if self.plan.serial.cache.is_some() { CLIENTS } else { 0 } {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| "client of the serial cache".into());
                self.serial.cache.clients.push(injection.rng);
                self.schedule_cache_client(self.serial.cache.clients.len() - 1);
            }
        }
    }

    fn schedule_cache_client(&mut self, client: usize) {
        let idle = self.idle_until.saturating_sub(self.time).min(20 * SECOND);
        let pause = self.serial.cache.clients[client].log_uniform(5_000, SECOND / 4);
        self.after(idle + pause, Event::Resume { client, step: World::run_cache_client });
    }

    fn run_cache_client(&mut self, client: usize) {
        let Some((scope, limit)) = self.plan.serial.cache.zip(self.plan.serial.memory_bytes_max) else { return };
        if self.is_recovered || self.serial.cache.turns >= TURNS_MAX {
            return;
        }

        let contacts = self.contacts();
        let cache = &mut self.serial.cache;
        let node = *cache.clients[client].pick(&contacts);
        // The longer values exceed the memory that eviction keeps free, so their writes have to wait.
        let bytes = cache.clients[client].log_uniform(limit as u64 / 16, limit as u64 / 3) as usize;
        let (key, access) = cache.draw_turn(client, scope);
        let call = cache.history.invoke(key, access);

        let turn = self.serial_client(node, async move |mut connection, task| {
            let outcome = Outcome::from(connection.send(request_for(key, access, bytes)).await);
            task.effect(move |world| match outcome {
                Outcome::Replied(reply) => world.serial.cache.history.reply(call, value_in(&reply)),
                Outcome::Refused => world.serial.cache.history.refuse(call),
                Outcome::Unknown => {}
            });
        });
        self.serial.busy_clients += 1;
        self.spawn_then(node, turn, move |world| {
            world.serial.busy_clients -= 1;
            world.schedule_cache_client(client);
        });
    }

    /// Reads every key at every peer, and checks the history.
    pub(super) fn check_cache_history(&mut self) {
        if self.serial.cache.keys == 0 {
            return;
        }

        for node in self.contacts() {
            self.repeat_after_healing("a read of the cache", |world, _| world.read_whole_cache(node));
        }
        let history = &self.serial.cache.history;
        self.violations.extend(history.check().err().map(|what| Violation::new("serial", what)));

        // Under a wrong clock, the keys may have expired instead.
        if self.serial.first_wrong_clock.is_none() {
            self.stats.serial_evictions += history.vanished_keys() as u64;
        }
    }

    fn read_whole_cache(&mut self, node: usize) -> Option<()> {
        let keys = self.serial.cache.keys;
        let calls = Vec::from_iter((0..keys).map(|key| self.serial.cache.history.invoke(key, Access::Read)));
        let names = Vec::from_iter((0..keys).map(name_of)).join(" ");

        let Response::Array(replies) = self.ask_serial(node, format!("MGET {names}").into())? else { return None };
        for (call, reply) in calls.into_iter().zip(&replies) {
            self.serial.cache.history.reply(call, value_in(reply));
        }
        Some(())
    }

    /// Writes twice a peer's limit to the cache, which must make room for all of it. Requires: the other keys take little memory.
    pub(super) fn overfill_cache(&mut self) {
        let Some((_, lowest_limit)) = self.plan.serial.cache.zip(self.plan.serial.memory_bytes_max) else { return };
        let bytes = lowest_limit / 4;

        self.repeat_after_healing("filling the cache", |world, node| {
            for key in 0..2 * world.plan.serial.memory_bytes_at(node) / bytes {
                let name = name_of(key as u64);
                let block = Request::Block(vec![pad(&name, bytes), format!("PEXPIRE {name} {DAY_MS}")]);
                let write = world.serial_client(node, async |mut connection, _| connection.send(block).await);

                if let Response::Error(error) = world.run_task(node, write)? {
                    if error.to_string().starts_with("OOM the serial databases are full") {
                        world.violations.push(Violation::new("serial", "a write was refused, although the cache could be evicted"));
                    }
                    return None;
                }
            }
            Some(())
        });
    }
}
