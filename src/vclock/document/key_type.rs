//! The type of a key for Redis commands, and the commands that accept it.

use super::render::outline::Contents;
use crate::vclock::Value;

/// No type is stored: an object is a hash if HSET could have written it, and a sorted set if ZADD could have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyType {
    /// Bytes, a counter, or JSON other than an object.
    String,
    Set,
    Hash,
    SortedSet,
    /// An empty object, or one with scores among other members, as after a hash and a sorted set were created concurrently.
    Mixed,
    /// Any other object.
    Document,
}

impl KeyType {
    /// The type of an object with this many members, of which some are scores.
    pub fn of_object(members: usize, scores: usize, has_only_strings: bool) -> KeyType {
        match scores {
            _ if members == 0 => KeyType::Mixed,
            0 if has_only_strings => KeyType::Hash,
            0 => KeyType::Document,
            _ if scores == members => KeyType::SortedSet,
            _ => KeyType::Mixed,
        }
    }

    /// The reply of TYPE.
    pub fn name(self) -> &'static str {
        match self {
            KeyType::Set => "set",
            KeyType::Hash => "hash",
            KeyType::SortedSet => "zset",
            KeyType::String | KeyType::Mixed | KeyType::Document => "string",
        }
    }

    /// True if string commands may replace or delete it. A document counts, since only GET shows that in full.
    pub fn is_string(self) -> bool {
        matches!(self, KeyType::String | KeyType::Mixed | KeyType::Document)
    }

    /// True if hash commands and JSON writes accept it as an object.
    pub fn has_fields(self) -> bool {
        matches!(self, KeyType::Hash | KeyType::Mixed | KeyType::Document)
    }

    /// True if sorted-set commands accept it.
    pub fn has_scores(self) -> bool {
        matches!(self, KeyType::SortedSet | KeyType::Mixed)
    }
}

impl Contents {
    pub fn key_type(&self) -> KeyType {
        match self {
            Contents::Leaf | Contents::Counter(_) => KeyType::String,
            Contents::Set(_) => KeyType::Set,
            Contents::Map { names, scores, has_only_strings } => KeyType::of_object(names.len(), *scores, *has_only_strings),
        }
    }
}

impl Value {
    pub(crate) fn key_type(&self) -> KeyType {
        Contents::parse(self).map_or(KeyType::String, |contents| contents.key_type())
    }

    /// Compares [`Value::key_type`], but parses only an object that ends like a score.
    pub(crate) fn is_sorted_set(&self) -> bool {
        matches!(self, Value::Json(json) if matches!(json[..], [.., b'0' | b'9', b'}'])) && self.key_type() == KeyType::SortedSet
    }

    /// The text of an object whose type [has fields](KeyType::has_fields). It is rarely parsed for that.
    pub(crate) fn as_fields(&self) -> Option<&[u8]> {
        match self {
            Value::Json(json) if json.starts_with(b"{") && !self.is_sorted_set() => Some(json),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortcuts_agree_with_the_type() {
        for (json, expected) in [
            ("1E-0", KeyType::String),
            ("[]", KeyType::String),
            ("{}", KeyType::Mixed),
            (r#"{"a":"1"}"#, KeyType::Hash),
            (r#"{"a":10}"#, KeyType::Document),
            (r#"{"a":{"b":1E-0}}"#, KeyType::Document),
            (r#"{"a":1E-0,"b":2E-0}"#, KeyType::SortedSet),
            (r#"{"a":"1","b":1E-0}"#, KeyType::Mixed),
        ] {
            let value = Value::Json(json.into());
            assert_eq!(value.key_type(), expected, "{json}");
            assert_eq!(value.is_sorted_set(), expected == KeyType::SortedSet, "{json}");
            assert_eq!(value.as_fields().is_some(), expected.has_fields(), "{json}");
        }
    }
}
