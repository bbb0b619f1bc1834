//! Operations on strings and counters.

use super::condition::Current;
use super::evaluation::Evaluation;
use super::floats;
use super::view::KeyView;
use crate::broken::mutant;
use crate::message::operation::{OperationError, Outcome};
use crate::message::{Body, Change, Failure, FailureKind};
use crate::vclock::{Contents, Path, Value, counter_add};
use bytes::Bytes;

/// A missing key becomes a counter. A number that was written as a string stays a string.
pub(super) fn add(key: &KeyView<'_>, amount: i64) -> Result<Evaluation, OperationError> {
    let before = match key.contents() {
        None => 0,
        Some(Contents::Counter(sum)) => {
            mutant!(TransactionRewritesCounter, return add_to_value(&key.string()?, amount));
            *sum
        }
        Some(_) => return add_to_value(&key.string()?, amount),
    };
    Ok(increment(&Path::ROOT, amount, counter_add(before, amount).ok_or(OperationError::Overflow)?))
}

pub(super) fn add_to_value(current: &Current<'_>, amount: i64) -> Result<Evaluation, OperationError> {
    let sum = integer_sum(&current.bytes_or(b"0"), amount)?;

    // Redis commands, which see only winners, start a counter.
    if is_counted(current.is_counter() || (!current.exists() && current.last_writer_wins)) {
        return Ok(increment(&Path::ROOT, amount, sum.into()));
    }

    Ok(Evaluation::update(put_number(current, sum.to_string().into()), Outcome::Number(sum.into())))
}

pub(super) fn integer_sum(digits: &[u8], amount: i64) -> Result<i64, OperationError> {
    parse_integer(digits).ok_or(OperationError::NotAnInteger)?.checked_add(amount).ok_or(OperationError::Overflow)
}

pub(super) fn float_sum(digits: &[u8], amount: &[u8]) -> Result<Bytes, OperationError> {
    let before = floats::parse(digits).ok_or(OperationError::NotAFloat)?;
    floats::add(before, floats::parse(amount).ok_or(OperationError::NotAFloat)?)
}

/// A JSON number stays one, and a string keeps its content type.
pub(super) fn put_number(current: &Current<'_>, digits: Bytes) -> Change {
    Change::Put(if let Some(Value::Json(_)) = current.value() { Body::Json(digits) } else { with_content_type(current, digits) })
}

/// A counter stays one, since its digits would conflict with concurrent plain increments.
pub(super) fn is_counted(is_counter: bool) -> bool {
    mutant!(TransactionRewritesCounter, return false);
    is_counter
}

pub(super) fn increment(path: &Path, amount: i64, sum: i128) -> Evaluation {
    Evaluation::update(Change::Increment { path: path.to_text(), amount }, Outcome::Number(sum))
}

/// A sum of floats depends on its order, so it is never a counter.
pub(super) fn add_float(current: &Current<'_>, amount: &[u8]) -> Result<Evaluation, OperationError> {
    let sum = float_sum(&current.bytes_or(b"0"), amount)?;
    Ok(Evaluation::update(put_number(current, sum.clone()), Outcome::Text(sum)))
}

pub(super) fn append(current: &Current<'_>, suffix: &[u8]) -> Result<Evaluation, OperationError> {
    if current.manifest().is_some() {
        return Err(Failure::new(FailureKind::TooLarge, "cannot append to a large object: upload it again as a whole").into());
    }

    let joined = [&current.bytes_or(b"")[..], suffix].concat();
    let length = Outcome::Number(joined.len() as i128);
    Ok(Evaluation::update(Change::Put(with_content_type(current, joined.into())), length))
}

fn with_content_type(current: &Current<'_>, bytes: Bytes) -> Body {
    Body::Bytes(bytes).with_content_type_of(current.value())
}

/// An integer in the only spelling that Redis accepts: no plus, no leading zeros, no `-0`.
pub(crate) fn parse_integer(digits: &[u8]) -> Option<i64> {
    if !matches!(digits, b"0" | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) {
        return None;
    }
    std::str::from_utf8(digits).ok()?.parse().ok()
}
