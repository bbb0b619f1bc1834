//! Drafts of increments.
//!
//! A counter's TTLs divide its amounts into *periods*, by their timestamps. The amounts of a period expire together.

use super::{Draft, View, ttl_leaf};
use crate::broken::mutant;
use crate::vclock::{Dot, DotSet, Dots, Kind, Leaf, Path, SignedContext, Timestamp, Version, increment_expiry, without_markers};
use bytes::Bytes;
use smallvec::smallvec;

/// Prepares a new amount that absorbs the live amounts issued by this copy of the partition. Only those are safe to compact,
/// because no other peer or earlier generation can have reissued them under new dots (mutants `folds_others`, `folds_older`). No
/// other amount is superseded, and replicas report no siblings.
pub(super) fn draft_increment(path: &Path, amount: i64, has_ttl: bool, view: View<'_>, signed: Option<&SignedContext>) -> Draft {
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
    let expiry_ms = increment_expiry(&ttls, path, time);

    let mut sum = amount;
    for version in view.versions_of(path, Kind::Amount) {
        // An amount of another period stays separate, and so does one that would overflow the sum.
        if view.may_fold(version.dot)
            && increment_expiry(&ttls, path, version.time) == expiry_ms
            && let Some(total) = sum.checked_add(version.amount())
        {
            sum = total;
            superseded.push(version.dot);
        }
    }

    let context: DotSet = superseded.iter().copied().collect();
    let mut draft = Draft {
        leaves: smallvec![Leaf { path: path.clone(), kind: Kind::Amount, value: Bytes::copy_from_slice(&sum.to_le_bytes()) }],
        times: vec![Some(time)],
        receipt: context.clone(),
        context,
        superseded,
        scope: None,
        remaining: DotSet::new(),
        expiry_ms: None,
    };

    if has_ttl {
        draft.leaves.push(ttl_leaf(path));
        draft.times.push(Some(view.ttl_time(path).max(time)));
    }

    // An increment does not depend on the client's context, which is only passed through to the receipt.
    if let Some(signed) = signed {
        draft.receipt.union_with(&signed.context);
        draft.receipt.union_with(&signed.live);
        draft.remaining = signed.live.clone();
        draft.remaining.subtract(&draft.context);
    }
    draft
}

/// The timestamp nearest to the write's own that puts an amount into the current period.
fn time_in_current_period(path: &Path, ttls: &[Version], view: View<'_>) -> Timestamp {
    // A peer with a faster clock may already have started the next period.
    let newest = view.newest_amount(path);
    let has_ended = |ttl: &&Version| ttl.expiry_ms <= view.wall_ms || ttl.ttl_bound() <= newest;

    let start = ttls.iter().filter(has_ended).map(Version::ttl_bound).max().unwrap_or_default();
    match ttls.iter().map(Version::ttl_bound).filter(|bound| *bound > start).min() {
        Some(end) => view.time.clamp(start, end.predecessor()),
        None => view.time.max(start),
    }
}

impl<'a> View<'a> {
    /// The same view, set back to just before an expiry time (Unix milliseconds) if it is later.
    pub(crate) fn before(self, expiry_ms: u64) -> View<'a> {
        let wall_ms = self.wall_ms.min(expiry_ms.saturating_sub(1));
        let time = self.time.min(Timestamp::from_wall_ms(expiry_ms).predecessor());
        View { wall_ms, time, ..self }
    }

    /// The timestamp with which a new TTL applies to all amounts of the counter at this path.
    pub(super) fn ttl_time(self, path: &Path) -> Timestamp {
        self.time.max(self.newest_amount(path))
    }

    fn newest_amount(self, path: &Path) -> Timestamp {
        self.versions_of(path, Kind::Amount).map(|amount| amount.time).max().unwrap_or_default()
    }

    fn versions_of(self, path: &Path, kind: Kind) -> impl Iterator<Item = &'a Version> {
        let versions = self.entry.versions();
        let from = versions.partition_point(|version| version.path < *path);
        let at_path = without_markers(&versions[from..]).take_while(move |version| version.path == *path);
        at_path.filter(move |version| version.kind == kind)
    }

    fn may_fold(self, dot: Dot) -> bool {
        let Some(bound) = self.folds else { return false };
        mutant!(FoldsOlder, return dot.actor == bound.actor);
        mutant!(FoldsOthers, return dot.actor != bound.actor || dot.counter > bound.counter);
        dot.actor == bound.actor && dot.counter > bound.counter
    }
}
