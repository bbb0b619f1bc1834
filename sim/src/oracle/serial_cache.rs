//! Oracle for the cache of a serial database: each key is a linearizable register that may vanish for as long as it has a TTL.
//!
//! A key is created only once, and every value is unique. So no order explains a stale value, an evicted key that has returned, or
//! the loss of a key after PERSIST.

use crate::linearizability::search::{self, Operation, STEPS_MAX, Verdict};
use std::collections::BTreeMap;

/// The commands on the keys of a cache, in real-time order.
#[derive(Default)]
pub struct CacheHistory {
    calls: Vec<Call>,
    /// Counts events.
    clock: u64,
}

/// A command on one key. Each also returns the value that it has found.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Access {
    /// Writes the first value, with a TTL.
    Create(u64),
    /// Writes a value if the key exists, and keeps its TTL.
    Replace(u64),
    /// Removes the TTL.
    Persist,
    /// Changes nothing.
    Read,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    key: u64,
    access: Access,
    invoked_at: u64,
    status: Status,
}

#[derive(Clone, Copy, Debug)]
enum Status {
    Unknown,
    Refused,
    Returned { at: u64, found: Option<u64> },
}

#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Register {
    value: Option<u64>,
    is_permanent: bool,
}

impl Operation for Call {
    type State = Register;

    fn invoked_at(&self) -> u64 {
        self.invoked_at
    }

    fn returned_at(&self) -> Option<u64> {
        if let Status::Returned { at, .. } = self.status { Some(at) } else { None }
    }

    fn apply(&self, state: &Register) -> Option<Register> {
        let found = if let Status::Returned { found, .. } = self.status { found } else { state.value };
        let may_be_evicted = found.is_none() && !state.is_permanent;
        if found != state.value && !may_be_evicted {
            return None;
        }

        let next = match self.access {
            Access::Create(value) => Register { value: Some(value), is_permanent: false },
            Access::Replace(value) => Register { value: found.and(Some(value)), ..*state },
            Access::Persist => Register { value: found, is_permanent: found.is_some() },
            Access::Read => Register { value: found, ..*state },
        };
        (self.returned_at().is_some() || next != *state).then_some(next)
    }
}

impl CacheHistory {
    /// Records a command that is about to be sent, and returns its number. Until it has a reply, its outcome is unknown.
    pub fn invoke(&mut self, key: u64, access: Access) -> usize {
        self.clock += 1;
        self.calls.push(Call { key, access, invoked_at: self.clock, status: Status::Unknown });
        self.calls.len() - 1
    }

    /// Records that a command has run, and the value that its key had before.
    pub fn reply(&mut self, call: usize, found: Option<u64>) {
        self.clock += 1;
        self.calls[call].status = Status::Returned { at: self.clock, found };
    }

    /// Records that a command must never take effect.
    pub fn refuse(&mut self, call: usize) {
        self.calls[call].status = Status::Refused;
    }

    /// Searches for an order of each key's commands. The error has the commands of a key without one.
    pub fn check(&self) -> Result<(), String> {
        for calls in self.calls_by_key().values() {
            match search::run(calls, STEPS_MAX) {
                Verdict::Linearizable => {}
                Verdict::Undecided => return Err(format!("a cache key has too many commands to check: {calls:?}")),
                Verdict::Violated { at } => {
                    return Err(format!("a cache key is stale, back, or lost after PERSIST, at event {at}: {calls:?}"));
                }
            }
        }
        Ok(())
    }

    /// The number of keys that were found missing after their creation had been acknowledged.
    pub fn vanished_keys(&self) -> usize {
        let has_vanished = |calls: &&Vec<Call>| {
            let creation = calls.iter().find(|call| matches!(call.access, Access::Create(_)));
            let Some(created_at) = creation.and_then(Call::returned_at) else { return false };
            calls.iter().any(|call| call.invoked_at > created_at && matches!(call.status, Status::Returned { found: None, .. }))
        };
        self.calls_by_key().values().filter(has_vanished).count()
    }

    /// The commands that have a result, or may have had an effect.
    fn calls_by_key(&self) -> BTreeMap<u64, Vec<Call>> {
        let mut keys = BTreeMap::<u64, Vec<Call>>::new();
        for call in &self.calls {
            if !matches!((call.status, call.access), (Status::Refused, _) | (Status::Unknown, Access::Read)) {
                keys.entry(call.key).or_default().push(*call);
            }
        }
        keys
    }
}
