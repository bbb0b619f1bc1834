//! The expired versions that a write deletes, instead of leaving them to be reclaimed. The local replica may have missed
//! an extension, so that takes a majority read.

use super::operation::PendingWrite;
use super::prior_read::Extent;
use crate::broken::unless_mutant;
use crate::coordinator::{Cutoff, Intent};
use crate::message::{Failure, KeyRead};
use crate::peer::env::Cx;
use crate::storage::{Part, Store};
use crate::vclock::{CheckedTime, DotSet, Entry, Size};

/// True if a write needs the rest of a collection, whose expired members would otherwise count against the limits.
pub(super) fn needs_whole_collection(cx: &Cx<'_>, store: &Store, write: &PendingWrite, part: &Part) -> bool {
    has_expired_versions(cx, store, write) && lacks_room(&write.intent, part.omitted + Size::measure(part.entry.live()))
}

/// True if a write may not fit unless the expired members of `entry` are deleted.
#[inline]
pub(super) fn needs_room(cx: &Cx<'_>, store: &Store, write: &PendingWrite, entry: &Entry) -> bool {
    write.intent.needs_values() && lacks_room(&write.intent, Size::measure(entry.live())) && has_expired_versions(cx, store, write)
}

/// The expired versions of `entry` that a write supersedes besides those in its way.
#[inline]
pub(super) fn deleted_by(cx: &Cx<'_>, store: &Store, write: &PendingWrite, entry: &Entry) -> DotSet {
    // A peer with a slower clock would add the old count to the new one, and its EXPIRE would keep both.
    let is_new_counter =
        write.kept == Some(KeyRead::MISSING) && matches!(&write.intent, Intent::Increment { path, .. } if path.is_root());

    let has_read =
        matches!(write.intent, Intent::Changes(_) | Intent::Increment { .. }) && write.has_read_majority(Extent::WholeKey);
    if (unless_mutant!(ExpiredCountKept, is_new_counter, false) || has_read)
        && has_expired_versions(cx, store, write)
        && let Some(time) = cx.checked_time()
    {
        Cutoff::from(time).expired_dots(entry)
    } else {
        DotSet::new()
    }
}

/// The time by which a change of expiry deletes the values that it must not revive. Fails if it has some, and no checked time.
#[inline]
pub(super) fn time_of_expiry_change(cx: &Cx<'_>, write: &PendingWrite, entry: &Entry) -> Result<CheckedTime, Failure> {
    if !matches!(write.intent, Intent::Expire { .. }) {
        return Ok(CheckedTime::EPOCH);
    }
    if let Some(time) = cx.checked_time() {
        return Ok(time);
    }

    let expiries = entry.expiries();
    let has_expired_values = entry.live().iter().any(|version| expiries.has_expired(version, cx.now.wall_ms));
    if has_expired_values || write.expires_at.has_passed(cx.now.wall_ms) {
        return Err(Failure::unchecked_clock());
    }
    Ok(CheckedTime::EPOCH)
}

/// True if a write adds to a set or document of this size, and may not fit.
fn lacks_room(intent: &Intent, stored: Size) -> bool {
    let adds = matches!(intent, Intent::Changes(_) | Intent::Increment { .. }) && !intent.only_removes();
    adds && !(stored + intent.size_max()).fits_document()
}

fn has_expired_versions(cx: &Cx<'_>, store: &Store, write: &PendingWrite) -> bool {
    store.is_key_due(write.partition, &write.key, cx.now.wall_ms)
}
