//! When each version of an entry expires, and when it may be dropped.

use super::legacy::Marks;
use super::version::Version;
use super::{Deadline, EXPIRY_PATH, Entry, ExpiresAt, Kind, Newest, Path};
use crate::broken::mutant;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Computes the effective expiries of an entry's versions.
#[derive(Default)]
pub struct Expiries {
    /// The deadlines of the whole key.
    of_key: SmallVec<Deadline, 1>,
    /// `None` in the usual case that no path has a change of its own.
    of_paths: Option<Box<PathChanges>>,
}

#[derive(Default)]
struct PathChanges {
    of_counters: BTreeMap<Path, Vec<Deadline>>,
    marks: Marks,
}

impl Expiries {
    /// `versions` must be sorted by path, then dot.
    #[inline]
    pub fn new(versions: &[Version]) -> Expiries {
        if versions.iter().all(|version| version.kind != Kind::Term) {
            return Expiries::default();
        }
        Expiries::of_part(versions, at_path(versions, &EXPIRY_PATH))
    }

    /// Like [`Expiries::new`], but valid only for the versions at one path.
    pub fn at(versions: &[Version], path: &Path) -> Expiries {
        Expiries::of_part(at_path(versions, path), at_path(versions, &EXPIRY_PATH))
    }

    /// For all versions of some paths, in an entry that has `of_key` at [`EXPIRY_PATH`].
    pub fn of_part(versions: &[Version], of_key: &[Version]) -> Expiries {
        let mut expiries = Expiries::default();
        for deadline in of_key.iter().filter_map(Version::deadline) {
            expiries.of_key.push(deadline);
        }

        let mut has_marks = false;
        for term in versions.iter().filter(|version| version.kind == Kind::Term && !version.is_key_expiry()) {
            let changes = expiries.of_paths.get_or_insert_default();
            match term.deadline() {
                Some(deadline) => changes.of_counters.entry(term.path.clone()).or_default().push(deadline),
                None => has_marks = true,
            }
        }

        if has_marks {
            expiries.of_paths.get_or_insert_default().marks = Marks::new(versions, of_key);
        }
        expiries
    }

    #[inline]
    pub fn of(&self, version: &Version) -> ExpiresAt {
        if self.of_key.is_empty() && self.of_paths.is_none() { version.expires_at } else { self.apply_to(version) }
    }

    #[inline]
    pub fn has_expired(&self, version: &Version, wall_ms: u64) -> bool {
        self.of(version).has_passed(wall_ms)
    }

    /// True if last-writer-wins hides one of these versions behind a later sibling that has expired.
    pub fn is_masked(&self, versions: &[Version], version: &Version, wall_ms: u64) -> bool {
        version.is_plain() && plain_values(versions).any(|winner| self.masks(winner, version) && self.has_expired(winner, wall_ms))
    }

    /// When one of these versions no longer has any effect: when it has expired, and so have the siblings that it masks.
    #[inline]
    pub fn obsolete_at(&self, versions: &[Version], version: &Version) -> ExpiresAt {
        let mut obsolete_at = self.of(version);
        mutant!(ExpiredWinnerReclaimed, return obsolete_at);

        if !obsolete_at.is_never() && version.is_plain() {
            for loser in plain_values(versions).filter(|loser| self.masks(version, loser)) {
                obsolete_at = obsolete_at.max(self.of(loser));
            }
        }
        obsolete_at
    }

    /// A winner that a deadline has ended is reclaimed with that deadline, so it can mask nothing. Nor does a typed one,
    /// which may be a large object whose chunks would have to stay.
    fn masks(&self, winner: &Version, loser: &Version) -> bool {
        let can_stay = || winner.kind != Kind::Typed && self.of(winner) == winner.expires_at;
        (winner.time, winner.dot) > (loser.time, loser.dot) && can_stay() && winner.value != loser.value
    }

    fn apply_to(&self, version: &Version) -> ExpiresAt {
        let own_expiry = self.of_paths.as_ref().map_or(version.expires_at, |changes| changes.marks.expiry_of(version));
        if version.kind == Kind::Term {
            return own_expiry;
        }

        // Of concurrent deadlines the longest holds, so that no extension is lost.
        let longest = |deadlines: &[Deadline]| {
            let governing = deadlines.iter().filter(|deadline| deadline.governs(Newest::of(version), own_expiry));
            governing.map(|deadline| (deadline.time, deadline.expires_at)).max_by_key(|(_, expires_at)| *expires_at)
        };
        let of_key = longest(&self.of_key);
        let of_counter = self
            .of_paths
            .as_ref()
            .and_then(|changes| changes.of_counters.get(&version.path))
            .filter(|_| version.kind == Kind::Amount);

        // A counter's deadline cannot supersede that of its key, which other members need. The newer of the two holds.
        // Every release must break a tie in the same way, so expiries compare in their stored form.
        let both = of_key.into_iter().chain(of_counter.and_then(|deadlines| longest(deadlines)));
        both.max_by_key(|(time, expires_at)| (*time, expires_at.to_stored())).map_or(own_expiry, |(_, expires_at)| expires_at)
    }
}

impl Entry {
    /// The effective expiries of its versions.
    #[inline]
    pub fn expiries(&self) -> Expiries {
        Expiries::new(self.live())
    }

    /// True if a last-writer-wins read finds a value.
    pub(crate) fn has_winner(&self, wall_ms: u64) -> bool {
        let expiries = self.expiries();
        let mut values = self.live().iter().filter(|version| version.kind != Kind::Term);
        values.any(|value| !expiries.has_expired(value, wall_ms) && !expiries.is_masked(self.live(), value, wall_ms))
    }

    /// True if the last member has been removed and has left the key's expiry, which may be never.
    pub(crate) fn has_only_key_expiries(&self) -> bool {
        !self.live().is_empty() && self.live().iter().all(Version::is_key_expiry)
    }
}

/// When the expiries of a key without values count as obsolete. The delay of reclaiming lets concurrent additions arrive first.
pub(crate) fn unused_at(key_expiries: &[Version]) -> ExpiresAt {
    key_expiries
        .iter()
        .filter_map(Version::deadline)
        .map(|deadline| ExpiresAt::at(deadline.time.wall_ms()))
        .fold(ExpiresAt::EARLIEST, Ord::max)
}

/// `versions` must be sorted by path.
pub(crate) fn at_path<'a>(versions: &'a [Version], path: &Path) -> &'a [Version] {
    let from = if path.is_root() { 0 } else { versions.partition_point(|version| version.path < *path) };
    let rest = &versions[from..];
    &rest[..rest.iter().take_while(|version| version.path == *path).count()]
}

/// The versions at and below a path. `versions` must be sorted by path.
pub(crate) fn subtree<'a>(versions: &'a [Version], path: &Path) -> &'a [Version] {
    let rest = &versions[versions.partition_point(|version| version.path < *path)..];
    &rest[..rest.partition_point(|version| path.contains(&version.path))]
}

fn plain_values(versions: &[Version]) -> impl Iterator<Item = &Version> {
    versions.iter().take_while(|version| version.path.is_root()).filter(|version| version.is_plain())
}
