//! Refuses a partial write to a value of another type.
//!
//! An amount or a set member supersedes nothing, and a merge patch nothing below the paths that it names. Next to a value of
//! another type, each would become its sibling. A patch would discard a counter, or bytes, which may be JSON text that
//! a Redis or S3 client has stored. A Redis command needs none of this, since `evaluate` has checked its key's type.

use super::prepare::unexpired;
use super::{Intent, PrepareError, View};
use crate::broken::mutant;
use crate::evaluate::integer_in;
use crate::message::Manifest;
use crate::vclock::sorted::Score;
use crate::vclock::version::Version;
use crate::vclock::{DocumentEdit, Kind, Path, Value, render};
use std::collections::BTreeSet;

/// The counter or set that a write changes.
pub(crate) struct Crdt {
    pub path: Path,
    /// The kind of its versions.
    kind: Kind,
}

impl Intent {
    /// The counter that the write increments, or the set whose members it changes.
    pub(crate) fn crdt(&self) -> Option<Crdt> {
        match self {
            Intent::Increment { path, .. } => Some(Crdt { path: path.clone(), kind: Kind::Amount }),
            Intent::Changes(edits) if let Some(DocumentEdit::Add { path } | DocumentEdit::Discard { path }) = edits.last() => {
                Some(Crdt { path: path.parent()?, kind: Kind::Element })
            }
            _ => None,
        }
    }

    /// Fails if the write would make siblings of a value that has none, discard bytes, or take a field for a member.
    pub(crate) fn check_type(&self, view: View<'_>) -> Result<(), PrepareError> {
        match (self.crdt(), self) {
            // A counter or set that a concurrent write has given a sibling stays available.
            (Some(crdt), _) if crdt.exists(view) => Ok(()),
            (Some(crdt), _) => crdt.check_vacant(view),
            (None, Intent::Changes(edits)) if !self.only_removes() => {
                check_no_bytes(view).and_then(|()| check_outside_sets(edits, view))
            }
            (None, _) => Ok(()),
        }
    }
}

impl Crdt {
    fn exists(&self, view: View<'_>) -> bool {
        unexpired(view).any(|version| version.kind == self.kind && value_path(version) == self.path)
    }

    /// Fails if there is a value at its path, or anything but objects on the way there.
    fn check_vacant(&self, view: View<'_>) -> Result<(), PrepareError> {
        // A path into an array has the value of that element.
        let values = unexpired(view).filter(|version| !matches!(version.kind, Kind::Term | Kind::EmptyMap | Kind::Array));
        let above = values.map(value_path).find(|path| *path != self.path && path.contains(&self.path));

        let path = above.unwrap_or_else(|| self.path.clone());
        let Some(rendered) = render(view.entry, &path, view.wall_ms, false) else { return Ok(()) };
        let Some(value) = rendered.value else { return Err(PrepareError::HasSiblings(path)) };

        let expected = match self.kind {
            _ if path != self.path => "an object",
            Kind::Amount if integer_in(&value).is_some() => return Err(PrepareError::PlainInteger(path)),
            Kind::Amount => "a 64-bit integer",
            _ => "a set",
        };
        Err(PrepareError::WrongType { path, found: describe(&value), expected })
    }
}

fn check_no_bytes(view: View<'_>) -> Result<(), PrepareError> {
    mutant!(PatchDiscardsBytes, return Ok(()));
    let mut at_root = unexpired(view).take_while(|version| version.path.is_root());
    if !at_root.any(|version| matches!(version.kind, Kind::Bytes | Kind::Typed | Kind::Amount)) {
        return Ok(());
    }

    Err(match render(view.entry, &Path::ROOT, view.wall_ms, false).and_then(|rendered| rendered.value) {
        Some(value) => PrepareError::NotADocument(describe(&value)),
        None => PrepareError::HasSiblings(Path::ROOT),
    })
}

/// Fails if a merge patch writes a member of an object where there is only a set, which remains.
fn check_outside_sets(edits: &[DocumentEdit], view: View<'_>) -> Result<(), PrepareError> {
    let mut members = unexpired(view).filter(|version| version.kind == Kind::Element).peekable();
    if members.peek().is_none() {
        return Ok(());
    }

    // A set ends with its last member, so a patch that removes or overwrites all may begin an object there.
    let replaced = BTreeSet::from_iter(edits.iter().filter_map(|edit| match edit {
        DocumentEdit::Remove { path } | DocumentEdit::Set { path, .. } | DocumentEdit::Object { path } => Some(path),
        _ => None,
    }));
    let mut sets = BTreeSet::from_iter(members.filter(|member| !replaced.contains(&member.path)).map(value_path));

    for edit in edits {
        if let DocumentEdit::Set { path, .. } | DocumentEdit::Object { path } = edit
            && let Some(set) = path.parent().and_then(|parent| sets.take(&parent))
            && render(view.entry, &set, view.wall_ms, false).is_some_and(|rendered| rendered.value.is_some())
        {
            return Err(PrepareError::InsideSet(path.clone()));
        }
    }
    Ok(())
}

/// The path at which a reader finds the version. A member's own path is below that of its set.
fn value_path(version: &Version) -> Path {
    if version.kind == Kind::Element { version.path.parent().unwrap_or_default() } else { version.path.clone() }
}

fn describe(value: &Value) -> &'static str {
    match value {
        Value::Counter(_) => "a counter",
        Value::Set(_) => "a set",
        Value::Typed(_) if Manifest::of(value).is_some() => "a large object",
        Value::Bytes(_) | Value::Typed(_) => "a string of bytes",
        Value::Json(_) if value.is_sorted_set() => "a sorted set",
        Value::Json(json) if Score::from_json(json).is_some() => "a score of a sorted set",
        Value::Json(json) => match json.first() {
            Some(b'{') => "an object",
            Some(b'[') => "an array",
            Some(b'"') => "a string",
            Some(b't' | b'f') => "a boolean",
            Some(b'n') => "null",
            _ if integer_in(value).is_some() => "an integer",
            _ => "a decimal or very large number",
        },
    }
}
