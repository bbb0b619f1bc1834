//! The lossless form of one key, which a backup reads from one cluster and restores into another.

use super::Manifest;
use crate::vclock::version::{Life, Version, Versions};
use crate::vclock::{
    Actor, Dot, DotSet, Entry, ExpiresAt, Kind, Leaf, PackError, Timestamp, Typed, Whole, has_rivals_anywhere, is_leaf_text, pack,
    unpack, without_markers,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher13};
use std::collections::BTreeMap;
use std::hash::Hasher;

/// The expiry of a version that only hides its siblings.
const EXPIRED: ExpiresAt = ExpiresAt::EARLIEST;
/// An upper bound on the encoded size of a version, without its path and value.
const VERSION_OVERHEAD_BYTES: usize = 64;

/// A key's versions with their timestamps and expiry times, and no context. Their dots only order siblings: a restore issues new
/// ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeySnapshot(Entry);

/// Why bytes are not a valid [`KeySnapshot`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The bytes are not a packed entry.
    #[error(transparent)]
    Encoding(#[from] PackError),
    /// The entry has a context, or no version.
    #[error("a snapshot must have at least one version and no context")]
    Shape,
    /// No write could have produced this version.
    #[error("the version of kind {0:?} at path {1:?} is invalid")]
    Version(Kind, String),
}

/// How [`Mutation::Restore`](super::Mutation::Restore) treats a key that exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RestoreMode {
    /// Leaves it alone.
    Keep,
    /// Replaces it, unless it has the snapshot's contents.
    Replace,
    /// Adds the snapshot's versions to it. This is not idempotent, so it needs a condition.
    Add,
}

/// The result of a restore. Its discriminant is sent as [`KeyResult::number`](super::KeyResult::number).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Restored {
    /// The key was absent, and has been written.
    Created = 0,
    /// The key had other contents, and has been written.
    Replaced = 1,
    /// The key already had these contents.
    Unchanged = 2,
    /// The key has other contents, which were kept.
    Conflict = 3,
    /// The whole snapshot has expired, so nothing was written.
    Expired = 4,
    /// The key has been deleted, as by an undo of its creation. No peer sends this.
    #[doc(hidden)]
    Deleted = 5,
}

impl Restored {
    /// The result with this discriminant.
    pub fn from_number(number: i64) -> Option<Restored> {
        use Restored::*;
        [Created, Replaced, Unchanged, Conflict, Expired].into_iter().find(|restored| *restored as i64 == number)
    }
}

impl KeySnapshot {
    /// The versions that have not expired at `wall_ms` (Unix milliseconds). It is empty if a read would find no value. An
    /// expired one stays, with the expiry 1, if it hides an older sibling from last-writer-wins reads.
    pub fn of(entry: &Entry, wall_ms: u64) -> KeySnapshot {
        KeySnapshot::build(entry, wall_ms, false, false)
    }

    /// Like [`KeySnapshot::of`], for what may be one of a key's [parts](KeySnapshot::parts). If the key `has_more` versions, any
    /// expired plain value may hide one.
    pub(crate) fn of_part(entry: &Entry, wall_ms: u64, has_more: bool) -> KeySnapshot {
        KeySnapshot::build(entry, wall_ms, true, has_more)
    }

    fn build(entry: &Entry, wall_ms: u64, is_part: bool, has_more: bool) -> KeySnapshot {
        let expiries = entry.expiries();
        let is_live = |version: &&Version| !expiries.has_expired(version, wall_ms);
        let has_lives = entry.has_lives();

        // Backups have neither lives, deadlines nor markers, so that every release can restore them.
        let mut versions = Versions::new();
        for version in without_markers(entry.live()).filter(is_live).filter(|version| !has_lives || version.kind != Kind::Term) {
            let expires_at = if version.kind == Kind::Amount && !has_lives { version.expires_at } else { expiries.of(version) };
            versions.push(Version { expires_at, life: Life::OWN, ..writable(version) });
        }
        for expired in entry.live().iter().filter(|version| version.is_plain() && version.kind != Kind::Typed && !is_live(version))
        {
            if has_more || !expiries.obsolete_at(entry.live(), expired).has_passed(wall_ms) {
                versions.push(Version { expires_at: EXPIRED, life: Life::OWN, ..expired.clone() });
            }
        }
        if has_lives {
            move_expiries_to_counter_ttls(&mut versions);
        }
        // Likewise, only a key that needs them names its whole values. A part cannot tell.
        if !is_part && !has_rivals_anywhere(entry.live()) {
            for version in &mut versions {
                version.whole = Whole::NONE;
            }
        }

        if versions.iter().all(|version| version.kind == Kind::Term) { KeySnapshot::default() } else { KeySnapshot::new(versions) }
    }

    fn new(versions: impl Into<Versions>) -> KeySnapshot {
        KeySnapshot(Entry::new(versions, DotSet::new()))
    }

    /// Parses untrusted bytes. [`KeySnapshot::validate`] checks the values.
    ///
    /// # Errors
    /// `Encoding` or `Shape`.
    pub fn decode(packed: &Bytes) -> Result<KeySnapshot, SnapshotError> {
        let entry = unpack(packed)?;
        if entry.live().is_empty() || !entry.context().is_empty() { Err(SnapshotError::Shape) } else { Ok(KeySnapshot(entry)) }
    }

    /// The encoding of an entry in the storage format.
    pub fn encode(&self) -> Bytes {
        pack(&self.0)
    }

    /// Checks that each version is one that a write could have produced.
    ///
    /// # Errors
    /// `Version`.
    pub fn validate(&self) -> Result<(), SnapshotError> {
        let invalid = self.live().iter().find(|version| version.has_life() || !is_valid(version));
        invalid.map_or(Ok(()), |version| Err(SnapshotError::Version(version.kind, version.path.to_text())))
    }

    /// The snapshot as an entry.
    pub fn entry(&self) -> &Entry {
        &self.0
    }

    /// The versions, sorted by path and dot.
    pub fn live(&self) -> &[Version] {
        self.0.live()
    }

    /// True if the key has no value.
    pub fn is_empty(&self) -> bool {
        self.live().is_empty()
    }

    /// The large objects among the versions, in their order.
    pub fn objects(&self) -> impl Iterator<Item = Manifest> {
        self.live().iter().filter_map(Manifest::stored_in)
    }

    /// True if a version has the attributes of an S3 object.
    pub(crate) fn has_attributes(&self) -> bool {
        self.live().iter().filter_map(Typed::stored_in).any(|typed| typed.has_attributes())
    }

    /// The snapshot without one of its large objects.
    #[must_use]
    pub fn without_object(&self, object: &Manifest) -> KeySnapshot {
        let is_other = |version: &&Version| Manifest::stored_in(version).as_ref() != Some(object);
        KeySnapshot::new(self.live().iter().filter(is_other).cloned().collect::<Versions>())
    }

    /// A snapshot of this object, with the timestamp and expiry of the first version.
    pub(crate) fn with_object(&self, object: &Manifest) -> KeySnapshot {
        let path = crate::vclock::Path::ROOT;
        let value = object.to_typed().into();
        KeySnapshot::new(Versions::from_iter(self.live().first().map(|first| Version { path, kind: Kind::Typed, value, ..*first })))
    }

    /// Identifies the contents in any cluster: it ignores dots, timestamps and the ids of objects. It is the wrapping sum of one
    /// hash per version, so the digests of a snapshot's [parts](KeySnapshot::parts) add up to its own.
    pub fn digest(&self) -> u128 {
        let expiries = self.0.expiries();
        let hash = |version: &Version| {
            let mut hasher = SipHasher13::new();
            hasher.write(&[version.kind as u8]);
            hasher.write(&expiries.of(version).to_stored().to_le_bytes());
            hasher.write(&(version.path.as_bytes().len() as u64).to_le_bytes());
            hasher.write(version.path.as_bytes());
            match Manifest::stored_in(version) {
                Some(Manifest { length, checksum, content_type, attributes, .. }) => {
                    // No other typed value starts with a zero.
                    hasher.write(&[&[0][..], &length.to_le_bytes(), &checksum.to_le_bytes(), content_type.as_bytes()].concat());
                    hasher.write(&attributes);
                }
                None => hasher.write(&version.value),
            }
            hasher.finish128().as_u128()
        };
        let is_value = |version: &&Version| version.kind != Kind::Term && version.expires_at != EXPIRED;
        self.live().iter().filter(is_value).map(hash).fold(0, u128::wrapping_add)
    }

    /// Splits a snapshot that one write cannot carry: one part for each of its [objects](KeySnapshot::objects), and then the other
    /// versions in parts of at most `bytes_max` encoded bytes, or of one value.
    pub fn parts(&self, bytes_max: usize) -> Vec<KeySnapshot> {
        // The parts may get their dots from different peers, so dots can no longer break ties between last writers.
        let mut versions = self.with_distinct_times();
        // A counter's amounts stay with the TTLs that expire them.
        let is_counter = |version: &Version| matches!(version.kind, Kind::Amount | Kind::Term);
        versions.sort_by(|a, b| (&a.path, is_counter(a), a.dot).cmp(&(&b.path, is_counter(b), b.dot)));
        let objects = versions.extract_if(.., |version| Manifest::stored_in(version).is_some());
        let mut parts: Vec<Vec<Version>> = objects.map(|object| vec![object]).collect();
        let mut room = 0;
        for run in versions.chunk_by(|a, b| is_counter(a) && is_counter(b) && a.path == b.path) {
            let bytes: usize = run.iter().map(|version| version.path.as_bytes().len() + version.value.len()).sum();
            let bytes = bytes + run.len() * VERSION_OVERHEAD_BYTES;
            match parts.last_mut().filter(|_| bytes <= room) {
                Some(part) => part.extend_from_slice(run),
                None => {
                    parts.push(run.to_vec());
                    room = bytes_max;
                }
            }
            room = room.saturating_sub(bytes);
        }
        parts.into_iter().map(KeySnapshot::new).collect()
    }

    /// The versions, with timestamps that are raised until no two values have the same one.
    fn with_distinct_times(&self) -> Vec<Version> {
        let mut versions = self.live().to_vec();
        versions.sort_by_key(|version| (version.time, version.dot));

        // TTLs must still apply to the same amounts. So equal timestamps of a counter stay equal, and in their millisecond.
        let mut counter_times = BTreeMap::new();
        let mut next = Timestamp(0);
        for version in &mut versions {
            let raised = version.time.max(next);
            next = raised.successor();

            if !version.kind.is_counter() {
                version.time = raised;
            } else if version.kind == Kind::Amount && raised.wall_ms() == version.time.wall_ms() {
                counter_times.insert((version.path.clone(), version.time), raised);
            }
        }

        for version in versions.iter_mut().filter(|version| version.kind.is_counter()) {
            if let Some(raised) = counter_times.get(&(version.path.clone(), version.time)) {
                version.time = *raised;
            }
        }
        versions
    }
}

/// Gives amounts the form of snapshots and backups. A counter then has one expiry, which is the latest of its amounts.
fn move_expiries_to_counter_ttls(versions: &mut Versions) {
    let is_amount = |version: &Version| version.kind == Kind::Amount;
    let taken: DotSet = versions.iter().map(|version| version.dot).collect();
    let mut free_dots = (1..).map(|counter| Dot { actor: Actor(0), counter }).filter(|dot| !taken.contains(*dot));

    let mut ttls = Vec::new();
    for at_path in versions.chunk_by_mut(|a, b| a.path == b.path) {
        let longest = at_path.iter().filter(|version| is_amount(version)).max_by_key(|amount| amount.expires_at);
        let Some(longest) = longest.cloned() else { continue };

        // A counter TTL applies to the amounts from before its end.
        let latest = Timestamp::from_wall_ms(longest.expires_at.saturating_ms()).predecessor();
        for amount in at_path.iter_mut().filter(|version| is_amount(version)) {
            *amount =
                Leaf::amount(&amount.path, amount.amount(), false).stamp(amount.dot, amount.time.min(latest), ExpiresAt::NEVER);
        }
        if !longest.expires_at.is_never() {
            ttls.extend(free_dots.next().map(|dot| Version { dot, kind: Kind::Term, value: Bytes::new(), ..longest }));
        }
    }
    versions.extend(ttls);
}

/// Removes the line breaks that earlier releases accepted in content types.
fn writable(version: &Version) -> Version {
    match Typed::stored_in(version).filter(|typed| typed.check_writable().is_err()) {
        Some(typed) => Version { value: typed.with_bytes(&typed.bytes()).into(), ..version.clone() },
        None => version.clone(),
    }
}

fn is_valid(Version { path, kind, value, expires_at, .. }: &Version) -> bool {
    let is_opaque = path.is_root() && value.len() <= crate::limits::VALUE_BYTES_MAX;
    match kind {
        Kind::Bytes => is_opaque,
        Kind::Typed => is_opaque && Typed::from_packed(value.clone()).is_ok_and(|typed| typed.check_writable().is_ok()),
        Kind::Scalar | Kind::Array => is_leaf_text(*kind, value, path),
        Kind::Amount => value.len() == size_of::<i64>() && expires_at.is_never(),
        Kind::Element => value.is_empty() && !path.is_root(),
        Kind::EmptyMap | Kind::Term => value.is_empty(),
    }
}

#[cfg(test)]
pub(crate) mod tests;
