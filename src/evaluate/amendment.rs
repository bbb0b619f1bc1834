//! The changes of a document that depend on the value at their path.

use super::condition::Current;
use super::evaluation::Evaluation;
use super::native::{add_to_json, bad_request, check_parents, has_siblings, subject};
use super::patch::{patch_element, wrap};
use crate::broken::unless_mutant;
use crate::message::operation::{Amend, Amendment, OperationError, Outcome};
use crate::message::{Body, Change};
use crate::vclock::{Path, Rendered, Value, json_text};
use bytes::Bytes;

/// `whole` is the key's value.
pub(super) fn amend(whole: &Current<'_>, amendment: &Amendment) -> Result<Evaluation, OperationError> {
    let path = Path::parse(&amendment.path).map_err(|error| bad_request(&error.to_string()))?;
    let mut evaluation = match &amendment.amend {
        Amend::Append(elements) => append(whole, &path, elements)?,
        Amend::Increment(amount) => increment(whole, &path, *amount)?,
        Amend::Merge(patch) => merge(whole, &path, patch)?,
    };

    if let Some((edit, expiry)) = evaluation.edit.as_mut().zip(amendment.expiry) {
        edit.expiry = expiry;
    }
    Ok(evaluation)
}

fn append(whole: &Current<'_>, path: &Path, elements: &[u8]) -> Result<Evaluation, OperationError> {
    // The new array would replace all siblings, and have the elements of only one.
    let current = unless_mutant!(AppendDropsSiblings, whole.with_siblings(path), whole.at_path(path).rendered);
    let old = match &current {
        None => check_parents(whole, path).map(|()| Some(Vec::new()))?,
        Some(Rendered { conflicts, .. }) if !conflicts.is_empty() => return Err(has_siblings(path)),
        Some(Rendered { value: Some(Value::Json(json)), .. }) => json_text::elements(json),
        Some(_) => None,
    };

    let mut all = old.ok_or_else(|| bad_request(&format!("cannot append to {}, which is not an array", subject(path))))?;
    let new = json_text::elements(elements.trim_ascii()).filter(|new| !new.is_empty());
    all.extend(new.ok_or_else(|| bad_request("the elements to append must be a JSON array that is not empty"))?);

    let json = Bytes::from(format!("[{}]", all.join(",")));
    let change = if path.is_root() { Change::Put(Body::Json(json)) } else { Change::Set { path: path.to_text(), json } };
    Ok(Evaluation::update(change, Outcome::Number(all.len() as i128)))
}

/// A missing value becomes a counter, as with a plain increment.
fn increment(whole: &Current<'_>, path: &Path, amount: i64) -> Result<Evaluation, OperationError> {
    let sum = add_to_json(whole, &path.to_text(), amount)?;
    Ok(if whole.at_path(path).exists() { sum } else { super::strings::increment(path, amount, amount.into()) })
}

fn merge(whole: &Current<'_>, path: &Path, patch: &Bytes) -> Result<Evaluation, OperationError> {
    let wrapped = wrap(path, patch.clone()).map_err(|error| bad_request(&error.to_string()))?;
    let of_element = match whole.document() {
        Some(Rendered { value, conflicts, .. }) => {
            patch_element(value.as_ref(), conflicts, path, patch).map_err(|_| has_siblings(path))?
        }
        None => None,
    };
    Ok(Evaluation::update(of_element.unwrap_or(Change::Merge(wrapped)), Outcome::Stored))
}
