//! Transactions as those of native clients.

use super::patch_of;
use crate::message::operation::{Action, Conditional, Edit, Operation, Returns};
use crate::message::{
    Change, Condition, Detail, Expiry, KeyOperation, KeyStep, Mutation, Part, StepWrite, Transaction, TransactionRequest,
};
use crate::vclock::{Path, element_text};

impl From<Transaction> for TransactionRequest {
    fn from(Transaction { operations, deadline_ms }: Transaction) -> TransactionRequest {
        TransactionRequest { deadline_ms, ..TransactionRequest::new(operations.into_iter().map(KeyStep::from)) }
    }
}

impl From<KeyOperation> for KeyStep {
    fn from(KeyOperation { key, path, conditions, mutation, wants_value, last_writer_wins }: KeyOperation) -> KeyStep {
        let write = mutation.map(StepWrite::from);
        KeyStep { key, part: Part::from_text(path), conditions, write, wants_value, last_writer_wins }
    }
}

impl From<Mutation> for StepWrite {
    fn from(mutation: Mutation) -> StepWrite {
        let edit = |change, expiry| StepWrite::Edit(Edit { change, expiry });
        match mutation {
            Mutation::Put(body, expiry) => edit(Change::Put(body), expiry),
            Mutation::Delete(path) => edit(Change::Delete { path }, Expiry::Never),
            Mutation::Set(path, json, expiry) => edit(Change::Set { path, json }, expiry),
            Mutation::Merge(json, expiry) => edit(Change::Merge(json), expiry),
            Mutation::Elements(path, add, remove, expiry) => edit(Change::Elements { path, add, remove }, expiry),
            Mutation::Expire(expiry) => edit(Change::Expire, expiry),
            Mutation::Add(amount) => Operation::AddToValue(amount).into(),
            Mutation::AddToField(path, amount) => Operation::AddAtPath(path, amount).into(),
            Mutation::Append(suffix) => Operation::AppendToValue(suffix).into(),
            Mutation::PutWithContext(body, expiry, context) => StepWrite::PutWithContext(body, expiry, context),
            Mutation::Restore(packed, mode) => StepWrite::Restore(packed, mode),
            Mutation::Evict => StepWrite::Evict,
        }
    }
}

impl TransactionRequest {
    /// `None` if it runs a Redis command that a native transaction cannot express.
    pub(crate) fn to_released(&self) -> Option<Transaction> {
        if self.detail == Detail::Outcome {
            return None;
        }

        let operations = self.steps.iter().map(|step| match &step.write {
            Some(write) => Some(step.to_guard().then(mutation_of(write.clone())?)),
            None => Some(step.to_guard()),
        });
        Some(Transaction { operations: operations.collect::<Option<_>>()?, deadline_ms: self.deadline_ms })
    }
}

impl KeyStep {
    /// The step without its write, as the object layer takes it.
    pub(crate) fn to_guard(&self) -> KeyOperation {
        KeyOperation {
            key: self.key.clone(),
            path: self.part.to_text(),
            conditions: self.conditions.clone(),
            mutation: None,
            wants_value: self.wants_value,
            last_writer_wins: self.last_writer_wins,
        }
    }
}

/// The mutations for Redis commands accept more types than those. A block has checked the type on its copy.
fn mutation_of(write: StepWrite) -> Option<Mutation> {
    Some(match write {
        StepWrite::Operation(Operation::Add(amount) | Operation::AddToValue(amount)) => Mutation::Add(amount),
        StepWrite::Operation(Operation::Append(suffix) | Operation::AppendToValue(suffix)) => Mutation::Append(suffix),
        StepWrite::Operation(Operation::AddAtPath(path, amount)) => Mutation::AddToField(path, amount),
        StepWrite::Operation(Operation::AddToField(name, amount)) => {
            Mutation::AddToField(Path::ROOT.push(&element_text(&name)).ok()?.to_text(), amount)
        }
        StepWrite::Operation(_) => return None,
        StepWrite::Edit(Edit { change, expiry }) => match change {
            Change::Put(body) => Mutation::Put(body, expiry),
            Change::Set { path, json } => Mutation::Set(path, json, expiry),
            Change::Merge(json) => Mutation::Merge(json, expiry),
            Change::Members(members) => Mutation::Merge(patch_of(&members), expiry),
            Change::Delete { path } => Mutation::Delete(path),
            Change::Elements { path, add, remove } => Mutation::Elements(path, add, remove, expiry),
            Change::Expire => Mutation::Expire(expiry),
            Change::Increment { .. } => return None,
        },
        StepWrite::PutWithContext(body, expiry, context) => Mutation::PutWithContext(body, expiry, context),
        StepWrite::Restore(packed, mode) => Mutation::Restore(packed, mode),
        StepWrite::Evict => Mutation::Evict,
    })
}

impl Operation {
    /// The operation as conditions and an action, if it has such a form.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Body, RestoreMode};
    use crate::vclock::Selection;
    use bytes::Bytes;

    #[test]
    fn a_native_transaction_survives_its_translation() {
        let value = || Bytes::from("1");
        let mutations = [
            Mutation::Put(Body::Json(value()), Expiry::After(9)),
            Mutation::Delete("p".into()),
            Mutation::Set("p".into(), value(), Expiry::Keep),
            Mutation::Merge(value(), Expiry::At(9)),
            Mutation::Expire(Expiry::Never),
            Mutation::Append(value()),
            Mutation::Add(-1),
            Mutation::PutWithContext(Body::Bytes(value()), Expiry::Never, "c".into()),
            Mutation::Restore(value(), RestoreMode::Add),
            Mutation::Elements("p".into(), vec![value()], vec!["r".into()], Expiry::Keep),
            Mutation::AddToField("p.q".into(), 1),
            Mutation::Evict,
        ];

        for path in [String::new(), "p".into(), "\\".into(), Selection::sample_path(&[Path::parse("p").unwrap()])] {
            let step = KeyOperation::new("k").at(path).when(Condition::Present).returning_value();
            let transaction = Transaction::new(mutations.clone().map(|mutation| step.clone().then(mutation)));
            let request = TransactionRequest::from(transaction.clone());
            assert!(request.bytes() <= transaction.bytes());
            assert_eq!(request.to_released(), Some(transaction));
        }
    }
}
