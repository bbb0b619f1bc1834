//! The additions of native transactions, which accept more types than those of Redis commands.

use super::condition::Current;
use super::evaluation::Evaluation;
use super::{hashes, strings};
use crate::message::operation::OperationError;
use crate::message::{FailureKind, RequestError, ValueType};
use crate::vclock::Path;

/// `whole` is the key's value.
pub(super) fn add_at_path(whole: &Current<'_>, path: &str, amount: i64) -> Result<Evaluation, OperationError> {
    let path = Path::parse(path).map_err(|error| bad_request(&error.to_string()))?;
    if whole.value().is_some_and(|value| ValueType::of(value) != ValueType::Map) {
        return Err(bad_request("cannot add to a field: the value is not a JSON object"));
    }
    hashes::add_at(&whole.at_path(&path), &path, amount)
}

pub(super) fn append(whole: &Current<'_>, suffix: &[u8]) -> Result<Evaluation, OperationError> {
    if whole.value().map(ValueType::of) == Some(ValueType::Set) {
        return Err(bad_request("cannot append to a set"));
    }
    strings::append(whole, suffix)
}

fn bad_request(message: &str) -> OperationError {
    RequestError::new(FailureKind::BadRequest, message).into()
}
