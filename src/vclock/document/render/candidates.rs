//! Groups the versions of a subtree into the values that a reader may find there.

use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Kind, Timestamp, Whole, has_rivals};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A candidate value for a path. Multiple candidates are siblings.
pub(in crate::vclock::document) struct Candidate<'a> {
    pub shape: Shape,
    /// Non-empty, in (path, dot) order.
    pub versions: SmallVec<&'a Version, 2>,
}

pub(in crate::vclock::document) type Candidates<'a> = SmallVec<Candidate<'a>, 1>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::vclock::document) enum Shape {
    /// Versions of equal kind and value.
    Leaf,
    /// Counter increments.
    Counter,
    /// Set elements.
    Set,
    /// Descendant leaves and empty maps.
    Map,
}

/// The place of a version among the writes of its key.
type Recency = (Timestamp, Dot);

impl Candidate<'_> {
    /// The greatest wins under last-writer-wins. Rivals share their patches, so their own leaves decide between them.
    pub fn rank(&self, depth: usize) -> (Option<Recency>, Option<Recency>) {
        let recency = |version: &&Version| (version.time, version.dot);
        (self.versions.iter().map(recency).max(), self.own_parts(depth).map(recency).max())
    }

    fn first_dot(&self, depth: usize) -> Option<Dot> {
        let dot = |version: &&Version| version.dot;
        self.own_parts(depth).map(dot).min().or_else(|| self.versions.iter().map(dot).min())
    }

    fn own_parts(&self, depth: usize) -> impl Iterator<Item = &&Version> {
        self.versions.iter().filter(move |version| version.whole.spans(depth))
    }
}

/// Groups a subtree's versions into candidates, ordered by lowest dot. `depth` is the encoded length of the subtree's path.
pub(in crate::vclock::document) fn candidates<'a>(versions: &[&'a Version], depth: usize) -> Candidates<'a> {
    let mut candidates = Candidates::new();
    for version in versions {
        let below = &version.path.as_bytes()[depth..];
        let is_child = below.iter().position(|byte| *byte == 0) == below.len().checked_sub(1);
        let shape = match version.kind {
            Kind::Element if !below.is_empty() && is_child => Shape::Set,
            Kind::EmptyMap => Shape::Map,
            _ if !below.is_empty() => Shape::Map,
            Kind::Amount => Shape::Counter,
            Kind::Bytes | Kind::Scalar | Kind::Array | Kind::Element | Kind::Term | Kind::Typed => Shape::Leaf,
        };

        let same = |old: &&mut Candidate<'_>| {
            let first = old.versions[0];
            old.shape == shape && (shape != Shape::Leaf || (first.kind, &first.value) == (version.kind, &version.value))
        };
        match candidates.iter_mut().find(same) {
            Some(old) => old.versions.push(version),
            None => {
                // An object usually has all the versions.
                let mut own = SmallVec::with_capacity(if shape == Shape::Map { versions.len() } else { 1 });
                own.push(*version);
                candidates.push(Candidate { shape, versions: own });
            }
        }
    }

    let is_disputed =
        |candidate: &Candidate<'_>| candidate.shape == Shape::Map && has_rivals(candidate.versions.iter().copied(), depth);
    if let Some(index) = candidates.iter().position(is_disputed) {
        let object = candidates.remove(index);
        candidates.extend(rivals(&object.versions, depth));
    }

    if candidates.len() > 1 {
        candidates.sort_by_cached_key(|candidate| candidate.first_dot(depth));
    }
    candidates
}

/// One object for each of the whole values among these versions, together with the versions that are part of none. Equal ones are
/// one value.
#[cold]
fn rivals<'a>(versions: &[&'a Version], depth: usize) -> Vec<Candidate<'a>> {
    let mut contents: BTreeMap<Whole, Vec<_>> = BTreeMap::new();
    for part in versions.iter().filter(|version| version.whole.spans(depth)) {
        contents.entry(part.whole).or_default().push((&part.path, part.kind, &part.value));
    }

    let mut equals: BTreeMap<_, Vec<Whole>> = BTreeMap::new();
    for (whole, leaves) in contents {
        equals.entry(leaves).or_default().push(whole);
    }

    let object = |wholes: Vec<Whole>| {
        let belongs = |version: &&Version| !version.whole.spans(depth) || wholes.contains(&version.whole);
        Candidate { shape: Shape::Map, versions: versions.iter().copied().filter(belongs).collect() }
    };
    equals.into_values().map(object).collect()
}

/// The versions of the losers that the winner does not share.
pub(super) fn hidden_by(winner: &Candidate<'_>, losers: &[Candidate<'_>]) -> DotSet {
    let mut hidden: DotSet = losers.iter().flat_map(|loser| &loser.versions).map(|version| version.dot).collect();
    hidden.subtract(&winner.versions.iter().map(|version| version.dot).collect());
    hidden
}
