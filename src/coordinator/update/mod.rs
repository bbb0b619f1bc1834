//! The state machine of an update: it reads what the update depends on, decides, writes, and reports the effect.
//!
//! A driver runs [`UpdateMachine::step`] and passes its result to [`UpdateMachine::advance`], until that returns the reply. The
//! peer does so on the cluster, and a block or script on its copy of the key.

mod answer;
mod decide;
#[cfg(test)]
mod tests;

pub(crate) use answer::{Answer, Observed};

use crate::broken::mutant;
use crate::limits::TTL_MS_MAX;
use crate::message::update::{KeyUpdate, Update, UpdateEffect, UpdateError, UpdateReply, patch_bytes};
use crate::message::{
    Body, Change, Condition, Detail, Expiry, Failure, FailureKind, KeyOperation, Mutation, Part, PlainRead, PlainWrite, Quorum,
    Transaction, WriteExpiry,
};
use crate::vclock::{element_text, write_string};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};

#[derive(Debug)]
pub(crate) struct UpdateMachine {
    key: Bytes,
    update: Update,
    isolation: Isolation,
    r: Quorum,
    w: Quorum,
    state: State,
    /// False once a coordinator has refused a sample, because it predates them.
    may_sample: bool,
    hidden: u32,
    has_sloppy_read: bool,
}

/// How an update is kept apart from the other Redis writes of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Isolation {
    /// It holds the key's lock, and reads a majority.
    Locked,
    /// It runs on a private copy of the key.
    Copy,
    /// It is not, and may read a stale replica.
    Unordered,
}

/// A request for the driver to run.
#[derive(Debug)]
pub(crate) enum Step {
    Read(PlainRead),
    Write(PlainWrite),
    Transact(Transaction),
}

#[derive(Debug)]
enum State {
    Reading,
    /// A delete asks one replica, after its first read has ended with this failure.
    ReadingOneReplica(Box<Failure>),
    /// PERSIST looks for members that have expiries of their own.
    ReadingAllMembers,
    /// An increment adds to a string of digits.
    Transacting(i64),
    /// The effect is reported once the write succeeds.
    Writing {
        expiry: WriteExpiry,
        context: Bytes,
        effect: UpdateEffect,
    },
}

/// The next state, or the end of the update.
type Transition = Result<ControlFlow<UpdateEffect, State>, UpdateError>;

impl State {
    fn writing(expiry: WriteExpiry, effect: UpdateEffect) -> State {
        State::Writing { expiry, context: Bytes::new(), effect }
    }
}

impl UpdateMachine {
    /// `wall_ms` is the time from which [`Update::ExpireAfter`] counts.
    #[inline]
    pub fn new(KeyUpdate { key, update }: KeyUpdate, isolation: Isolation, r: Quorum, w: Quorum, wall_ms: u64) -> UpdateMachine {
        let expire_at = |at_ms| State::writing(WriteExpiry::At(at_ms), UpdateEffect::Found(true));
        let state = match update {
            Update::Put(_, expiry) if expiry != Expiry::Keep => State::writing(WriteExpiry::of(expiry), UpdateEffect::Stored),
            Update::ExpireAfter(ttl_ms) => expire_at(wall_ms.saturating_add(ttl_ms)),
            Update::ExpireAt { at_ms, .. } => expire_at(at_ms),
            _ => State::Reading,
        };
        UpdateMachine { key, update, isolation, r, w, state, may_sample: true, hidden: 0, has_sloppy_read: false }
    }

    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// True if the current step is the plain write.
    pub fn is_writing(&self) -> bool {
        matches!(self.state, State::Writing { .. })
    }

    /// True if the current step depends on the key's state at a majority.
    pub fn reads(&self) -> bool {
        !self.is_writing() || matches!(self.update, Update::ExpireAfter(_) | Update::ExpireAt { .. })
    }

    /// The current step.
    #[inline]
    pub fn step(&self) -> Step {
        match &self.state {
            State::Reading => Step::Read(PlainRead { wants_context: self.wants_context(), ..self.read(self.part()) }),
            State::ReadingOneReplica(_) => Step::Read(PlainRead { r: Quorum::Exactly(1), ..self.read(self.part()) }),
            State::ReadingAllMembers => Step::Read(self.read(Part::Whole)),
            State::Transacting(amount) => {
                // If the string is gone by now, other clients may be incrementing a counter. A new string would conflict with it.
                let conditions = vec![Condition::Present, Condition::NotACounter, Condition::NotASet];
                let operation = KeyOperation { conditions, last_writer_wins: true, ..KeyOperation::new(self.key.clone()) };
                Step::Transact(
                    Transaction::new([operation.then(Mutation::Add(*amount)).returning_value()]).with_detail(Detail::FailedValue),
                )
            }
            State::Writing { expiry, context, effect } => Step::Write(PlainWrite {
                key: self.key.clone(),
                change: self.change(effect),
                expiry: *expiry,
                context: context.clone(),
                w: self.w,
                strict: false,
                deadline_ms: 0,
                retry: None,
                wants_context: false,
            }),
        }
    }

    /// Takes the result of the current step. Returns the reply if the update has ended; the machine must then be dropped.
    #[inline]
    pub fn advance(&mut self, answer: Answer, wall_ms: u64) -> Option<UpdateReply> {
        let is_refused = matches!(&answer, Answer::Failed(failure) if failure.kind == FailureKind::BadRequest);
        if is_refused && self.simplify_step(wall_ms) {
            return None;
        }

        let has_sloppy_write = matches!(answer, Answer::Written { is_sloppy: true, .. });
        let result = match self.transition(answer) {
            Ok(Continue(state)) => {
                self.state = state;
                return None;
            }
            Ok(Break(effect)) => Ok(effect),
            Err(error) => Err(error),
        };
        Some(UpdateReply { result, hidden: self.hidden, has_sloppy_read: self.has_sloppy_read, has_sloppy_write })
    }

    /// After a refusal, which has written nothing, changes the step to a form that an older coordinator knows. False if it has
    /// none.
    #[cold]
    fn simplify_step(&mut self, wall_ms: u64) -> bool {
        let State::Writing { expiry, .. } = &mut self.state else {
            let is_sample = matches!(self.step(), Step::Read(PlainRead { part: Part::Sample(_), .. }));
            self.may_sample = false;
            return is_sample;
        };

        *expiry = match *expiry {
            _ if matches!(self.update, Update::ExpireAfter(_) | Update::ExpireAt { .. }) => return false,
            WriteExpiry::AsRead(_) => expiry.without_read(matches!(self.update, Update::Add(_) | Update::AddAt(..))),
            WriteExpiry::Inherited(at_ms) => WriteExpiry::At(at_ms),
            // This also shortens a time beyond the longest TTL.
            WriteExpiry::At(at_ms) => WriteExpiry::After(at_ms.saturating_sub(wall_ms).clamp(1, TTL_MS_MAX)),
            WriteExpiry::Unset | WriteExpiry::After(_) | WriteExpiry::Clear => return false,
        };
        true
    }

    fn read(&self, part: Part) -> PlainRead {
        PlainRead { part, r: self.r, ..PlainRead::of_value(self.key.clone()) }
    }

    /// The part of the first read. Only a sample reports the expiry of the whole key.
    fn part(&self) -> Part {
        let mut may_sample = self.may_sample;
        mutant!(KeptExpiryEarliest, may_sample &= self.update == Update::Delete);
        match &self.update {
            Update::Add(_) => Part::Whole,
            Update::AddAt(path, _) => Part::Path(path.clone()),
            _ if !may_sample => Part::Whole,
            Update::Put(..) | Update::Delete | Update::Persist => Part::SUMMARY,
            update => update.sample(),
        }
    }

    /// A delete with a larger W must also remove the versions that a majority lacks, so it cannot use the context of its read.
    fn wants_context(&self) -> bool {
        matches!(self.update, Update::Delete) && self.isolation == Isolation::Locked && self.w == Quorum::Default
    }

    #[inline]
    fn change(&self, effect: &UpdateEffect) -> Change {
        let list = |names: &BTreeSet<Bytes>| names.iter().cloned().collect();
        match &self.update {
            Update::Put(value, _) => Change::Put(Body::Bytes(value.clone())),
            Update::Add(amount) => Change::Increment { path: String::new(), amount: *amount },
            Update::AddAt(path, amount) => Change::Increment { path: path.clone(), amount: *amount },
            // Existing members are written again, so that they survive a concurrent removal.
            Update::AddMembers(members) => Change::Elements { path: String::new(), add: list(members), remove: Vec::new() },
            // Unlike the delete of a path, this leaves no empty object, so a hash disappears with its last field.
            Update::RemoveMembers(named) | Update::RemoveFields(named) | Update::RemoveScores(named) => {
                let existing = if let UpdateEffect::Changed(existing) = effect { existing } else { named };
                Change::Elements { path: String::new(), add: Vec::new(), remove: list(existing) }
            }
            Update::SetFields(fields) => {
                Change::Merge(patch_of(fields, patch_bytes(fields), |value, json| write_string(&element_text(value), json)))
            }
            Update::SetScores(scores) => {
                Change::Merge(patch_of(scores, 64 * scores.len(), |score, json| json.extend(score.to_json().bytes())))
            }
            Update::Delete => Change::DELETE_KEY,
            Update::ExpireAfter(_) | Update::ExpireAt { .. } | Update::Persist => Change::Expire,
        }
    }
}

/// A hash or sorted set is a JSON object. Names and strings that are not UTF-8 are escaped like set members.
fn patch_of<V>(fields: &BTreeMap<Bytes, V>, capacity: usize, write_value: impl Fn(&V, &mut Vec<u8>)) -> Bytes {
    let mut json = Vec::with_capacity(capacity);
    for (name, value) in fields {
        json.push(if json.is_empty() { b'{' } else { b',' });
        write_string(&element_text(name), &mut json);
        json.push(b':');
        write_value(value, &mut json);
    }
    json.push(b'}');
    json.into()
}
