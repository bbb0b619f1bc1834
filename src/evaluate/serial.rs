//! Operations on a key of a serial database.
//!
//! Conditions, sums and scores follow the same functions as on other keys. Only the writes differ, since a serial value has no
//! versions, paths or siblings.

use super::condition::satisfies_on_contents;
use super::{hashes, sorted_sets, strings};
use crate::limits::RESP_COMMAND_BYTES_MAX;
use crate::message::operation::{Action, Conditional, Field, Operation, OperationError, OperationResult, Outcome, ScoreOptions};
use crate::message::{Expiry, Failure, FailureKind};
use crate::serial::{Item, KeyChange, MemberValue, Members, Value};
use crate::vclock::ExpiresAt;
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Like [`evaluate`](super::evaluate). `item` is the key, unless it is missing or has expired.
pub(crate) fn evaluate_serial(
    operation: &Operation,
    item: Option<&Item>,
    wall_ms: u64,
) -> Result<(Outcome, Vec<KeyChange>), OperationError> {
    let mut key = Key { item, wall_ms, changes: Vec::new() };
    Ok((key.run(operation)?, key.changes))
}

/// The contents of a key that is missing or has the type that `view` accepts.
pub(crate) fn typed<T>(item: Option<&Item>, view: fn(&Value) -> Option<&T>) -> Result<Option<&T>, OperationError> {
    item.map(|item| view(&item.value).ok_or(OperationError::WrongType)).transpose()
}

struct Key<'a> {
    item: Option<&'a Item>,
    wall_ms: u64,
    changes: Vec<KeyChange>,
}

impl<'a> Key<'a> {
    fn run(&mut self, operation: &Operation) -> OperationResult {
        Ok(match operation {
            Operation::Put(value, expiry) => self.put(value, *expiry),
            Operation::Delete => self.delete(),
            Operation::ExpireAfter(ttl_ms) => self.expire(Expiry::After(*ttl_ms)),
            Operation::ExpireAt { at_ms, .. } => self.expire(Expiry::At(*at_ms)),
            Operation::Persist => self.expire(Expiry::Never),
            Operation::If(conditional) => self.write_if(conditional)?,

            Operation::Add(amount) => {
                let sum = strings::integer_sum(self.string_or(b"0")?, *amount)?;
                self.write(KeyChange::Put(sum.to_string().into()), Outcome::Number(sum.into()))
            }
            Operation::AddFloat(amount) => {
                let sum = strings::float_sum(self.string_or(b"0")?, amount)?;
                self.write(KeyChange::Put(sum.clone()), Outcome::Text(sum))
            }
            Operation::Append(suffix) => self.append(suffix)?,

            Operation::AddMembers(names) => {
                let set = typed(self.item, Value::as_set)?;
                self.write_names(KeyChange::AddMembers, names.iter().filter(|name| !has(set, name)))
            }
            Operation::RemoveMembers(names) => self.remove(names, Value::as_set)?,

            Operation::SetFields(fields) => {
                let hash = typed(self.item, Value::as_hash)?;
                let added = fields.keys().filter(|name| !has(hash, name)).count();
                self.write(KeyChange::SetFields(fields.clone().into_iter().collect()), Outcome::Number(added as i128))
            }
            Operation::CreateField(field) if self.field(&field.name)?.is_some() => Outcome::Flag(false),
            Operation::CreateField(field) => self.set_field(&field.name, field.value.clone(), Outcome::Flag(true)),
            Operation::AddToField(name, amount) => {
                let sum = hashes::integer_sum(self.field(name)?.as_deref().unwrap_or(b"0"), *amount)?;
                self.set_field(name, sum.to_string().into(), Outcome::Number(sum.into()))
            }
            Operation::AddFloatToField(field) => self.add_float_to_field(field)?,
            Operation::RemoveFields(names) => self.remove(names, Value::as_hash)?,

            Operation::SetScores(scores) => self.set_scores(ScoreOptions::default(), &Vec::from_iter(scores.clone()))?,
            Operation::SetScoresIf(options, scores) => self.set_scores(*options, scores)?,
            Operation::RemoveScores(names) => self.remove(names, Value::as_scores)?,

            Operation::SetJson(_)
            | Operation::DeleteJson(_)
            | Operation::AddToValue(_)
            | Operation::AddAtPath(..)
            | Operation::AddToJson(..)
            | Operation::Amend(_)
            | Operation::AppendToValue(_) => return Err(OperationError::WrongType),
        })
    }

    fn write(&mut self, change: KeyChange, outcome: Outcome) -> Outcome {
        self.changes.push(change);
        outcome
    }

    fn expires_at(&self) -> Option<ExpiresAt> {
        self.item.map(|item| item.expiry_ms.map_or(ExpiresAt::NEVER, ExpiresAt::at))
    }

    fn put(&mut self, value: &Bytes, expiry: Expiry) -> Outcome {
        self.changes.push(KeyChange::Put(value.clone()));
        if expiry != Expiry::Keep {
            self.set_expiry(expiry);
        }
        Outcome::Stored
    }

    /// A delete writes even if the key is missing, which drops its holds.
    fn delete(&mut self) -> Outcome {
        self.write(KeyChange::Delete, Outcome::Flag(self.item.is_some()))
    }

    fn expire(&mut self, expiry: Expiry) -> Outcome {
        Outcome::Flag(self.item.is_some() && self.set_expiry(expiry))
    }

    /// Returns false if the key had no expiry, and gets none.
    fn set_expiry(&mut self, expiry: Expiry) -> bool {
        let new = expiry.resolve(self.expires_at(), self.wall_ms);
        if new.is_never() && self.expires_at().is_none_or(ExpiresAt::is_never) {
            return false;
        }

        self.changes.push(if new.has_passed(self.wall_ms) { KeyChange::Delete } else { KeyChange::Expire(new.unix_ms()) });
        true
    }

    fn write_if(&mut self, Conditional { needs_string, conditions, action, returns }: &Conditional) -> OperationResult {
        let string = if *needs_string { typed(self.item, Value::as_string)? } else { None };
        if !conditions.iter().all(|condition| satisfies_on_contents(condition, self.expires_at(), string, self.wall_ms)) {
            return Ok(returns.outcome(false));
        }

        match action {
            Action::Put(value, expiry) => self.put(value, *expiry),
            Action::Delete => self.delete(),
            Action::Expire(expiry) => self.expire(*expiry),
        };
        Ok(returns.outcome(true))
    }

    fn string_or(&self, missing: &'static [u8]) -> Result<&'a [u8], OperationError> {
        Ok(typed(self.item, Value::as_string)?.map_or(missing, |bytes| bytes))
    }

    fn append(&mut self, suffix: &Bytes) -> OperationResult {
        let offset = self.string_or(b"")?.len();
        let length = offset + suffix.len();
        if length > RESP_COMMAND_BYTES_MAX {
            let message = format!("a string must be at most {RESP_COMMAND_BYTES_MAX} bytes");
            return Err(Failure::new(FailureKind::TooLarge, message).into());
        }
        Ok(self.write(KeyChange::Patch { offset, bytes: suffix.clone() }, Outcome::Number(length as i128)))
    }

    fn write_names<'n>(&mut self, change: fn(Vec<Bytes>) -> KeyChange, names: impl Iterator<Item = &'n Bytes>) -> Outcome {
        let names = Vec::from_iter(names.cloned());
        let count = Outcome::Number(names.len() as i128);
        if names.is_empty() { count } else { self.write(change(names), count) }
    }

    fn remove<V: MemberValue>(&mut self, names: &BTreeSet<Bytes>, view: fn(&Value) -> Option<&Members<V>>) -> OperationResult {
        let members = typed(self.item, view)?;
        Ok(self.write_names(KeyChange::RemoveMembers, names.iter().filter(|name| has(members, name))))
    }

    fn field(&self, name: &Bytes) -> Result<Option<Bytes>, OperationError> {
        Ok(typed(self.item, Value::as_hash)?.and_then(|hash| hash.get(name)))
    }

    /// Keeps the field's expiry.
    fn set_field(&mut self, name: &Bytes, value: Bytes, outcome: Outcome) -> Outcome {
        self.changes.push(KeyChange::SetFields(vec![(name.clone(), value)]));
        if let Some(hash) = self.item.and_then(|item| item.value.as_hash())
            && hash.earliest_expiry_ms().is_some()
            && let Some((_, expiry_ms @ Some(_))) = hash.get_expiring(name)
        {
            self.changes.push(KeyChange::ExpireFields(vec![(name.clone(), expiry_ms)]));
        }
        outcome
    }

    fn add_float_to_field(&mut self, Field { name, value }: &Field) -> OperationResult {
        let amount = hashes::finite_amount(value)?;
        let sum = hashes::float_sum(self.field(name)?.as_deref().unwrap_or(b"0"), amount)?;
        Ok(self.set_field(name, sum.clone(), Outcome::Text(sum)))
    }

    fn set_scores(&mut self, options: ScoreOptions, members: &[(Bytes, Score)]) -> OperationResult {
        let stored = typed(self.item, Value::as_scores)?;
        let (changed, outcome) = sorted_sets::decide_all(options, members, |name| stored?.get(name))?;
        if changed.is_empty() {
            return Ok(outcome);
        }
        Ok(self.write(KeyChange::SetScores(changed.into_iter().map(|(name, score)| Scored { score, name }).collect()), outcome))
    }
}

fn has<V: MemberValue>(members: Option<&Members<V>>, name: &Bytes) -> bool {
    members.is_some_and(|members| members.contains(name))
}
