//! The feed oracle: once the store is at rest, a consumer's copy equals what reads return.
//!
//! Before that, each page with `as_of` counts as a majority read of the copy's keys that began at that time; see `reads`.

use super::Violation;
use bytes::Bytes;
use henge::message::Found;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Keys with their values.
pub type Contents = BTreeMap<Bytes, Found>;

/// Checks a copy that has caught up between two reads of all keys. A key is exempt if those differ, or if a part of it expires at
/// a time that only some clocks may have reached (Unix milliseconds).
pub fn check_copy(copy: &Contents, [before, after]: [&Contents; 2], uncertain_ms: &RangeInclusive<u64>) -> Option<Violation> {
    copy.keys().chain(after.keys()).find_map(|key| {
        let [held, first, second] = [copy, before, after].map(|contents| contents.get(key));
        let is_expiring = [held, second].into_iter().flatten().any(|found| uncertain_ms.contains(&found.expiry_ms));
        let is_wrong = are_equal(first, second) && !is_expiring && !is_event_of(held, second, *uncertain_ms.start());
        is_wrong.then(|| Violation::new("feed", format!("a consumer has {held:?} for {key:?}, but a read returns {second:?}")))
    })
}

/// Checks that a copy has no value that had expired by a page's `as_of`.
pub fn check_expiries(copy: &Contents, as_of_ms: u64) -> Option<Violation> {
    let (key, _) = copy.iter().find(|(_, found)| (1..=as_of_ms).contains(&found.expiry_ms))?;
    Some(Violation::new("feed", format!("a copy as of {as_of_ms} has an expired value of {key:?}")))
}

/// Of several versions, a hidden one may end first. An event then has that time, unlike a read.
fn is_event_of(held: Option<&Found>, read: Option<&Found>, now_ms: u64) -> bool {
    let (Some(event), Some(found)) = (held, read) else { return are_equal(held, read) };
    let ends_earlier = event.expiry_ms >= now_ms && (found.expiry_ms == 0 || event.expiry_ms < found.expiry_ms);
    let expiry_ms = if ends_earlier && found.dots.len() > 1 { found.expiry_ms } else { event.expiry_ms };
    are_equal(Some(&Found { expiry_ms, ..event.clone() }), read)
}

/// Contexts and the numbers of replicas may differ.
fn are_equal(one: Option<&Found>, other: Option<&Found>) -> bool {
    let [one, other] = [one, other].map(|found| found.map(|found| (&found.value, &found.conflicts, &found.dots, found.expiry_ms)));
    one == other
}
