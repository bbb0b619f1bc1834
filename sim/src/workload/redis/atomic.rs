//! Atomic commands, blocks and WATCH loops on a group of keys with one hash tag: a number, a text, a hash and a set.

use super::Request;
use crate::rng::SimRng;

/// Rounds on one group. The check of a longer history would be slow.
const GROUP_ROUNDS: u64 = 16;
const MEMBERS: [&str; 2] = ["x", "y"];

/// The commands of one connection.
#[derive(Clone, Debug)]
pub enum Round {
    /// Sends these without waiting for replies.
    Pipeline(Vec<Request>),
    /// Optimistic locking.
    Watched(Watched),
}

/// WATCH, some reads, and a block.
#[derive(Clone, Debug)]
pub struct Watched {
    /// The watched key.
    pub key: String,
    /// The commands between WATCH and MULTI.
    pub reads: Vec<String>,
    /// Whether the reads are sent together with WATCH.
    pub is_pipelined: bool,
    /// The client's pause before each further step (microseconds).
    pub pause: u64,
    /// If set, the first read is a GET of the key, and the block also sets the key to that number plus one.
    pub increments: bool,
    /// The commands of the block.
    pub block: Vec<String>,
}

/// The keys of a group.
struct Keys {
    number: String,
    text: String,
    hash: String,
    set: String,
}

/// The generator that all clients share.
#[derive(Default, Debug)]
pub struct Workload {
    rounds: u64,
    /// The last value in a command. Values are unique, and far enough apart for increments.
    value: u64,
    /// The last value in a command that sets the text, for comparisons that sometimes hold.
    last_text: u64,
}

/// The hash tag of a group's keys.
pub fn tag(group: u64) -> String {
    format!("{{redis{group}}}")
}

/// A block that reads all of a group.
pub fn read_all(group: u64) -> Request {
    let Keys { number, text, hash, set } = Keys::of(group);
    Request::Block(vec![format!("GET {number}"), format!("GET {text}"), format!("HGETALL {hash}"), format!("SMEMBERS {set}")])
}

impl Keys {
    fn of(group: u64) -> Keys {
        let key = |name| format!("{}{name}", tag(group));
        Keys { number: key("number"), text: key("text"), hash: key("hash"), set: key("set") }
    }

    fn read(&self, rng: &mut SimRng) -> String {
        let (Keys { number, text, hash, set }, member) = (self, rng.pick(&MEMBERS));
        match rng.below(7) {
            0 => format!("GET {number}"),
            1 => format!("GET {text}"),
            2 => format!("EXISTS {text}"),
            3 => format!("HGET {hash} {member}"),
            4 => format!("HGETALL {hash}"),
            5 => format!("SISMEMBER {set} {member}"),
            _ => format!("SMEMBERS {set}"),
        }
    }
}

impl Workload {
    /// The next round, and its group.
    pub fn next_round(&mut self, rng: &mut SimRng) -> (u64, Round) {
        let group = self.rounds / GROUP_ROUNDS;
        self.rounds += 1;
        let keys = &Keys::of(group);
        if rng.chance(0.6) {
            return (group, Round::Pipeline((0..rng.between(1, 3)).map(|_| self.request(keys, rng)).collect()));
        }
        let increments = rng.chance(0.5);
        let key = if increments { &keys.number } else { *rng.pick(&[&keys.text, &keys.hash, &keys.set]) }.clone();
        let first = increments.then(|| format!("GET {key}"));
        let reads = first.into_iter().chain((0..rng.below(3)).map(|_| keys.read(rng))).collect();
        let block = (u64::from(increments)..2).map(|_| self.queued_command(keys, rng)).collect();
        (
            group,
            Round::Watched(Watched {
                key,
                reads,
                is_pipelined: rng.chance(0.5),
                pause: rng.log_uniform(100, 300_000),
                increments,
                block,
            }),
        )
    }

    fn request(&mut self, keys: &Keys, rng: &mut SimRng) -> Request {
        if rng.chance(0.5) {
            return self.atomic_command(keys, rng).into();
        }
        Request::Block((0..rng.between(1, 4)).map(|_| self.queued_command(keys, rng)).collect())
    }

    fn next_value(&mut self) -> u64 {
        self.value += 1_000;
        self.value
    }

    /// A command that is linearizable on its own.
    fn atomic_command(&mut self, Keys { number, text, hash, .. }: &Keys, rng: &mut SimRng) -> String {
        let (value, member, expected) = (self.next_value(), rng.pick(&MEMBERS), self.last_text);
        let choice = rng.weighted(&[5, 1, 1, 1, 2, 1, 1, 2, 2, 2, 1, 2]);
        if choice < 4 {
            self.last_text = value;
        }
        match choice {
            0 => {
                let conditions = ["NX".into(), "XX".into(), format!("IFEQ {expected}"), format!("IFNE {expected}")];
                format!("SET {text} {value} {}{}", rng.pick(&conditions), rng.pick(&["", " GET"]))
            }
            1 => format!("SETNX {text} {value}"),
            2 => format!("MSETNX {text} {value} {number} {value}"),
            3 => format!("GETSET {text} {value}"),
            4 => format!("GETDEL {}", rng.pick(&[text, text, number])),
            5 => format!("DELEX {text} IFEQ {expected}"),
            6 => format!("APPEND {text} +{value}"),
            7 => format!("HINCRBY {hash} {member} 1"),
            8 => format!("HSETNX {hash} {member} {value}"),
            9 => format!("JSON.SET {hash} $.{member} \"{value}\"{}", rng.pick(&["", " NX", " XX"])),
            10 => format!("JSON.SET {hash} $ {{\"{member}\":\"{value}\"}}"),
            _ => format!("JSON.DEL {hash} $.{member}"),
        }
    }

    /// A command for a block.
    fn queued_command(&mut self, keys: &Keys, rng: &mut SimRng) -> String {
        let (Keys { number, text, hash, set }, value, member) = (keys, self.next_value(), rng.pick(&MEMBERS));
        match rng.weighted(&[4, 5, 3, 1, 1, 1, 1, 2, 2]) {
            0 => self.atomic_command(keys, rng),
            1 => keys.read(rng),
            2 => format!("INCRBY {number} 1"),
            3 => format!("SET {} {value}", rng.pick(&[number, text])),
            4 => format!("DEL {}", rng.pick(&[number, text, hash, set])),
            5 => format!("HSET {hash} {member} {value}"),
            6 => format!("HDEL {hash} {member}"),
            7 => format!("SADD {set} {member}"),
            _ => format!("SREM {set} {member}"),
        }
    }
}
