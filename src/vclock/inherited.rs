//! Inherited expiries: those that a write has copied from its key, at a replica that may have missed a change of the key's expiry.
//!
//! Two kinds of *marker* let such a value follow that change without being written again. Both are a [`Kind::Term`], which earlier
//! releases take for the TTL of an empty counter.
//!
//! * A value's own marker has the next dot, and the same path, timestamp and expiry. It is always copied or superseded together
//!   with the value.
//! * An *extension* records that a set or document lives from its timestamp until its expiry. Each change of an existing expiry
//!   writes one at [`EXTENSION_PATH`], and keeps the timestamp of the last. An inherited expiry within that span is outdated. One
//!   from before it belongs to an earlier life of the key.

use super::{Dot, Entry, Kind, Path, Version};
use crate::broken::mutant;

pub(crate) static EXTENSION_PATH: Path = Path::from_static(b"\x7fhenge:extension\x7f\0");

impl Version {
    pub(crate) fn is_extension(&self) -> bool {
        self.kind == Kind::Term && self.path == EXTENSION_PATH
    }
}

fn is_marker_of(value: &Version, marker: &Version) -> bool {
    marker.kind == Kind::Term
        && !value.kind.is_counter()
        && marker.dot == Dot { counter: value.dot.counter.wrapping_add(1), ..value.dot }
        && (marker.time, marker.expiry_ms, &marker.path) == (value.time, value.expiry_ms, &value.path)
}

/// Each value with an inherited expiry, and its marker. `versions` must be sorted by path, then dot.
pub(crate) fn marked_values(versions: &[Version]) -> impl Iterator<Item = [&Version; 2]> {
    versions.windows(2).filter(|pair| is_marker_of(&pair[0], &pair[1])).map(|pair| [&pair[0], &pair[1]])
}

/// All versions but the markers. `versions` must be sorted by path, then dot.
pub(crate) fn without_markers(versions: &[Version]) -> impl Iterator<Item = &Version> {
    let is_marker = |at: usize| versions[at].is_extension() || (at > 0 && is_marker_of(&versions[at - 1], &versions[at]));
    (0..versions.len()).filter(move |at| !is_marker(*at)).map(|at| &versions[at])
}

/// Orders expiry times, of which 0 is the latest.
pub(super) fn end_ms(expiry_ms: u64) -> u64 {
    if expiry_ms == 0 { u64::MAX } else { expiry_ms }
}

/// `versions` must be sorted by path.
pub(crate) fn extensions(versions: &[Version]) -> impl Iterator<Item = &Version> + Clone {
    let from = versions.partition_point(|version| version.path < EXTENSION_PATH);
    versions[from..].iter().take_while(|version| version.path == EXTENSION_PATH).filter(|version| version.kind == Kind::Term)
}

/// Applies extensions, each given as its start and its expiry, to an inherited expiry. Times are Unix milliseconds.
pub(super) fn extend(inherited_ms: u64, spans: impl Iterator<Item = (u64, u64)>) -> u64 {
    // An expiry from before the extension's start belongs to an earlier life of the key.
    let applies = |start_ms: u64| {
        mutant!(NewKeyExtendsOld, return true);
        start_ms < inherited_ms
    };
    let expiries = spans.filter(|(start_ms, _)| applies(*start_ms)).map(|(_, expiry_ms)| expiry_ms);
    expiries.fold(inherited_ms, |a, b| std::cmp::max_by_key(a, b, |expiry_ms| end_ms(*expiry_ms)))
}

/// The effective expiry of a marked value and its marker. `versions` must be sorted by path.
pub(super) fn inherited_expiry(versions: &[Version], value: &Version) -> u64 {
    // A string gets no extension, so that it stays a single version. Its new expiry shows in the rewritten copy of the old value.
    let siblings = versions.iter().take_while(|other| value.path.is_root() && other.path.is_root());
    let replaced = siblings.filter(|other| !other.kind.is_counter() && other.time < value.time);
    extend(value.expiry_ms, extensions(versions).chain(replaced).map(|other| (other.time.wall_ms(), other.expiry_ms)))
}

/// The effective expiry of any version but an amount. `versions` must be sorted by path, then dot.
pub(super) fn value_expiry(versions: &[Version], version: &Version) -> u64 {
    let at = versions.partition_point(|other| (&other.path, other.dot) < (&version.path, version.dot));
    let neighbours = &versions[at.saturating_sub(1)..versions.len().min(at + 2)];
    let pair = marked_values(neighbours).find(|pair| pair.iter().any(|other| other.dot == version.dot));
    pair.map_or(version.expiry_ms, |[value, _]| inherited_expiry(versions, value))
}

impl Entry {
    /// The dots of the marked values and of the markers on which they depend.
    pub(crate) fn marked_dots(&self) -> impl Iterator<Item = Dot> {
        let mut marked = marked_values(self.versions()).flatten().peekable();
        let is_needed = marked.peek().is_some();
        marked.chain(extensions(self.versions()).filter(move |_| is_needed)).map(|version| version.dot)
    }

    /// True if the last member has been removed and has left extensions, which may never expire.
    pub(crate) fn has_only_extensions(&self) -> bool {
        !self.versions().is_empty() && self.versions().iter().all(Version::is_extension)
    }
}
