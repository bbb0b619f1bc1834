//! Completes a document that has conflicts in some fields, by copying it for each of their values.

use super::Value;
use super::json_text::JsonText;
use crate::vclock::Path;
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Debug, thiserror::Error)]
#[error("the conflicts do not match the value")]
pub(crate) struct MalformedConflicts;

impl From<serde_json::Error> for MalformedConflicts {
    fn from(_: serde_json::Error) -> MalformedConflicts {
        MalformedConflicts
    }
}

/// Opaque values as stored; all others as the JSON text that they have inside a document.
pub(crate) fn to_bytes(value: &Value) -> Bytes {
    let text_or_hex = |member: Bytes| match str::from_utf8(&member) {
        Ok(text) => text.to_string(),
        Err(_) => format!("{member:x}"),
    };
    match value {
        Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes) => bytes.clone(),
        Value::Typed(typed) => typed.bytes(),
        Value::Set(members) => members.iter().map(text_or_hex).collect::<serde_json::Value>().to_string().into(),
    }
}

/// A conflict with its path parsed. Peers list each conflict directly before those nested in it.
type Conflict<'a> = (Path, &'a [Value]);

/// Builds whole values from the result of a read at `depth` segments. Each has all undisputed fields, and one value of each field
/// in conflict. Every such value appears at least once.
pub(crate) fn complete(
    value: Option<&Value>,
    conflicts: &[super::Conflict],
    depth: usize,
) -> Result<Vec<Value>, MalformedConflicts> {
    let parse = |path: &str| Path::parse(path).map_err(|_| MalformedConflicts);
    let conflicts = conflicts.iter().map(|conflict| Ok((parse(&conflict.path)?, &conflict.values[..])));
    let conflicts: Vec<Conflict> = conflicts.collect::<Result<_, MalformedConflicts>>()?;

    match (value, &conflicts[..]) {
        (None, [(path, values), nested @ ..]) => expand(values, path.depth(), nested),
        (value, nested) => expand(value.map_or(&[], std::slice::from_ref), depth, nested),
    }
}

/// Completes the siblings at one path, `depth` segments deep. If there are `nested` conflicts, only one is an object.
fn expand(values: &[Value], depth: usize, nested: &[Conflict]) -> Result<Vec<Value>, MalformedConflicts> {
    let mut whole = Vec::new();
    for value in values {
        match value {
            Value::Json(json) if json.starts_with(b"{") && !nested.is_empty() => whole.extend(fill(json, depth, nested)?),
            value => whole.push(value.clone()),
        }
    }
    if whole.is_empty() { Err(MalformedConflicts) } else { Ok(whole) }
}

/// Copies `object`, giving the nth copy the nth value of each conflict. All combinations would be exponentially many.
fn fill(object: &[u8], depth: usize, mut conflicts: &[Conflict]) -> Result<Vec<Value>, MalformedConflicts> {
    let mut fields = Vec::new();
    while let [(path, values), rest @ ..] = conflicts {
        // Also bounds the recursion, since paths have a depth limit.
        if path.depth() <= depth {
            return Err(MalformedConflicts);
        }

        let (nested, later) = rest.split_at(rest.iter().take_while(|(other, _)| path.contains(other)).count());
        fields.push((path, expand(values, path.depth(), nested)?));
        conflicts = later;
    }

    let mut document = JsonText::new(object).ok_or(MalformedConflicts)?;
    let mut copies = Vec::new();
    for n in 0..fields.iter().map(|(_, values)| values.len()).max().unwrap_or(1) {
        // A field with fewer values keeps its last one.
        for (path, value) in fields.iter().filter_map(|(path, values)| Some((path, values.get(n)?))) {
            let mut field = &mut document;
            for name in path.segments().skip(depth) {
                field = members_of(field)?.entry(name.into()).or_insert_with(|| JsonText::Raw(Box::default()));
            }
            *field = JsonText::new(&to_bytes(value)).ok_or(MalformedConflicts)?;
        }
        copies.push(Value::Json(serde_json::to_vec(&document)?.into()));
    }
    Ok(copies)
}

/// Takes an object apart, unless that is done. The rest of the document stays text, which keeps numbers exact.
fn members_of(json: &mut JsonText) -> Result<&mut BTreeMap<String, JsonText>, MalformedConflicts> {
    if let JsonText::Raw(raw) = json {
        *json = JsonText::split_object(raw.get().as_bytes()).ok_or(MalformedConflicts)?;
    }
    if let JsonText::Object(members) = json { Ok(members) } else { Err(MalformedConflicts) }
}
