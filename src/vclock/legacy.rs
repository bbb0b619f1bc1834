//! The marks with which releases up to 0.4.0 changed expiries, before deadlines. Each is a [`Kind::Term`] without bytes. Stored
//! entries keep them, since a peer that converted its own would differ from the other replicas in their hashes.
//!
//! A *counter TTL* ends the amounts at its path that were written before it ends. Two kinds of *marker* let a value that has
//! copied its key's expiry follow a concurrent change of that:
//!
//! * A value's own marker has the next dot, and the same path, timestamp and expiry. It is always copied or superseded together
//!   with the value.
//! * An *extension* records that a set or document lives from its timestamp until its expiry. Each change of an existing expiry
//!   writes one at [`EXPIRY_PATH`], and keeps the timestamp of the last. An inherited expiry within that span is outdated. One
//!   from before it belongs to an earlier life of the key.

use super::version::Version;
use super::{Dot, EXPIRY_PATH, Entry, ExpiresAt, Kind, Path, Timestamp, at_path};
use crate::broken::mutant;
use std::collections::BTreeMap;

/// The effect of an entry's marks.
#[derive(Default)]
pub(super) struct Marks {
    counter_ttls: Vec<Version>,
    /// The versions that outlive their inherited expiry.
    extended: BTreeMap<Dot, ExpiresAt>,
}

impl Marks {
    /// `versions` must be sorted by path, then dot. `of_key` includes the extensions.
    pub fn new(versions: &[Version], of_key: &[Version]) -> Marks {
        let mut extended = BTreeMap::new();
        for [value, marker] in marked_values(versions) {
            let expires_at = inherited_expiry(versions, of_key, value);
            if expires_at != value.expires_at {
                extended.extend([(value.dot, expires_at), (marker.dot, expires_at)]);
            }
        }
        Marks { counter_ttls: without_markers(versions).filter(|version| is_mark(version)).cloned().collect(), extended }
    }

    /// The expiry of a version unless a deadline governs it.
    #[inline]
    pub fn expiry_of(&self, version: &Version) -> ExpiresAt {
        if version.kind == Kind::Amount && !version.has_life() && version.expires_at.is_never() {
            return counter_ttl(&self.counter_ttls, &version.path, version.time);
        }
        self.extended.get(&version.dot).copied().unwrap_or(version.expires_at)
    }
}

/// The earliest counter TTL that applies to an amount with this path and timestamp.
#[inline]
pub(crate) fn counter_ttl(versions: &[Version], path: &Path, time: Timestamp) -> ExpiresAt {
    let ttls = without_markers(at_path(versions, path)).filter(|other| is_mark(other) && other.expires_amount_at(time));
    ttls.map(|ttl| ttl.expires_at).min().unwrap_or(ExpiresAt::NEVER)
}

fn is_mark(version: &Version) -> bool {
    version.kind == Kind::Term && !version.is_deadline()
}

fn is_marker_of(value: &Version, marker: &Version) -> bool {
    is_mark(marker)
        && !value.kind.is_counter()
        && marker.dot == Dot { counter: value.dot.counter.wrapping_add(1), ..value.dot }
        && (marker.time, marker.expires_at, &marker.path) == (value.time, value.expires_at, &value.path)
}

/// Each value with an inherited expiry, and its marker. `versions` must be sorted by path, then dot.
fn marked_values(versions: &[Version]) -> impl Iterator<Item = [&Version; 2]> {
    versions.windows(2).filter(|pair| is_marker_of(&pair[0], &pair[1])).map(|pair| [&pair[0], &pair[1]])
}

/// All versions but the markers and the key's deadlines. `versions` must be sorted by path, then dot.
pub(crate) fn without_markers(versions: &[Version]) -> impl Iterator<Item = &Version> {
    tagged(versions).filter(|version| !version.is_key_expiry())
}

/// The versions that an ETag covers: all but the markers.
pub(crate) fn tagged(versions: &[Version]) -> impl Iterator<Item = &Version> {
    let is_extension = |version: &Version| version.is_key_expiry() && is_mark(version);
    let is_marker = move |at: usize| is_extension(&versions[at]) || (at > 0 && is_marker_of(&versions[at - 1], &versions[at]));
    (0..versions.len()).filter(move |at| !is_marker(*at)).map(|at| &versions[at])
}

/// `versions` must be sorted by path.
fn extensions(versions: &[Version]) -> impl Iterator<Item = &Version> + Clone {
    at_path(versions, &EXPIRY_PATH).iter().filter(|version| is_mark(version))
}

/// Applies extensions, each given as its start and its expiry, to an inherited expiry. Times are Unix milliseconds.
fn extend(inherited: ExpiresAt, spans: impl Iterator<Item = (u64, ExpiresAt)>) -> ExpiresAt {
    // An expiry from before the extension's start belongs to an earlier life of the key.
    let applies = |start_ms: u64| {
        mutant!(NewKeyExtendsOld, return true);
        !inherited.has_passed(start_ms)
    };
    let expiries = spans.filter(|(start_ms, _)| applies(*start_ms)).map(|(_, expires_at)| expires_at);
    expiries.fold(inherited, Ord::max)
}

/// The effective expiry of a marked value and its marker. `versions` must be sorted by path.
fn inherited_expiry(versions: &[Version], of_key: &[Version], value: &Version) -> ExpiresAt {
    // A string gets no extension, so that it stays a single version. Its new expiry shows in the rewritten copy of the old value.
    let siblings = versions.iter().take_while(|other| value.path.is_root() && other.path.is_root());
    let replaced = siblings.filter(|other| !other.kind.is_counter() && other.time < value.time);
    extend(value.expires_at, extensions(of_key).chain(replaced).map(|other| (other.time.wall_ms(), other.expires_at)))
}

impl Entry {
    /// The dots of the marked values and of the markers on which they depend.
    pub(crate) fn marked_dots(&self) -> impl Iterator<Item = Dot> {
        let mut marked = marked_values(self.live()).flatten().peekable();
        let is_needed = marked.peek().is_some();
        marked.chain(extensions(self.live()).filter(move |_| is_needed)).map(|version| version.dot)
    }
}
