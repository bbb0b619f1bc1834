//! Operations on hashes, which are JSON objects with one string per field.

use super::condition::Current;
use super::evaluation::Evaluation;
use super::floats;
use super::members::{self, added, path_of};
use super::strings::{increment, is_counted, parse_integer};
use super::view::KeyView;
use crate::message::Change;
use crate::message::operation::{Field, OperationError, Outcome};
use crate::vclock::{Contents, Path, counter_add, element_text, write_string};
use bytes::Bytes;
use rustc_apfloat::Float;
use rustc_apfloat::ieee::X87DoubleExtended;
use std::collections::BTreeMap;

/// The initial value of a missing field.
const ZERO: &[u8] = b"\"0\"";

pub(super) fn set(key: &KeyView<'_>, fields: &BTreeMap<Bytes, Bytes>) -> Result<Evaluation, OperationError> {
    let outcome = added(fields.keys(), key.fields()?);
    members::set(fields.iter().map(|(name, value)| (name, to_json(value))), outcome)
}

pub(super) fn create(key: &KeyView<'_>, Field { name, value }: &Field) -> Result<Evaluation, OperationError> {
    if field_at(key, &path_of(name)?)?.exists() {
        return Ok(Evaluation::unchanged(Outcome::Flag(false)));
    }
    members::set([(name, to_json(value))], Outcome::Flag(true))
}

pub(super) fn add(key: &KeyView<'_>, name: &[u8], amount: i64) -> Result<Evaluation, OperationError> {
    let path = path_of(name)?;
    let field = field_at(key, &path)?;

    // Unlike a mutation, this can bring back a counter that concurrent increments have taken out of range.
    if is_counted(field.is_counter())
        && let Some(Contents::Counter(before)) = field.value().and_then(Contents::parse)
    {
        return Ok(increment(&path, amount, counter_add(before, amount).ok_or(OperationError::Overflow)?));
    }

    let (sum, json) = sum_of(&field, amount)?;
    Ok(Evaluation::update(Change::Members(vec![(path, json)]), Outcome::Number(sum.into())))
}

/// The field stays a string, a number or a counter.
pub(super) fn add_at(field: &Current<'_>, path: &Path, amount: i64) -> Result<Evaluation, OperationError> {
    let (sum, json) = sum_of(field, amount)?;
    if is_counted(field.is_counter()) {
        return Ok(increment(path, amount, sum.into()));
    }
    Ok(Evaluation::update(Change::Set { path: path.to_text(), json }, Outcome::Number(sum.into())))
}

/// The sum, and its JSON text, which is quoted if the field is.
fn sum_of(field: &Current<'_>, amount: i64) -> Result<(i64, Bytes), OperationError> {
    let json = field.bytes_or(ZERO);
    let sum = integer_sum(unquoted(&json), amount)?;

    let json = if json.starts_with(b"\"") { format!("\"{sum}\"") } else { sum.to_string() };
    Ok((sum, json.into()))
}

/// The field stays a string or a number.
pub(super) fn add_float(key: &KeyView<'_>, Field { name, value }: &Field) -> Result<Evaluation, OperationError> {
    let amount = finite_amount(value)?;
    let json = field_at(key, &path_of(name)?)?.bytes_or(ZERO);
    let sum = float_sum(unquoted(&json), amount)?;
    let json = if json.starts_with(b"\"") { to_json(&sum) } else { sum.clone() };
    members::set([(name, json)], Outcome::Text(sum))
}

pub(super) fn integer_sum(digits: &[u8], amount: i64) -> Result<i64, OperationError> {
    parse_integer(digits).ok_or(OperationError::FieldNotAnInteger)?.checked_add(amount).ok_or(OperationError::Overflow)
}

pub(super) fn finite_amount(digits: &[u8]) -> Result<X87DoubleExtended, OperationError> {
    let amount = floats::parse(digits).ok_or(OperationError::NotAFloat)?;
    if amount.is_infinite() { Err(OperationError::InfiniteAmount) } else { Ok(amount) }
}

pub(super) fn float_sum(digits: &[u8], amount: X87DoubleExtended) -> Result<Bytes, OperationError> {
    floats::add(floats::parse(digits).ok_or(OperationError::FieldNotAFloat)?, amount)
}

/// Fails unless the key is a hash.
fn field_at<'a>(key: &KeyView<'a>, path: &Path) -> Result<Current<'a>, OperationError> {
    key.fields()?;
    key.at(path)
}

/// A value that is not UTF-8 is escaped like a set member.
fn to_json(value: &[u8]) -> Bytes {
    let mut json = Vec::with_capacity(value.len() + 2);
    write_string(&element_text(value), &mut json);
    json.into()
}

pub(super) fn unquoted(json: &[u8]) -> &[u8] {
    if let [b'"', text @ .., b'"'] = json { text } else { json }
}
