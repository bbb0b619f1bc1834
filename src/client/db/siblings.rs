//! Siblings as whole values. A peer reports conflicts per path, but a typed resolver needs complete documents.

use super::{Error, copy, to_json};
use crate::message::{Found, Value};
use crate::vclock::Path;
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The concurrent values of a key, from [`GetBuilder::siblings`](crate::builder::GetBuilder::siblings).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Siblings<T> {
    /// No value if the key is missing, one normally, and several after conflicting writes.
    ///
    /// Documents merge field by field, so these need not be the documents that were written. Each holds all undisputed fields and
    /// one value for each field in conflict; every such value appears at least once. Combine them with an operation that tolerates
    /// repeats, such as union or maximum.
    pub values: Vec<T>,
    /// Pass this to a write to supersede exactly these values.
    pub context: CausalContext,
}

/// An opaque token for the versions of one key that a read or write has seen. Peers reject it for any other key or cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CausalContext(pub(super) Bytes);

impl CausalContext {
    /// The encoded token, for storage or for another process.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Restores a token from [`as_bytes`](Self::as_bytes). Peers verify it on use; an empty one counts as no context.
    pub fn from_bytes(bytes: impl AsRef<[u8]>) -> Self {
        CausalContext(copy(bytes))
    }
}

/// The value that was found, unless it has siblings.
pub(super) fn sole<'a>(key: &Bytes, found: &'a Found) -> Result<&'a Value, Error> {
    match &found.value {
        Some(value) if found.conflicts.is_empty() => Ok(value),
        _ => Err(Error::Conflict { key: key.clone() }),
    }
}

/// The bytes of [`sole`].
pub(super) fn sole_value(key: &Bytes, found: &Found) -> Result<Bytes, Error> {
    sole(key, found).map(to_bytes)
}

/// Opaque values as stored; all others as the JSON text that they have inside a document.
pub(super) fn to_bytes(value: &Value) -> Bytes {
    let text_or_hex = |member: Bytes| match str::from_utf8(&member) {
        Ok(text) => text.to_string(),
        Err(_) => member.iter().map(|byte| format!("{byte:02x}")).collect(),
    };
    match value {
        Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes) => bytes.clone(),
        Value::Typed(typed) => typed.bytes(),
        Value::Set(members) => members.iter().map(text_or_hex).collect::<serde_json::Value>().to_string().into(),
    }
}

/// A conflict with its path parsed. Peers list each conflict directly before those nested in it.
type Conflict<'a> = (Path, &'a [Value]);

/// Builds [`Siblings::values`] from the response to a read of `path`.
pub(super) fn whole_values(found: &Found, path: &str) -> Result<Vec<Value>, Error> {
    let parse = |path: &str| Path::parse(path).map_err(|error| Error::Protocol(error.to_string()));
    let conflicts = found.conflicts.iter().map(|conflict| Ok((parse(&conflict.path)?, &conflict.values[..])));
    let conflicts: Vec<Conflict> = conflicts.collect::<Result<_, Error>>()?;

    match (&found.value, &conflicts[..]) {
        (None, [(path, values), nested @ ..]) => expand(values, path.depth(), nested),
        (value, nested) => expand(value.as_slice(), parse(path)?.depth(), nested),
    }
}

/// Completes the siblings at one path, `depth` segments deep. At most one is an object, and the `nested` conflicts belong to it.
fn expand(values: &[Value], depth: usize, nested: &[Conflict]) -> Result<Vec<Value>, Error> {
    let mut whole = Vec::new();
    for value in values {
        match value {
            Value::Json(json) if json.starts_with(b"{") && !nested.is_empty() => whole.extend(fill(json, depth, nested)?),
            value => whole.push(value.clone()),
        }
    }
    if whole.is_empty() { Err(malformed()) } else { Ok(whole) }
}

/// Copies `object`, giving the nth copy the nth value of each conflict. All combinations would be exponentially many.
fn fill(object: &[u8], depth: usize, mut conflicts: &[Conflict]) -> Result<Vec<Value>, Error> {
    let mut fields = Vec::new();
    while let [(path, values), rest @ ..] = conflicts {
        // Also bounds the recursion, since paths have a depth limit.
        if path.depth() <= depth {
            return Err(malformed());
        }

        let (nested, later) = rest.split_at(rest.iter().take_while(|(other, _)| path.contains(other)).count());
        fields.push((path, expand(values, path.depth(), nested)?));
        conflicts = later;
    }

    let mut document = Node::Text(serde_json::from_slice(object)?);
    let mut copies = Vec::new();
    for n in 0..fields.iter().map(|(_, values)| values.len()).max().unwrap_or(1) {
        // A field with fewer values keeps its last one.
        for (path, value) in fields.iter().filter_map(|(path, values)| Some((path, values.get(n)?))) {
            let mut field = &mut document;
            for name in path.segments().skip(depth) {
                field = field.members()?.entry(name.into()).or_insert(Node::Null);
            }
            *field = Node::Text(serde_json::from_slice(&to_bytes(value))?);
        }
        copies.push(Value::Json(to_json(&document)?));
    }
    Ok(copies)
}

/// A JSON value that is parsed only along the paths that change. The rest stays text, which keeps numbers exact.
#[derive(Serialize)]
#[serde(untagged)]
enum Node {
    Null,
    Text(Box<RawValue>),
    Object(BTreeMap<String, Node>),
}

impl Node {
    /// Fails if this is not an object.
    fn members(&mut self) -> Result<&mut BTreeMap<String, Node>, Error> {
        if let Node::Text(text) = self {
            let members: BTreeMap<String, Box<RawValue>> = serde_json::from_str(text.get()).map_err(|_| malformed())?;
            *self = Node::Object(members.into_iter().map(|(name, text)| (name, Node::Text(text))).collect());
        }
        if let Node::Object(members) = self { Ok(members) } else { Err(malformed()) }
    }
}

fn malformed() -> Error {
    Error::Protocol("the conflicts do not match the value".into())
}
