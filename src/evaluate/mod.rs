//! The meaning of every write.
//!
//! A frontend builds an [`Operation`]. [`evaluate`] turns it and a view of its key into an edit and an outcome. The edit is then
//! committed by a quorum (`coordinator::update`), by a consensus round (`coordinator::transaction`), or to a block's copy.
//! In a serial database, [`evaluate_serial`] turns it into changes for the journal.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod amendment;
mod condition;
mod evaluation;
mod floats;
mod hashes;
mod json;
mod keys;
mod members;
mod native;
pub(crate) mod patch;
mod serial;
mod sorted_sets;
mod strings;
mod view;

pub(crate) use condition::{Current, check_field_tests};
pub(crate) use evaluation::Evaluation;
pub(crate) use floats::FLOAT_BYTES_MAX;
pub(crate) use native::integer_in;
pub(crate) use serial::{evaluate_serial, typed};
pub(crate) use sorted_sets::scores_in;
pub(crate) use strings::parse_integer;
pub(crate) use view::KeyView;

use crate::message::Expiry;
use crate::message::operation::{Amend, Operation, OperationError};
use crate::vclock::{Path, Selection};

/// Decides what an operation writes, and what its command replies.
#[inline]
pub(crate) fn evaluate(operation: &Operation, key: &KeyView<'_>) -> Result<Evaluation, OperationError> {
    match operation {
        Operation::Put(value, expiry) => Ok(keys::put(value, *expiry)),
        Operation::Delete => Ok(keys::delete(key)),
        Operation::ExpireAfter(ttl_ms) => Ok(keys::expire(key, Expiry::After(*ttl_ms))),
        Operation::ExpireAt { at_ms, .. } => Ok(keys::expire(key, Expiry::At(*at_ms))),
        Operation::Persist => keys::persist(key),
        Operation::If(conditional) => keys::write_if(key, conditional),

        Operation::Add(amount) => strings::add(key, *amount),
        Operation::AddFloat(amount) => strings::add_float(&key.string()?, amount),
        Operation::Append(suffix) => strings::append(&key.string()?, suffix),

        Operation::AddMembers(names) => Ok(members::add(names, key.members()?)),
        Operation::RemoveMembers(names) => Ok(members::remove(names, key.members()?)),

        Operation::SetFields(fields) => hashes::set(key, fields),
        Operation::CreateField(field) => hashes::create(key, field),
        Operation::AddToField(name, amount) => hashes::add(key, name, *amount),
        Operation::AddFloatToField(field) => hashes::add_float(key, field),
        Operation::RemoveFields(names) => Ok(members::remove(names, key.fields()?)),

        Operation::SetScores(scores) => sorted_sets::set(key, scores),
        Operation::SetScoresIf(options, scores) => sorted_sets::set_if(key, *options, scores),
        Operation::RemoveScores(names) => Ok(members::remove(names, key.scored()?)),

        Operation::SetJson(write) => json::set(key, write),
        Operation::DeleteJson(path) => json::delete(key, path),

        Operation::AddToValue(amount) => native::add(&key.whole()?, *amount),
        Operation::AddAtPath(path, amount) => native::add_at_path(&key.whole()?, path, *amount),
        Operation::AppendToValue(suffix) => native::append(&key.whole()?, suffix),
        Operation::AddToJson(path, amount) => native::add_to_json(&key.whole()?, path, *amount),
        Operation::Amend(amendment) => amendment::amend(&key.whole()?, amendment),
    }
}

/// Adds the versions that an operation needs, to be evaluated and for its edit to be applied.
pub(crate) fn select(operation: &Operation, selection: &mut Selection) {
    selection.add_sample();
    match operation {
        Operation::SetJson(write) => json::select(&write.path, selection),
        Operation::DeleteJson(path) => json::select(path, selection),
        Operation::AddAtPath(path, _) | Operation::AddToJson(path, _) if let Ok(path) = Path::parse(path) => {
            json::select(&path, selection)
        }
        Operation::Amend(amendment)
            if !matches!(amendment.amend, Amend::Merge(_))
                && let Ok(path) = Path::parse(&amendment.path) =>
        {
            json::select(&path, selection)
        }
        _ => {
            for path in operation.paths() {
                selection.add_subtree(&path);
            }
        }
    }
}
