//! Edits and operations as the mutations of a transaction.

use super::patch_of;
use crate::message::operation::{Action, Conditional, Edit, Operation, Returns, StepWrite};
use crate::message::{Body, Change, Condition, Detail, Expiry, KeyOperation, Mutation, RestoreMode, Transaction};
use crate::vclock::{Path, element_text};
use bytes::Bytes;

impl Change {
    pub(crate) fn into_mutation(self, expiry: Expiry) -> Mutation {
        match self {
            Change::Put(body) => Mutation::Put(body, expiry),
            Change::Set { path, json } => Mutation::Set(path, json, expiry),
            Change::Merge(json) => Mutation::Merge(json, expiry),
            Change::Members(members) => Mutation::Merge(patch_of(&members), expiry),
            Change::Delete { path } => Mutation::Delete(path),
            Change::Increment { path, amount } if path.is_empty() => Mutation::Add(amount),
            Change::Increment { path, amount } => Mutation::AddToField(path, amount),
            Change::Elements { path, add, remove } => Mutation::Elements(path, add, remove, expiry),
            Change::Expire => Mutation::Expire(expiry),
        }
    }
}

impl KeyOperation {
    /// The write of a step, unless it is a Redis operation, a restore or an eviction.
    pub(crate) fn write(&self) -> Option<StepWrite<'_>> {
        let edit = |change, expiry: &Expiry| StepWrite::Edit(Edit { change, expiry: *expiry });
        Some(match self.mutation.as_ref()? {
            Mutation::Put(body, expiry) | Mutation::PutWithContext(body, expiry, _) => edit(Change::Put(body.clone()), expiry),
            Mutation::Delete(path) => edit(Change::Delete { path: path.clone() }, &Expiry::Never),
            Mutation::Set(path, json, expiry) => edit(Change::Set { path: path.clone(), json: json.clone() }, expiry),
            Mutation::Merge(json, expiry) => edit(Change::Merge(json.clone()), expiry),
            Mutation::Elements(path, add, remove, expiry) => {
                edit(Change::Elements { path: path.clone(), add: add.clone(), remove: remove.clone() }, expiry)
            }
            Mutation::Expire(expiry) => edit(Change::Expire, expiry),
            Mutation::Add(amount) => StepWrite::Add(*amount),
            Mutation::AddToField(path, amount) => StepWrite::AddToField(path, *amount),
            Mutation::Append(suffix) => StepWrite::Append(suffix),
            Mutation::Restore(..) | Mutation::Evict => return None,
        })
    }

    /// True if its mutation only changes the key's expiry.
    pub(crate) fn has_expire_mutation(&self) -> bool {
        matches!(self.mutation, Some(Mutation::Expire(_)))
    }

    /// The signed context whose versions its write supersedes, unless that is all.
    pub(crate) fn context(&self) -> Option<&Bytes> {
        if let Some(Mutation::PutWithContext(_, _, context)) = &self.mutation { Some(context) } else { None }
    }

    /// The whole value that it writes, if any.
    pub(crate) fn body(&self) -> Option<&Body> {
        self.mutation.as_ref()?.body()
    }

    /// The encoded snapshot that it restores, if any.
    pub(crate) fn restored(&self) -> Option<(&Bytes, RestoreMode)> {
        if let Some(Mutation::Restore(packed, mode)) = &self.mutation { Some((packed, *mode)) } else { None }
    }

    pub(crate) fn eviction(key: Bytes) -> KeyOperation {
        KeyOperation::new(key).then(Mutation::Evict)
    }
}

impl Edit {
    /// The mutation with which a block commits the edit of an operation. An addition stays relative: the commit may guard only the
    /// key's type, and a block's copy does not show which numbers are counters.
    pub fn into_mutation(self, operation: &Operation) -> Mutation {
        match operation {
            Operation::Add(amount) => Mutation::Add(*amount),
            Operation::AddToField(name, amount) if let Ok(path) = Path::ROOT.push(&element_text(name)) => {
                Mutation::AddToField(path.to_text(), *amount)
            }
            Operation::Append(suffix) => Mutation::Append(suffix.clone()),
            _ => self.change.into_mutation(self.expiry),
        }
    }
}

impl Operation {
    /// The same as conditions and an action, if it has such a form.
    pub(crate) fn to_conditional(&self) -> Option<Conditional> {
        let on_existing = |action| Conditional::new([Condition::Present], action, Returns::Flag);
        Some(match self {
            Operation::If(conditional) => (**conditional).clone(),
            Operation::Put(value, expiry) => Conditional::new([], Action::Put(value.clone(), *expiry), Returns::Status),
            Operation::Delete => on_existing(Action::Delete),
            Operation::ExpireAfter(ttl_ms) => on_existing(Action::Expire(Expiry::After(*ttl_ms))),
            Operation::ExpireAt { at_ms, .. } => on_existing(Action::Expire(Expiry::At(*at_ms))),
            _ => return None,
        })
    }
}

impl Conditional {
    /// The step of a transaction that does the same, except that it cannot require a string.
    pub(crate) fn to_step(&self, key: &Bytes, wall_ms: u64) -> KeyOperation {
        let mutation = match &self.action {
            Action::Put(value, expiry) => Mutation::Put(Body::Bytes(value.clone()), expiry.clamped(wall_ms)),
            Action::Delete => Mutation::Delete(String::new()),
            Action::Expire(expiry) => Mutation::Expire(*expiry),
        };
        KeyOperation { conditions: self.conditions.clone(), ..KeyOperation::new(key.clone()) }.then(mutation)
    }
}

/// Adds to a string of digits, or else returns the value. If the string is gone by now, other clients may be incrementing a
/// counter, with which a new string would conflict.
pub(crate) fn add_to_string(key: &Bytes, amount: i64) -> Transaction {
    let conditions = vec![Condition::Present, Condition::NotACounter, Condition::NotASet];
    let step = KeyOperation { conditions, last_writer_wins: true, ..KeyOperation::new(key.clone()) };
    Transaction::new([step.then(Mutation::Add(amount)).returning_value()]).with_detail(Detail::FailedValue)
}
