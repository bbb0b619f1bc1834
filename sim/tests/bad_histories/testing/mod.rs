//! A builder for test histories. Operations start 10 ms apart and take 5 ms.

pub mod versions;

use bytes::Bytes;
use sim::chaos::checker::{self, FinalState};
use sim::history::{Expiry, History, KeyId, Outcome, Read, Scope, Target, ValueId, Values, Write, WriteId};
use sim::oracle::dots::Dots;
use sim::oracle::durability::Shadow;
use sim::oracle::siblings::{self, HealedKey};
use sim::oracle::{Violation, reads};
use std::cell::Cell;

/// The replication factor N.
pub const REPLICAS: usize = 3;
const STEP: u64 = 10_000;
const DURATION: u64 = 5_000;

/// A history under construction.
pub struct Fixture {
    is_wrong: bool,
    choices: Cell<usize>,
    time: u64,
    pub history: History,
    pub dots: Dots,
    pub shadow: Shadow,
    pub aftermath: FinalState,
    /// Violations reported by checks that run immediately.
    pub violations: Vec<Violation>,
    disks_lost: bool,
    clocks_jumped: bool,
    wall_ms: u64,
    has_listings: bool,
}

/// Write builder. Defaults: key 0, no context, acknowledged by two replicas.
pub struct WriteBuilder(Write, Timing);

/// Read builder. Defaults: all of key 0, two replicas, no session.
pub struct ReadBuilder(Read, Timing);

#[derive(Clone, Copy, PartialEq)]
enum Timing {
    After,
    Concurrent,
}

impl Fixture {
    pub fn new(is_wrong: bool) -> Fixture {
        Fixture {
            is_wrong,
            choices: Cell::new(0),
            time: 0,
            history: History::default(),
            dots: Dots::default(),
            shadow: Shadow::default(),
            aftermath: FinalState::default(),
            violations: Vec::new(),
            disks_lost: false,
            clocks_jumped: false,
            wall_ms: 0,
            has_listings: false,
        }
    }

    /// The one fact in which the good history and the bad one differ.
    pub fn either<T>(&self, right: T, wrong: T) -> T {
        self.choices.set(self.choices.get() + 1);
        if self.is_wrong { wrong } else { right }
    }

    /// Number of calls to `either`.
    pub fn choices(&self) -> usize {
        self.choices.get()
    }

    /// A client writes.
    pub fn write(&mut self, WriteBuilder(mut write, timing): WriteBuilder) -> WriteId {
        write.invoked = self.begin(timing);
        write.until = write.until.max(write.invoked + DURATION);
        if let Outcome::Acked { at, .. } = &mut write.outcome {
            *at = write.invoked + DURATION;
        }
        self.history.invoke(write)
    }

    /// A client reads.
    pub fn read(&mut self, ReadBuilder(mut read, timing): ReadBuilder) {
        read.invoked = self.begin(timing);
        read.ended = read.invoked + DURATION;
        self.history.record_read(read);
    }

    /// Start time of the next operation. A concurrent one starts 1 ms after the previous one.
    fn begin(&mut self, timing: Timing) -> u64 {
        self.time += if timing == Timing::After { STEP } else { 1_000 };
        self.time
    }

    /// After healing, every peer returns these values for key 0.
    pub fn ends_with(&mut self, live: &[u64]) {
        self.key_ends_with(0, live);
    }

    /// After healing, every peer returns these values for `key`.
    pub fn key_ends_with(&mut self, key: u16, live: &[u64]) {
        ["A", "B"].into_iter().for_each(|peer| self.peer_returns(peer, key, live));
    }

    /// After healing, `peer` returns these values for `key`.
    pub fn peer_returns(&mut self, peer: &str, key: u16, live: &[u64]) {
        self.aftermath.record(peer.to_string(), KeyId(key), ids(live));
    }

    /// After healing, `peer` lists these keys. Without this call, a correct listing is assumed.
    pub fn lists(&mut self, peer: &str, names: &[&'static str]) {
        self.has_listings = true;
        self.aftermath.listings.push((peer.to_string(), names.iter().map(|name| Bytes::from_static(name.as_bytes())).collect()));
    }

    /// A disk was lost.
    pub fn set_disk_lost(&mut self, is_lost: bool) {
        self.disks_lost = is_lost;
    }

    /// A clock jumped.
    pub fn set_clock_jumped(&mut self, jumps: bool) {
        self.clocks_jumped = jumps;
    }

    /// Sets the final wall-clock time.
    pub fn set_wall_ms(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
    }

    /// Runs all oracles and returns the distinct violations.
    pub fn check(mut self) -> Vec<Violation> {
        if !self.has_listings {
            let live_keys = self.aftermath.states.iter().filter(|(_, found)| found.iter().any(|(_, live)| !live.is_empty()));
            let names = live_keys.map(|(key, _)| format!("key:{}", key.0).into()).collect();
            self.aftermath.listings.push(("A".into(), names));
        }
        let (history, mut found) = (&self.history, self.violations);
        let (disks_lost, clocks_agree, wall_ms) = (self.disks_lost, !self.clocks_jumped, self.wall_ms);
        // The simulator's checks.
        let min_acks = if disks_lost { REPLICAS / 2 + 1 } else { 1 };
        found.extend(reads::check(history, REPLICAS, min_acks));
        for (key, states) in &self.aftermath.states {
            let healed =
                |live: &Values| HealedKey { key: *key, live: live.clone(), replicas: REPLICAS, disks_lost, clocks_agree, wall_ms };
            found.extend(states.iter().flat_map(|(_, live)| siblings::check(history, &healed(live))));
        }
        // The chaos harness's checks, which here make no allowance for faults or expiry.
        if !disks_lost && clocks_agree && wall_ms == 0 {
            found.extend(checker::check_history(history, &self.aftermath, REPLICAS));
        }
        let mut distinct: Vec<Violation> = Vec::new();
        found.into_iter().for_each(|violation| {
            if !distinct.contains(&violation) {
                distinct.push(violation)
            }
        });
        distinct
    }
}

/// A value is written to the whole key.
pub fn put(value: u64) -> WriteBuilder {
    json(&[("", value)])
}

/// A document is written.
pub fn json(leaves: &[(&str, u64)]) -> WriteBuilder {
    write_builder(Scope::Whole, leaves)
}

/// A leaf is set.
pub fn set(path: &str, value: u64) -> WriteBuilder {
    write_builder(target(path, false), &[(path, value)])
}

/// A path is removed.
pub fn remove(path: &str) -> WriteBuilder {
    write_builder(target(path, true), &[])
}

/// The key is deleted.
pub fn delete() -> WriteBuilder {
    write_builder(Scope::Whole, &[])
}

/// A read that returns these values.
pub fn read(shown: &[u64]) -> ReadBuilder {
    let read = Read {
        client: 2,
        key: KeyId(0),
        path: String::new(),
        r: 2,
        invoked: 0,
        ended: 0,
        wall_ms: 0,
        shown: ids(shown),
        session: Values::new(),
    };
    ReadBuilder(read, Timing::After)
}

/// Converts numbers to value IDs.
pub fn ids(values: &[u64]) -> Values {
    values.iter().map(|value| ValueId(*value)).collect()
}

fn target(path: &str, is_removal: bool) -> Scope {
    Scope::Paths(vec![Target { path: path.into(), is_removal }])
}

fn write_builder(scope: Scope, leaves: &[(&str, u64)]) -> WriteBuilder {
    let write = Write {
        client: 1,
        key: KeyId(0),
        scope,
        values: leaves.iter().map(|(path, value)| (path.to_string(), ValueId(*value))).collect(),
        context: None,
        expiry: Expiry::default(),
        invoked: 0,
        until: 0,
        is_retried: false,
        outcome: Outcome::Acked { at: 0, w: 2 },
        covered: Values::new(),
    };
    WriteBuilder(write, Timing::After)
}

impl WriteBuilder {
    /// Uses a context that includes these values.
    pub fn context(mut self, values: &[u64]) -> WriteBuilder {
        self.0.context = Some(ids(values));
        self
    }

    /// The receipt reports these values as superseded.
    pub fn superseding(mut self, values: &[u64]) -> WriteBuilder {
        self.0.covered = ids(values);
        self
    }

    /// Acknowledged by `w` replicas.
    pub fn acked_by(mut self, w: usize) -> WriteBuilder {
        self.0.outcome = Outcome::Acked { at: 0, w };
        self
    }

    /// The outcome is unknown.
    pub fn unanswered(mut self) -> WriteBuilder {
        self.0.outcome = Outcome::Unknown;
        self
    }

    /// The outcome is unknown, and the write may take effect at any later time.
    pub fn pending_forever(mut self) -> WriteBuilder {
        self.0.until = u64::MAX;
        self.unanswered()
    }

    /// The write was rejected.
    pub fn refused(mut self) -> WriteBuilder {
        self.0.outcome = Outcome::Refused;
        self
    }

    /// Sets the key.
    pub fn of_key(mut self, key: u16) -> WriteBuilder {
        self.0.key = KeyId(key);
        self
    }

    /// Expires at exactly `at_ms`.
    pub fn until_ms(mut self, at_ms: u64) -> WriteBuilder {
        self.0.expiry = Expiry { ttl_ms: 10, at_ms, is_known: true };
        self
    }

    /// Expires no earlier than `at_ms`; the exact time has not been observed.
    pub fn not_before_ms(mut self, at_ms: u64) -> WriteBuilder {
        self.0.expiry = Expiry { ttl_ms: 10, at_ms, is_known: false };
        self
    }

    /// Overlaps the previous operation.
    pub fn concurrent(mut self) -> WriteBuilder {
        self.1 = Timing::Concurrent;
        self
    }

    /// Starts after the previous operation ends (the default).
    pub fn sequential(self) -> WriteBuilder {
        self
    }
}

impl ReadBuilder {
    /// Answered by `r` replicas.
    pub fn from(mut self, r: usize) -> ReadBuilder {
        self.0.r = r;
        self
    }

    /// The session has already seen these values.
    pub fn in_session(mut self, values: &[u64]) -> ReadBuilder {
        self.0.session = ids(values);
        self
    }

    /// Reads only this path.
    pub fn at(mut self, path: &str) -> ReadBuilder {
        self.0.path = path.into();
        self
    }

    /// Sets the key.
    pub fn of_key(mut self, key: u16) -> ReadBuilder {
        self.0.key = KeyId(key);
        self
    }

    /// Sets the upper bound on all wall clocks at the time of the response.
    pub fn at_wall_ms(mut self, wall_ms: u64) -> ReadBuilder {
        self.0.wall_ms = wall_ms;
        self
    }

    /// Overlaps the previous operation.
    pub fn concurrent(mut self) -> ReadBuilder {
        self.1 = Timing::Concurrent;
        self
    }

    /// Starts after the previous operation ends (the default).
    pub fn sequential(self) -> ReadBuilder {
        self
    }
}
