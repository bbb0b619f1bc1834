//! Drafts of increments.
//!
//! A counter's TTLs divide its amounts into *periods*, by their timestamps. The amounts of a period expire together.

#[cfg(test)]
mod tests;

use super::ttl_leaf;
use crate::coordinator::draft::{Draft, View};
use crate::vclock::version::Version;
use crate::vclock::{Dots, Kind, Leaf, Path, SignedContext, Timestamp, counter_ttl, without_markers};
use smallvec::smallvec;
use std::collections::BTreeSet;

/// Prepares a new amount that absorbs the live amounts issued by this copy of the partition. Only those are safe to compact,
/// because no other peer or earlier generation can have reissued them under new dots (mutants `folds_others`, `folds_older`). No
/// other amount is superseded, and replicas report no siblings.
pub(in crate::coordinator) fn draft_increment(
    path: &Path,
    amount: i64,
    has_ttl: bool,
    view: View<'_>,
    signed: Option<&SignedContext>,
) -> Draft {
    let mut superseded = Dots::new();
    let mut ttls = Vec::new();
    for ttl in view.versions_of(path, Kind::Term) {
        if has_ttl && ttl.expiry_ms > view.wall_ms {
            superseded.push(ttl.dot);
        } else {
            ttls.push(ttl.clone());
        }
    }

    let time = time_in_current_period(path, &ttls, view);
    let expiry_ms = counter_ttl(&ttls, path, time);

    let mut sum = amount;
    let mut kept = Vec::new();
    for version in view.versions_of(path, Kind::Amount) {
        // An amount of another period stays separate, and so does one that would overflow the sum.
        if view.may_fold(version.dot)
            && counter_ttl(&ttls, path, version.time) == expiry_ms
            && let Some(total) = sum.checked_add(version.amount())
        {
            sum = total;
            superseded.push(version.dot);
        } else {
            kept.push(version.time);
        }
    }

    let mut draft = Draft { times: vec![Some(time)], ..Draft::new(smallvec![Leaf::amount(path, sum, false)], superseded) };

    if has_ttl {
        let live = kept.into_iter().filter(|time| counter_ttl(&ttls, path, *time) == 0);
        for time in view.ttl_times(live.chain([time])) {
            draft.leaves.push(ttl_leaf(path));
            draft.times.push(Some(time));
        }
    }

    draft.passing_context(signed)
}

/// The timestamp nearest to the write's own that puts an amount into the current period.
fn time_in_current_period(path: &Path, ttls: &[Version], view: View<'_>) -> Timestamp {
    // A peer with a faster clock may already have started the next period.
    let expiries = view.versions_of(path, Kind::Amount).map(|amount| counter_ttl(ttls, path, amount.time));
    let latest_ms = expiries.map(|expiry_ms| if expiry_ms == 0 { u64::MAX } else { expiry_ms }).max().unwrap_or(0);
    let has_ended = |ttl: &&Version| ttl.expiry_ms <= view.wall_ms || ttl.expiry_ms < latest_ms;

    let end_of = |ttl: &Version| Timestamp::from_wall_ms(ttl.expiry_ms).0;
    let start = ttls.iter().filter(has_ended).map(end_of).max().unwrap_or(0);
    let end = ttls.iter().map(end_of).filter(|end| *end > start).min().unwrap_or(u64::MAX);
    let nearest = view.time.0.min(end - 1).max(start);

    // The TTL of an earlier period may name a timestamp in this one.
    let is_free = |time: &Timestamp| !ttls.iter().filter(has_ended).any(|ttl| ttl.time == *time);
    (nearest..end).chain((start..nearest).rev()).map(Timestamp).find(is_free).unwrap_or(Timestamp(nearest))
}

impl<'a> View<'a> {
    /// The same view, set back to just before an expiry time (Unix milliseconds) if it is later.
    pub(crate) fn before(self, expiry_ms: u64) -> View<'a> {
        let wall_ms = self.wall_ms.min(expiry_ms.saturating_sub(1));
        let time = self.time.min(Timestamp::from_wall_ms(expiry_ms).predecessor());
        View { wall_ms, time, ..self }
    }

    /// The timestamps of the TTL versions needed to expire amounts with these timestamps. Any TTL covers past amounts.
    pub(super) fn ttl_times(self, amounts: impl Iterator<Item = Timestamp>) -> BTreeSet<Timestamp> {
        let mut times: BTreeSet<Timestamp> = amounts.filter(|time| time.wall_ms() > self.wall_ms).collect();
        if times.is_empty() {
            times.insert(self.time);
        }
        times
    }

    pub(super) fn versions_of(self, path: &Path, kind: Kind) -> impl Iterator<Item = &'a Version> {
        let versions = self.entry.live();
        let from = versions.partition_point(|version| version.path < *path);
        let at_path = without_markers(&versions[from..]).take_while(move |version| version.path == *path);
        at_path.filter(move |version| version.kind == kind)
    }
}
