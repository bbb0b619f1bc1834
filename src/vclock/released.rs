//! The released form of a version, which has no life, and the functions that take or return it. henge itself does not use them.

use super::version::{self, Life};
use super::{Dot, DotSet, Entry, ExpiresAt, Expiries, Kind, Leaf, Path, Size, Timestamp, counter_ttl};
use bytes::Bytes;
use smallvec::SmallVec;
use std::sync::OnceLock;

/// One written leaf of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The write's unique id.
    pub dot: Dot,
    /// The leaf's path in the document; empty for a plain value.
    pub path: Path,
    /// The value's type.
    pub kind: Kind,
    /// The value, encoded according to `kind`.
    pub value: Bytes,
    /// Hybrid logical time of the write; see [`Timestamp`].
    pub time: Timestamp,
    /// Expiry time in Unix milliseconds; 0 for never.
    pub expiry_ms: u64,
}

/// A list of versions that does not allocate in the usual case of one.
pub type Versions = SmallVec<[Version; 1]>;

/// The result of [`Entry::versions`], from its first call until the entry changes.
#[derive(Default)]
pub(super) struct Converted(OnceLock<Box<Versions>>);

impl Clone for Converted {
    fn clone(&self) -> Converted {
        Converted::default()
    }
}

impl std::fmt::Debug for Converted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl Version {
    fn from_stored(stored: &version::Version) -> Version {
        let version::Version { dot, path, kind, value, time, expires_at, life: _ } = stored.clone();
        Version { dot, path, kind, value, time, expiry_ms: expires_at.to_stored() }
    }

    pub(crate) fn to_stored(&self) -> version::Version {
        let Version { dot, path, kind, value, time, expiry_ms } = self.clone();
        version::Version { dot, path, kind, value, time, expires_at: ExpiresAt::from_stored(expiry_ms), life: Life::OWN }
    }

    pub(crate) fn all_to_stored<'a>(versions: impl IntoIterator<Item = &'a Version>) -> Vec<version::Version> {
        versions.into_iter().map(Version::to_stored).collect()
    }
}

impl Entry {
    /// Creates an entry from versions in any order and an explicit context. If two versions share a dot, the greater is kept.
    pub fn new(versions: impl Into<Versions>, context: DotSet) -> Entry {
        Entry::of(Version::all_to_stored(&versions.into()), context)
    }

    /// The live versions, sorted by path, then dot.
    pub fn versions(&self) -> &[Version] {
        self.converted.0.get_or_init(|| Box::new(self.live().iter().map(Version::from_stored).collect()))
    }

    /// Returns the versions and the explicit context.
    pub fn into_parts(self) -> (Versions, DotSet) {
        let (versions, context) = self.split();
        (versions.iter().map(Version::from_stored).collect(), context)
    }

    /// A version's effective expiry in Unix milliseconds; 0 for never.
    pub fn expiry_of(&self, version: &Version) -> u64 {
        let found = self.live().binary_search_by_key(&(&version.path, version.dot), |other| (&other.path, other.dot));
        let life = found.map_or(Life::OWN, |at| self.live()[at].life);
        Expiries::at(self.live(), &version.path).of(&version::Version { life, ..version.to_stored() }).to_stored()
    }
}

impl Leaf {
    /// The version that this leaf becomes when it is written.
    pub fn into_version(self, dot: Dot, time: Timestamp, expiry_ms: u64) -> Version {
        Version::from_stored(&self.stamp(dot, time, ExpiresAt::from_stored(expiry_ms)))
    }
}

impl Size {
    /// Measures versions.
    pub fn of<'a>(versions: impl IntoIterator<Item = &'a Version>) -> Size {
        Size::measure(&Version::all_to_stored(versions))
    }
}

/// The effective expiry of `version` among `versions`, which must be sorted by path. Unix milliseconds; 0 for never. Only
/// [`Entry::expiry_of`] knows the lives of values.
pub fn effective_expiry(versions: &[Version], version: &Version) -> u64 {
    Expiries::new(&Version::all_to_stored(versions)).of(&version.to_stored()).to_stored()
}

/// The expiry of an increment that was written at this path and time before protocol 6, in Unix milliseconds; 0 for never.
pub fn increment_expiry(versions: &[Version], path: &Path, time: Timestamp) -> u64 {
    counter_ttl(&Version::all_to_stored(versions), path, time).to_stored()
}
