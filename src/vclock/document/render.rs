//! Assembles an entry's live versions into a value and a list of conflicts.

pub(super) mod candidates;
pub(super) mod outline;
pub(super) mod packed;
pub(super) mod winner;

use super::copies;
use super::json::{write_literal, write_string};
use super::members::Members;
use crate::broken::unless_mutant;
use crate::vclock::path::segment_name;
use crate::vclock::version::Version;
use crate::vclock::whole::{losers_above, may_have_rivals_above};
use crate::vclock::{Dots, Entry, ExpiresAt, Expiries, Kind, Path, Typed, element_member, is_disputed, tagged};
use bytes::Bytes;
use candidates::{Candidate, Candidates, Shape, candidates};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// Leaves repeat the names of their ancestors, which their JSON text has only once.
const NAME_BYTES_RESERVED: usize = 32;

/// A value in a response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Value {
    /// Opaque bytes.
    Bytes(Bytes),
    /// Bytes with a content type.
    Typed(Typed),
    /// JSON text.
    Json(Bytes),
    /// A counter's exact value in decimal digits, which may exceed the `i64` range. Inside a document it is a number.
    Counter(Bytes),
    /// A set. Inside a document it is an array of strings.
    Set(Members),
}

/// Unresolved siblings at one path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conflict {
    /// The path in the client's syntax; empty for the whole value.
    pub path: String,
    /// The distinct sibling values, in dot order.
    pub values: Vec<Value>,
}

/// The result of reading a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rendered {
    /// The value with conflicting paths omitted; `None` if the requested path itself is in conflict.
    pub value: Option<Value>,
    /// The paths in conflict, in order.
    pub conflicts: Vec<Conflict>,
    /// Number of versions hidden by last-writer-wins.
    pub hidden: u32,
    /// The dots of the unexpired versions in the subtree, in (path, dot) order. Includes deadlines and versions hidden by
    /// last-writer-wins.
    pub dots: Dots,
    /// The earliest expiry of any part of the value (Unix milliseconds); 0 for never. For equal siblings it is the latest, since
    /// the value remains visible until then.
    pub expiry_ms: u64,
}

impl Rendered {
    #[inline]
    pub(crate) fn expires_at(&self) -> ExpiresAt {
        ExpiresAt::from_stored(self.expiry_ms)
    }
}

/// The members of a set or document expire one by one, so a value has two expiry times.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum ExpiryOf {
    /// When the value first changes.
    #[default]
    FirstPart,
    /// When all of it is gone. At the root this is **the key's expiry**, which new members inherit and `TTL` reports.
    WholeValue,
}

/// Renders the subtree at `at`, or returns `None` if it is empty. Versions that expire at or before `now_ms` (Unix milliseconds, by
/// the reader's clock) are hidden. If the path leads into an array, the result has that array's dot and expiry.
///
/// * Object members are sorted bytewise by name.
/// * Siblings that differ in kind or value are a conflict; equal siblings appear once.
/// * A scalar, array or bytes value concurrent with an object is a conflict at that path. Conflicts inside the object are omitted
///   from its JSON and listed separately. An empty object does not conflict with a non-empty one.
/// * Objects that were written whole and concurrently are a conflict too. Each is complete: it has the fields of all patches, and is
///   repeated for each value of a field in conflict. A path that only some of them have is in conflict too, even with one value.
/// * Counter increments at a path render as their exact sum; any that is not eight bytes long counts as 0. A counter TTL hides the
///   increments that it expires and is not shown itself.
/// * Set elements are children of the set's path. In JSON they render as an array of distinct strings, in hex if not UTF-8.
/// * Bytes at the root render as `Value::Bytes`, or `Value::Typed` with a content type. Clients cannot write bytes elsewhere; there
///   they would render as a string, in hex if not UTF-8. A typed value with a malformed content type renders entirely as bytes.
/// * With `last_writer_wins`, each conflict resolves to the newest version by (time, dot), ranking an object by its newest leaf.
///   The losing versions are counted in `hidden` and no conflicts are listed. A plain value also loses to one that has expired. The
///   fields of an object that loses above `at` are missing.
pub fn render(entry: &Entry, at: &Path, now_ms: u64, last_writer_wins: bool) -> Option<Rendered> {
    render_with(entry, at, now_ms, last_writer_wins, ExpiryOf::FirstPart)
}

/// Like [`render`], with a choice of what [`Rendered::expires_at`] reports.
pub(crate) fn render_with(entry: &Entry, at: &Path, now_ms: u64, last_writer_wins: bool, expiry: ExpiryOf) -> Option<Rendered> {
    if let [version] = entry.live()
        && matches!(version.kind, Kind::Bytes | Kind::Typed)
        && version.path.is_root()
        && at.is_root()
    {
        // Fast path for a plain value.
        let value = Some(bytes_value(version));
        let dots = [version.dot].into();
        let rendered = Rendered { value, conflicts: Vec::new(), hidden: 0, dots, expiry_ms: version.expires_at.to_stored() };
        return (!entry.expiries().has_expired(version, now_ms)).then_some(rendered);
    }

    with_visible(entry, at, now_ms, last_writer_wins, |expiries, visible, dots| {
        let depth = at.as_bytes().len();
        let unexpired = entry.live().iter().filter(|version| !expiries.has_expired(version, now_ms));
        let is_disputed =
            !last_writer_wins && !at.is_root() && may_have_rivals_above(entry.live(), at) && is_disputed(unexpired, at);

        let mut renderer = Renderer { expiries, expiry, ..Renderer::default() };
        let value = if is_disputed {
            renderer.record_dispute(visible, depth);
            None
        } else {
            renderer.value_at(visible, depth, last_writer_wins)
        };
        Rendered { value, conflicts: renderer.conflicts, hidden: renderer.hidden, dots, expiry_ms: renderer.expires_at.to_stored() }
    })
}

/// Passes the unexpired values at or below a path to `finish`, with the dots of [`Rendered::dots`]. `None` if there is no value.
fn with_visible<T>(
    entry: &Entry,
    at: &Path,
    now_ms: u64,
    last_writer_wins: bool,
    finish: impl FnOnce(Expiries, &[&Version], Dots) -> T,
) -> Option<T> {
    let versions = entry.live();
    let expiries = entry.expiries();
    let is_unexpired = |version: &Version| !expiries.has_expired(version, now_ms);
    let may_lose = last_writer_wins && !at.is_root() && may_have_rivals_above(versions, at);
    let losers = if may_lose { losers_above(versions.iter().filter(|version| is_unexpired(version)), at) } else { Vec::new() };
    let is_live = |version: &Version| is_unexpired(version) && !losers.contains(&version.whole);
    let is_masked = |version: &Version| last_writer_wins && expiries.is_masked(versions, version, now_ms);

    let from = if at.is_root() { 0 } else { versions.partition_point(|version| version.path < *at) };
    let below = versions[from..].iter().take_while(|version| at.contains(&version.path));
    let arrays = versions[..from].iter().filter(|version| version.is_array_above(at) && is_live(version));
    let elements = array_elements(arrays, at, last_writer_wins);

    let mut visible: SmallVec<&Version, 8> = SmallVec::with_capacity(if at.is_root() { versions.len() } else { 0 });
    elements.iter().chain(below.filter(|version| is_live(version))).for_each(|version| visible.push(version));

    // The context of a path read is these dots alone, so they must include the markers. A root read's context has them anyway.
    let mut dots = Dots::with_capacity(visible.len());
    if at.is_root() {
        tagged(versions).filter(|version| is_live(version)).for_each(|version| dots.push(version.dot));
    } else {
        dots.extend(visible.iter().map(|version| version.dot));
    }

    visible.retain(|version| version.kind != Kind::Term && !is_masked(version));
    if visible.is_empty() {
        return None;
    }

    Some(finish(expiries, &visible, dots))
}

/// The values that sibling arrays have at a path, as if each were a leaf there.
#[inline]
fn array_elements<'a>(arrays: impl Iterator<Item = &'a Version> + Clone, at: &Path, last_writer_wins: bool) -> Vec<Version> {
    let Some(newest) = arrays.clone().max_by_key(|array| (array.time, array.dot)) else { return Vec::new() };
    if last_writer_wins && newest.array_element(at).is_none() {
        return Vec::new();
    }
    arrays.filter_map(|array| Some(Version { path: at.clone(), value: array.array_element(at)?, ..*array })).collect()
}

/// Fast path: returns the subtree's only version if it is a scalar or array that can be emitted as is.
fn single_leaf<'a>(versions: &[&'a Version], depth: usize) -> Option<&'a Version> {
    match versions {
        [version] if version.path.as_bytes().len() == depth && matches!(version.kind, Kind::Scalar | Kind::Array) => Some(version),
        _ => None,
    }
}

#[derive(Default)]
struct Renderer {
    expiries: Expiries,
    expiry: ExpiryOf,
    out: Vec<u8>,
    conflicts: Vec<Conflict>,
    hidden: u32,
    expires_at: ExpiresAt,
}

impl Renderer {
    /// The value at the requested path; `None` if that path is in conflict.
    fn value_at(&mut self, versions: &[&Version], depth: usize, last_writer_wins: bool) -> Option<Value> {
        if let Some(leaf) = single_leaf(versions, depth) {
            self.expires_at = self.expiries.of(leaf);
            return Some(Value::Json(leaf.value.clone()));
        }

        let candidate = self.choose(versions, depth, last_writer_wins)?;
        Some(self.value(&candidate, depth, last_writer_wins))
    }

    /// Resolves the requested path, and records its expiry.
    fn choose<'a>(&mut self, versions: &[&'a Version], depth: usize, last_writer_wins: bool) -> Option<Candidate<'a>> {
        let Some(candidate) = self.resolve(candidates(versions, depth), depth, last_writer_wins) else {
            self.expires_at = self.expiry_of(versions, self.expiry);
            return None;
        };

        // Equal siblings are one value, which remains visible until the last of them expires.
        let expiry = if candidate.shape == Shape::Leaf { ExpiryOf::WholeValue } else { self.expiry };
        self.expires_at = self.expiry_of(&candidate.versions, expiry);
        Some(candidate)
    }

    fn expiry_of(&self, versions: &[&Version], expiry: ExpiryOf) -> ExpiresAt {
        let expiries = versions.iter().map(|version| self.expiries.of(version));
        match unless_mutant!(KeyExpiresEarly, expiry, ExpiryOf::FirstPart) {
            ExpiryOf::FirstPart => expiries.min().unwrap_or(ExpiresAt::NEVER),
            ExpiryOf::WholeValue => expiries.max().unwrap_or(ExpiresAt::NEVER),
        }
    }

    /// Picks the candidate to show. With several, picks the newest under last-writer-wins; otherwise records a conflict and returns
    /// `None`.
    fn resolve<'a>(&mut self, mut candidates: Candidates<'a>, depth: usize, last_writer_wins: bool) -> Option<Candidate<'a>> {
        if candidates.len() <= 1 {
            return candidates.pop();
        }

        if last_writer_wins {
            let newest = (0..candidates.len()).max_by_key(|index| candidates[*index].rank(depth))?;
            let chosen = candidates.swap_remove(newest);
            let hidden = candidates::hidden_by(&chosen, &candidates).dots().count();
            self.hidden = self.hidden.saturating_add(u32::try_from(hidden).unwrap_or(u32::MAX));
            return Some(chosen);
        }

        self.record_conflict(&candidates, depth);
        None
    }

    /// Records the conflict at a requested path that some whole siblings lack. Those have only the fields of patches there.
    #[cold]
    fn record_dispute(&mut self, versions: &[&Version], depth: usize) {
        let patched = Vec::from_iter(versions.iter().copied().filter(|version| !version.whole.spans(depth)));
        let mut all = candidates(versions, depth);
        for object in candidates(&patched, depth) {
            if !all.iter().any(|candidate| candidate.versions == object.versions) && object.shape == Shape::Map {
                all.push(object);
            }
        }

        self.record_conflict(&all, depth);
        self.expires_at = self.expiry_of(versions, self.expiry);
    }

    fn record_conflict(&mut self, candidates: &[Candidate<'_>], depth: usize) {
        let path = Path::from_checked(Bytes::copy_from_slice(&candidates[0].versions[0].path.as_bytes()[..depth]));
        let at = self.conflicts.len();
        self.conflicts.push(Conflict { path: path.to_text(), values: Vec::new() });

        // Nested conflicts are listed after this one. The client must see them, because the response's context includes their dots.
        let has_several_objects = candidates.iter().filter(|candidate| candidate.shape == Shape::Map).count() > 1;
        for candidate in candidates {
            let value = self.value(candidate, depth, false);
            if has_several_objects {
                // The list could not tell to which object a nested conflict belongs.
                let nested = self.conflicts.split_off(at + 1);
                let complete = copies::complete(Some(&value), &nested, path.depth());
                self.conflicts[at].values.extend(complete.unwrap_or_else(|_| vec![value]));
            } else {
                self.conflicts[at].values.push(value);
            }
        }
    }

    fn value(&mut self, candidate: &Candidate<'_>, depth: usize, last_writer_wins: bool) -> Value {
        let first = candidate.versions[0];
        match (candidate.shape, first.kind) {
            (Shape::Leaf, Kind::Bytes | Kind::Typed) if depth == 0 => bytes_value(first),
            (Shape::Leaf, Kind::Scalar | Kind::Array) => Value::Json(first.value.clone()),
            (Shape::Counter, _) => Value::Counter(sum(&candidate.versions).to_string().into()),
            (Shape::Set, _) => Value::Set(Members::new(distinct_paths(&candidate.versions).map(last_member))),
            _ => {
                // This is the size of an object of scalars, with its quotes, colons, commas and braces.
                let member_bytes =
                    |version: &&Version| (version.path.as_bytes().len() - depth).min(NAME_BYTES_RESERVED) + version.value.len() + 3;
                let capacity = 1 + candidate.versions.iter().map(member_bytes).sum::<usize>();
                let before = std::mem::replace(&mut self.out, Vec::with_capacity(capacity));
                self.write(candidate, depth, last_writer_wins);
                Value::Json(std::mem::replace(&mut self.out, before).into())
            }
        }
    }

    fn write(&mut self, candidate: &Candidate<'_>, depth: usize, last_writer_wins: bool) {
        let first = candidate.versions[0];
        match (candidate.shape, first.kind) {
            (Shape::Leaf, Kind::Bytes) => write_string(&bytes_text(&first.value), &mut self.out),
            (Shape::Leaf, Kind::Typed) => match bytes_value(first) {
                Value::Typed(typed) => write_string(&bytes_text(&typed.bytes()), &mut self.out),
                _ => write_string(&bytes_text(&first.value), &mut self.out),
            },
            (Shape::Leaf, Kind::Element) => write_string(&bytes_text(&last_member(&first.path)), &mut self.out),
            (Shape::Leaf, _) => self.out.extend(&first.value),
            (Shape::Counter, _) => self.out.extend(sum(&candidate.versions).to_string().bytes()),
            (Shape::Set, _) => self.write_set(&candidate.versions),
            (Shape::Map, _) => self.write_map(&candidate.versions, depth, last_writer_wins),
        }
    }

    fn write_set(&mut self, elements: &[&Version]) {
        for (index, path) in distinct_paths(elements).enumerate() {
            self.out.push(if index == 0 { b'[' } else { b',' });
            write_string(&bytes_text(&last_member(path)), &mut self.out);
        }
        self.out.push(b']');
    }

    /// Members in conflict are left out. Recursion is bounded by the depth of paths.
    fn write_map(&mut self, versions: &[&Version], depth: usize, last_writer_wins: bool) {
        let members = versions.partition_point(|version| version.path.as_bytes().len() == depth);
        self.out.push(b'{');
        for member in versions[members..].chunk_by(|a, b| segment(a, depth) == segment(b, depth)) {
            let segment = segment(member[0], depth);
            let below = depth + segment.len();
            if let Some(leaf) = single_leaf(member, below) {
                write_name(segment, &mut self.out);
                self.out.extend(&leaf.value);
            } else if let Some(candidate) = self.resolve(candidates(member, below), below, last_writer_wins) {
                write_name(segment, &mut self.out);
                self.write(&candidate, below, last_writer_wins);
            }
        }
        self.out.push(b'}');
    }
}

/// Appends the name of a member, after a comma unless it is the first. `segment` includes its terminator.
#[inline]
fn write_name(segment: &[u8], out: &mut Vec<u8>) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }

    // A path escapes only control characters, so any other name is stored as it is.
    let name = &segment[..segment.len() - 1];
    if !write_literal(name, out) {
        write_string(&segment_name(name), out);
    }
    out.push(b':');
}

/// The path segment at byte offset `depth`, including its terminator. Panics if there is none.
fn segment(version: &Version, depth: usize) -> &[u8] {
    let below = &version.path.as_bytes()[depth..];
    let end = below.iter().position(|byte| *byte == 0).expect("a segment has a terminator");
    &below[..=end]
}

/// The distinct paths of versions sorted by (path, dot).
fn distinct_paths<'a>(versions: &[&'a Version]) -> impl Iterator<Item = &'a Path> {
    versions.chunk_by(|a, b| a.path == b.path).map(|same| &same[0].path)
}

/// Decodes a set element from the last segment of its path.
pub(super) fn last_member(path: &Path) -> Bytes {
    element_member(&path.segments().last().unwrap_or_default())
}

/// Renders bytes with their content type, if any. A malformed type, from a faulty peer or disk, falls back to the raw bytes.
fn bytes_value(version: &Version) -> Value {
    match version.kind {
        Kind::Typed => Typed::from_packed(version.value.clone()).map_or_else(|_| Value::Bytes(version.value.clone()), Value::Typed),
        _ => Value::Bytes(version.value.clone()),
    }
}

/// Bytes as they appear in JSON: in hex if they are not UTF-8.
pub(super) fn bytes_text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("{:x}", Bytes::copy_from_slice(bytes)),
    }
}

pub(super) fn sum(amounts: &[&Version]) -> i128 {
    amounts.iter().map(|version| i128::from(version.amount())).sum()
}
