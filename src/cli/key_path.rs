//! Parsing of `KEY.path.to.leaf` arguments.
//!
//! The key ends at the first unescaped dot; within it, `\.` is a dot and `\\` a backslash. The rest is a path in the client's
//! syntax (`vclock::Path`). If the path is a separate argument, the key is taken literally.

use super::Exit;
use crate::limits::KEY_BYTES_MAX;
use crate::message::{DatabaseId, key_name};
use crate::vclock::Path;
use bytes::Bytes;
use std::ffi::OsStr;

/// The flag that selects the database of a command's key.
#[derive(clap::Args, Clone, Copy, Default, Debug)]
pub(super) struct Database {
    /// The Redis database
    #[arg(long = "db", id = "db", value_name = "NUMBER", default_value = "0")]
    pub(super) id: DatabaseId,
}

/// A key and a document path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct KeyPath {
    /// The unescaped key.
    pub(super) key: Bytes,
    /// The path in the client's syntax; empty for the whole key.
    pub(super) path: String,
}

impl KeyPath {
    /// Parses `KEY.path`, or a literal key and a separate path. Exit code 2 if either is invalid.
    pub(super) fn parse(db: Database, key: &str, path: Option<&str>) -> Result<KeyPath, Exit> {
        let (key, path) = match path {
            Some(path) => (key.to_string(), path),
            None => split(key).map_err(|reason| Exit::new(Exit::USAGE, format!("{key:?} is not KEY.path: {reason}")))?,
        };
        if let Err(error) = Path::parse(path) {
            return Err(Exit::new(Exit::USAGE, format!("invalid path {path:?}: {error}")));
        }
        Ok(KeyPath { key: parse_key(db, &key)?, path: path.to_string() })
    }

    /// The `KEY.path` argument that parses to this key and path.
    pub(super) fn to_argument(&self) -> String {
        let key = String::from_utf8_lossy(key_name(&self.key)).replace('\\', r"\\").replace('.', r"\.");
        if self.path.is_empty() { key } else { format!("{key}.{}", self.path) }
    }

    /// Like [`KeyPath::parse`], but requires a non-empty path.
    pub(super) fn parse_with_path(db: Database, key: &str, path: Option<&str>) -> Result<KeyPath, Exit> {
        let parsed = KeyPath::parse(db, key, path)?;
        if parsed.path.is_empty() {
            let message = format!("{key:?} has no path; use KEY.path, or pass the path as a separate argument");
            return Err(Exit::new(Exit::USAGE, message));
        }
        Ok(parsed)
    }
}

/// The text of an argument that names sharded keys. Exit code 2 unless it is UTF-8.
pub(super) fn sharded_name(argument: &OsStr) -> Result<&str, Exit> {
    argument.to_str().ok_or_else(|| Exit::new(Exit::USAGE, "invalid UTF-8 in the key; only --serial accepts binary names"))
}

/// Validates a literal key. Exit code 2 if it is empty or too long.
pub(super) fn parse_key(db: Database, name: &str) -> Result<Bytes, Exit> {
    let key = db.id.key(name.as_bytes());
    let bytes_max = KEY_BYTES_MAX - (key.len() - name.len());
    match name.len() {
        0 => Err(Exit::new(Exit::USAGE, "a key must not be empty")),
        bytes if bytes <= bytes_max => Ok(key),
        bytes => Err(Exit::new(Exit::USAGE, format!("the key has {bytes} bytes; at most {bytes_max} are allowed"))),
    }
}

/// Splits at the first unescaped dot and unescapes the key.
fn split(text: &str) -> Result<(String, &str), String> {
    let mut key = String::with_capacity(text.len());
    let mut rest = text.char_indices();
    while let Some((at, c)) = rest.next() {
        match c {
            '\\' => match rest.next() {
                Some((_, escaped @ ('.' | '\\'))) => key.push(escaped),
                _ => return Err("a backslash in the key must be followed by a dot or another backslash".to_string()),
            },
            '.' => {
                let path = &text[at + 1..];
                return match path.is_empty() {
                    true => Err("missing path after the dot; use \\. for a literal dot in the key".to_string()),
                    false => Ok((key, path)),
                };
            }
            c => key.push(c),
        }
    }
    Ok((key, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DB: Database = Database { id: DatabaseId::DEFAULT };

    fn parse(text: &str) -> Option<(String, String)> {
        let parsed = KeyPath::parse(DB, text, None).ok()?;
        Some((String::from_utf8(parsed.key.to_vec()).unwrap(), parsed.path))
    }

    #[test]
    fn the_key_ends_at_the_first_dot_that_has_no_backslash() {
        for (text, key, path) in [
            ("ada", "ada", ""),
            ("ada.name", "ada", "name"),
            ("ada.a.b.c", "ada", "a.b.c"),
            (r"www\.example\.org.owner", "www.example.org", "owner"),
            (r"a\\.b", r"a\", "b"),
            (r"a.b\.c.d", "a", r"b\.c.d"),
            (r"a.\e", "a", r"\e"),
            ("käse.größe", "käse", "größe"),
        ] {
            assert_eq!(parse(text), Some((key.to_string(), path.to_string())), "{text}");
            assert_eq!(KeyPath::parse(DB, text, None).unwrap().to_argument(), text);
        }
    }

    #[test]
    fn empty_segments_and_invalid_escapes_are_rejected() {
        for text in ["", ".a", "a.", "a..b", "a.b.", r"a\b", r"a\", r"a.b\"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn key_is_literal_when_the_path_is_separate() {
        let both = KeyPath::parse(DB, r"a.b\c", Some("d.e")).unwrap();
        assert_eq!((&both.key[..], both.path.as_str()), (&br"a.b\c"[..], "d.e"));
        assert!(KeyPath::parse_with_path(DB, "a", None).is_err());
        assert!(KeyPath::parse(DB, "k", Some("a..b")).is_err());
        assert!(parse_key(DB, &"x".repeat(KEY_BYTES_MAX)).is_ok() && parse_key(DB, &"x".repeat(KEY_BYTES_MAX + 1)).is_err());
    }
}
