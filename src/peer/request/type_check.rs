//! Checks the type of the value that a native or HTTP write adds to, if necessary on the versions of a majority.

use super::operation::PendingWrite;
use super::prepare::NotPrepared;
use super::prior_read::PriorRead;
use crate::broken::mutant;
use crate::coordinator::View;
use crate::message::{Change, PlainWrite};
use crate::peer::env::Cx;
use crate::vclock::Path;

/// False for the edit of a Redis command, which sees only the winners of conflicts and has checked their type.
#[inline]
pub(super) fn needs_type_check(write: &PlainWrite) -> bool {
    match write.change {
        // Only a Redis command reads its key before these.
        Change::Increment { .. } | Change::Elements { .. } => write.expiry.kept().is_none(),
        // A Redis command sends `Change::Members` instead.
        Change::Merge(_) => true,
        _ => false,
    }
}

pub(super) fn check_type(cx: &Cx<'_>, write: &PendingWrite, view: View<'_>) -> Result<(), NotPrepared> {
    mutant!(TypeUnchecked, return Ok(()));
    let checked = write.intent.check_type(view);
    let crdt = write.intent.crdt();

    // This replica may have missed a value that is in the way. If it has missed the counter itself, or its extension, it would
    // start a permanent one.
    let mut is_new = write.waits_for_majority(cx) && crdt.as_ref().is_some_and(|crdt| !crdt.exists(view));
    mutant!(StaleIncrementUnread, is_new = false);
    // It may also have missed the delete of a value that is in the way.
    mutant!(StaleTypeRefuses, write.intent.check_type(view)?);

    if is_new || checked.is_err() {
        let path = crdt.map_or(Path::ROOT, |crdt| crdt.path);
        if write.may_read_majority(cx, &path) {
            return Err(NotPrepared::ReadFirst(path, PriorRead::Optional));
        }
    }
    Ok(checked?)
}
