//! Writes a snapshot of a key under new dots.

use crate::coordinator::PrepareError;
use crate::limits::{RESTORED_BYTES_MAX, RESTORED_PATH_BYTES_MAX, RESTORED_SIBLINGS_MAX, RESTORED_VERSIONS_MAX, TTL_MS_MAX};
use crate::message::{Failure, FailureKind, KeySnapshot, RestoreMode, Restored};
use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Entry, Kind, Path, Timestamp, pack, render};
use bytes::Bytes;

/// The proposer's inputs to a restore.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    /// The first of the consecutive dots that the restore may use.
    pub first_dot: Dot,
    pub time: Timestamp,
    pub wall_ms: u64,
}

/// The result of restoring an untrusted snapshot over `entry`, whose context is filled, and the delta to replicate.
pub(super) fn restore(
    entry: &Entry,
    packed: &Bytes,
    mode: RestoreMode,
    stamp: Stamp,
) -> Result<(Restored, Option<Entry>), Failure> {
    let snapshot = KeySnapshot::decode(packed).and_then(|snapshot| snapshot.validate().map(|()| snapshot));
    let snapshot = snapshot.map_err(|error| Failure::new(FailureKind::BadRequest, format!("invalid snapshot: {error}")))?;
    if snapshot.live().iter().any(|version| version.expires_at.exceeds_ttl(TTL_MS_MAX, stamp.wall_ms)) {
        return Err(PrepareError::TtlTooLong.into());
    }
    // Check the limits first, because they bound the cost of the remaining steps.
    check_limits(snapshot.entry(), packed.len())?;

    let may_have_expired = snapshot.live().iter().any(|version| !version.expires_at.is_never() || version.kind == Kind::Term);
    let snapshot =
        if may_have_expired { KeySnapshot::of_part(snapshot.entry(), stamp.wall_ms, mode == RestoreMode::Add) } else { snapshot };
    let held = KeySnapshot::of(entry, stamp.wall_ms);

    let restored = match mode {
        _ if snapshot.is_empty() => return Ok((Restored::Expired, None)),
        _ if held.is_empty() => Restored::Created,
        RestoreMode::Keep | RestoreMode::Replace if is_equivalent(&held, &snapshot) => return Ok((Restored::Unchanged, None)),
        RestoreMode::Keep => return Ok((Restored::Conflict, None)),
        RestoreMode::Replace | RestoreMode::Add => Restored::Replaced,
    };

    let context = if mode == RestoreMode::Add { DotSet::new() } else { seen(entry) };
    let delta = Entry::new(reissue(&snapshot, stamp), context);
    if mode == RestoreMode::Add {
        let mut merged = entry.clone();
        merged.merge_with(&delta);
        check_limits(&merged, pack(&merged).len())?;
    }
    Ok((restored, Some(delta)))
}

/// True if both have the same contents and the same last writer.
fn is_equivalent(a: &KeySnapshot, b: &KeySnapshot) -> bool {
    let last_writer = |snapshot: &KeySnapshot| render(snapshot.entry(), &Path::ROOT, 1, true).map(|rendered| rendered.value);
    a.digest() == b.digest() && last_writer(a) == last_writer(b)
}

fn seen(entry: &Entry) -> DotSet {
    let mut seen = entry.context().clone();
    seen.extend(entry.dots());
    seen
}

/// Assigns dots in the order of the old ones. A timestamp in the future would win against later writes, so it becomes the present,
/// and the dots then keep the order of such versions.
fn reissue(snapshot: &KeySnapshot, Stamp { first_dot, time, .. }: Stamp) -> Vec<Version> {
    let mut versions = snapshot.live().to_vec();
    versions.sort_unstable_by_key(|version| ((version.time >= time).then_some(version.time), version.dot));
    for (version, counter) in versions.iter_mut().zip(first_dot.counter..) {
        version.dot = Dot { counter, ..first_dot };
        version.time = version.time.min(time);
    }
    versions
}

fn check_limits(entry: &Entry, bytes: usize) -> Result<(), Failure> {
    let versions = entry.live();
    let path_bytes = versions.iter().map(|version| version.path.as_bytes().len()).sum();
    let siblings = |at_path: &[Version]| at_path.iter().filter(|version| version.kind != Kind::Amount).count();
    let siblings = versions.chunk_by(|a, b| a.path == b.path).map(siblings).max().unwrap_or(0);

    let limits = [
        (bytes, RESTORED_BYTES_MAX, "bytes"),
        (path_bytes, RESTORED_PATH_BYTES_MAX, "bytes of paths"),
        (versions.len(), RESTORED_VERSIONS_MAX, "versions"),
        (siblings, RESTORED_SIBLINGS_MAX, "siblings"),
    ];

    let Some((count, limit, unit)) = limits.into_iter().find(|(count, limit, _)| count > limit) else { return Ok(()) };
    Err(Failure::new(FailureKind::TooLarge, format!("the restored key would have {count} {unit}, over the limit of {limit}")))
}

#[cfg(test)]
mod tests;
