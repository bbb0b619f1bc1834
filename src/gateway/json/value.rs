//! Keys and values in JSON responses.

use super::object::object_json;
use super::to_json;
use crate::message::{Conflict, Found, Manifest, Value};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;

/// A key: its text if it is UTF-8, else `{"base64": …}`.
#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
#[serde(untagged)]
pub enum KeyJson {
    /// A UTF-8 key.
    Text(String),
    /// A binary key.
    Bytes {
        /// Padded base64 (RFC 4648, section 4).
        base64: String,
    },
}

impl KeyJson {
    /// Chooses the JSON representation of a key.
    pub fn new(key: &[u8]) -> KeyJson {
        match std::str::from_utf8(key) {
            Ok(text) => KeyJson::Text(text.to_string()),
            Err(_) => KeyJson::Bytes { base64: STANDARD.encode(key) },
        }
    }
}

/// A value in JSON. Documents are embedded verbatim, preserving number precision. Bytes become `{"text": …}` if they are UTF-8 and
/// `{"base64": …}` otherwise, plus any `content_type`. A large object is only described, as `{"object": …}`.
///
/// Only [`to_json`] writes it correctly.
#[derive(Serialize, Clone, Debug)]
#[serde(untagged)]
pub enum ValueJson {
    /// A document, a counter or the description of a large object.
    Json(Bytes),
    /// The members of a set.
    Set(Vec<KeyJson>),
    /// UTF-8 data.
    Text {
        /// The stored content type, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        content_type: Option<String>,
        /// The decoded text.
        text: String,
    },
    /// Binary data.
    Bytes {
        /// The stored content type, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        content_type: Option<String>,
        /// Padded base64 (RFC 4648, section 4).
        base64: String,
    },
}

impl ValueJson {
    /// Chooses the JSON representation of a value.
    pub fn new(value: &Value) -> ValueJson {
        if let Some(manifest) = Manifest::of(value) {
            return ValueJson::Json(to_json(&object_json(&manifest)).into());
        }
        match value {
            Value::Set(members) => ValueJson::Set(members.iter().map(|member| KeyJson::new(&member)).collect()),
            Value::Json(json) | Value::Counter(json) => ValueJson::Json(json.clone()),
            Value::Bytes(bytes) => ValueJson::bytes(None, bytes),
            Value::Typed(typed) => ValueJson::bytes(Some(typed.content_type().to_string()), &typed.bytes()),
        }
    }

    fn bytes(content_type: Option<String>, bytes: &[u8]) -> ValueJson {
        match std::str::from_utf8(bytes) {
            Ok(text) => ValueJson::Text { content_type, text: text.to_string() },
            Err(_) => ValueJson::Bytes { content_type, base64: STANDARD.encode(bytes) },
        }
    }
}

/// The siblings at one path.
#[derive(Serialize, Clone, Debug)]
pub struct ConflictJson {
    /// The path in the client's syntax; empty for the whole value.
    path: String,
    /// The siblings.
    values: Vec<ValueJson>,
}

impl ConflictJson {
    /// Converts a list of conflicts.
    pub fn all(conflicts: &[Conflict]) -> Vec<ConflictJson> {
        let render = |conflict: &Conflict| ConflictJson {
            path: conflict.path.clone(),
            values: conflict.values.iter().map(ValueJson::new).collect(),
        };
        conflicts.iter().map(render).collect()
    }
}

/// The members of a result that show a value and its siblings. The default has none.
#[derive(Serialize, Default)]
pub(crate) struct FoundJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflicts: Vec<ConflictJson>,
    /// The kind of each value in `conflicts`, whose JSON alone does not tell bytes from a document of the same shape.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflict_kinds: Vec<Vec<&'static str>>,
}

impl FoundJson {
    pub fn new(found: &Found) -> FoundJson {
        FoundJson {
            kind: found.value.as_ref().map(kind_of),
            value: found.value.as_ref().map(ValueJson::new),
            conflicts: ConflictJson::all(&found.conflicts),
            conflict_kinds: found.conflicts.iter().map(|conflict| conflict.values.iter().map(kind_of).collect()).collect(),
        }
    }
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Json(_) => "json",
        Value::Typed(_) if Manifest::of(value).is_some() => "object",
        Value::Bytes(_) | Value::Typed(_) => "bytes",
        Value::Counter(_) => "counter",
        Value::Set(_) => "set",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_verbatim_and_bytes_are_wrapped() {
        let render = |value: Value| String::from_utf8(to_json(&ValueJson::new(&value))).unwrap();
        let json = r#"{"$serde_json::private::Number":"1","n":1.0,"e":1e400}"#;
        assert_eq!(render(Value::Json(Bytes::from_static(json.as_bytes()))), json);
        assert_eq!(render(Value::Bytes(Bytes::from_static(b"hi"))), r#"{"text":"hi"}"#);
        assert_eq!(render(Value::Bytes(Bytes::from_static(b"\xff\xfe"))), r#"{"base64":"//4="}"#);
        let typed = |bytes| Value::Typed(crate::message::Typed::new("text/css", bytes).unwrap());
        assert_eq!(render(typed(b"a{}")), r#"{"content_type":"text/css","text":"a{}"}"#);
        assert_eq!(render(typed(b"\xff\xfe")), r#"{"content_type":"text/css","base64":"//4="}"#);
    }

    #[test]
    fn keys_are_text_if_utf8_and_base64_otherwise() {
        let render = |key: &[u8]| serde_json::to_string(&KeyJson::new(key)).unwrap();
        assert_eq!(render("käse".as_bytes()), r#""käse""#);
        assert_eq!(render(b"\xff"), r#"{"base64":"/w=="}"#);
    }
}
