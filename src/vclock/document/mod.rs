//! JSON documents, stored as independently versioned leaves.
//!
//! A scalar or an entire array is one leaf holding its JSON text. An object is represented by its members' leaves, or by a marker
//! leaf if it is empty. Documents round-trip up to normalization:
//!
//! * Numbers are preserved verbatim (`1.0`, `-0`, `1e400`, integers of any length).
//! * Strings use their shortest escapes, so equal strings have equal bytes.
//! * Whitespace is removed.
//! * Object members are sorted bytewise by name, including inside arrays, and the last duplicate wins.

pub(crate) mod array;
pub(crate) mod copies;
mod json;
pub(crate) mod json_text;
mod key_type;
mod members;
mod merge_patch;
mod render;
pub(crate) mod terms;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use json::strip_bom;
pub(crate) use json::{normalize, write_string};
pub(crate) use key_type::KeyType;
pub use members::Members;
pub(crate) use merge_patch::set_members;
pub use merge_patch::{DocumentEdit, PreparedEdit, elements, merge_patch, prepare_edit, remove, set};
pub(crate) use render::outline::{Contents, Outline};
pub(crate) use render::packed::render_packed;
pub(crate) use render::winner::{hidden_above, render_winner};
pub use render::{Conflict, Rendered, Value, render};
pub(crate) use render::{ExpiryOf, render_with};

use super::path::push_segment;
use super::version::{Life, Version};
use super::{Dot, Kind, Path, Timestamp, Whole};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, DOCUMENT_LEAVES_MAX, DOCUMENT_PATH_BYTES_MAX, PATH_BYTES_MAX};
use crate::vclock::ExpiresAt;
use bytes::Bytes;
use json::{Json, Parsed};
use std::ops::Range;

/// A leaf to be written: a version that has no dot yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leaf {
    /// The leaf's path in the document.
    pub path: Path,
    /// The value's type.
    pub kind: Kind,
    /// The value, encoded according to `kind`.
    pub value: Bytes,
}

/// Why a text was rejected as a document. Nothing was written.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DocumentError {
    /// Invalid JSON.
    #[error("not JSON: {what} at line {line}, column {column}")]
    Syntax {
        /// A description of the error.
        what: &'static str,
        /// 1-based line.
        line: usize,
        /// 1-based column, in characters.
        column: usize,
    },
    /// The text exceeds the size limit.
    #[error(
        "the document has {bytes} bytes, and at most {DOCUMENT_BYTES_MAX} are allowed; split it over several keys, or put it as \
         one value of bytes"
    )]
    TooLarge {
        /// The actual size.
        bytes: usize,
    },
    /// The document has too many leaves, or the patch too many changes.
    #[error("the document has more than {DOCUMENT_LEAVES_MAX} leaves; split it over several keys, or put it as one value of bytes")]
    TooManyLeaves,
    /// The nesting is too deep, counting the target path.
    #[error("the document is nested more than {DOCUMENT_DEPTH_MAX} deep at line {line}, column {column}")]
    TooDeep {
        /// 1-based line.
        line: usize,
        /// 1-based column, in characters.
        column: usize,
    },
    /// The path of a leaf is too long.
    #[error("a path of the document is longer than {PATH_BYTES_MAX} bytes: it begins with {beginning:?}")]
    PathTooLong {
        /// The start of the path.
        beginning: String,
    },
    /// The total length of all leaf paths exceeds the limit.
    #[error(
        "the paths of the document have more than {DOCUMENT_PATH_BYTES_MAX} bytes together; use shorter names, or fewer leaves"
    )]
    PathsTooLong,
}

impl Leaf {
    /// The leaf of an opaque value.
    pub fn bytes(value: Bytes) -> Leaf {
        Leaf { path: Path::ROOT, kind: Kind::Bytes, value }
    }

    /// The version that this leaf becomes when it is written.
    pub fn stamp(self, dot: Dot, time: Timestamp, expires_at: ExpiresAt) -> Version {
        Version { dot, path: self.path, kind: self.kind, value: self.value, time, expires_at, life: Life::OWN, whole: Whole::NONE }
    }
}

/// Splits a JSON text into leaves under `at`, sorted by path, without duplicates. A scalar, array or empty object gives one leaf at
/// `at`.
pub fn leaves_from_json(text: &[u8], at: &Path) -> Result<Vec<Leaf>, DocumentError> {
    let parsed = json::parse(text, at.depth())?;
    let mut builder = LeafBuilder::new(at);
    builder.add(&parsed.root)?;
    Ok(builder.into_leaves(&parsed))
}

/// True if `text` is a normalized scalar or array, as `kind` requires, that can be stored at `at`.
pub(crate) fn is_leaf_text(kind: Kind, text: &[u8], at: &Path) -> bool {
    json::parse(text, at.depth()).is_ok_and(|parsed| {
        matches!((kind, parsed.root), (Kind::Scalar, Json::Scalar(_)) | (Kind::Array, Json::Array(_))) && parsed.texts == text
    })
}

/// Collects leaves, storing all their paths in one allocation.
struct LeafBuilder {
    /// The current path.
    path: Vec<u8>,
    paths: Vec<u8>,
    leaves: Vec<PendingLeaf>,
}

/// A leaf whose path and value are still ranges of the shared buffers.
struct PendingLeaf {
    /// Range within `LeafBuilder::paths`.
    path: Range<usize>,
    kind: Kind,
    /// Range within `Parsed::texts`.
    value: Range<usize>,
}

impl LeafBuilder {
    fn new(at: &Path) -> LeafBuilder {
        LeafBuilder { path: at.as_bytes().to_vec(), paths: Vec::new(), leaves: Vec::new() }
    }

    fn add(&mut self, json: &Json<'_>) -> Result<(), DocumentError> {
        match json {
            Json::Scalar(text) => self.add_leaf(Kind::Scalar, text.clone()),
            Json::Array(text) => self.add_leaf(Kind::Array, text.clone()),
            Json::Object(members) if members.is_empty() => self.add_leaf(Kind::EmptyMap, 0..0),
            // The parser's depth limit bounds this recursion.
            Json::Object(members) => {
                self.leaves.reserve(members.len());
                self.paths.reserve(members.iter().map(|(name, _)| name.len() + 1).sum());
                for (name, member) in members {
                    let parent_len = self.enter(name)?;
                    self.add(member)?;
                    self.leave(parent_len);
                }
                Ok(())
            }
        }
    }

    /// Descends into a member. Pass the result to `leave` to return to the parent.
    fn enter(&mut self, name: &str) -> Result<usize, DocumentError> {
        let parent_len = self.path.len();
        push_segment(&mut self.path, name);
        if self.path.len() > PATH_BYTES_MAX {
            let beginning = Path::from_checked(Bytes::copy_from_slice(&self.path)).to_text().chars().take(40).collect();
            return Err(DocumentError::PathTooLong { beginning });
        }
        Ok(parent_len)
    }

    fn leave(&mut self, parent_len: usize) {
        self.path.truncate(parent_len);
    }

    fn add_leaf(&mut self, kind: Kind, value: Range<usize>) -> Result<(), DocumentError> {
        let path_range = self.store_path()?;
        if self.leaves.len() == DOCUMENT_LEAVES_MAX {
            return Err(DocumentError::TooManyLeaves);
        }
        self.leaves.push(PendingLeaf { path: path_range, kind, value });
        Ok(())
    }

    /// Appends the current path to `paths` and returns its range.
    fn store_path(&mut self) -> Result<Range<usize>, DocumentError> {
        let start = self.paths.len();
        if start + self.path.len() > DOCUMENT_PATH_BYTES_MAX {
            return Err(DocumentError::PathsTooLong);
        }
        self.paths.extend(&self.path);
        Ok(start..self.paths.len())
    }

    fn into_leaves(self, parsed: &Parsed<'_>) -> Vec<Leaf> {
        let paths = Bytes::from(self.paths);
        let leaf = |PendingLeaf { path, kind, value }| Leaf {
            path: Path::from_checked(paths.slice(path)),
            kind,
            value: parsed.texts.slice(value),
        };
        self.leaves.into_iter().map(leaf).collect()
    }
}
