//! Parses keys and document paths from URLs. Keys are arbitrary bytes, so they are percent-decoded from the raw path without
//! requiring UTF-8.

use super::problem::{Kind, Problem};
use super::query::Query;
use crate::limits::KEY_BYTES_MAX;
use crate::vclock::Path;
use bytes::Bytes;
use std::fmt::Display;

/// A key and a document path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct KeyPath {
    pub(super) key: Bytes,
    /// Empty for the whole key.
    pub(super) path: Path,
}

/// Why a key is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeyError {
    #[error("the key is empty")]
    Empty,
    #[error("the key has {bytes} bytes, and at most {KEY_BYTES_MAX} are allowed")]
    TooLong { bytes: usize },
}

/// A percent sign that is not followed by two hexadecimal digits.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not valid percent-encoding: write a literal percent sign as %25")]
pub(super) struct InvalidEscape(String);

/// Parses everything after `prefix`, including slashes, as a key.
pub(super) fn key_after_prefix(prefix: &str, url_path: &str) -> Result<Bytes, Problem> {
    key(url_path.strip_prefix(prefix).unwrap_or_default())
}

/// The key and the path of `/doc/KEY/NAME/NAME`.
pub(super) fn parse_document_url(url_path: &str) -> Result<KeyPath, Problem> {
    let mut segments = url_path.strip_prefix("/doc/").unwrap_or_default().split('/');
    let key = key(segments.next().unwrap_or_default())?;
    let names = segments.map(name).collect::<Result<Vec<String>, Problem>>()?;
    let path = Path::from_segments(names).map_err(|error| Problem::new(Kind::BadPath, error.to_string()))?;
    Ok(KeyPath { key, path })
}

impl KeyPath {
    /// Appends the dotted path of the `path` parameter. A generated client cannot put several segments into a URL's path.
    pub(super) fn with_query(self, query: &Query) -> Result<KeyPath, Problem> {
        let refuse = |reason: &dyn Display| Problem::new(Kind::BadPath, reason.to_string()).next("write path=NAME.NAME in UTF-8");
        let text = String::from_utf8(query.bytes("path")).map_err(|error| refuse(&error))?;
        let rest = Path::parse(&text).map_err(|error| refuse(&error))?;
        let path = rest.segments().try_fold(self.path, |path, name| path.push(&name)).map_err(|error| refuse(&error))?;
        Ok(KeyPath { path, ..self })
    }
}

fn key(text: &str) -> Result<Bytes, Problem> {
    let key = percent_decode(text).map_err(|error| Problem::new(Kind::BadKey, error.to_string()))?;
    check_key(&key).map_err(|error| Problem::new(Kind::BadKey, error.to_string()))?;
    Ok(key.into())
}

/// Validates the length of a key.
pub(super) fn check_key(key: &[u8]) -> Result<(), KeyError> {
    match key.len() {
        0 => Err(KeyError::Empty),
        1..=KEY_BYTES_MAX => Ok(()),
        bytes => Err(KeyError::TooLong { bytes }),
    }
}

fn name(text: &str) -> Result<String, Problem> {
    if text.is_empty() {
        let problem = Problem::new(Kind::BadPath, "a path segment is empty");
        return Err(problem.next("remove the extra slash; access a member with an empty name through its parent object"));
    }
    let name = percent_decode(text).map_err(|error| Problem::new(Kind::BadPath, error.to_string()))?;
    String::from_utf8(name).map_err(|_| Problem::new(Kind::BadPath, format!("the name {text:?} is not UTF-8")))
}

/// Percent-decodes a URL component.
fn percent_decode(text: &str) -> Result<Vec<u8>, InvalidEscape> {
    check_escapes(text).map(|()| percent_encoding::percent_decode_str(text).collect())
}

pub(super) fn check_escapes(text: &str) -> Result<(), InvalidEscape> {
    for (index, _) in text.match_indices('%') {
        let digits = text.as_bytes().get(index + 1..index + 3);
        if !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) {
            let escape: String = text[index..].chars().take(3).collect();
            return Err(InvalidEscape(escape));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_the_percent_decoded_remainder_of_the_path() {
        for (url, expected) in [
            ("/kv/a", &b"a"[..]),
            ("/kv/a/b//c/", b"a/b//c/"),
            ("/kv//", b"/"),
            ("/kv/..", b".."),
            ("/kv/%2F%00%ff%FF", b"/\0\xff\xff"),
            ("/kv/a+b", b"a+b"),
            ("/kv/%25", b"%"),
        ] {
            assert_eq!(key_after_prefix("/kv/", url).unwrap(), expected, "{url}");
        }
        let longest = "x".repeat(KEY_BYTES_MAX);
        assert!(key_after_prefix("/kv/", &format!("/kv/{longest}")).is_ok());
        for invalid in ["/kv/", "/kv/%", "/kv/%4", "/kv/%zz", "/kv/a%4", "/kv/%+1", "/kv/%é", &format!("/kv/{longest}x")] {
            assert!(key_after_prefix("/kv/", invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn segments_after_the_key_are_member_names() {
        let parsed = |url: &str| parse_document_url(url).map(|parsed| (parsed.key, parsed.path.to_text())).ok();
        let expected = |key: &'static str, path: &str| Some((Bytes::from(key), path.to_string()));
        assert_eq!(parsed("/doc/ada"), expected("ada", ""));
        assert_eq!(parsed("/doc/a%2Fb/c.d/e%2Ff"), expected("a/b", r"c\.d.e/f"));
        assert_eq!(parsed("/doc/ada/%5Ce"), expected("ada", r"\\e"));
        for invalid in ["/doc/", "/doc//a", "/doc/a/", "/doc/a//b", "/doc/a/%ff", "/doc/a/%", &format!("/doc/a{}", "/b".repeat(65))]
        {
            assert_eq!(parsed(invalid), None, "{invalid}");
        }
    }
}
