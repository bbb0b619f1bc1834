//! The history of the counter and set workload, run in some seeds by extra clients on separate keys.
//!
//! Each client increments its own bit field ("digit") of a counter and adds its own members to the set, so a counter's value
//! reveals how many increments it holds per client. Acknowledged increments must be included; unknown ones may be.

use super::{KeyId, WriteId};
use crate::request::NativeRequest;
use bytes::Bytes;
use henge::message::{PatchBody, Value};
use henge::unstable::vclock::Dot;
use std::collections::BTreeSet;

/// Number of clients in this workload.
pub const CLIENTS: u64 = 3;
/// The id of the first of these clients.
pub const FIRST_CLIENT: u64 = 700;
/// A counter at the root of its key.
pub const PLAIN: KeyId = KeyId(60_000);
/// A counter in a document.
pub const INNER: KeyId = KeyId(60_001);
/// A set.
pub const SET: KeyId = KeyId(60_002);
/// All keys of this workload.
pub const KEYS: [KeyId; 3] = [PLAIN, INNER, SET];

/// Bits per digit, enough for all of a client's increments in a run.
pub const DIGIT: u32 = 20;

/// True for the keys of this module.
pub fn is_crdt(key: KeyId) -> bool {
    KEYS.contains(&key)
}

/// The path of the counter or set within `key`.
pub fn path_of(key: KeyId) -> &'static str {
    if key == INNER { "a.n" } else { "" }
}

/// A counter or set operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CrdtOp {
    /// Adds one to its client's digit.
    Increment,
    /// Adds a member to the set.
    Insert(u64),
    /// Removes a member from the set.
    Remove(u64),
}

/// A write.
#[derive(Clone, Copy, Debug)]
pub struct CrdtWrite {
    /// The write's entry in the history, which holds the outcome.
    pub write: WriteId,
    /// The index of its client.
    pub digit: usize,
    /// The key.
    pub key: KeyId,
    /// The operation.
    pub op: CrdtOp,
}

/// A decoded counter or set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CrdtValue {
    /// Increments per client.
    Digits([u64; CLIENTS as usize]),
    /// The members of the set.
    Members(BTreeSet<u64>),
}

/// A completed read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CrdtRead {
    /// The key.
    pub key: KeyId,
    /// Number of complete owners that responded.
    pub r: usize,
    /// Invocation time (microseconds).
    pub invoked: u64,
    /// Response time (microseconds).
    pub ended: u64,
    /// The client's index, and a lower bound on its own increments seen by its session.
    pub own_increments: (usize, u64),
    /// The value returned.
    pub shown: CrdtValue,
}

/// The history of this workload.
#[derive(Clone, Default, Debug)]
pub struct CrdtHistory {
    /// Writes, in invocation order.
    pub writes: Vec<CrdtWrite>,
    /// Completed reads.
    pub reads: Vec<CrdtRead>,
}

impl CrdtValue {
    /// The increment count of a client; 0 for a set.
    pub fn digit(&self, digit: usize) -> u64 {
        match self {
            CrdtValue::Digits(digits) => digits[digit],
            CrdtValue::Members(_) => 0,
        }
    }
}

/// Decodes the value of `key`, treating a missing value as zero or empty. Fails if this workload cannot have produced it.
pub fn read(key: KeyId, value: Option<&Value>) -> Result<CrdtValue, String> {
    match (key, value) {
        (SET, None) => Ok(CrdtValue::Members(BTreeSet::new())),
        (SET, Some(Value::Set(members))) => {
            let number = |member: Bytes| std::str::from_utf8(&member).ok()?.parse().ok();
            let all: Option<BTreeSet<u64>> = members.iter().map(number).collect();
            all.map(CrdtValue::Members).ok_or_else(|| format!("a member that was never added: {members:?}"))
        }
        (PLAIN | INNER, None) => Ok(CrdtValue::Digits([0; CLIENTS as usize])),
        (PLAIN | INNER, Some(Value::Counter(text))) => {
            let sum: i128 =
                std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or("the counter is not a number")?;
            let digit = |n: usize| (sum >> (DIGIT * n as u32)) as u64 & ((1 << DIGIT) - 1);
            let is_in_range = sum >= 0 && sum >> (DIGIT * CLIENTS as u32) == 0;
            is_in_range
                .then(|| CrdtValue::Digits(std::array::from_fn(digit)))
                .ok_or_else(|| format!("{sum} is not a sum of increments"))
        }
        (_, other) => Err(format!("neither a counter nor a set: {other:?}")),
    }
}

/// Whether a response may count an increment twice, by including both an amount and the compacted amount that absorbed it. Only
/// amounts of the same actor are compacted together.
pub fn may_count_twice(dots: &[Dot]) -> bool {
    let actors: BTreeSet<_> = dots.iter().map(|dot| dot.actor).collect();
    actors.len() < dots.len()
}

/// The counter or set operation in a request, if any.
pub fn op_of(request: &NativeRequest) -> Option<CrdtOp> {
    let NativeRequest::Update(update) = request else { return None };
    let member = |members: &[Bytes]| std::str::from_utf8(members.first()?).ok()?.parse().ok();
    match &update.patch {
        PatchBody::Increment { .. } => Some(CrdtOp::Increment),
        PatchBody::Elements { add, remove, .. } => member(add).map(CrdtOp::Insert).or(member(remove).map(CrdtOp::Remove)),
        _ => None,
    }
}
