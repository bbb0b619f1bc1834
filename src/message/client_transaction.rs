//! Converts between the transaction that a client builds and sends, and the request that all other code uses.

use super::operation::{Amend, Amendment, Edit, Operation};
use super::{Change, Detail, Expiry, KeyOperation, KeyStep, Mutation, Part, StepWrite, Transaction, TransactionRequest, patch_of};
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
        let amend = |path, amend, expiry| Operation::from(Amendment { path, amend, expiry }).into();
        match mutation {
            Mutation::Put(body, expiry) => edit(Change::Put(body), expiry),
            Mutation::Delete(path) => edit(Change::Delete { path }, Expiry::Never),
            Mutation::Set(path, json, expiry) => edit(Change::Set { path, json }, expiry),
            Mutation::Merge(json, expiry) => edit(Change::Merge(json), expiry),
            Mutation::Elements(path, add, remove, expiry) => edit(Change::Elements { path, add, remove }, expiry),
            Mutation::Expire(expiry) => edit(Change::Expire, expiry),
            Mutation::Add(amount) => Operation::AddToValue(amount).into(),
            Mutation::AddToField(path, amount) => Operation::AddAtPath(path, amount).into(),
            Mutation::AppendElements(path, elements, expiry) => amend(path, Amend::Append(elements), expiry),
            Mutation::Increment(path, amount, expiry) => amend(path, Amend::Increment(amount), expiry),
            Mutation::Append(suffix) => Operation::AppendToValue(suffix).into(),
            Mutation::PutWithContext(body, expiry, context) => StepWrite::PutWithContext(body, expiry, context),
            Mutation::Restore(packed, mode) => StepWrite::Restore(packed, mode),
            Mutation::Evict => StepWrite::Evict,
        }
    }
}

impl TransactionRequest {
    /// `None` if it runs a Redis command, which no client can send.
    pub(crate) fn to_client_form(&self) -> Option<Transaction> {
        if self.detail == Detail::Outcome {
            return None;
        }

        let operations = self.steps.iter().map(KeyStep::to_client_form).collect::<Option<_>>()?;
        Some(Transaction { operations, deadline_ms: self.deadline_ms })
    }
}

impl KeyStep {
    /// See [`TransactionRequest::to_client_form`].
    pub(crate) fn to_client_form(&self) -> Option<KeyOperation> {
        let mutation = match &self.write {
            Some(write) => Some(mutation_of(write.clone())?),
            None => None,
        };
        Some(KeyOperation {
            key: self.key.clone(),
            path: self.part.to_text().into_owned(),
            conditions: self.conditions.clone(),
            mutation,
            wants_value: self.wants_value,
            last_writer_wins: self.last_writer_wins,
        })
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
        StepWrite::Operation(Operation::Amend(amendment)) => match amendment.amend {
            Amend::Append(elements) => Mutation::AppendElements(amendment.path, elements, amendment.expiry),
            Amend::Increment(amount) => Mutation::Increment(amendment.path, amount, amendment.expiry),
            Amend::Merge(_) => return None,
        },
        StepWrite::Operation(_) | StepWrite::Record(_) | StepWrite::RecordReply => return None,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Body, Condition, RestoreMode};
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
            Mutation::AppendElements("p".into(), "[1]".into(), None),
            Mutation::Increment("p".into(), 1, Some(Expiry::After(9))),
            Mutation::Evict,
        ];

        for path in [String::new(), "p".into(), "\\".into(), Selection::sample_path(&[Path::parse("p").unwrap()])] {
            let step = KeyOperation::new("k").at(path).when(Condition::Present).returning_value();
            let transaction = Transaction::new(mutations.clone().map(|mutation| step.clone().then(mutation)));
            let request = TransactionRequest::from(transaction.clone());
            assert!(request.bytes() <= transaction.bytes());
            assert_eq!(request.to_client_form(), Some(transaction));
        }
    }
}
