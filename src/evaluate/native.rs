//! The additions of native transactions, which accept more types than those of Redis commands.
//!
//! A step that sees only winners keeps the rules of Redis.

use super::condition::Current;
use super::evaluation::Evaluation;
use super::{hashes, strings};
use crate::broken::{mutant, unless_mutant};
use crate::message::operation::{OperationError, Outcome};
use crate::message::{Body, Change, Expiry, Failure, FailureKind, ValueType};
use crate::vclock::{Path, Value};

/// The integer in a JSON number or string, or in bytes, which may end with a newline like the output of a shell command.
pub(crate) fn integer_in(value: &Value) -> Option<i64> {
    match value {
        Value::Json(json) => strings::parse_integer(hashes::unquoted(json)),
        Value::Bytes(bytes) => strings::parse_integer(bytes.trim_ascii_end()),
        Value::Typed(typed) => strings::parse_integer(typed.bytes().trim_ascii_end()),
        Value::Counter(_) | Value::Set(_) => None,
    }
}

/// Only the digits change.
pub(super) fn add(whole: &Current<'_>, amount: i64) -> Result<Evaluation, OperationError> {
    check_no_hidden_counter(whole, &Path::ROOT)?;
    let before = if whole.last_writer_wins { None } else { whole.value().and_then(integer_in) };
    let Some(before) = before else { return strings::add_to_value(whole, amount) };

    let sum = before.checked_add(amount).ok_or(OperationError::Overflow)?;
    let text = String::from_utf8_lossy(&whole.bytes_or(b"")).replacen(&before.to_string(), &sum.to_string(), 1);
    Ok(Evaluation::update(strings::put_number(whole, text.into()), Outcome::Number(sum.into())))
}

/// `whole` is the key's value.
pub(super) fn add_at_path(whole: &Current<'_>, path: &str, amount: i64) -> Result<Evaluation, OperationError> {
    let path = Path::parse(path).map_err(|error| bad_request(&error.to_string()))?;
    let field = whole.at_path(&path);
    let is_element = field.exists() && whole.has_array_above(&path);
    if !is_element && whole.value().is_some_and(|value| ValueType::of(value) != ValueType::Map) {
        return Err(bad_request("cannot add to a field: the value is not a JSON object"));
    }
    check_no_hidden_counter(&field, &path)?;
    if !field.exists() {
        check_parents(whole, &path)?;
    }

    let mut evaluation = hashes::add_at(&field, &path, amount)?;
    // A field may end before its key. The write of an element or an amount finds that expiry by itself.
    let keeps_own_expiry = !whole.last_writer_wins && !is_element && !field.is_counter();
    if keeps_own_expiry
        && let Some(expires_at) = field.expires_at()
        && Some(expires_at) != whole.expires_at()
        && let Some(edit) = &mut evaluation.edit
    {
        edit.expiry = Expiry::exactly(expires_at);
    }
    Ok(evaluation)
}

/// `whole` is the key's value.
pub(super) fn add_to_json(whole: &Current<'_>, dotted: &str, amount: i64) -> Result<Evaluation, OperationError> {
    let path = Path::parse(dotted).map_err(|error| bad_request(&error.to_string()))?;
    let current = whole.at_path(&path);
    if current.exists() {
        // The sum would replace all siblings. The amount of a counter leaves them as they are.
        let has_conflict = || whole.with_siblings(&path).is_some_and(|rendered| rendered.value.is_none());
        if !current.is_counter() && unless_mutant!(SumDropsSiblings, has_conflict(), false) {
            return Err(has_siblings(&path));
        }

        let sum = if path.is_root() { add(whole, amount) } else { add_at_path(whole, dotted, amount) };
        return sum.map_err(|error| match error {
            OperationError::NotAnInteger | OperationError::FieldNotAnInteger | OperationError::WrongType => {
                bad_request(&format!("cannot add to {}, which is not a 64-bit integer", subject(&path)))
            }
            error => error,
        });
    }

    check_parents(whole, &path)?;
    let json = amount.to_string().into();
    let change = if path.is_root() { Change::Put(Body::Json(json)) } else { Change::Set { path: path.to_text(), json } };
    Ok(Evaluation::update(change, Outcome::Number(amount.into())))
}

/// Fails unless the nearest value above a missing one is an object. The write would replace any other.
pub(super) fn check_parents(whole: &Current<'_>, missing: &Path) -> Result<(), OperationError> {
    mutant!(SumReplacesParent, return Ok(()));
    let mut parents = std::iter::successors(missing.parent(), Path::parent);
    let nearest = parents.find_map(|parent| Some((ValueType::of(whole.at_path(&parent).value()?), parent)));
    match nearest {
        None | Some((ValueType::Map, _)) => Ok(()),
        Some((_, parent)) => Err(bad_request(&format!("cannot add to `{missing}`: {} is not an object", subject(&parent)))),
    }
}

pub(super) fn has_siblings(path: &Path) -> OperationError {
    let message = format!("{} has siblings; nothing was written. Read them, and write one value with that context", subject(path));
    Failure::new(FailureKind::TooManySiblings, message).into()
}

pub(super) fn subject(path: &Path) -> String {
    if path.is_root() { "the value".to_string() } else { format!("`{path}`") }
}

pub(super) fn append(whole: &Current<'_>, suffix: &[u8]) -> Result<Evaluation, OperationError> {
    if whole.value().map(ValueType::of) == Some(ValueType::Set) {
        return Err(bad_request("cannot append to a set"));
    }
    strings::append(whole, suffix)
}

/// A replica that had missed the number may have started a counter beside it. The sum would replace those increments.
fn check_no_hidden_counter(current: &Current<'_>, path: &Path) -> Result<(), OperationError> {
    mutant!(SumReplacesCounter, return Ok(()));
    if !current.last_writer_wins && !current.is_counter() && current.has_amount_at(path) {
        let message = "cannot add to a number that has a counter as a sibling: read both, and write their total with that context";
        return Err(Failure::new(FailureKind::TooManySiblings, message).into());
    }
    Ok(())
}

pub(super) fn bad_request(message: &str) -> OperationError {
    Failure::new(FailureKind::BadRequest, message).into()
}
