//! Finds the field at a path, in a value and in its siblings.

use crate::broken::unless_mutant;
use crate::message::{Conflict, Found, Members, Value};
use crate::vclock::terms::Scalar;
use crate::vclock::{Path, json_text};

/// The field at a path, in one version of a value.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    Missing,
    /// The value was stored as bytes, and so has no paths at all.
    Bytes,
    Json(&'a str),
    /// A set that is a whole value or a sibling. Inside a document, it is an array.
    Set(&'a Members),
}

impl<'a> Field<'a> {
    /// The field in each sibling that decides it. Without a conflict, there is one.
    pub fn siblings(found: &'a Found, path: &Path) -> Vec<Field<'a>> {
        Field::siblings_in(found.value.as_ref(), &found.conflicts, path)
    }

    /// Like [`Field::siblings`], for the undisputed part of a key and its conflicts.
    pub fn siblings_in(value: Option<&'a Value>, conflicts: &'a [Conflict], path: &Path) -> Vec<Field<'a>> {
        let mut fields = Vec::new();
        let mut has_conflict_inside = false;
        for conflict in unless_mutant!(FilterIgnoresSiblings, conflicts, &[]) {
            match Path::parse(&conflict.path) {
                Ok(at) if at.contains(path) => fields.extend(conflict.values.iter().map(|value| Field::in_value(value, &at, path))),
                Ok(at) => has_conflict_inside |= path.contains(&at),
                Err(_) => {}
            }
        }

        // This value omits the paths that have siblings.
        match value.map_or(Field::Missing, |value| Field::in_value(value, &Path::ROOT, path)) {
            Field::Missing if has_conflict_inside => fields.push(Field::Json("{}")),
            Field::Missing if !fields.is_empty() => {}
            field => fields.push(field),
        }
        fields
    }

    /// `value` is at `ancestor` of the path.
    pub fn in_value(value: &'a Value, ancestor: &Path, path: &Path) -> Field<'a> {
        match value {
            Value::Bytes(_) | Value::Typed(_) => Field::Bytes,
            Value::Set(members) if ancestor == path => Field::Set(members),
            Value::Set(_) => Field::Missing,
            Value::Json(json) | Value::Counter(json) => {
                let Ok(json) = str::from_utf8(json) else { return Field::Bytes };
                path.segments_below(ancestor)
                    .iter()
                    .try_fold(json, |json, name| child(json, name))
                    .map_or(Field::Missing, Field::Json)
            }
        }
    }

    pub fn scalar(self) -> Option<Scalar> {
        if let Field::Json(json) = self { Scalar::of(json) } else { None }
    }

    /// The scalars in an array or a set.
    pub fn members(self) -> Vec<Scalar> {
        match self {
            Field::Json(json) => json_text::elements(json.as_bytes()).into_iter().flatten().filter_map(Scalar::of).collect(),
            Field::Set(members) => {
                members.iter().filter_map(|member| String::from_utf8(member.into()).ok()).map(Scalar::String).collect()
            }
            Field::Missing | Field::Bytes => Vec::new(),
        }
    }
}

/// The text of an object's member or an array's element.
fn child<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    match json.as_bytes().first()? {
        b'{' => json_text::members(json.as_bytes())?.remove(name),
        b'[' => {
            let index: usize = name.parse().ok().filter(|index: &usize| index.to_string() == name)?;
            json_text::elements(json.as_bytes())?.get(index).copied()
        }
        _ => None,
    }
}
