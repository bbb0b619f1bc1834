//! The convergence oracle for one key in a quiescent cluster: all owners hold the same versions, and these match an R=all read.

use super::Violation;
use crate::history::{History, KeyId, ValueId, Values};
use henge::unstable::limits::EXPIRY_GRACE_MS;
use henge::unstable::vclock::{Entry, Version};

/// One owner's state of a key.
#[derive(Clone, Debug)]
pub struct OwnerState {
    /// The owner's name.
    pub owner: String,
    /// The owner's entry, or `None` if it did not respond.
    pub entry: Option<Entry>,
    /// The values of its live dots.
    pub values: Values,
}

/// Checks the owners against each other and against `live`, the result of an R=all read. `wall_ms` is the true time (Unix
/// milliseconds).
pub fn check(history: &History, (key, live): (KeyId, &Values), owners: &[OwnerState], wall_ms: u64) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |what| violations.push(Violation::new("convergence", what));
    // An expired value is hidden before it is purged, and owners purge it at different times.
    let is_expired = |value: &ValueId| history.write_of(*value).is_some_and(|(write, _)| write.may_have_expired(wall_ms));
    let mut first: Option<(&str, &Entry)> = None;
    for OwnerState { owner, entry, values } in owners {
        let Some(entry) = entry else {
            report(format!("{owner} did not return its entry for key {}", key.0));
            continue;
        };
        if values.symmetric_difference(live).any(|value| !is_expired(value)) {
            report(format!("{owner} holds {values:?} of key {}, and R=all read {live:?}", key.0));
        }
        let (other, theirs) = *first.get_or_insert((owner, entry));
        if unpurged(theirs, wall_ms) != unpurged(entry, wall_ms) {
            let ours = entry.live();
            let theirs = theirs.live();
            report(format!("{owner} and {other} differ in key {}: {ours:?} and {theirs:?}", key.0));
        }
    }
    violations
}

/// The versions not yet due for purging.
fn unpurged(entry: &Entry, wall_ms: u64) -> Vec<&Version> {
    let expiries = entry.expiries();
    entry.live().iter().filter(|version| !expiries.has_expired(version, wall_ms.saturating_sub(EXPIRY_GRACE_MS))).collect()
}
