//! Operations on sets, and what hashes and sorted sets share with them.

use super::evaluation::Evaluation;
use crate::message::operation::{OperationError, Outcome};
use crate::message::{Change, Failure, FailureKind};
use crate::vclock::{Path, element_text};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Existing members are written again, so that they survive a concurrent removal.
pub(super) fn add(names: &BTreeSet<Bytes>, existing: &[Bytes]) -> Evaluation {
    let change = Change::Elements { path: String::new(), add: names.iter().cloned().collect(), remove: Vec::new() };
    Evaluation::update(change, added(names.iter(), existing))
}

/// Unlike the delete of a path, this leaves no empty object, so a hash disappears with its last field.
pub(super) fn remove(names: &BTreeSet<Bytes>, existing: &[Bytes]) -> Evaluation {
    let removed: BTreeSet<Bytes> = existing.iter().filter(|name| names.contains(*name)).cloned().collect();
    if removed.is_empty() {
        return Evaluation::unchanged(Outcome::Changed(removed));
    }

    let change = Change::Elements { path: String::new(), add: Vec::new(), remove: removed.iter().cloned().collect() };
    Evaluation::remove(change, Outcome::Changed(removed))
}

/// The outcome with the names that are new.
pub(super) fn added<'a>(names: impl Iterator<Item = &'a Bytes>, existing: &[Bytes]) -> Outcome {
    let mut new = BTreeSet::new();
    new.extend(names.cloned());
    for name in existing {
        new.remove(name);
    }
    Outcome::Changed(new)
}

/// Writes members of an object, each with its JSON text.
pub(super) fn set<'a>(
    members: impl IntoIterator<Item = (&'a Bytes, Bytes)>,
    outcome: Outcome,
) -> Result<Evaluation, OperationError> {
    let members = members.into_iter().map(|(name, json)| Ok((path_of(name)?, json)));
    Ok(Evaluation::update(Change::Members(members.collect::<Result<_, OperationError>>()?), outcome))
}

/// A name that is not UTF-8 is escaped.
pub(super) fn path_of(name: &[u8]) -> Result<Path, OperationError> {
    Path::ROOT.push(&element_text(name)).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()).into())
}
