//! Inherited expiries: those that a write has copied from its key, at a replica that may have missed a change of the key's expiry.
//!
//! Such a value has a *marker*: a [`Kind::Term`] with the next dot, and the same path, timestamp and expiry. Whatever copies or
//! supersedes the value does so with its marker. Releases without markers see the TTL of an empty counter.
//!
//! A value that was written before an inherited expiry, and outlives it, proves that the key does not end then. The marked value is
//! then *renewed*: written again with the later expiry. A key that has expired and been created again has no such value.

use super::{Dot, Entry, Kind, Version};
use crate::broken::mutant;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A new expiry for the marked values of an entry. Times are Unix milliseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Renewal {
    /// The inherited expiries that it replaces.
    pub outdated_ms: Range<u64>,
    /// 0 for never.
    pub expiry_ms: u64,
}

fn is_marker_of(value: &Version, marker: &Version) -> bool {
    marker.kind == Kind::Term
        && !value.kind.is_counter()
        && marker.dot == Dot { counter: value.dot.counter.wrapping_add(1), ..value.dot }
        && (marker.time, marker.expiry_ms, &marker.path) == (value.time, value.expiry_ms, &value.path)
}

/// Each value with an inherited expiry, and its marker. `versions` must be sorted by path, then dot.
pub(crate) fn marked_values(versions: &[Version]) -> impl Iterator<Item = [&Version; 2]> {
    versions.windows(2).filter(|pair| is_marker_of(&pair[0], &pair[1])).map(|pair| [&pair[0], &pair[1]])
}

/// All versions but the markers. `versions` must be sorted by path, then dot.
pub(crate) fn without_markers(versions: &[Version]) -> impl Iterator<Item = &Version> {
    let is_marker = |at: usize| at > 0 && is_marker_of(&versions[at - 1], &versions[at]);
    (0..versions.len()).filter(move |at| !is_marker(*at)).map(|at| &versions[at])
}

/// Orders expiry times, of which 0 is the latest.
pub(crate) fn end_ms(expiry_ms: u64) -> u64 {
    if expiry_ms == 0 { u64::MAX } else { expiry_ms }
}

impl Entry {
    /// The dots of the marked values and their markers.
    pub(crate) fn marked_dots(&self) -> impl Iterator<Item = Dot> {
        marked_values(self.versions()).flatten().map(|version| version.dot)
    }

    /// The renewal with the latest expiry that this entry needs. It ignores the present time: a replica may have missed further
    /// changes, so even a past expiry can be a step towards the current one.
    pub(crate) fn due_renewal(&self) -> Option<Renewal> {
        let inherited: BTreeSet<u64> = marked_values(self.versions()).map(|[value, _]| end_ms(value.expiry_ms)).collect();
        let (earliest_ms, expiries) = (*inherited.first()?, self.expiries());
        // For each later expiry, when the first value with it was written.
        let mut written_ms = BTreeMap::new();
        for value in self.versions().iter().filter(|version| version.kind != Kind::Term) {
            let expiry_ms = expiries.of(value);
            if end_ms(expiry_ms) > earliest_ms {
                let first_ms = written_ms.entry(expiry_ms).or_insert(u64::MAX);
                *first_ms = value.time.wall_ms().min(*first_ms);
                mutant!(NewKeyRenewsOld, *first_ms = 0);
            }
        }
        written_ms
            .into_iter()
            .map(|(expiry_ms, first_ms)| Renewal { outdated_ms: first_ms + 1..end_ms(expiry_ms), expiry_ms })
            .filter(|Renewal { outdated_ms, .. }| !outdated_ms.is_empty() && inherited.range(outdated_ms.clone()).next().is_some())
            .max_by_key(|renewal| renewal.outdated_ms.end)
    }
}
