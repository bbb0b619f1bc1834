//! A key with one client has exactly the members and expiries that were acknowledged. In particular, a member that keeps the key's
//! expiry lives as long as the key, and PERSIST keeps everything. Clocks must be correct, and times are Unix milliseconds.
//!
//! Later commands may miss a write that is unknown, or a native one that a fallback node took, so such a write is the key's last.
//! The read after healing still checks its effect.

use super::{OK, Outcome, members};
use crate::workload::redis::expiry::{KeyType, Step};
use henge::unstable::redis::Response;
use std::collections::BTreeMap;

const NEVER: u64 = u64::MAX;

/// The value and the expiry of each member.
type Members = BTreeMap<String, (String, u64)>;

/// The circumstances of a step, which a Redis client cannot see.
#[derive(Clone, Copy, Default, Debug)]
pub struct Circumstances {
    /// When it was sent.
    pub start_ms: u64,
    /// When it ended.
    pub end_ms: u64,
    /// A fallback node counted towards the quorum of its write, which is then not a Redis command.
    pub is_hinted: bool,
}

/// The expected state of one key.
#[derive(Debug)]
pub struct Model {
    /// The key.
    pub key: String,
    /// The key's type.
    pub key_type: KeyType,
    /// The state after all steps.
    members: Members,
    /// `Some` after the last write. Each member may then also be as in one of these.
    alternatives: Option<Vec<Members>>,
}

impl Model {
    /// A missing key.
    pub fn new(key: String, key_type: KeyType) -> Model {
        Model { key, key_type, members: Members::new(), alternatives: None }
    }

    /// True if the key must not be used again until it has converged.
    pub fn is_closed(&self) -> bool {
        self.alternatives.is_some()
    }

    /// Checks the outcome of a step, and applies it.
    pub fn record(&mut self, step: &Step, outcome: &Outcome, circumstances: Circumstances) -> Result<(), String> {
        let Circumstances { start_ms, end_ms, is_hinted } = circumstances;
        let reply = match (outcome, step) {
            (Outcome::Refused, _) | (Outcome::Unknown, Step::ReadExpiry | Step::ReadMembers) => return Ok(()),
            (Outcome::Replied(reply @ Response::Error(_)), _) => return Err(format!("{step:?} got the reply {reply:?}")),
            (Outcome::Replied(reply), Step::ReadMembers) => return self.check_members(reply, [start_ms, end_ms]),
            (Outcome::Replied(reply), _) => Some(reply),
            (Outcome::Unknown, _) => None,
        };
        let before = live(&self.members, start_ms);
        let (after, expected) = self.apply(step, &before);
        let races_expiry = before.values().chain(after.values()).any(|(_, expiry_ms)| *expiry_ms <= end_ms);
        if let Some(reply) = reply.filter(|reply| **reply != expected && !races_expiry) {
            return Err(format!("{step:?} at {start_ms} got the reply {reply:?}, but the members were {before:?}"));
        }
        if *step == Step::ReadExpiry {
            return Ok(());
        }
        let mut alternatives = Vec::new();
        // A hinted write may leave the old value as a sibling, which shows again if the new one expires first.
        if reply.is_none() || races_expiry || is_hinted {
            alternatives.push(before);
        }
        // The command may not have seen an expiry, because the key was gone by then.
        if let Step::Add(name, value) = step
            && (reply.is_none() || races_expiry)
        {
            alternatives.push(after.clone().into_iter().chain([(name.clone(), (value.clone(), NEVER))]).collect());
        }
        self.alternatives = (!alternatives.is_empty()).then_some(alternatives);
        self.members = after;
        Ok(())
    }

    /// The members after a step, and its reply.
    fn apply(&self, step: &Step, before: &Members) -> (Members, Response) {
        let key_expiry_ms = before.values().map(|(_, expiry_ms)| *expiry_ms).max();
        let mut after = before.clone();
        let mut expire = |at_ms| after.values_mut().for_each(|(_, expiry_ms)| *expiry_ms = at_ms);
        let flag = |holds: bool| Response::Integer(holds.into());
        let reply = match step {
            Step::Add(name, value) => {
                let is_new = after.insert(name.clone(), (value.clone(), key_expiry_ms.unwrap_or(NEVER))).is_none();
                if self.key_type == KeyType::String { OK } else { flag(is_new) }
            }
            Step::AddUntil(name, value, expiry_ms) => {
                after.insert(name.clone(), (value.clone(), *expiry_ms));
                OK
            }
            Step::Remove(name) => flag(after.remove(name).is_some()),
            Step::ExpireAt(expiry_ms) => {
                expire(*expiry_ms);
                flag(key_expiry_ms.is_some())
            }
            Step::Persist => {
                expire(NEVER);
                flag(key_expiry_ms.is_some_and(|expiry_ms| expiry_ms != NEVER))
            }
            Step::ReadExpiry => Response::Integer(key_expiry_ms.map_or(-2, |expiry_ms| i64::try_from(expiry_ms).unwrap_or(-1))),
            Step::ReadMembers => unreachable!("it is checked member by member"),
        };
        (after, reply)
    }

    fn check_members(&self, reply: &Response, times_ms: [u64; 2]) -> Result<(), String> {
        let states = [&self.members].into_iter().chain(self.alternatives.iter().flatten());
        let states: Vec<Members> = states.flat_map(|state| times_ms.map(|time_ms| live(state, time_ms))).collect();
        let is_explained = members(reply).is_some_and(|shown| {
            let mut names = shown.keys().chain(states.iter().flat_map(Members::keys));
            names.all(|name| states.iter().any(|state| state.get(name).map(|(value, _)| value) == shown.get(name)))
        });
        if is_explained { Ok(()) } else { Err(format!("a read at {times_ms:?} returned {reply:?}, but expected was {self:?}")) }
    }
}

fn live(members: &Members, time_ms: u64) -> Members {
    members.clone().into_iter().filter(|(_, (_, expiry_ms))| *expiry_ms > time_ms).collect()
}
