//! The expired versions that a write deletes, instead of leaving them to be reclaimed a minute later.

use super::operation::PendingWrite;
use crate::broken::mutant;
use crate::coordinator::Intent;
use crate::message::CounterRead;
use crate::peer::env::Cx;
use crate::storage::{Part, Store};
use crate::vclock::{DotSet, Entry, Size, without_markers};

/// True if a write needs the expired members that its part of a collection omits: because it creates the key again, or because they
/// would count against the limits.
pub(super) fn needs_whole_collection(cx: &Cx<'_>, store: &Store, write: &PendingWrite, part: &Part) -> bool {
    if write.intent.only_removes() || !has_expired_versions(cx, store, write) {
        return false;
    }

    let size = part.omitted + Size::of(part.entry.versions()) + write.intent.size_max();
    !size.fits_document() || store.is_hidden(write.partition, &write.key, cx.now.wall_ms)
}

/// The expired versions of `entry` that a write supersedes besides those in its way.
pub(super) fn deleted_by(cx: &Cx<'_>, store: &Store, write: &PendingWrite, entry: &Entry) -> DotSet {
    let is_new_counter = write.counter_read == Some(CounterRead::Missing);
    let may_delete =
        is_new_counter || (matches!(write.intent, Intent::Changes(_)) && store.is_collection(write.partition, &write.key));
    if !may_delete || !has_expired_versions(cx, store, write) || !cx.cluster.is_clock_trusted(cx.now) {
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

fn has_expired_versions(cx: &Cx<'_>, store: &Store, write: &PendingWrite) -> bool {
    store.first_expiry(write.partition, &write.key).is_some_and(|first_ms| first_ms <= cx.now.wall_ms)
}
