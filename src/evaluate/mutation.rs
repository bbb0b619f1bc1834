//! The mutations of native transactions and of blocks. Most are edits already. The others accept more types than Redis commands do.

use super::condition::Current;
use super::evaluation::Evaluation;
use super::{hashes, strings};
use crate::message::operation::{OperationError, Outcome, StepWrite};
use crate::message::{Failure, FailureKind, ValueType};
use crate::vclock::Path;

/// Requires: `key` is a whole value.
pub(crate) fn evaluate_mutation(write: StepWrite<'_>, key: &Current<'_>) -> Result<Evaluation, OperationError> {
    let value_type = key.value().map(ValueType::of);
    match write {
        StepWrite::Edit(edit) => Ok(Evaluation { edit: Some(edit), outcome: Outcome::Stored }),
        StepWrite::Add(amount) => strings::add_to_value(key, amount),
        StepWrite::AddToField(path, amount) => {
            let path = Path::parse(path).map_err(|error| bad_request(&error.to_string()))?;
            if value_type.is_some_and(|value_type| value_type != ValueType::Map) {
                return Err(bad_request("cannot add to a field: the value is not a JSON object"));
            }
            hashes::add_at(&key.at_path(&path), &path, amount)
        }
        StepWrite::Append(_) if value_type == Some(ValueType::Set) => Err(bad_request("cannot append to a set")),
        StepWrite::Append(suffix) => strings::append(key, suffix),
    }
}

fn bad_request(message: &str) -> OperationError {
    Failure::new(FailureKind::BadRequest, message).into()
}
