//! Requests for one set or document of a few dozen members: changes of members, expiry changes, and reads of parts.

use crate::request::NativeRequest;
use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::{
    Expire, Expiry, Found, Get, KeyOperation, Mutation, PatchBody, Quorum, Remove, TTL_ABSOLUTE, TTL_NEVER, Transaction, Update,
    Value,
};
use henge::unstable::vclock::{Path, Selection};
use std::collections::BTreeMap;

/// The number of member names, which fill several blocks of a packed entry.
const NAMES: u64 = 48;
/// The name of a document's counter.
const COUNTER: &str = "count";
/// An expiry this far ahead is not reached in a run (milliseconds).
const DISTANT_MS: u64 = 24 * 3_600 * 1_000;

/// A set member, document field or counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Member {
    /// The field's number or the counter's sum; 0 in a set.
    pub value: i64,
    /// Unix milliseconds; 0 for never.
    pub expiry_ms: u64,
}

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Shown {
    /// The members and their values.
    pub values: BTreeMap<String, i64>,
    /// The expiry, if it can be checked (Unix milliseconds; 0: never).
    pub expiry_ms: Option<u64>,
}

/// The members that a read must return.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Extent {
    /// All. The expiry is the earliest.
    Whole,
    /// The named member, and no other.
    Path(String),
    /// The named members, and at least one if there is any. The expiry is the latest of all.
    Sample(Vec<String>),
}

/// A request, and its meaning.
#[derive(Clone, Debug)]
pub enum Step {
    /// Sets or, with `None`, removes members.
    Write(NativeRequest, Vec<(String, Option<Member>)>),
    /// Reads this extent, then sets or removes a member.
    Swap(Transaction, Extent, String, Option<Member>),
    /// Sets the expiry of all members (Unix milliseconds; 0: never).
    Expire(NativeRequest, u64),
    /// Lets all members expire at this time, which is past or near.
    End(NativeRequest, u64),
    /// Reads members.
    Read(NativeRequest, Extent),
}

/// A collection and its expected members.
#[derive(Debug)]
pub struct Collection {
    /// The key.
    pub key: Bytes,
    /// The members after all acknowledged steps.
    pub members: BTreeMap<String, Member>,
    is_set: bool,
    /// A coordinator that has missed a counter's TTL would compact expired amounts, so increments stop once one has ended.
    has_ended: bool,
    deadline_ms: u32,
}

impl Collection {
    /// An empty set or document, whose requests have this deadline.
    pub fn new(key: Bytes, is_set: bool, deadline_ms: u32) -> Collection {
        Collection { key, members: BTreeMap::new(), is_set, has_ended: false, deadline_ms }
    }

    /// The next request at this time. `may_end` allows expiries that are reached.
    pub fn next_step(&self, rng: &mut SimRng, wall_ms: u64, may_end: bool) -> Step {
        if self.members.is_empty() && rng.chance(0.6) {
            let count = rng.between(2, NAMES);
            return self.set(rng, count);
        }
        let document = u32::from(!self.is_set);
        let counts = document * u32::from(!self.has_ended);
        match rng.weighted(&[20, 12, 6 * counts, 8, 4, u32::from(may_end), 16, 14 * document, 8]) {
            0 => self.set(rng, 1),
            1 => self.remove(name(rng)),
            2 => {
                let inherits = self.shows_expiry() || self.members.contains_key(COUNTER);
                let new = Member { value: 0, expiry_ms: key_expiry_ms(&self.members) };
                let before = self.members.get(COUNTER).copied().unwrap_or(new);
                let request = self.update(PatchBody::Increment { path: COUNTER.into(), amount: 1 }, (!inherits).then_some(0));
                Step::Write(request, vec![(COUNTER.into(), Some(Member { value: before.value + 1, ..before }))])
            }
            3 => self.swap(rng),
            4 => {
                let expiry_ms = if rng.chance(0.3) { 0 } else { wall_ms + DISTANT_MS };
                Step::Expire(self.expire(expiry_ms), expiry_ms)
            }
            5 => {
                let expiry_ms = if rng.chance(0.5) { 1 } else { wall_ms + rng.below(500) };
                Step::End(self.expire(expiry_ms), expiry_ms)
            }
            6 => {
                let names: Vec<String> = (0..rng.below(4)).map(|_| name(rng)).collect();
                let path = Selection::sample_path(&Vec::from_iter(names.iter().filter_map(|name| Path::ROOT.push(name).ok())));
                Step::Read(self.get(path), Extent::Sample(names))
            }
            7 => {
                let path = if rng.chance(0.2) { COUNTER.into() } else { name(rng) };
                Step::Read(self.get(path.clone()), Extent::Path(path))
            }
            _ => Step::Read(self.get(String::new()), Extent::Whole),
        }
    }

    /// Updates the members after a step was acknowledged.
    pub fn apply(&mut self, step: &Step) {
        let mut change = |name: &String, member: &Option<Member>| match member {
            Some(member) => self.members.insert(name.clone(), *member),
            None => self.members.remove(name),
        };
        match step {
            Step::Write(_, changes) => changes.iter().for_each(|(name, member)| _ = change(name, member)),
            Step::Swap(_, _, name, member) => _ = change(name, member),
            Step::Expire(_, expiry_ms) => self.members.values_mut().for_each(|member| member.expiry_ms = *expiry_ms),
            Step::End(..) => (self.members, self.has_ended) = (BTreeMap::new(), true),
            Step::Read(..) => {}
        }
    }

    /// Decodes the response to a read. Fails if this workload cannot have written it.
    pub fn decode(&self, extent: &Extent, found: Option<&Found>) -> Result<Shown, String> {
        let Some(found) = found else { return Ok(Shown::default()) };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let values = match (extent, &found.value) {
            _ if !found.conflicts.is_empty() => None,
            (Extent::Path(name), Some(Value::Json(digits) | Value::Counter(digits))) => {
                text(digits).parse().ok().map(|value| BTreeMap::from([(name.clone(), value)]))
            }
            (_, Some(Value::Set(members))) if self.is_set => Some(members.iter().map(|member| (text(&member), 0)).collect()),
            (_, Some(Value::Json(json))) if !self.is_set => serde_json::from_slice(json).ok(),
            _ => None,
        };
        // A removal may leave an empty object with an expiry of its own.
        let expiry_ms = (self.is_set || matches!(extent, Extent::Path(_))).then_some(found.expiry_ms);
        values.map(|values| Shown { values, expiry_ms }).ok_or_else(|| format!("a read of {extent:?} returned {found:?}"))
    }

    /// False if the key may have an empty object, whose expiry is not known here.
    fn shows_expiry(&self) -> bool {
        self.is_set || self.members.keys().any(|name| name != COUNTER)
    }

    /// Half of the writes name no expiry. The others mostly name that of another member.
    fn set(&self, rng: &mut SimRng, count: u64) -> Step {
        let other_ms = self.members.values().next().filter(|_| rng.chance(0.8)).map_or(0, |member| member.expiry_ms);
        let named_ms = if self.shows_expiry() { rng.chance(0.5).then_some(other_ms) } else { Some(0) };
        let kept_ms = |name: &String| self.members.get(name).map_or(key_expiry_ms(&self.members), |old| old.expiry_ms);
        let values: BTreeMap<String, i64> = (0..count).map(|_| (name(rng), if self.is_set { 0 } else { number(rng) })).collect();
        let patch = match values.first_key_value() {
            _ if self.is_set => PatchBody::Elements {
                path: String::new(),
                add: values.keys().cloned().map(Bytes::from).collect(),
                remove: Vec::new(),
            },
            Some((path, value)) if count == 1 && rng.chance(0.7) => {
                PatchBody::Set { path: path.clone(), json: value.to_string().into() }
            }
            _ => PatchBody::Merge { json: serde_json::to_vec(&values).expect("numbers serialize").into() },
        };
        let change = |(name, value)| {
            let expiry_ms = named_ms.unwrap_or_else(|| kept_ms(&name));
            (name, Some(Member { value, expiry_ms }))
        };
        Step::Write(self.update(patch, named_ms), values.into_iter().map(change).collect())
    }

    fn remove(&self, name: String) -> Step {
        let request = match self.is_set {
            true => {
                self.update(PatchBody::Elements { path: String::new(), add: Vec::new(), remove: vec![name.clone().into()] }, None)
            }
            false => NativeRequest::Remove(Remove {
                key: self.key.clone(),
                path: name.clone(),
                context: Bytes::new(),
                w: Quorum::Default,
                deadline_ms: self.deadline_ms,
                retry: None,
                strict: true,
            }),
        };
        Step::Write(request, vec![(name, None)])
    }

    fn swap(&self, rng: &mut SimRng) -> Step {
        let name = name(rng);
        let member = rng.sometimes(0.7, |rng| Member { value: number(rng), expiry_ms: 0 });
        let kept_ms = self.members.get(&name).map_or(key_expiry_ms(&self.members), |old| old.expiry_ms);
        let member = member.map(|member| if self.is_set { Member { value: 0, expiry_ms: kept_ms } } else { member });
        let named = vec![Bytes::from(name.clone())];
        let mutation = match member {
            Some(_) if self.is_set => Mutation::Elements(String::new(), named, Vec::new(), Expiry::Keep),
            None if self.is_set => Mutation::Elements(String::new(), Vec::new(), named, Expiry::Never),
            Some(Member { value, .. }) => Mutation::Set(name.clone(), value.to_string().into(), Expiry::Never),
            None => Mutation::Delete(name.clone()),
        };
        let (path, extent) = match self.is_set || rng.chance(0.4) {
            true => (Selection::sample_path(&Path::ROOT.push(&name)), Extent::Sample(vec![name.clone()])),
            false => (name.clone(), Extent::Path(name.clone())),
        };
        let mut transaction = Transaction::new([KeyOperation::new(self.key.clone()).at(path).returning_value().then(mutation)]);
        transaction.deadline_ms = self.deadline_ms;
        Step::Swap(transaction, extent, name, member)
    }

    fn update(&self, patch: PatchBody, expiry_ms: Option<u64>) -> NativeRequest {
        let ttl_ms = expiry_ms.map_or(0, |expiry_ms| if expiry_ms == 0 { TTL_NEVER } else { TTL_ABSOLUTE | expiry_ms });
        NativeRequest::Update(Update { strict: true, deadline_ms: self.deadline_ms, ttl_ms, ..Update::of(self.key.clone(), patch) })
    }

    fn expire(&self, expiry_ms: u64) -> NativeRequest {
        NativeRequest::Expire(Expire { strict: true, deadline_ms: self.deadline_ms, ..Expire::of(self.key.clone(), expiry_ms) })
    }

    fn get(&self, path: String) -> NativeRequest {
        let (key, r, session, deadline_ms) = (self.key.clone(), Quorum::Default, Bytes::new(), self.deadline_ms);
        NativeRequest::Get(Get { key, path, r, session, last_writer_wins: false, deadline_ms, wants_context: true })
    }
}

/// When all members are gone (Unix milliseconds; 0: never).
pub fn key_expiry_ms(members: &BTreeMap<String, Member>) -> u64 {
    let expiries = || members.values().map(|member| member.expiry_ms);
    if expiries().any(|expiry_ms| expiry_ms == 0) { 0 } else { expiries().max().unwrap_or(0) }
}

/// Half of the names are numbers, which a coordinator must first tell from array indexes.
fn name(rng: &mut SimRng) -> String {
    let number = rng.below(NAMES);
    if number.is_multiple_of(2) { number.to_string() } else { format!("m{number}") }
}

fn number(rng: &mut SimRng) -> i64 {
    rng.below(1 << 30) as i64
}
