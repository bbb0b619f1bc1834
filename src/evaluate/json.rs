//! Operations on the paths of a document, with the rules of RedisJSON.

use super::evaluation::Evaluation;
use super::view::KeyView;
use crate::message::operation::{JsonWrite, OperationError, Outcome};
use crate::message::{Body, Change, ValueType};
use crate::vclock::{Contents, Path, Selection, Value, array, element_member};
use bytes::Bytes;

/// The root of a document.
enum Root<'a> {
    Missing,
    /// With the names of some of its members: the named one, and at least one other if there is any.
    Object(&'a [Bytes]),
    /// The text of an array or a scalar.
    Leaf(Bytes),
}

impl<'a> Root<'a> {
    fn of(key: &KeyView<'a>) -> Result<Root<'a>, OperationError> {
        match key.contents() {
            None => Ok(Root::Missing),
            Some(Contents::Leaf) if let Some(Value::Json(json)) = key.at(&Path::ROOT)?.value() => Ok(Root::Leaf(json.clone())),
            Some(_) => key.fields().map(Root::Object),
        }
    }

    /// True if this is the path of its only member or element.
    fn has_only(&self, path: &Path) -> bool {
        let segments = path.segments_below(&Path::ROOT);
        match (self, &segments[..]) {
            (Root::Object([name]), [segment]) => *name == element_member(segment),
            (Root::Leaf(json), [_]) => array::edit(json, &segments, None).is_ok_and(|rest| rest.is_some_and(|rest| rest == b"[]")),
            _ => false,
        }
    }
}

/// Replaces the value at the path, or else adds it to its parent, which must be an object.
pub(super) fn set(key: &KeyView<'_>, write: &JsonWrite) -> Result<Evaluation, OperationError> {
    let JsonWrite { path, is_element, json, may_create, may_replace } = write;
    let root = Root::of(key)?;
    let exists = !matches!(root, Root::Missing) && key.at(path)?.exists();

    let is_allowed = match path.parent() {
        _ if exists => *may_replace,
        _ if !may_create => false,
        None => true,
        Some(_) if matches!(root, Root::Missing) => return Err(OperationError::MissingRoot),
        Some(_) if *is_element => return Err(OperationError::MissingElement),
        Some(parent) => key.at(&parent)?.value().map(ValueType::of) == Some(ValueType::Map),
    };
    if !is_allowed {
        return Ok(Evaluation::unchanged(Outcome::Unmet));
    }

    let json = json.clone();
    let change = if path.is_root() { Change::Put(Body::Json(json)) } else { Change::Set { path: path.to_text(), json } };
    Ok(Evaluation::update(change, Outcome::Stored))
}

pub(super) fn delete(key: &KeyView<'_>, path: &Path) -> Result<Evaluation, OperationError> {
    let root = Root::of(key)?;
    if matches!(root, Root::Missing) || !key.at(path)?.exists() {
        return Ok(Evaluation::unchanged(Outcome::Flag(false)));
    }

    let change = if root.has_only(path) { Change::DELETE_KEY } else { Change::Delete { path: path.to_text() } };
    Ok(Evaluation::remove(change, Outcome::Flag(true)))
}

/// The parent may be far larger than the path, so one of its other members stands for it.
pub(super) fn select(path: &Path, selection: &mut Selection) {
    selection.add_subtree(path);
    selection.add_sets_above(path);
    if let Some(parent) = path.parent() {
        selection.add_object(&parent);
    }
}
