//! Turns a merge patch at a path into a change of its key.
//!
//! A merge patch of the whole document cannot address an array element: by RFC 7396 it would replace the array. So the element is
//! merged here, and written whole.

use crate::message::{Change, Conflict, Value};
use crate::vclock::{DocumentError, Path, array, leaves_from_json, strip_bom};
use bytes::Bytes;

/// The path leads into an array that has siblings.
#[derive(Debug)]
pub(crate) struct ArrayHasSiblings;

/// True if `path` leads into an array of `value`, which is the value at the path `at`.
pub(crate) fn enters_array(value: &Value, at: &Path, path: &Path) -> bool {
    matches!(value, Value::Json(json) if at.contains(path) && array::enters_array(json, &path.segments_below(at)))
}

/// The change that patches `path` in a document; `None` unless the path leads into an array.
pub(crate) fn patch_element(
    value: Option<&Value>,
    conflicts: &[Conflict],
    path: &Path,
    patch: &[u8],
) -> Result<Option<Change>, ArrayHasSiblings> {
    for conflict in conflicts {
        if Path::parse(&conflict.path).is_ok_and(|at| conflict.values.iter().any(|value| enters_array(value, &at, path))) {
            return Err(ArrayHasSiblings);
        }
    }

    let Some(Value::Json(document)) = value.filter(|value| enters_array(value, &Path::ROOT, path)) else {
        return Ok(None);
    };
    let current = array::select(document, &path.segments_below(&Path::ROOT)).unwrap_or_default();
    Ok(Some(merge(path, current, patch)))
}

/// The change that replaces `current`, which is empty if missing, by its patched value.
pub(crate) fn merge(path: &Path, current: &[u8], patch: &[u8]) -> Change {
    match array::merge(current, patch) {
        Some(json) => Change::Set { path: path.to_text(), json: json.into() },
        None => Change::Delete { path: path.to_text() },
    }
}

/// Wraps a merge patch for `path` into one for the whole document: `{"a":{"b":PATCH}}`.
pub(crate) fn wrap(path: &Path, patch: Bytes) -> Result<Bytes, DocumentError> {
    if path.is_root() {
        return Ok(patch);
    }

    // Validate first: wrapping could turn a malformed fragment into valid JSON.
    leaves_from_json(&patch, path)?;

    let mut wrapped = Vec::with_capacity(patch.len() + 2 * path.as_bytes().len());
    for name in path.segments() {
        wrapped.push(b'{');
        wrapped.extend(serde_json::Value::from(name).to_string().bytes());
        wrapped.push(b':');
    }
    wrapped.extend(strip_bom(&patch));
    wrapped.resize(wrapped.len() + path.depth(), b'}');
    Ok(wrapped.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_at_a_path_is_wrapped_into_a_document_patch() {
        let wrapped = |path: &str, patch: &'static str| wrap(&Path::parse(path).unwrap(), Bytes::from_static(patch.as_bytes()));
        assert_eq!(wrapped("", r#"{"a":1}"#).unwrap(), r#"{"a":1}"#);
        assert_eq!(wrapped(r"a.b\.c", "null").unwrap(), r#"{"a":{"b.c":null}}"#);
        assert_eq!(wrapped(r#"a"b"#, "[1]").unwrap(), r#"{"a\"b":[1]}"#);
        for invalid in [r#"1},"x":{"y":2"#, "", "1 2", "{"] {
            assert!(wrapped("a", invalid).is_err(), "{invalid}");
        }
    }
}
