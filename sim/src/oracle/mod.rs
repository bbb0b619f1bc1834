//! Oracles: invariants that must hold despite message loss, delay, duplication and crashes.
//!
//! | oracle | property | checked |
//! |---|---|---|
//! | lost-write | no acknowledged write is lost | after healing (`siblings`); the quorum in every receipt (`receipts`) |
//! | durability | a peer recovers all data acknowledged after a sync, including undelivered hints and votes, and halts after a disk failure | at every restart (`durability`, `promises`) and every failed disk call |
//! | dot | dots and values correspond one to one | in every message and receipt (`dots`) |
//! | sibling (reported as false-sibling, resurrection, phantom, scope, blend, blind-write or swallowed-write) | siblings are exact: no false conflicts, resurrections or phantoms, and no document has fields of two puts; a write supersedes only values in its causal context | after healing (`siblings`); phantoms and blends also in every response; scope in every receipt (`receipts`) |
//! | convergence | entries and Merkle hashes converge in bounded time after healing, before the final reads; after an idle minute (a quarter of the seeds) no explicit contexts remain and clocks have one interval per actor | after healing (`world::convergence`) |
//! | session, quorum-read | a read of a key or path reflects its session and every write acknowledged before it began, including the absence of superseded values; unacknowledged values held only by a lost disk are exempt | after the run (`reads`) |
//! | install | a record that a replica installs equals the result of its own merge | at every install whose old record is in memory (`world::driver`) |
//! | deletion | deleted values stay deleted and take no space in any trie | after healing (`siblings`, `world::convergence`) |
//! | placement | every partition has N distinct owners, balanced across zones; fallback nodes are not owners | at bootstrap (`placement`) |
//! | resource | held outputs, WAL backlog, keys, contexts, operations, pulls, the dedup table, hints and hint bytes stay within `limits` and what the workload justifies; no operation, pull or hint remains at the end; no timer busy loops | every 64th event and at the end (`world::convergence`) |
//! | liveness | liveness: in bounded time after healing all links are up, requests answered and hints delivered; no livelock | at the end of each run and batch (`world::phases`, `runner::batch`) |
//! | collection | a set or document with one client has exactly the members, values and expiry times that were acknowledged, in reads of the whole, a path or a sample | for every response while no disk is lost (`collections`) |
//! | membership | membership views never go backwards, and converge on each member's own record | every 64th event and after healing (`views`) |
//! | crdt | no acknowledged increment is lost or counted twice; a set member is present from its addition to its removal | for every response and after healing (`crdts`) |
//! | object | a download returns the bytes of one upload or an error; a failed upload is never visible; visible objects are whole; garbage is collected; scans and key counts omit internal keys; each S3 key is a linearizable register with conditions, and listings are regular reads | for every operation (`objects`) and after healing (`world::objects`, `world::s3`) |
//! | ring | one ring configuration per epoch; peers are at most one phase apart; new owners hold the data before reads switch and before replicas are dropped; changes end, removed peers stop and former owners hold nothing; without faults no request fails | at every epoch (`epochs`) and after healing (`world::ring`) |
//! | upgrade | a peer below the oldest protocol acknowledges no write and serves no transaction; the level is raised only once every member has linked, and at the latest after healing | for every effect, at every epoch and after healing (`world::old_level`) |
//! | redis | atomic Redis commands, blocks and reads under WATCH are linearizable; pipelines keep their order on a key, and their writes on a hash tag; INCR never repeats; reads show every acknowledged addition; no acknowledged INCRBY, SADD, HSET, compare-and-swap or patch of an array element is lost; scans list their keys; a key with one client has exactly the members and expiries that were acknowledged; an abandoned write that had not begun has no effect | for every reply and after healing (`redis`, `world::redis::timeouts`) |
//! | query | a key that matches throughout a query is returned once and in its place, one that never matches is not, and a count lies between those bounds | for every query while no disk is lost (`queries`) |
//! | channels | a subscriber gets only its topic's messages, at most once and in each publisher's order, and none of a block that had no effect; without faults, and after healing, it gets all of them; without faults none is disconnected; after healing every member counts exactly the remaining subscribers | two seconds after a message, and after healing (`channels`, `world::redis::channels`) |
//! | transaction | transactions are linearizable and their fencing tokens rise; none fails in a healthy cluster, and they resume after healing; every register recovers and settles | after healing (`transactions`, `world::transactions`, `world::consensus`) |
//! | expiry | all copies of a value share one expiry time; it is never returned after that, and is purged everywhere a minute later but not earlier | in every message and response, and at the end (`expiry`); the lost-write and sibling oracles check the effect on other values |
//! | serial | a serial database is linearizable and loses no job; no key or field expires early or returns; a field keeps its expiry time, and ends then; no removal lacks memory; all copies are equal; an evicted key stays gone, and PERSIST protects a key from `volatile-lru` | after healing (`serial`, `serial_cache`, `world::serial`); fields in every reply (`serial_fields`) |
//! | tracking | a client that caches its reads keeps no stale value for over 1.5 s of its peer's running time, or half of that in a healthy cluster | every 100 ms, and against the whole database after healing (`tracking`, `world::serial`) |
//! | fairness | with one owner down or one link cut, no command fails or waits long, and no request runs more than twice | after healing (`fairness`) |
//! | feed | a consumer's copy ends equal to the store, and has every write that a majority acknowledged before a page's `as_of` | after healing (`changes`); pages count as reads (`reads`) |
//! | pace | without faults, only a machine that has been slow steps back | after every batch (`world::slowdowns`) |
//! | site | with distant zones, a site with an owner answers plain Redis commands at R = W = 1 without a round trip to another, also when cut off; none of their additions is lost; majority commands succeed a second after one of three zones is lost | for every reply and after healing (`world::sites`) |

pub mod changes;
pub mod channels;
pub mod collections;
pub mod crdts;
pub mod dots;
pub mod durability;
pub mod epochs;
pub mod expiry;
pub mod fairness;
pub mod objects;
pub mod owners;
pub mod placement;
pub mod promises;
pub(crate) mod queries;
pub mod reads;
pub mod receipts;
pub mod redis;
pub mod replication_factor;
pub mod serial;
pub mod serial_cache;
pub mod serial_fields;
pub mod siblings;
pub mod tracking;
pub mod transactions;
pub mod views;

use crate::history::{History, KeyId, Outcome, ValueId, Values, Write, contains};
use std::fmt;

/// A violated invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The oracle's name.
    pub oracle: &'static str,
    /// A description of the failure.
    pub what: String,
}

impl Violation {
    /// A violation.
    pub fn new(oracle: &'static str, what: impl Into<String>) -> Violation {
        Violation { oracle, what: what.into() }
    }

    /// The first key mentioned in the description, if any.
    pub fn key(&self) -> Option<KeyId> {
        let number = |text: &str| {
            let digits: String = text.chars().take_while(char::is_ascii_digit).collect();
            digits.parse().ok().map(KeyId)
        };
        self.what.match_indices("key").find_map(|(at, word)| {
            let rest = &self.what[at + word.len()..];
            number(rest.strip_prefix(' ').unwrap_or(rest))
        })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} oracle: {}", self.oracle, self.what)
    }
}

/// An upper bound on the values that a write directly superseded, used to explain missing values.
pub(crate) fn may_replace(history: &History, write: &Write) -> Values {
    let mut may: Values = write.covered.clone();
    match &write.context {
        _ if write.outcome == Outcome::Refused => return Values::new(),
        Some(context) => may.extend(context),
        // An unacknowledged blind write may have superseded any write invoked before it ended. So may an earlier attempt of a
        // retried one.
        None if !write.is_acked() || write.is_retried => {
            let begun = history.of_key(write.key).filter(|other| other.invoked < write.until);
            may.extend(begun.flat_map(|other| other.values.iter().map(|(_, value)| *value)));
        }
        None => {}
    }
    let own = |value: &ValueId| write.values.iter().any(|(_, mine)| mine == value);
    let in_scope = |value: &ValueId| history.write_of(*value).is_some_and(|(_, path)| write.scope.may_replace(path));
    may.retain(|value| !own(value) && in_scope(value));
    may
}

/// A lower bound on the values that an applied write superseded, used to detect values that should be gone.
pub(crate) fn surely_replaces(history: &History, write: &Write) -> Values {
    let mut surely: Values = write.context.clone().unwrap_or_default();
    surely.extend(&write.covered);
    surely.retain(|value| history.write_of(*value).is_some_and(|(_, path)| write.scope.replaces(path)));
    surely
}

/// The values accounted for: those in `live`, those expired at `wall_ms`, and everything transitively superseded by these or by
/// deletes invoked before `by`. An expired value explains only itself and the values that it superseded. `path` is where `live` was
/// read; a write that sets nothing there is treated as a delete.
pub(crate) fn explained(history: &History, (key, path): (KeyId, &str), live: &Values, by: u64, wall_ms: u64) -> Values {
    let mut explained = live.clone();
    let mut todo: Vec<ValueId> = live.iter().copied().collect();
    let is_invisible = |write: &&Write| !write.values.iter().any(|(leaf, _)| contains(path, leaf));
    for removal in history.of_key(key).filter(|write| write.invoked < by).filter(is_invisible) {
        todo.extend(may_replace(history, removal).into_iter().filter(|value| explained.insert(*value)));
    }
    let begun = history.of_key(key).filter(|write| write.invoked < by);
    for (_, value) in begun.filter(|write| write.may_have_expired(wall_ms)).flat_map(|write| &write.values) {
        if explained.insert(*value) {
            todo.push(*value);
        }
    }
    let mut followed = std::collections::BTreeSet::new();
    while let Some(value) = todo.pop() {
        let Some((write, _)) = history.write_of(value) else { continue };
        if followed.insert(write.values[0].1) {
            todo.extend(may_replace(history, write).into_iter().filter(|value| explained.insert(*value)));
        }
    }
    explained
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_parsed_from_the_violation_text() {
        let key = |what: &str| Violation::new("lost-write", what).key();
        assert_eq!(key("LOST v3, acknowledged, of key 12 path ``; left {}"), Some(KeyId(12)));
        assert_eq!(key("E: dot 50:1.5 of key5, acknowledged: not recovered"), Some(KeyId(5)));
        assert_eq!(key("a keyboard keeps 3 keys of partition 7"), None);
    }
}
