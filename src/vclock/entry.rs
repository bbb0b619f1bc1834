//! Entries: the replicated state of a key, and its merge function.

use super::Whole;
use super::version::{Life, Version, Versions};
use super::{Dot, DotSet, Dots, Kind, Path, Timestamp};
use crate::broken::mutant;
use bytes::Bytes;

/// The state of a key: its live versions and its causal context.
///
/// A live version's dot counts as seen whether or not the context lists it. Each dot is thus in one of three states, *unknown <
/// live < superseded*. Merging takes the maximum per dot, which is commutative, associative and idempotent (optimised OR-sets,
/// Bieniusa et al. 2012; dotted version vector sets, Almeida et al. 2014).
#[derive(Clone, Default, Debug)]
pub struct Entry {
    /// Sorted by path, then dot. Dots are unique.
    versions: Versions,
    /// Explicit context. May or may not list the dots of the live versions.
    context: DotSet,
}

impl Entry {
    /// Creates an entry from versions in any order and an explicit context. If two versions share a dot, the greater is kept (see
    /// `normalize`).
    #[inline]
    pub fn new(versions: impl Into<Versions>, context: DotSet) -> Entry {
        let mut entry = Entry::from_sorted(versions, context);
        if entry.versions.len() > 1 {
            normalize(&mut entry.versions);
        }
        entry
    }

    /// Like [`Entry::new`], for versions that are sorted and have distinct dots.
    pub(crate) fn from_sorted(versions: impl Into<Versions>, context: DotSet) -> Entry {
        Entry { versions: versions.into(), context }
    }

    /// The live versions, sorted by path, then dot.
    pub fn live(&self) -> &[Version] {
        &self.versions
    }

    /// The explicit context.
    pub fn context(&self) -> &DotSet {
        &self.context
    }

    /// Returns the versions and the explicit context.
    pub fn split(self) -> (Versions, DotSet) {
        (self.versions, self.context)
    }

    /// True if nothing needs to be stored.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.context.is_empty()
    }

    /// The dots of the live versions, in (path, dot) order.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.versions.iter().map(|version| version.dot)
    }

    /// True if a version of this dot is live here.
    pub fn is_live(&self, dot: Dot) -> bool {
        self.versions.iter().any(|version| version.dot == dot)
    }

    /// True if the dot is live or superseded in this entry.
    pub fn has_seen(&self, dot: Dot) -> bool {
        self.context.contains(dot) || self.is_live(dot)
    }

    /// Merges another state of the same key. A version survives if both sides hold it, or one holds it and the other has not seen
    /// it.
    pub fn merge(&mut self, mut other: Entry) {
        drop_superseded(&mut self.versions, &other.context, &other.versions);
        mutant!(MergeKeeps, self.versions.extend(other.versions.iter().cloned()));
        // The versions just dropped are not in `other`, so dropping them first does not affect this step.
        drop_superseded(&mut other.versions, &self.context, &self.versions);

        // A write usually replaces all versions, or repeats those that it keeps.
        if other.versions.starts_with(&self.versions) {
            self.versions = other.versions;
        } else if !other.versions.is_empty() {
            self.versions.append(&mut other.versions);
            normalize(&mut self.versions);
        }

        mutant!(ContextUnmerged, return);
        self.context.union_with(&other.context);
    }

    /// Like `merge`, but borrows `other`. Avoids cloning it in the common case that both sides have the same dots.
    pub fn merge_with(&mut self, other: &Entry) {
        let is_same = |(ours, theirs): (&Version, &Version)| ours.dot == theirs.dot && ours.path == theirs.path;
        if self.versions.len() != other.versions.len() || !self.versions.iter().zip(&other.versions).all(is_same) {
            self.merge(other.clone());
            return;
        }

        for (ours, theirs) in self.versions.iter_mut().zip(&other.versions) {
            if ours.sort_key() < theirs.sort_key() {
                *ours = theirs.clone();
            }
        }

        mutant!(ContextUnmerged, return);
        self.context.union_with(&other.context);
    }

    /// Removes from the context the dots that the partition clock already contains.
    pub fn strip(&mut self, clock: &DotSet) {
        self.context.subtract(clock);
    }

    /// Adds the partition clock to the context. Valid only for a store that has lost no data.
    pub fn fill(&mut self, clock: &DotSet) {
        self.context.union_with(clock);
    }

    /// Applies an incoming entry at an owner: merges it as if the local context were filled from the partition clock, adds the
    /// incoming *live* dots to the clock (never the incoming context: mutant `add_context`), and trims the context again.
    ///
    /// Returns the dots that were new to the clock but already superseded. The caller must log them as seen.
    ///
    /// `clock` must contain this entry's live dots, as a store's clock always does.
    pub fn apply(&mut self, mut incoming: Entry, clock: &mut DotSet) -> Vec<Dot> {
        let new: Dots = incoming.dots().filter(|dot| !clock.contains(*dot)).collect();
        drop_superseded(&mut incoming.versions, clock, &self.versions);

        // Only the local explicit context can have superseded a dot that is new to the clock.
        let is_all_live = self.context.is_empty();
        self.merge(incoming);

        // Only live dots enter the clock. The incoming context may cover writes to other keys that this replica has not received.
        clock.extend(new.iter().copied());
        strip_context(&mut self.context, clock, || self.versions.iter().map(|version| version.dot).collect());

        if is_all_live {
            return Vec::new();
        }
        let live = DotLookup::new(&self.versions);
        new.into_iter().filter(|dot| !live.contains(*dot)).collect()
    }

    /// Supersedes the versions whose dots are in `context`, and returns those dots.
    pub fn supersede(&mut self, context: &DotSet) -> Vec<Dot> {
        let mut superseded = Vec::new();
        self.versions.retain(|version| {
            let keep = !context.contains(version.dot);
            if !keep {
                superseded.push(version.dot);
            }
            keep
        });

        self.context.union_with(context);
        superseded
    }

    /// This entry's versions that `other` lacks.
    pub(crate) fn difference(&self, other: &Entry) -> Vec<Version> {
        let others = other.live();
        let is_shared = |version: &Version| {
            let at = others.binary_search_by(|other| (&other.path, other.dot).cmp(&(&version.path, version.dot)));
            at.is_ok_and(|at| others[at] == *version)
        };
        self.live().iter().filter(|version| !is_shared(version)).cloned().collect()
    }
}

/// Reduces an explicit context to what an owner stores beside its clock and the `live` dots.
#[inline]
pub(crate) fn strip_context(context: &mut DotSet, clock: &DotSet, live: impl FnOnce() -> DotSet) {
    // A replica that is catching up has a hole in its clock for each missed write that was superseded since. Subtracting that clock
    // exactly would store the list of holes with every key.
    context.trim(clock);
    if !context.is_empty() {
        // Repair of a corrupt record relies on the explicit context holding only superseded dots.
        context.subtract(&live());
        context.trim(clock);
    }
}

/// Entries are equal if every dot has the same state in both.
impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        let all_dots = |entry: &Entry| {
            let mut seen = entry.context.clone();
            seen.extend(entry.dots());
            seen
        };
        self.versions == other.versions && all_dots(self) == all_dots(other)
    }
}

impl Eq for Entry {}

impl Version {
    /// Sort key within an entry, and tie-breaker between versions that share a dot.
    fn sort_key(&self) -> (&Path, Dot, Kind, &Bytes, Timestamp, u64, Life, Whole) {
        // Every release must break a tie in the same way, so expiries compare in their stored form.
        (&self.path, self.dot, self.kind, &self.value, self.time, self.expires_at.to_stored(), self.life, self.whole)
    }
}

/// Up to this many versions, searching for a dot is faster than sorting them.
const LINEAR_SEARCH_MAX: usize = 8;

/// Membership tests on live dots. A document can have 65,536, so repeated linear searches would take billions of steps.
struct DotLookup<'a> {
    versions: &'a [Version],
    /// Empty if there are so few versions that a linear search is faster.
    sorted: Vec<Dot>,
}

impl DotLookup<'_> {
    #[inline]
    fn new(versions: &[Version]) -> DotLookup<'_> {
        let mut sorted = Vec::new();
        if versions.len() > LINEAR_SEARCH_MAX {
            sorted.extend(versions.iter().map(|version| version.dot));
            sorted.sort_unstable();
        }
        DotLookup { versions, sorted }
    }

    #[inline]
    fn contains(&self, dot: Dot) -> bool {
        if self.sorted.is_empty() {
            self.versions.iter().any(|version| version.dot == dot)
        } else {
            self.sorted.binary_search(&dot).is_ok()
        }
    }
}

/// Drops the versions that the other side has superseded: those in `seen` but not in `live`.
fn drop_superseded(versions: &mut Versions, seen: &DotSet, live: &[Version]) {
    if versions.is_empty() || seen.is_empty() {
        return;
    }
    let live = DotLookup::new(live);
    versions.retain(|version| live.contains(version.dot) || !seen.contains(version.dot));
}

/// Sorts versions and keeps one per dot. Different values or paths for one dot imply a bug or corruption; the greater always wins
/// so that replicas still converge.
fn normalize(versions: &mut Versions) {
    // The stable sort merges two sorted runs in one pass.
    versions.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    versions.dedup_by(|later, earlier| later.dot == earlier.dot && later == earlier);
    if versions.len() <= LINEAR_SEARCH_MAX
        && (1..versions.len()).all(|at| versions[..at].iter().all(|it| it.dot != versions[at].dot))
    {
        return;
    }

    let mut dots: Vec<(Dot, usize)> = versions.iter().enumerate().map(|(at, version)| (version.dot, at)).collect();
    dots.sort_unstable();
    let duplicates: Vec<usize> = dots.windows(2).filter(|pair| pair[0].0 == pair[1].0).map(|pair| pair[0].1).collect();
    if duplicates.is_empty() {
        return;
    }

    let mut is_duplicate = vec![false; versions.len()];
    for at in duplicates {
        is_duplicate[at] = true;
    }

    let mut at = 0;
    versions.retain(|_| {
        at += 1;
        !is_duplicate[at - 1]
    });
}
