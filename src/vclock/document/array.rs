//! Paths into arrays. An array is stored as one leaf of JSON text, so these functions read and rewrite that text.

use super::json::strip_bom;
use super::json_text::{self, Members, split_value};
use crate::vclock::version::Version;
use crate::vclock::{Kind, Path};
use bytes::Bytes;
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A path segment that selects no element of an array.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{segment:?} is not an index into an array of length {length} (indexes count from 0)")]
pub(crate) struct BadIndex {
    segment: String,
    length: usize,
}

/// The top level of a JSON value. Children stay text, which preserves the spelling of numbers.
enum Node<'a> {
    Array(Vec<&'a str>),
    Object(Members<'a>),
    Scalar,
}

impl<'a> Node<'a> {
    fn parse(json: &'a [u8]) -> Node<'a> {
        match json.trim_ascii_start().first() {
            Some(b'[') => json_text::elements(json).map_or(Node::Scalar, Node::Array),
            Some(b'{') => json_text::members(json).map_or(Node::Scalar, Node::Object),
            _ => Node::Scalar,
        }
    }

    fn child(&self, segment: &str) -> Option<&'a [u8]> {
        match self {
            Node::Array(elements) => index(segment, elements.len()).ok().map(|at| elements[at].as_bytes()),
            Node::Object(members) => members.get(segment).copied().map(str::as_bytes),
            Node::Scalar => None,
        }
    }

    /// The members of an object; anything else counts as an empty one.
    fn into_members(self) -> BTreeMap<String, Cow<'a, [u8]>> {
        let Node::Object(members) = self else { return BTreeMap::new() };
        members.into_iter().map(|(name, value)| (name, value.as_bytes().into())).collect()
    }
}

/// Indexes are spelled as in RFC 6901: decimal, without a sign or leading zeros.
fn index(segment: &str, length: usize) -> Result<usize, BadIndex> {
    let index = segment.parse().ok().filter(|index: &usize| *index < length && index.to_string() == segment);
    index.ok_or_else(|| BadIndex { segment: segment.to_owned(), length })
}

impl Version {
    /// True if this is an array and `path` leads into it.
    pub(crate) fn is_array_above(&self, path: &Path) -> bool {
        self.kind == Kind::Array && self.path != *path && self.path.contains(path)
    }

    /// The JSON text at `path`, if this is an array that has a value there.
    pub(crate) fn array_element(&self, path: &Path) -> Option<Bytes> {
        if !self.is_array_above(path) {
            return None;
        }
        select(&self.value, &path.segments_below(&self.path)).map(|element| self.value.slice_ref(element))
    }
}

/// The value at a relative path of a normalized JSON text.
pub(crate) fn select<'a>(json: &'a [u8], segments: &[Cow<'_, str>]) -> Option<&'a [u8]> {
    let rest = segments.iter().try_fold(json, |json, segment| seek_child(json, segment))?;
    let (_, after) = split_value::<IgnoredAny>(rest)?;
    Some(&rest[..rest.len() - after.len()])
}

/// Like [`select`] for each of these paths. Each array or object on their ways is parsed once, however many they are.
pub(crate) fn select_all<'a>(json: &'a [u8], paths: &[Path]) -> Vec<Option<&'a [u8]>> {
    if let [path] = paths
        && !path.is_root()
    {
        return vec![select(json, &path.segments_below(&Path::ROOT))];
    }

    // No two values begin at the same byte.
    let mut nodes = BTreeMap::new();
    let mut child = |json: &'a [u8], segment: &str| nodes.entry(json.as_ptr()).or_insert_with(|| Node::parse(json)).child(segment);
    paths.iter().map(|path| path.segments().try_fold(json, |json, segment| child(json, &segment))).collect()
}

/// True if a relative path leads into an array of a normalized JSON text, with a valid index or not.
pub(crate) fn enters_array(json: &[u8], segments: &[Cow<'_, str>]) -> bool {
    let Some((segment, rest)) = segments.split_first() else { return false };
    json.starts_with(b"[") || seek_child(json, segment).is_some_and(|child| enters_array(child, rest))
}

/// The text from the start of a child of the first value. It reads only what precedes the child, so that a path of any depth takes
/// one pass.
fn seek_child<'a>(json: &'a [u8], segment: &str) -> Option<&'a [u8]> {
    let skip_value = |text: &'a [u8]| split_value::<IgnoredAny>(text)?.1.strip_prefix(b",");
    match json {
        [b'[', b']', ..] => None,
        [b'[', elements @ ..] => (0..index(segment, usize::MAX).ok()?).try_fold(elements, |rest, _| skip_value(rest)),
        [b'{', members @ ..] => {
            let mut members = members;
            loop {
                let (name, rest) = split_value::<String>(members)?;
                let value = rest.strip_prefix(b":")?;
                if name == segment {
                    return Some(value);
                }
                members = skip_value(value)?;
            }
        }
        _ => None,
    }
}

/// A JSON text with `value` set at a relative path, or with that path removed if there is no value. `None` if the text as a whole
/// is removed. Objects behave as they do outside arrays: a set creates missing ones, and removing a missing member changes nothing.
pub(crate) fn edit(json: &[u8], segments: &[Cow<'_, str>], value: Option<&[u8]>) -> Result<Option<Vec<u8>>, BadIndex> {
    let Some((segment, rest)) = segments.split_first() else { return Ok(value.map(<[u8]>::to_vec)) };

    Ok(Some(match Node::parse(json) {
        Node::Array(elements) => {
            let at = index(segment, elements.len())?;
            let edited = edit(elements[at].as_bytes(), rest, value)?;
            let mut elements: Vec<&[u8]> = elements.into_iter().map(str::as_bytes).collect();
            elements.splice(at..=at, edited.as_deref());
            [b"[", &elements.join(&b',')[..], b"]"].concat()
        }
        node if value.is_none() && node.child(segment).is_none() => json.to_vec(),
        node => {
            let mut members = node.into_members();
            let old = members.remove(segment.as_ref()).unwrap_or_default();
            if let Some(new) = edit(&old, rest, value)? {
                members.insert(segment.to_string(), new.into());
            }
            json_text::object(members)
        }
    }))
}

/// Applies an RFC 7396 merge patch to a member's JSON text (empty if it is missing). `None` if the patch removes the member.
///
/// Requires: the patch is a valid document, which bounds the recursion.
pub(crate) fn merge(json: &[u8], patch: &[u8]) -> Option<Vec<u8>> {
    let patch = strip_bom(patch).trim_ascii();
    let Node::Object(changes) = Node::parse(patch) else { return (patch != b"null").then(|| patch.to_vec()) };

    let mut members = Node::parse(json).into_members();
    for (name, change) in changes {
        let old = members.remove(&name).unwrap_or_default();
        if let Some(new) = merge(&old, change.as_bytes()) {
            members.insert(name, new.into());
        }
    }
    Some(json_text::object(members))
}
