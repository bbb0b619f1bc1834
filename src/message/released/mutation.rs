//! Edits and operations as the mutations of a transaction.

use crate::message::operation::{Action, Conditional, Edit, Operation, Returns};
use crate::message::plain_write::patch_of;
use crate::message::{Body, Change, Condition, Detail, Expiry, KeyOperation, Mutation, Transaction};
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

impl Edit {
    /// `None` for a mutation whose edit depends on the value.
    pub fn of(mutation: &Mutation) -> Option<Edit> {
        let (change, expiry) = match mutation.clone() {
            Mutation::Put(body, expiry) | Mutation::PutWithContext(body, expiry, _) => (Change::Put(body), expiry),
            Mutation::Delete(path) => (Change::Delete { path }, Expiry::Never),
            Mutation::Set(path, json, expiry) => (Change::Set { path, json }, expiry),
            Mutation::Merge(json, expiry) => (Change::Merge(json), expiry),
            Mutation::Elements(path, add, remove, expiry) => (Change::Elements { path, add, remove }, expiry),
            Mutation::Expire(expiry) => (Change::Expire, expiry),
            Mutation::Add(_) | Mutation::AddToField(..) | Mutation::Append(_) | Mutation::Restore(..) | Mutation::Evict => {
                return None;
            }
        };
        Some(Edit { change, expiry })
    }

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
