//! The expired versions that a write deletes, instead of leaving them to be reclaimed a minute later.

use super::operation::PendingWrite;
use crate::broken::mutant;
use crate::coordinator::Intent;
use crate::message::CounterRead;
use crate::peer::env::Cx;
use crate::storage::{Part, Store};
use crate::vclock::{DotSet, Entry, Size, without_markers};

/// True if a write needs the rest of a collection, whose expired members would otherwise count against the limits.
pub(super) fn needs_whole_collection(cx: &Cx<'_>, store: &Store, write: &PendingWrite, part: &Part) -> bool {
    has_expired_versions(cx, store, write) && lacks_room(&write.intent, part.omitted + Size::of(part.entry.versions()))
}

/// The expired versions of `entry` that a write supersedes besides those in its way.
pub(super) fn deleted_by(cx: &Cx<'_>, store: &Store, write: &PendingWrite, entry: &Entry) -> DotSet {
    if !has_expired_versions(cx, store, write) {
        return DotSet::new();
    }

    let is_new_counter = write.counter_read == Some(CounterRead::Missing);
    let is_needed = is_new_counter || lacks_room(&write.intent, Size::of(entry.versions()));
    if !is_needed || !cx.cluster.is_clock_trusted(cx.now) {
        return DotSet::new();
    }

    // A peer with a slower clock would add the old count to the new one, and its EXPIRE would keep both.
    if is_new_counter {
        mutant!(ExpiredCountKept, return DotSet::new());
        return entry.expired_dots(cx.now.wall_ms);
    }

    // This replica may have missed an extension. That gives values new dots, but amounts and marked values keep theirs.
    let expiries = entry.expiries();
    let values = without_markers(entry.versions()).filter(|version| !version.kind.is_counter());
    let mut expired: DotSet = values.filter(|value| expiries.has_expired(value, cx.now.wall_ms)).map(|value| value.dot).collect();
    expired.subtract(&entry.marked_dots().collect());
    expired
}

/// True if a write adds to a set or document of this size, and may not fit.
fn lacks_room(intent: &Intent, stored: Size) -> bool {
    let adds = matches!(intent, Intent::Changes(_) | Intent::Increment { .. }) && !intent.only_removes();
    adds && !(stored + intent.size_max()).fits_document()
}

fn has_expired_versions(cx: &Cx<'_>, store: &Store, write: &PendingWrite) -> bool {
    store.first_expiry(write.partition, &write.key).is_some_and(|first_ms| first_ms <= cx.now.wall_ms)
}
