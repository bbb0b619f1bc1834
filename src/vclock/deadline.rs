//! Deadlines: versions that give other versions a new expiry. Those keep their dots, so a change of expiry undoes no delete.
//!
//! A deadline is a [`Kind::Term`]. At [`EXPIRY_PATH`] it applies to the whole key, and at any other path to the counter there. Its
//! value is four little-endian words: `last_born`, `since_ms`, `until` and `digest`.

use super::packed::VersionRef;
use super::version::Version;
use super::{Entry, ExpiresAt, Kind, Leaf, Path, Timestamp};
use crate::broken::unless_mutant;

/// The path of the versions that change the expiry of a whole key.
pub(crate) static EXPIRY_PATH: Path = Path::from_static(ENCODED_EXPIRY_PATH);
const ENCODED_EXPIRY_PATH: &[u8; 18] = b"\x7fhenge:extension\x7f\0";

/// A decoded deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Deadline {
    pub expires_at: ExpiresAt,
    /// When it was written.
    pub time: Timestamp,
    /// The start of the latest life that it found.
    pub last_born: Timestamp,
    /// Deadlines have kept the key alive without a break since this time.
    pub since_ms: u64,
    /// The expiry by the hybrid clock, which may be a minute ahead of the wall clock.
    pub until: Timestamp,
    /// If it is replicated without its values, the digest of the collection that has them. Otherwise 0.
    pub digest: u64,
}

/// The times that decide whether a deadline governs a value. Those of several values can be joined.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Newest {
    pub born: Timestamp,
    pub written: Timestamp,
}

impl Newest {
    pub fn of(version: &Version) -> Newest {
        Newest { born: version.deadline().map_or(version.born(), |deadline| deadline.last_born), written: version.time }
    }

    pub fn join(self, other: Newest) -> Newest {
        Newest { born: self.born.max(other.born), written: self.written.max(other.written) }
    }
}

impl Deadline {
    #[inline]
    pub(super) fn decode(VersionRef { kind, value, time, expires_at, .. }: VersionRef<'_>) -> Option<Deadline> {
        let (Kind::Term, ([last_born, since_ms, until, digest], [])) = (kind, value.as_chunks()) else { return None };
        Some(Deadline {
            expires_at,
            time,
            last_born: Timestamp(u64::from_le_bytes(*last_born)),
            since_ms: u64::from_le_bytes(*since_ms),
            until: Timestamp(u64::from_le_bytes(*until)),
            digest: u64::from_le_bytes(*digest),
        })
    }

    /// True if a value takes this deadline's expiry in place of its own.
    #[inline]
    pub fn governs(&self, value: Newest, own_expiry: ExpiresAt) -> bool {
        // A replica that has missed the deadline may have replaced the key.
        let is_later_life = unless_mutant!(DeadlineGovernsLaterLife, value.born > self.last_born, false);

        // A value can arrive after its key has expired and been created again.
        let had_expired = unless_mutant!(DeadlineRevivesExpired, own_expiry.has_passed(self.since_ms), false);

        // A site that has missed a shorter TTL still acknowledges writes after its end.
        let is_written_later =
            unless_mutant!(DeadlineHidesLaterWrite, value.written > self.until && own_expiry > self.expires_at, false);

        !(is_later_life || had_expired || is_written_later)
    }

    /// The leaf that, written with this deadline's time and expiry, stores it.
    pub fn to_leaf(self, path: Path) -> Leaf {
        let words = [self.last_born.0, self.since_ms, self.until.0, self.digest];
        Leaf { path, kind: Kind::Term, value: words.map(u64::to_le_bytes).concat().into() }
    }
}

impl Version {
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Deadline> {
        Deadline::decode(self.into())
    }

    #[inline]
    pub(crate) fn is_deadline(&self) -> bool {
        self.deadline().is_some()
    }

    /// True for a deadline of the whole key, or for the extension that preceded it (see `inherited`).
    #[inline]
    pub fn is_key_expiry(&self) -> bool {
        self.kind == Kind::Term && self.path.as_bytes() == ENCODED_EXPIRY_PATH
    }
}

impl Entry {
    /// True if it has a life or a deadline, which a legacy entry never has.
    pub(crate) fn has_lives(&self) -> bool {
        self.live().iter().any(|version| version.has_life() || version.is_deadline())
    }
}
