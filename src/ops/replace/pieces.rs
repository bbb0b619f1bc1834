//! Splits a document into writes.
//!
//! The limits of a stored document count its names and values, and that of a write its whole text. So updates can grow a hash or a
//! sorted set until no single write can store it.

use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX};
use crate::message::Body;
use crate::ops::Change;
use crate::vclock::{DocumentError, Kind, Leaf, Path, json_text, leaves_from_json, write_string};
use bytes::Bytes;

/// The text of one patch. A member takes at least five bytes, so it also stays within the limit on their number.
const PATCH_BYTES_MAX: usize = 4 * DOCUMENT_LEAVES_MAX;

/// Like [`leaves_from_json`], for an object whose text may have any length.
pub(crate) fn leaves_of_long_text(json: &[u8], at: &Path) -> Result<Vec<Leaf>, DocumentError> {
    if json.len() <= DOCUMENT_BYTES_MAX {
        return leaves_from_json(json, at);
    }

    let too_large = || DocumentError::TooLarge { bytes: json.len() };
    let members = json_text::members(json).ok_or_else(too_large)?;
    let mut leaves = Vec::with_capacity(members.len());
    let mut bytes = 0;
    for (name, value) in members {
        let Ok(path) = at.push(&name) else {
            return Err(DocumentError::PathTooLong { beginning: name.chars().take(40).collect() });
        };

        // Each leaf holds its whole path, so the leaves can be far larger than the text.
        for leaf in leaves_of_long_text(value.as_bytes(), &path)? {
            bytes += leaf.path.as_bytes().len() + leaf.value.len();
            leaves.push(leaf);
        }
        if leaves.len() > DOCUMENT_LEAVES_MAX {
            return Err(DocumentError::TooManyLeaves);
        }
        if bytes > DOCUMENT_BYTES_MAX {
            return Err(too_large());
        }
    }
    Ok(leaves)
}

/// A put of some of an object's leaves, and the updates that add the others.
pub(super) fn changes(mut leaves: Vec<Leaf>) -> Vec<Change> {
    // A patch would take a null for a delete, so as many as fit go into the put.
    leaves.sort_by_key(|leaf| !is_null(leaf));
    let put_count = count_fitting(&leaves, DOCUMENT_BYTES_MAX);
    let (first, mut rest) = leaves.split_at_mut(put_count);
    let mut changes = vec![Change::Put(Body::Json(object_of(first)))];

    while let Some(leaf) = rest.first() {
        let count = if is_null(leaf) { 0 } else { count_fitting(rest, PATCH_BYTES_MAX) };
        let (piece, later) = rest.split_at_mut(count.max(1));
        changes.push(match piece {
            [leaf] => Change::Set { path: leaf.path.to_text(), json: text_of(leaf) },
            several => Change::Merge(object_of(several)),
        });
        rest = later;
    }
    changes
}

/// How many of the first leaves certainly fit an object of this length.
fn count_fitting(leaves: &[Leaf], bytes_max: usize) -> usize {
    let mut bytes = "{}".len();
    let mut name_text = Vec::new();
    let fits = |leaf: &&Leaf| {
        for name in leaf.path.segments() {
            name_text.clear();
            write_string(&name, &mut name_text);
            bytes += name_text.len() + ":{}".len();
        }
        bytes += text_of(leaf).len();
        bytes <= bytes_max
    };
    leaves.iter().take_while(fits).count()
}

fn object_of(leaves: &mut [Leaf]) -> Bytes {
    leaves.sort_by(|a, b| a.path.cmp(&b.path));
    let mut json = Vec::new();
    write_object(leaves, 0, &mut json);
    json.into()
}

/// The leaves must be sorted, and share the first `depth` names of their paths.
fn write_object(leaves: &[Leaf], depth: usize, json: &mut Vec<u8>) {
    json.push(b'{');
    let is_same_member = |a: &Leaf, b: &Leaf| a.path.segments().nth(depth) == b.path.segments().nth(depth);
    for (index, member) in leaves.chunk_by(is_same_member).enumerate() {
        if index > 0 {
            json.push(b',');
        }
        write_string(&member[0].path.segments().nth(depth).unwrap_or_default(), json);
        json.push(b':');

        match member {
            [leaf] if leaf.path.depth() == depth + 1 => json.extend(text_of(leaf)),
            nested => write_object(nested, depth + 1, json),
        }
    }
    json.push(b'}');
}

fn text_of(leaf: &Leaf) -> Bytes {
    if leaf.kind == Kind::EmptyMap { Bytes::from_static(b"{}") } else { leaf.value.clone() }
}

fn is_null(leaf: &Leaf) -> bool {
    leaf.value == "null"
}
