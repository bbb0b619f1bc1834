//! Tracks counter compactions that may not have reached the replicas yet.
//!
//! A *fold* is an increment that compacts a counter: it absorbs earlier amounts and supersedes them. Two races would count an
//! amount twice:
//!
//! * The local replica has not applied the fold yet (it is waiting for the disk) and still holds the absorbed amounts. A second
//!   fold would absorb them again, permanently. So a key is not compacted while a fold of it is unapplied locally.
//! * An unacknowledged fold is itself absorbed. A replica that missed the first fold would keep the original amounts alongside the
//!   second. So absorbing an unacknowledged fold also supersedes every dot that it superseded.

use super::Draft;
use crate::base::key_map::KeyMap;
use crate::broken::mutant;
use crate::limits::COUNTER_COMPACTIONS_MAX;
use crate::vclock::{Dot, DotSet};
use smallvec::SmallVec;

/// A coordinator's pending counter compactions (folds) in the current generation.
#[derive(Debug, Default)]
pub struct CounterCompaction {
    keys: KeyMap<KeyCompactions>,
    /// Number of unacknowledged folds in `keys`.
    count: usize,
    /// Increments left until the next sweep.
    sweep_in: usize,
}

/// Minimum increments between sweeps.
const SWEEP_INTERVAL_MIN: usize = 256;
/// Most keys leave the table with their acknowledgement, so a sweep finds few to drop.
const SWEEP_INTERVAL_PER_KEY: usize = 4;

#[derive(Debug, Default)]
struct KeyCompactions {
    /// Folds that the local replica may not have applied.
    unapplied: SmallVec<Dot, 1>,
    /// Unacknowledged folds, in order, each with the dots it supersedes. There is usually one.
    unacked: SmallVec<(Dot, DotSet), 1>,
}

impl KeyCompactions {
    fn find_unacked(&self, fold: Dot) -> Result<usize, usize> {
        self.unacked.binary_search_by_key(&fold, |(dot, _)| *dot)
    }

    fn superseded_by(&self, compacted: &[Dot]) -> DotSet {
        mutant!(FoldsAlone, return DotSet::new());

        let mut superseded = DotSet::new();
        for index in compacted.iter().filter_map(|dot| self.find_unacked(*dot).ok()) {
            superseded.union_with(&self.unacked[index].1);
        }
        superseded
    }

    #[inline]
    fn begin(&mut self, fold: Dot, superseded_dots: DotSet) {
        self.unapplied.push(fold);
        match self.find_unacked(fold) {
            Ok(index) => self.unacked[index].1 = superseded_dots,
            Err(index) => self.unacked.insert(index, (fold, superseded_dots)),
        }
    }

    fn is_pending(&self) -> bool {
        !self.unapplied.is_empty() || !self.unacked.is_empty()
    }
}

impl CounterCompaction {
    /// Like `default`, with a secret seed for its hash table.
    pub(crate) fn with_seed(seed: u64) -> CounterCompaction {
        let keys = KeyMap::new(&u128::from(seed).to_le_bytes()).keeping_capacity(4 * SWEEP_INTERVAL_MIN);
        CounterCompaction { keys, ..CounterCompaction::default() }
    }

    /// True if this key's amounts may be compacted. `has_seen` tests whether the local replica has seen a dot.
    pub fn may_compact(&mut self, key: &[u8], has_seen: impl Fn(Dot) -> bool) -> bool {
        if let Some((_, compactions)) = self.keys.get_mut(key) {
            compactions.unapplied.retain(|dot| !has_seen(*dot));
            // The local replica still holds the amounts of an unapplied fold. A second fold would count them twice.
            if !compactions.unapplied.is_empty() {
                mutant!(FoldsUnseen, return true);
                return false;
            }
        }

        if self.count >= COUNTER_COMPACTIONS_MAX {
            self.evict_applied();
        }
        self.count < COUNTER_COMPACTIONS_MAX
    }

    /// Call once per increment. Periodically drops the folds that the local replica has applied; otherwise a counter that is never
    /// incremented again would be tracked forever. The interval grows with the table, so the amortized cost is constant.
    pub(crate) fn sweep(&mut self, is_applied: impl Fn(&[u8], Dot) -> bool) {
        if self.sweep_in == 0 {
            self.keys.retain(|key, compactions| {
                compactions.unapplied.retain(|dot| !is_applied(key, *dot));
                compactions.is_pending()
            });
            self.sweep_in = (SWEEP_INTERVAL_PER_KEY * self.keys.len()).max(SWEEP_INTERVAL_MIN);
        }
        self.sweep_in -= 1;
    }

    #[cfg(test)]
    pub(crate) fn tracked_keys(&self) -> usize {
        self.keys.len()
    }

    /// Registers the draft of a fold, and makes it supersede what the unacknowledged folds that it absorbs do.
    pub(crate) fn begin_draft(&mut self, key: &[u8], fold: Dot, draft: &mut Draft) {
        let (_, compactions) = self.keys.get_or_insert_with(key, KeyCompactions::default);
        draft.extend_context(&compactions.superseded_by(draft.superseded()));
        compactions.begin(fold, draft.context().clone());
        self.count += 1;
    }

    /// Records that a write was acknowledged. If it is a fold, neither it nor the folds it absorbed remain open. The key needs no
    /// sweep if the local replica is known to have applied the write.
    #[inline]
    pub(crate) fn end(&mut self, key: &[u8], dots: &[Dot], is_applied: bool) {
        self.keys.retain_key(key, |compactions| {
            let before = compactions.unacked.len();
            for dot in dots {
                if let Ok(index) = compactions.find_unacked(*dot) {
                    let (_, superseded_dots) = compactions.unacked.remove(index);
                    compactions.unacked.retain(|(other, _)| !superseded_dots.contains(*other));
                }
            }
            self.count -= before - compactions.unacked.len();

            if is_applied {
                compactions.unapplied.retain(|dot| !dots.contains(dot));
            }
            compactions.is_pending()
        });
    }

    /// Evicts folds that the local replica has applied. At worst, a read that reaches no replica with such a fold overcounts
    /// temporarily.
    fn evict_applied(&mut self) {
        self.keys.retain(|_, compactions| !compactions.unapplied.is_empty());
        self.count = self.keys.iter().map(|(_, compactions)| compactions.unacked.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Actor;

    use bytes::Bytes;

    const KEY: Bytes = Bytes::from_static(b"k");

    fn dot(counter: u64) -> Dot {
        Dot { actor: Actor(1), counter }
    }

    fn dot_set(counters: &[u64]) -> DotSet {
        counters.iter().map(|counter| dot(*counter)).collect()
    }

    impl CounterCompaction {
        /// The dots superseded by any unacknowledged folds among `compacted`.
        fn superseded_by(&self, key: &[u8], compacted: &[Dot]) -> DotSet {
            self.keys.get(key).map(|compactions| compactions.superseded_by(compacted)).unwrap_or_default()
        }

        /// Registers a fold that supersedes `superseded_dots`.
        fn begin(&mut self, key: &Bytes, fold: Dot, superseded_dots: DotSet) {
            self.keys.get_or_insert_with(key, KeyCompactions::default).1.begin(fold, superseded_dots);
            self.count += 1;
        }
    }

    #[test]
    fn compaction_waits_until_the_previous_one_is_applied_locally() {
        let mut tracker = CounterCompaction::default();
        assert!(tracker.may_compact(&KEY, |_| false), "no compaction is pending");
        tracker.begin(&KEY, dot(2), dot_set(&[1]));
        assert!(!tracker.may_compact(&KEY, |_| false));
        tracker.end(&KEY, &[dot(2)], false);
        assert!(!tracker.may_compact(&KEY, |_| false), "acknowledged, but not applied locally");
        assert!(tracker.may_compact(b"other", |_| false));
        assert!(tracker.may_compact(&KEY, |seen| seen == dot(2)));
    }

    #[test]
    fn compaction_inherits_superseded_dots_until_acknowledged() {
        let mut tracker = CounterCompaction::default();
        tracker.begin(&KEY, dot(2), dot_set(&[1]));
        assert_eq!(tracker.superseded_by(&KEY, &[dot(2)]), dot_set(&[1]));
        tracker.begin(&KEY, dot(3), dot_set(&[1, 2]));
        assert_eq!(tracker.superseded_by(&KEY, &[dot(3)]), dot_set(&[1, 2]));
        assert_eq!(tracker.superseded_by(&KEY, &[dot(9)]), DotSet::new());
        tracker.end(&KEY, &[dot(3)], false);
        assert_eq!(tracker.superseded_by(&KEY, &[dot(2), dot(3)]), DotSet::new());
        assert_eq!(tracker.count, 0);
    }

    #[test]
    fn full_table_evicts_applied_entries_or_disables_compaction() {
        let mut tracker = CounterCompaction::default();
        for n in 0..COUNTER_COMPACTIONS_MAX as u64 {
            tracker.begin(&Bytes::from(n.to_be_bytes().to_vec()), dot(n + 1), DotSet::new());
        }
        assert!(!tracker.may_compact(&KEY, |_| true), "no entry is known to be applied");
        assert!(tracker.may_compact(&0u64.to_be_bytes(), |_| true), "this key's entry is applied and can be evicted");
        assert_eq!(tracker.count, COUNTER_COMPACTIONS_MAX - 1);
        assert!(tracker.may_compact(&KEY, |_| false));
        tracker.begin(&KEY, dot(9), DotSet::new());
        assert!(!tracker.may_compact(b"other", |_| true));
    }
}
