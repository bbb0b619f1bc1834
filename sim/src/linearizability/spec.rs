//! The sequential specification of transactions. It shares no logic with henge's evaluator.

use bytes::Bytes;
use henge::message::{Body, Condition, ETag, Expiry, KeyOperation, KeyResult, Mutation, Transaction, TransactionOutcome, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The state of a group of keys.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    versions: BTreeMap<Bytes, Version>,
    /// The tags that each key has had. None may recur.
    used_tags: BTreeMap<Bytes, BTreeSet<ETag>>,
    /// The last fencing token of each key.
    tokens: BTreeMap<Bytes, u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    value: Bytes,
    /// Tags are opaque, so this is `None` until a reply shows it. No client can name it in a condition before that.
    tag: Option<ETag>,
}

impl State {
    /// The state after a transaction whose reply was not seen; `None` if it would be rejected.
    pub(super) fn after_unknown(&self, transaction: &Transaction) -> Option<State> {
        let mut next = self.clone();
        for operation in &transaction.operations {
            require(next.false_condition(operation).is_none())?;
            next.mutate(operation)?;
        }
        Some(next)
    }

    /// The state after a transaction; `None` if it cannot have this outcome here.
    pub(super) fn after(&self, transaction: &Transaction, outcome: &TransactionOutcome) -> Option<State> {
        let steps = || transaction.operations.iter().zip(&outcome.results);
        // Even a transaction that is rolled back shows the tags that it started from.
        let mut before = self.clone();
        let mut keys = BTreeSet::new();
        for (operation, result) in steps().filter(|(operation, _)| keys.insert(operation.key.clone())) {
            before.observe_tag(&operation.key, result.previous_etag)?;
        }
        let mut next = before.clone();
        for (index, (operation, result)) in steps().enumerate() {
            next.observe_tag(&operation.key, result.previous_etag)?;
            require(!operation.wants_value || next.has_value(&operation.key, result))?;
            if let Some(condition) = next.false_condition(operation) {
                return (outcome.failed_condition == Some(condition) && outcome.results.len() == index + 1).then_some(before);
            }
            let number = next.mutate(operation)?;
            if outcome.succeeded() {
                require(number == result.number)?;
                next.observe_tag(&operation.key, result.etag)?;
            }
        }
        (outcome.succeeded() && outcome.results.len() == transaction.operations.len()).then_some(next)
    }

    /// Records an outcome's fencing token; `None` if it is missing, unexpected or too low.
    pub(super) fn with_token(mut self, transaction: &Transaction, outcome: &TransactionOutcome) -> Option<State> {
        let token = outcome.fencing_token;
        if !outcome.succeeded() || transaction.is_read_only() {
            require(token == 0)?;
        } else if token == 0 {
            require(outcome.results.iter().all(|result| result.previous_etag == result.etag))?;
        } else {
            let keys = || transaction.operations.iter().map(|operation| &operation.key);
            require(keys().all(|key| self.tokens.get(key) < Some(&token)))?;
            self.tokens.extend(keys().map(|key| (key.clone(), token)));
        }
        Some(self)
    }

    fn observe_tag(&mut self, key: &Bytes, tag: Option<ETag>) -> Option<()> {
        match (self.versions.get_mut(key), tag) {
            (None, None) => Some(()),
            (Some(version), Some(tag)) => match version.tag.replace(tag) {
                Some(known) => require(known == tag),
                None => require(self.used_tags.entry(key.clone()).or_default().insert(tag)),
            },
            _ => None,
        }
    }

    /// Siblings never match: a transaction supersedes everything before it.
    fn has_value(&self, key: &Bytes, result: &KeyResult) -> bool {
        let expected = self.versions.get(key).map(|version| Some(Value::Bytes(version.value.clone())));
        result.previous.as_ref().map(|found| &found.value) == expected.as_ref()
    }

    fn false_condition(&self, operation: &KeyOperation) -> Option<u32> {
        assert!(operation.path.is_empty() && !operation.last_writer_wins, "not in the specification: {operation:?}");
        let version = self.versions.get(&operation.key);
        let has_tag = |tags: &[ETag]| version.and_then(|version| version.tag).is_some_and(|tag| tags.contains(&tag));
        let equals = |value: &Bytes| version.is_some_and(|version| version.value == *value);
        let holds = |condition: &Condition| match condition {
            Condition::Absent => version.is_none(),
            Condition::Present => version.is_some(),
            Condition::Matches(tags) => has_tag(tags),
            Condition::NoneMatches(tags) => !has_tag(tags),
            Condition::Equals(value) => equals(value),
            Condition::Differs(value) => !equals(value),
            other => panic!("not in the specification: {other:?}"),
        };
        operation.conditions.iter().position(|condition| !holds(condition)).map(|index| index as u32)
    }

    /// Applies the mutation and returns the expected [`KeyResult::number`]; `None` if it is a bad request.
    fn mutate(&mut self, operation: &KeyOperation) -> Option<Option<i64>> {
        let Some(mutation) = &operation.mutation else { return Some(None) };
        let previous = self.versions.remove(&operation.key).map(|version| version.value);
        let (value, number) = match mutation {
            Mutation::Delete(path) if path.is_empty() => return Some(None),
            Mutation::Put(Body::Bytes(value), Expiry::Never | Expiry::Keep) => (value.clone(), None),
            Mutation::Append(suffix) => {
                let value = [&previous.unwrap_or_default()[..], &suffix[..]].concat();
                let length = value.len() as i64;
                (value.into(), Some(length))
            }
            Mutation::Add(amount) => {
                let sum =
                    previous.map_or(Some(0), |digits| str::from_utf8(&digits).ok()?.parse::<i64>().ok())?.checked_add(*amount)?;
                (sum.to_string().into(), Some(sum))
            }
            other => panic!("not in the specification: {other:?}"),
        };
        self.versions.insert(operation.key.clone(), Version { value, tag: None });
        Some(number)
    }
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}
