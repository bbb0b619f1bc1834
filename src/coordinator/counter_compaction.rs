//! Tracks counter compactions that may not have reached the replicas yet.
//!
//! A *fold* is an increment that compacts a counter: it absorbs earlier amounts and supersedes them. Two races would count an
//! amount twice:
//!
//! * The local replica has not applied the fold yet (it is waiting for the disk) and still holds the absorbed amounts. A second
//!   fold would absorb them again, permanently. So a key is not compacted while a fold of it is unapplied locally.
//! * An unacknowledged fold is itself absorbed. A replica that missed the first fold would keep the original amounts alongside the
//!   second. So absorbing an unacknowledged fold also supersedes every dot that it superseded.

use crate::broken::mutant;
use crate::limits::FOLDS_MAX;
use crate::vclock::{Dot, Seen};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A coordinator's pending counter compactions (folds) in the current generation.
#[derive(Debug, Default)]
pub struct Folding {
    keys: BTreeMap<Bytes, Folds>,
    /// Number of unacknowledged folds in `keys`.
    count: usize,
    /// Increments left until the next sweep.
    sweep_in: usize,
}

/// Minimum increments between sweeps.
const SWEEP_INTERVAL_MIN: usize = 256;

#[derive(Debug, Default)]
struct Folds {
    /// Folds that the local replica may not have applied.
    on_their_way: Vec<Dot>,
    /// Unacknowledged folds, each with the dots it supersedes.
    open: BTreeMap<Dot, Seen>,
}

impl Folding {
    /// True if this key's amounts may be compacted. `has_seen` tests whether the local replica has seen a dot.
    pub fn may_fold(&mut self, key: &[u8], has_seen: impl Fn(Dot) -> bool) -> bool {
        if let Some(folds) = self.keys.get_mut(key) {
            folds.on_their_way.retain(|dot| !has_seen(*dot));
            if !folds.on_their_way.is_empty() {
                mutant!(FoldsUnseen, return true);
                return false;
            }
        }
        if self.count >= FOLDS_MAX {
            self.forget_the_seen();
        }
        self.count < FOLDS_MAX
    }

    /// Call once per increment. Periodically drops the folds that the local replica has applied; otherwise a counter that is never
    /// incremented again would be tracked forever. The interval grows with the table, so the amortized cost is constant.
    pub(crate) fn sweep(&mut self, is_applied: impl Fn(&[u8], Dot) -> bool) {
        if self.sweep_in == 0 {
            self.keys.retain(|key, folds| {
                folds.on_their_way.retain(|dot| !is_applied(key, *dot));
                !folds.on_their_way.is_empty() || !folds.open.is_empty()
            });
            self.sweep_in = self.keys.len().max(SWEEP_INTERVAL_MIN);
        }
        self.sweep_in -= 1;
    }

    #[cfg(test)]
    pub(crate) fn tracked_keys(&self) -> usize {
        self.keys.len()
    }

    /// The dots superseded by any unacknowledged folds among `folded`.
    pub fn below(&self, key: &[u8], folded: &[Dot]) -> Seen {
        mutant!(FoldsAlone, return Seen::new());
        let mut below = Seen::new();
        if let Some(folds) = self.keys.get(key) {
            folded.iter().filter_map(|dot| folds.open.get(dot)).for_each(|covers| below.union_with(covers));
        }
        below
    }

    /// Registers a fold that supersedes `covers`.
    pub fn begin(&mut self, key: &Bytes, fold: Dot, covers: Seen) {
        // A copy, because the key may be a slice of a large receive buffer.
        let folds = self.keys.entry(Bytes::copy_from_slice(key)).or_default();
        folds.on_their_way.push(fold);
        folds.open.insert(fold, covers);
        self.count += 1;
    }

    /// Records that a write was acknowledged. If it is a fold, neither it nor the folds it absorbed remain open.
    pub fn acknowledge(&mut self, key: &[u8], dots: &[Dot]) {
        let Some(folds) = self.keys.get_mut(key) else { return };
        let before = folds.open.len();
        for dot in dots {
            if let Some(covers) = folds.open.remove(dot) {
                folds.open.retain(|other, _| !covers.contains(*other));
            }
        }
        self.count -= before - folds.open.len();
        if folds.open.is_empty() && folds.on_their_way.is_empty() {
            self.keys.remove(key);
        }
    }

    /// Evicts folds that the local replica has applied. At worst, a read that reaches no replica with such a fold overcounts
    /// temporarily.
    fn forget_the_seen(&mut self) {
        self.keys.retain(|_, folds| !folds.on_their_way.is_empty());
        self.count = self.keys.values().map(|folds| folds.open.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Actor;

    const KEY: Bytes = Bytes::from_static(b"k");

    fn dot(counter: u64) -> Dot {
        Dot { actor: Actor(1), counter }
    }

    fn seen(counters: &[u64]) -> Seen {
        counters.iter().map(|counter| dot(*counter)).collect()
    }

    #[test]
    fn compaction_waits_until_the_previous_one_is_applied_locally() {
        let mut folding = Folding::default();
        assert!(folding.may_fold(&KEY, |_| false), "there is none");
        folding.begin(&KEY, dot(2), seen(&[1]));
        assert!(!folding.may_fold(&KEY, |_| false));
        folding.acknowledge(&KEY, &[dot(2)]);
        assert!(!folding.may_fold(&KEY, |_| false), "others have it, this replica may not");
        assert!(folding.may_fold(b"other", |_| false));
        assert!(folding.may_fold(&KEY, |seen| seen == dot(2)));
    }

    #[test]
    fn compaction_inherits_superseded_dots_until_acknowledged() {
        let mut folding = Folding::default();
        folding.begin(&KEY, dot(2), seen(&[1]));
        assert_eq!(folding.below(&KEY, &[dot(2)]), seen(&[1]));
        folding.begin(&KEY, dot(3), seen(&[1, 2]));
        assert_eq!(folding.below(&KEY, &[dot(3)]), seen(&[1, 2]));
        assert_eq!(folding.below(&KEY, &[dot(9)]), Seen::new());
        folding.acknowledge(&KEY, &[dot(3)]);
        assert_eq!(folding.below(&KEY, &[dot(2), dot(3)]), Seen::new());
        assert_eq!(folding.count, 0);
    }

    #[test]
    fn full_table_evicts_applied_entries_or_disables_compaction() {
        let mut folding = Folding::default();
        for n in 0..FOLDS_MAX as u64 {
            folding.begin(&Bytes::from(n.to_be_bytes().to_vec()), dot(n + 1), Seen::new());
        }
        assert!(!folding.may_fold(&KEY, |_| true), "none of them is known to be seen");
        assert!(folding.may_fold(&0u64.to_be_bytes(), |_| true), "that of this key is");
        assert_eq!(folding.count, FOLDS_MAX - 1);
        assert!(folding.may_fold(&KEY, |_| false));
        folding.begin(&KEY, dot(9), Seen::new());
        assert!(!folding.may_fold(b"other", |_| true));
    }
}
