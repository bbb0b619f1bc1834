//! Changes of expiry, deletes and increments on both sides of a cut, each with the one result that is right after it has healed.
//!
//! Three peers own every key. Peer `a` has default quorums. Peer `c` has R = W = 1, and is cut off.

use super::Reply;
use crate::workload::redis::Request;

/// The index of peer `c`.
pub(crate) const SITE: usize = 2;
/// An expiry that no run reaches, in Unix milliseconds.
const FAR_MS: u64 = 4_000_000_000_000;

/// The phases of a run, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    Connected,
    Cut,
    /// Still cut, and past the time `SOON` on every clock.
    Expired,
    /// The replicas have converged. It only reads.
    Healed,
}

/// The steps of each phase, separated by `; `. A step is a peer and a command, or a block of commands joined by ` & `. It may end
/// with ` -> REPLY`. `#` is the key.
type Case = [&'static str; 4];

const GONE: &str = "a EXISTS # -> 0; c EXISTS # -> 0";

const CASES: &[Case] = &[
    // A logout races with a refresh.
    ["a SET # ada PXAT FAR", "c DEL # -> 1; a EXPIRE # 9000 -> 1", "", GONE],
    ["a HSET # user ada", "c DEL # -> 1; a EXPIRE # 9000 & EXISTS #", "", GONE],
    ["a SADD # x y; a PEXPIREAT # FAR", "c DEL # -> 1; a PERSIST # -> 1", "", GONE],
    ["a JSON.SET # $ {\"a\":{\"b\":[1]}}", "c DEL # -> 1; a EXPIRE # 9000 NX -> 1", "", GONE],
    ["a INCRBY # 100", "c DEL # -> 1; a EXPIRE # 9000 -> 1", "", GONE],
    ["a SADD # x y", "c SREM # x -> 1; a EXPIRE # 9000 -> 1", "", "a SCARD # -> 1"],
    // A replacement is not affected by the TTL of the old value.
    ["a SET # old", "c SET # new; a PEXPIREAT # SOON -> 1", "", "a GET # -> new; a TTL # -> -1"],
    ["a SADD # old", "c DEL #; c SADD # x; c SADD # y; a PEXPIREAT # SOON -> 1", "", "a SCARD # -> 2; a TTL # -> -1"],
    // An extension covers concurrent additions, also those from after the old expiry.
    ["a HSET # x 1; a PEXPIREAT # SOON", "a PERSIST # -> 1; c HSET # y 1", "", "a HLEN # -> 2; a TTL # -> -1"],
    ["a SADD # x; a PEXPIREAT # SOON", "a PEXPIREAT # FAR -> 1", "c SADD # y", "a SCARD # -> 2; a PEXPIRETIME # -> FAR"],
    ["a HSET # x 1; a PEXPIREAT # SOON", "c HSET # y 1; a EXPIRE # 9000; a HSET # x 2", "a PERSIST # -> 1", "a HLEN # -> 2"],
    ["a SET # old PXAT SOON", "a PERSIST # -> 1; a SET # x KEEPTTL; c SET # y KEEPTTL", "", "a TTL # -> -1"],
    ["a INCRBY # 100; a PEXPIREAT # SOON", "a PEXPIREAT # FAR -> 1; c INCR #", "", "a GET # -> 101; a PEXPIRETIME # -> FAR"],
    // What has expired does not return, and what is added afterwards stays.
    ["a SADD # x; a PEXPIREAT # SOON", "c SADD # y", "a SADD # z; a PEXPIREAT # FAR", "a SCARD # -> 1"],
    ["a SADD # x", "a PEXPIREAT # SOON -> 1", "c SADD # y", "a SCARD # -> 1; a SISMEMBER # y -> 1"],
    ["c INCRBY # 100; c PEXPIREAT # SOON -> 1", "c INCR # -> 101", "", GONE],
    ["c INCRBY # 100", "a PEXPIREAT # SOON -> 1", "c INCR #", "a GET # -> 1"],
    // Increments of all kinds count, and a deleted count stays deleted.
    ["c INCRBY # 100", "a INCR # & EXPIRE # 9000 NX; c INCR #", "", "a GET # -> 102"],
    ["", "a INCR # & EXISTS #; c INCR #", "", "a GET # -> 2"],
    ["c INCRBY # 100", "a DEL # -> 1; c INCR #", "", "a GET # -> 1"],
    [
        "c INCR #; c INCR #; c INCR #; c INCR #; c INCR #; c INCR #; c INCR #; c INCR # -> 8",
        "a DEL # -> 1; c INCR #; c INCR #; c INCR #",
        "",
        "a GET # -> 3",
    ],
];

/// The cases that need equal clocks, and a cut that heals before the majority has reclaimed what expired.
const BRIEF_CASES: &[Case] = &[
    ["", "c SET # old; a GET #; a SET # new PXAT SOON", "", "a GET # -> nil; c GET # -> nil; a PERSIST # -> 0"],
    ["a SADD # x", "c SADD # y; a PEXPIREAT # SOON -> 1", "", GONE],
    ["", "a INCR #; a INCR #; a INCR #; c INCR # -> 1; a PEXPIREAT # SOON -> 1", "", GONE],
];

/// One request of a case.
#[derive(Debug)]
pub(crate) struct Step {
    pub peer: usize,
    pub request: Request,
    expected: Option<String>,
}

/// The key of each case.
pub(crate) fn keys() -> impl Iterator<Item = String> {
    (0..CASES.len() + BRIEF_CASES.len()).map(|number| format!("split{number}"))
}

/// The steps of all cases in one phase. `soon_ms` is a Unix time between the second and the third phase.
pub(crate) fn steps(phase: Phase, soon_ms: u64, is_brief: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    for (key, case) in keys().zip(CASES.iter().chain(BRIEF_CASES.iter().filter(|_| is_brief))) {
        let text = case[phase as usize].replace('#', &key);
        let text = text.replace("SOON", &soon_ms.to_string()).replace("FAR", &FAR_MS.to_string());
        steps.extend(text.split_terminator("; ").map(Step::parse));
    }
    steps
}

impl Step {
    /// See [`Case`].
    pub fn parse(text: &str) -> Step {
        let (text, expected) = text.split_once(" -> ").map_or((text, None), |(text, reply)| (text, Some(reply.to_string())));
        let (peer, command) = text.split_once(' ').expect("a step starts with its peer");
        let request = if command.contains(" & ") {
            Request::Block(command.split(" & ").map(String::from).collect())
        } else {
            Request::Command(command.to_string())
        };
        Step { peer: "abcde".find(peer).expect("a peer is a letter"), request, expected }
    }

    pub fn check(&self, reply: Result<Reply, String>) -> Result<(), String> {
        let text = match reply.map_err(|error| format!("{self:?}: {error}"))? {
            Reply::Null => "nil".to_string(),
            Reply::Integer(number) => number.to_string(),
            Reply::Text(text) => text,
            other => format!("{other:?}"),
        };
        if self.expected.as_ref().is_none_or(|expected| *expected == text) { Ok(()) } else { Err(format!("{self:?} got {text}")) }
    }
}
