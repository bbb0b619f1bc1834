//! Paths of leaves inside a document.
//!
//! Clients write a path as names joined with dots: `address.city`. Within a name, `\.` is a dot and `\\` a backslash. The empty
//! name, which JSON allows, is a segment of just `\e`. The empty string is the root, meaning the whole value. Every path thus has
//! one text form, and typos such as `a..b` or `a.` are errors. Below an array, a name is an index: `tags.0`.

use super::short_bytes::{INLINE_BYTES_MAX, ShortBytes};
use crate::limits::{DOCUMENT_DEPTH_MAX, PATH_BYTES_MAX};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

/// A leaf's path, in an order-preserving encoding: parents sort before their children, and a byte prefix is an ancestor. Each
/// segment is escaped (0 becomes 1 1, 1 becomes 1 2) and terminated by 0.
///
/// The empty path is the key's whole value. A path has at most `limits::DOCUMENT_DEPTH_MAX` UTF-8 segments and
/// `limits::PATH_BYTES_MAX` encoded bytes.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub struct Path(ShortBytes);

impl Eq for Path {}

// The comparisons spare the root, by far the most common path, a call of `memcmp`.
impl PartialEq for Path {
    #[inline]
    fn eq(&self, other: &Path) -> bool {
        self.0.len() == other.0.len() && (self.is_root() || *self.0 == *other.0)
    }
}

impl Ord for Path {
    #[inline]
    fn cmp(&self, other: &Path) -> Ordering {
        if self.is_root() || other.is_root() { self.0.len().cmp(&other.0.len()) } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for Path {
    #[inline]
    fn partial_cmp(&self, other: &Path) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Path {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Why a path is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PathError {
    /// A leading, trailing or doubled dot.
    #[error("a name is missing at character {position} of the path; write \\e if you mean the empty name")]
    EmptySegment {
        /// 1-based character position of the missing name.
        position: usize,
    },
    /// An unknown or incomplete escape sequence.
    #[error("the backslash at character {position} of the path is not a valid escape; write \\. for a dot, \\\\ for a backslash")]
    BadEscape {
        /// 1-based character position of the backslash.
        position: usize,
    },
    /// `\e` is not the whole segment.
    #[error("the \\e at character {position} of the path is the empty name and must stand alone between dots")]
    BadEmptyName {
        /// 1-based character position of the backslash.
        position: usize,
    },
    /// The path exceeds the document depth limit.
    #[error("the path has more than {DOCUMENT_DEPTH_MAX} segments")]
    TooDeep,
    /// The path exceeds the length limit.
    #[error("the path is longer than {PATH_BYTES_MAX} bytes")]
    TooLong,
    /// The binary encoding is malformed.
    #[error("the bytes are not an encoded path")]
    BadEncoding,
}

pub(super) const END: u8 = 0;
const ESCAPE: u8 = 1;

impl Path {
    /// The path of the whole value.
    pub const ROOT: Path = Path(ShortBytes::inline(&[]));

    /// Requires: the encoding is valid, and short enough to be stored inline.
    pub(super) const fn from_static(encoded: &'static [u8]) -> Path {
        Path(ShortBytes::inline(encoded))
    }

    /// Parses a path in the client syntax.
    pub fn parse(text: &str) -> Result<Path, PathError> {
        if text.is_empty() {
            return Ok(Path::ROOT);
        }

        let mut encoded = Vec::with_capacity(text.len() + 1);
        let mut name = String::new();
        let mut segment_start = 1;
        let mut empty_name = None;
        let mut rest = (1..).zip(text.chars()).peekable();

        loop {
            let next = rest.next();
            match next {
                Some((position, '\\')) => match rest.next() {
                    Some((_, escaped @ ('.' | '\\'))) => name.push(escaped),
                    Some((_, 'e')) if name.is_empty() && matches!(rest.peek(), None | Some((_, '.'))) => {
                        empty_name = Some(position)
                    }
                    Some((_, 'e')) => return Err(PathError::BadEmptyName { position }),
                    _ => return Err(PathError::BadEscape { position }),
                },
                Some((_, c)) if c != '.' => name.push(c),
                dot_or_end => {
                    if name.is_empty() && empty_name.take().is_none() {
                        return Err(PathError::EmptySegment { position: segment_start });
                    }

                    push_segment(&mut encoded, &name);
                    name.clear();
                    match dot_or_end {
                        Some((position, _)) => segment_start = position + 1,
                        None => return Path::from_encoded(encoded.into()),
                    }
                }
            }
        }
    }

    /// Builds a path from unescaped names, outermost first.
    pub fn from_segments<S: AsRef<str>>(segments: impl IntoIterator<Item = S>) -> Result<Path, PathError> {
        let mut encoded = Vec::new();
        for segment in segments {
            push_segment(&mut encoded, segment.as_ref());
        }
        Path::from_encoded(encoded.into())
    }

    /// Validates an encoded path from a peer or disk.
    pub fn from_encoded(encoded: Bytes) -> Result<Path, PathError> {
        check_encoded(&encoded)?;
        Ok(Path(encoded.into()))
    }

    /// Requires: the bytes have passed `check_encoded`.
    pub(super) fn from_checked(encoded: Bytes) -> Path {
        Path(encoded.into())
    }

    /// Like [`Path::from_checked`], for borrowed bytes. `share` is called only for a long path.
    #[inline]
    pub(super) fn from_checked_slice(encoded: &[u8], share: impl FnOnce(&[u8]) -> Bytes) -> Path {
        Path(ShortBytes::new(encoded, share))
    }

    /// Like [`Path::from_encoded`], for a slice of `buffer`.
    #[inline]
    pub(crate) fn from_slice_of(buffer: &Bytes, encoded: &[u8]) -> Result<Path, PathError> {
        check_encoded(encoded)?;
        Ok(Path::from_checked_slice(encoded, |long| buffer.slice_ref(long)))
    }

    /// The encoded form.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// True for the path of the whole value.
    #[inline]
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// True if `other` is this path or a descendant.
    pub fn contains(&self, other: &Path) -> bool {
        self.is_root() || other.0.starts_with(&self.0)
    }

    /// The number of segments; 0 for the root.
    pub fn depth(&self) -> usize {
        self.0.iter().filter(|byte| **byte == END).count()
    }

    /// The unescaped names, outermost first.
    pub fn segments(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.0.split_inclusive(|byte| *byte == END).map(|segment| segment_name(&segment[..segment.len() - 1]))
    }

    /// The segments that lead from `ancestor` to this path.
    pub(crate) fn segments_below(&self, ancestor: &Path) -> Vec<Cow<'_, str>> {
        self.segments().skip(ancestor.depth()).collect()
    }

    /// The parent path; `None` for the root.
    pub fn parent(&self) -> Option<Path> {
        let inner = self.0.len().checked_sub(1)?;
        let end = self.0[..inner].iter().rposition(|byte| *byte == END).map_or(0, |at| at + 1);
        Some(Path(self.0.prefix(end)))
    }

    /// The child of the root that contains this path; `None` for the root.
    pub(crate) fn first_segment(&self) -> Option<Path> {
        Some(Path(self.0.prefix(self.0.iter().position(|byte| *byte == END)? + 1)))
    }

    /// The proper ancestors, starting with the root.
    pub fn ancestors(&self) -> impl Iterator<Item = Path> {
        (0..self.0.len()).filter(|end| *end == 0 || self.0[end - 1] == END).map(|end| Path(self.0.prefix(end)))
    }

    /// Returns this path extended by one segment. Fails if that exceeds the depth or length limit.
    pub fn push(&self, segment: &str) -> Result<Path, PathError> {
        let mut encoded = SmallVec::<u8, INLINE_BYTES_MAX>::with_capacity(self.0.len() + segment.len() + 1);
        if !self.is_root() {
            encoded.extend_from_slice_copy(&self.0);
        }
        escape_segment(segment, |byte| encoded.push(byte));

        check_encoded(&encoded)?;
        Ok(Path(if encoded.spilled() { Bytes::from(encoded.into_vec()).into() } else { ShortBytes::inline(&encoded) }))
    }

    /// The path in the client's syntax.
    pub fn to_text(&self) -> String {
        self.to_string()
    }
}

impl TryFrom<Bytes> for Path {
    type Error = PathError;

    fn try_from(encoded: Bytes) -> Result<Path, PathError> {
        Path::from_encoded(encoded)
    }
}

impl From<Path> for Bytes {
    fn from(path: Path) -> Bytes {
        path.0.into()
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use fmt::Write;

        for (index, segment) in self.segments().enumerate() {
            if index > 0 {
                f.write_char('.')?;
            }
            if segment.is_empty() {
                f.write_str("\\e")?;
            }
            for c in segment.chars() {
                if matches!(c, '.' | '\\') {
                    f.write_char('\\')?;
                }
                f.write_char(c)?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_text())
    }
}

/// Appends a name to an encoded path.
pub(super) fn push_segment(encoded: &mut Vec<u8>, segment: &str) {
    escape_segment(segment, |byte| encoded.push(byte));
}

/// Passes the bytes of an encoded name to `put`, and then its terminator.
#[inline]
fn escape_segment(segment: &str, mut put: impl FnMut(u8)) {
    for byte in segment.bytes() {
        if byte <= ESCAPE {
            put(ESCAPE);
            put(byte + 1);
        } else {
            put(byte);
        }
    }
    put(END);
}

/// Unescapes a segment given without its terminator.
pub(super) fn segment_name(escaped: &[u8]) -> Cow<'_, str> {
    if !escaped.contains(&ESCAPE)
        && let Ok(name) = std::str::from_utf8(escaped)
    {
        return name.into();
    }

    let mut name = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(byte) = bytes.next() {
        name.push(match byte {
            &ESCAPE => bytes.next().map_or(ESCAPE, |escaped| escaped.saturating_sub(1)),
            byte => *byte,
        });
    }
    Cow::Owned(String::from_utf8_lossy(&name).into_owned())
}

/// Validates an encoded path. Escapes are ASCII, so one UTF-8 check covers all names.
pub(super) fn check_encoded(encoded: &[u8]) -> Result<(), PathError> {
    if encoded.len() > PATH_BYTES_MAX {
        return Err(PathError::TooLong);
    }

    // Most paths are ASCII without escapes, and too short to be too deep.
    let is_simple = encoded.len() <= DOCUMENT_DEPTH_MAX && encoded.iter().all(|byte| byte.is_ascii() && *byte != ESCAPE);
    if is_simple && encoded.last().is_none_or(|last| *last == END) {
        return Ok(());
    }

    let mut depth = 0;
    let mut escaping = false;
    for byte in encoded {
        match (escaping, byte) {
            (true, 1 | 2) => escaping = false,
            (true, _) => return Err(PathError::BadEncoding),
            (false, &ESCAPE) => escaping = true,
            (false, &END) => depth += 1,
            (false, _) => {}
        }
    }

    if depth > DOCUMENT_DEPTH_MAX {
        return Err(PathError::TooDeep);
    }
    if escaping || encoded.last().is_some_and(|byte| *byte != END) || std::str::from_utf8(encoded).is_err() {
        return Err(PathError::BadEncoding);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::{check, name};
    use proptest::prelude::*;

    fn path(segments: &[&str]) -> Path {
        Path::from_segments(segments).unwrap()
    }

    #[test]
    fn the_clients_syntax_has_escapes_for_dots_backslashes_and_empty_names() {
        for (text, segments) in [
            ("", &[][..]),
            ("a", &["a"]),
            ("a.b.c", &["a", "b", "c"]),
            (r"a\.b", &["a.b"]),
            (r"a\\.b", &["a\\", "b"]),
            (r"\e", &[""]),
            (r"a.\e.b", &["a", "", "b"]),
            (r"\\e", &["\\e"]),
            ("größe.名", &["größe", "名"]),
            (" a ", &[" a "]),
        ] {
            assert_eq!(Path::parse(text).unwrap(), path(segments), "{text}");
            assert_eq!(path(segments).to_text(), text);
            assert!(path(segments).segments().eq(segments.iter().copied()));
            assert_eq!(path(segments).depth(), segments.len());
        }
    }

    #[test]
    fn malformed_path_is_rejected_with_its_position() {
        use PathError::*;
        for (text, error) in [
            (".", EmptySegment { position: 1 }),
            ("a..b", EmptySegment { position: 3 }),
            ("é.", EmptySegment { position: 3 }),
            (".a", EmptySegment { position: 1 }),
            (r"a\", BadEscape { position: 2 }),
            (r"a.b\n", BadEscape { position: 4 }),
            (r"a\e", BadEmptyName { position: 2 }),
            (r"\ea", BadEmptyName { position: 1 }),
            (r"\e\e", BadEmptyName { position: 1 }),
        ] {
            assert_eq!(Path::parse(text), Err(error), "{text}");
        }
        assert_eq!(Path::parse(&vec!["a"; DOCUMENT_DEPTH_MAX + 1].join(".")), Err(TooDeep));
        assert!(Path::parse(&vec!["a"; DOCUMENT_DEPTH_MAX].join(".")).is_ok());
        assert_eq!(Path::parse(&"a".repeat(PATH_BYTES_MAX)), Err(TooLong));
        assert!(Path::parse(&"a".repeat(PATH_BYTES_MAX - 1)).is_ok());
    }

    #[test]
    fn malformed_encoding_is_rejected() {
        for bad in [&b"a"[..], b"a\x01\0", b"a\x01\x03\0", b"a\x01", b"\xff\0", b"\0a"] {
            assert_eq!(Path::from_encoded(Bytes::copy_from_slice(bad)), Err(PathError::BadEncoding), "{bad:?}");
        }
    }

    #[test]
    fn paths_round_trip_and_sort_by_segments() {
        let names = || proptest::collection::vec(name(), 0..6);
        check("paths", 4_000, (names(), names()), |(a, b)| {
            let (path_a, path_b) = (Path::from_segments(&a).unwrap(), Path::from_segments(&b).unwrap());
            prop_assert_eq!(&Path::parse(&path_a.to_text()).unwrap(), &path_a);
            prop_assert_eq!(&Path::from_encoded(Bytes::copy_from_slice(path_a.as_bytes())).unwrap(), &path_a);
            prop_assert!(path_a.segments().eq(a.iter().map(String::as_str)));
            prop_assert_eq!(path_a.cmp(&path_b), a.cmp(&b));
            prop_assert_eq!(path_a.contains(&path_b), b.starts_with(&a));
            prop_assert_eq!(path_a.parent(), a.split_last().map(|(_, parent)| Path::from_segments(parent).unwrap()));
            prop_assert!(path_a.ancestors().eq((0..a.len()).map(|depth| Path::from_segments(&a[..depth]).unwrap())));
            prop_assert_eq!(path_a.push("x.y").unwrap().parent(), Some(path_a));
            Ok(())
        });
    }

    #[test]
    fn accepted_encodings_are_canonical() {
        let bytes = proptest::collection::vec(prop_oneof![4 => 0u8..4, 1 => any::<u8>()], 0..12);
        check("encoded paths", 4_000, bytes, |bytes| {
            if let Ok(path) = Path::from_encoded(bytes.clone().into()) {
                let rebuilt = Path::from_segments(path.segments()).unwrap();
                prop_assert_eq!(rebuilt.as_bytes(), &bytes[..]);
            }
            Ok(())
        });
    }
}
