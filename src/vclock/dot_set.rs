//! Dot sets stored as intervals, used for partition clocks and causal contexts.

use super::dot::{Actor, Dot};
use crate::broken::mutant;
use smallvec::SmallVec;

/// A dot set: disjoint, non-adjacent counter intervals, sorted by actor and counter.
///
/// A *partition clock* holds the dots seen in a partition, and a *causal context* those seen for one key. Both need intervals: a
/// plain version vector would also claim an actor's earlier dots, which it may have lost (mutant `vv_only`).
///
/// The representation is canonical, so equal sets compare equal. Decoding rejects any other form.
///
/// In steady state each of a partition's few owners has one interval. The set is then stored inline, so the clone that every read
/// and write makes does not allocate.
#[derive(PartialEq, Eq, Default, Debug)]
pub struct DotSet {
    intervals: SmallVec<Interval, 3>,
}

/// An actor's counters `first..=last`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Interval {
    /// The actor.
    pub actor: Actor,
    /// The lowest counter.
    pub first: u64,
    /// The highest counter; never below `first`.
    pub last: u64,
}

impl Interval {
    /// True if the dot is in the interval.
    #[inline]
    pub fn contains(&self, dot: Dot) -> bool {
        self.actor == dot.actor && (self.first..=self.last).contains(&dot.counter)
    }
}

impl Clone for DotSet {
    #[inline]
    fn clone(&self) -> DotSet {
        // A copy of a variable length is a call, which would cost more than the rest for the most common sets.
        let intervals = match self.intervals[..] {
            [] => SmallVec::new(),
            [only] => SmallVec::inline_with_length([only; 3], 1),
            ref all => SmallVec::from(all),
        };
        DotSet { intervals }
    }
}

impl DotSet {
    /// The empty set.
    pub const fn new() -> DotSet {
        DotSet { intervals: SmallVec::new() }
    }

    /// True if there is no dot in the set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// The number of intervals.
    pub fn interval_count(&self) -> usize {
        self.intervals.len()
    }

    /// The memory that the set has allocated.
    pub(crate) fn heap_bytes(&self) -> usize {
        if self.intervals.spilled() { self.intervals.capacity() * size_of::<Interval>() } else { 0 }
    }

    /// The actors in order, each with its intervals in order.
    #[inline]
    pub fn runs(&self) -> impl Iterator<Item = (Actor, &[Interval])> {
        let mut rest = &self.intervals[..];
        std::iter::from_fn(move || {
            let actor = rest.first()?.actor;
            let (run, tail) = rest.split_at(rest.iter().take_while(|interval| interval.actor == actor).count());
            rest = tail;
            Some((actor, run))
        })
    }

    /// The intervals of one actor, in order.
    pub fn intervals(&self, actor: Actor) -> &[Interval] {
        let from = self.intervals.partition_point(|interval| interval.actor < actor);
        let tail = &self.intervals[from..];
        &tail[..tail.partition_point(|interval| interval.actor == actor)]
    }

    /// Iterates over individual dots. Intended for sets of live dots; a partition clock can contain billions.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        let interval_dots = |interval: &Interval| {
            let actor = interval.actor;
            (interval.first..=interval.last).map(move |counter| Dot { actor, counter })
        };
        self.intervals.iter().flat_map(interval_dots)
    }

    /// True if the dot is in the set.
    #[inline]
    pub fn contains(&self, dot: Dot) -> bool {
        self.floor_interval(dot).is_some_and(|interval| dot.counter <= interval.last)
    }

    /// The index of the first interval that starts after `dot`.
    #[inline]
    fn upper_bound(&self, dot: Dot) -> usize {
        self.intervals.partition_point(|interval| (interval.actor, interval.first) <= (dot.actor, dot.counter))
    }

    /// The last interval of the dot's actor that starts at or before `dot`.
    #[inline]
    fn floor_interval(&self, dot: Dot) -> Option<&Interval> {
        self.intervals[..self.upper_bound(dot)].last().filter(|interval| interval.actor == dot.actor)
    }

    /// Adds exactly one dot, without implying earlier ones.
    #[inline(always)]
    pub fn insert(&mut self, dot: Dot) {
        let upper_bound = self.upper_bound(dot);
        let is_last = self.intervals.get(upper_bound).is_none_or(|next| next.actor != dot.actor);
        match self.intervals[..upper_bound].last_mut() {
            // Fast path: the actor's next counter.
            Some(last) if is_last && last.actor == dot.actor && dot.counter.checked_sub(1) == Some(last.last) => last.last += 1,
            _ => self.insert_interval(Interval::from(dot)),
        }
    }

    /// Adds an interval. Panics if `first > last`.
    pub fn insert_interval(&mut self, new: Interval) {
        assert!(new.first <= new.last, "an interval must not end before it starts");

        // Coalesce the `count` intervals starting at `from`, which overlap or adjoin the new one.
        let is_before = |old: &Interval| old.actor < new.actor || (old.actor == new.actor && has_gap_between(old, &new));
        let from = self.intervals.partition_point(is_before);
        let coalesces = |old: &&Interval| old.actor == new.actor && !has_gap_between(&new, old);
        let count = self.intervals[from..].iter().take_while(coalesces).count();
        if count == 0 {
            self.intervals.insert(from, new);
            return;
        }

        let last = self.intervals[from + count - 1].last.max(new.last);
        let merged = &mut self.intervals[from];
        merged.first = merged.first.min(new.first);
        merged.last = last;
        if count > 1 {
            self.intervals.drain(from + 1..from + count);
        }
    }

    /// Appends an interval, which must sort last and not adjoin its predecessor.
    #[inline]
    pub(super) fn append(&mut self, new: Interval) {
        self.intervals.push(new);
    }

    /// Adds every dot of another set.
    #[inline]
    pub fn union_with(&mut self, other: &DotSet) {
        if !other.is_empty() {
            self.insert_all(other);
        }
    }

    fn insert_all(&mut self, other: &DotSet) {
        if self.is_empty() {
            self.clone_from(other);
        } else if other.intervals.len() <= INSERT_IN_PLACE_MAX {
            // Insert a few intervals in place rather than re-sort a long clock.
            for interval in &other.intervals {
                self.insert_interval(*interval);
            }
        } else {
            self.intervals.extend_from_slice_copy(&other.intervals);
            coalesce(&mut self.intervals);
        }
    }

    /// Removes every dot of another set.
    pub fn subtract(&mut self, other: &DotSet) {
        if self.is_empty() || other.is_empty() {
            return;
        }

        let mut remainder = SmallVec::new();
        for interval in &self.intervals {
            subtract_from(*interval, &other.intervals, &mut remainder);
        }
        self.intervals = remainder;
    }

    /// Removes the dots of `clock` from both ends of each interval. Unlike [`DotSet::subtract`] it never splits an interval, so the
    /// set stays small however many holes the clock has. Its union with the clock is unchanged.
    pub(crate) fn trim(&mut self, clock: &DotSet) {
        self.intervals.retain_mut(|interval| {
            let actor = interval.actor;
            let containing = |counter| clock.floor_interval(Dot { actor, counter }).filter(|seen| counter <= seen.last);
            match containing(interval.first) {
                Some(seen) if seen.last >= interval.last => return false,
                Some(seen) => interval.first = seen.last + 1,
                None => {}
            }

            if let Some(seen) = containing(interval.last) {
                interval.last = seen.first - 1;
            }
            true
        });
    }

    /// True if every dot of this set is in the other.
    pub fn is_subset_of(&self, other: &DotSet) -> bool {
        self.intervals.iter().all(|interval| other.contains_interval(interval))
    }

    /// True if every dot of an interval is in the set.
    #[inline]
    pub fn contains_interval(&self, interval: &Interval) -> bool {
        let mut candidate = self.floor_interval(Dot { actor: interval.actor, counter: interval.first });
        mutant!(SubsetByLast, candidate = candidate.and(self.intervals(interval.actor).last()));
        candidate.is_some_and(|candidate| interval.last <= candidate.last)
    }
}

/// `union_with` inserts up to this many intervals individually.
const INSERT_IN_PLACE_MAX: usize = 4;

impl From<Dot> for Interval {
    #[inline]
    fn from(Dot { actor, counter }: Dot) -> Interval {
        Interval { actor, first: counter, last: counter }
    }
}

impl FromIterator<Dot> for DotSet {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> DotSet {
        // Most sets have one dot, for which `collect` costs several times as much.
        let mut intervals: SmallVec<Interval, 3> = SmallVec::new();
        for dot in dots {
            match intervals.last_mut() {
                // The leaves of one write have consecutive dots.
                Some(run) if run.actor == dot.actor && dot.counter.checked_sub(1) == Some(run.last) => run.last = dot.counter,
                _ => intervals.push(Interval::from(dot)),
            }
        }
        coalesce(&mut intervals);
        DotSet { intervals }
    }
}

impl Extend<Dot> for DotSet {
    #[inline]
    fn extend<I: IntoIterator<Item = Dot>>(&mut self, dots: I) {
        // Each insertion may shift all intervals, and a collection has tens of thousands of dots in no order.
        const ONE_BY_ONE_MAX: usize = 256;

        let mut dots = dots.into_iter().fuse();
        for dot in dots.by_ref().take(ONE_BY_ONE_MAX) {
            self.insert(dot);
        }
        if let Some(next) = dots.next() {
            self.union_with(&std::iter::once(next).chain(dots).collect());
        }
    }
}

/// True if `previous` ends before `next` with a gap in between. Both must have the same actor.
#[inline]
fn has_gap_between(previous: &Interval, next: &Interval) -> bool {
    mutant!(SeenTouches, return next.first.saturating_sub(previous.last) > 2);
    previous.last < next.first && next.first - previous.last > 1
}

/// Sorts intervals and coalesces overlapping or adjacent ones.
fn coalesce(intervals: &mut SmallVec<Interval, 3>) {
    if intervals.len() < 2 {
        return;
    }

    // The stable sort merges two sorted runs in one pass.
    intervals.sort();
    intervals.dedup_by(|next, previous| {
        let coalesces = next.actor == previous.actor && !has_gap_between(previous, next);
        if coalesces {
            previous.last = previous.last.max(next.last);
        }
        coalesces
    });
}

/// Appends `interval` minus `holes` to `remainder`. `holes` must be sorted and disjoint.
fn subtract_from(mut interval: Interval, holes: &[Interval], remainder: &mut SmallVec<Interval, 3>) {
    let start = holes.partition_point(|hole| (hole.actor, hole.last) < (interval.actor, interval.first));
    for hole in holes[start..].iter().take_while(|hole| hole.actor == interval.actor && hole.first <= interval.last) {
        if hole.first > interval.first {
            remainder.push(Interval { last: hole.first - 1, ..interval });
        }
        if hole.last >= interval.last {
            return;
        }
        interval.first = hole.last + 1;
    }
    remainder.push(interval);
}
