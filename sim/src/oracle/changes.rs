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
        let is_wrong = are_equal(first, second) && !is_expiring && !are_equal(held, second);
        is_wrong.then(|| Violation::new("feed", format!("a consumer has {held:?} for {key:?}, but a read returns {second:?}")))
    })
}

/// Contexts and the numbers of replicas may differ.
fn are_equal(one: Option<&Found>, other: Option<&Found>) -> bool {
    let [one, other] = [one, other].map(|found| found.map(|found| (&found.value, &found.conflicts, &found.dots, found.expiry_ms)));
    one == other
}
