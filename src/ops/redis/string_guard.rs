//! Keeps the string commands from changing a hash, a set or a sorted set.
//!
//! No condition means "missing, or a string". So a command assumes a string and makes that a condition of its transaction. If that
//! is false, it tries again with a condition for what it has found.

use super::backend::RedisBackend;
use super::database::{Database, Outcome};
use super::hashes::is_hash;
use super::lock::Swaps;
use super::objects::{execute, unchanged};
use super::response::{Response, wrong_type};
use crate::message::{Condition, Found, KeyOperation, Value, ValueType};

/// Fails with `-WRONGTYPE` unless TYPE would report `string` or `none`.
pub(super) fn require_string(found: Option<&Found>) -> Result<(), Response> {
    match found.and_then(|found| found.value.as_ref()) {
        Some(value) if matches!(value, Value::Set(_)) || is_hash(value) || value.is_sorted_set() => Err(wrong_type()),
        _ => Ok(()),
    }
}

/// Like [`execute`], but fails with `-WRONGTYPE` and writes nothing if the key holds a collection.
pub(super) async fn execute_on_string(db: &Database<impl RedisBackend>, operation: KeyOperation) -> Result<Outcome, Response> {
    if operation.conditions.contains(&Condition::Absent) {
        let outcome = execute(db, operation).await?;
        require_string(outcome.previous.as_ref())?;
        return Ok(outcome);
    }

    let needs_value = operation.conditions.iter().any(|condition| matches!(condition, Condition::Present | Condition::Equals(_)));
    let any_string = || vec![Condition::Present, Condition::HasType(ValueType::String)];

    let mut guard = any_string();
    let mut swaps = Swaps::optimistic(db, &operation.key);
    loop {
        let db = swaps.next().await?;
        let conditions = [&guard[..], &operation.conditions].concat();
        let outcome = execute(db, KeyOperation { conditions, ..operation.clone() }).await?;

        let found = match &outcome.failed {
            None => return Ok(outcome),
            Some(failed) if !guard.contains(failed) => return Ok(outcome),
            Some(Condition::Present) if needs_value => return Ok(outcome),
            Some(Condition::Present) => None,
            Some(_) if operation.wants_value => outcome.previous,
            Some(_) => db.apply(KeyOperation::new(operation.key.clone()).returning_value()).await?.previous,
        };
        require_string(found.as_ref())?;

        // A JSON object can be a string too, but only its members tell.
        let value_type = found.as_ref().and_then(|found| found.value.as_ref()).map(ValueType::of);
        guard = if value_type == Some(ValueType::String) { any_string() } else { vec![unchanged(found.as_ref())] };
    }
}
