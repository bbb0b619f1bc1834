//! Whole values: the objects that a put, or the write of a path, has written in one piece.
//!
//! The leaves of a document have versions of their own, so that patches of different fields merge. Two concurrent puts must not,
//! since a reader would get a document that nobody wrote. So each leaf names the whole value that it came with, and a read keeps
//! *rivals*, which are different whole values for one path, apart as siblings. Every other leaf belongs to all of them.

use super::version::Version;
use super::{Dot, Kind, Path, Timestamp, at_path};
use crate::broken::mutant;
use smallvec::SmallVec;
use std::borrow::Borrow;
use std::collections::BTreeSet;
use twox_hash::XxHash3_64;

/// The whole value of which a leaf is a part. It fits into the padding of a [`Version`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Whole {
    /// Tells rivals apart. Unlike their dots and timestamps, it survives a restore.
    id: [u8; 4],
    /// One more than the encoded length of the value's path; 0 for none.
    end: u16,
}

impl Whole {
    /// For the leaf of a patch, and for all that earlier formats have stored.
    pub const NONE: Whole = Whole { id: [0; 4], end: 0 };

    /// The value that the write with this first dot and timestamp puts at a path.
    pub fn new(path: &Path, first: Dot, time: Timestamp) -> Whole {
        let write = [first.actor.0, first.counter, time.0].map(u64::to_le_bytes);
        let id = XxHash3_64::oneshot(write.as_flattened()) as u32;
        Whole { id: id.to_le_bytes(), end: path.as_bytes().len() as u16 + 1 }
    }

    /// True if it stands for all of a subtree that contains its leaf. `depth` is the encoded length of that subtree's path.
    #[inline]
    pub(crate) fn spans(self, depth: usize) -> bool {
        mutant!(WholeValuesBlend, return false);
        (1..=depth + 1).contains(&usize::from(self.end))
    }

    /// Its path, given that of one of its leaves.
    pub(crate) fn path_above(self, leaf: &Path) -> Option<Path> {
        leaf.ancestors().chain([leaf.clone()]).find(|path| self.is_at(path))
    }

    /// True if it was written at this path, given that one of its leaves is there or below.
    pub(crate) fn is_at(self, path: &Path) -> bool {
        usize::from(self.end) == path.as_bytes().len() + 1
    }

    #[inline]
    pub(super) fn to_stored(self) -> u64 {
        u64::from(u32::from_le_bytes(self.id)) << 16 | u64::from(self.end)
    }

    /// `None` if the number has more than 48 bits.
    #[inline]
    pub(super) fn from_stored(stored: u64) -> Option<Whole> {
        Some(Whole { id: u32::try_from(stored >> 16).ok()?.to_le_bytes(), end: stored as u16 })
    }
}

/// True if the versions of a subtree come from several whole values. `depth` is as for [`Whole::spans`].
#[inline]
pub(crate) fn has_rivals<'a>(versions: impl IntoIterator<Item = &'a Version>, depth: usize) -> bool {
    let mut wholes = versions.into_iter().map(|version| version.whole).filter(|whole| whole.spans(depth));
    wholes.next().is_some_and(|first| wholes.any(|other| other != first))
}

/// False if [`losers_above`] and [`is_disputed`] would find nothing. `versions` must be sorted by path.
#[inline]
pub(super) fn may_have_rivals_above(versions: &[Version], at: &Path) -> bool {
    has_rivals(versions, at.as_bytes().len()) || at.ancestors().any(|path| at_path(versions, &path).iter().any(is_no_object))
}

fn is_no_object(version: &Version) -> bool {
    !matches!(version.kind, Kind::EmptyMap | Kind::Term)
}

/// The whole values that lose to a later value above a path, under last-writer-wins. `values` are the unexpired ones of the key.
pub(super) fn losers_above<'a>(values: impl Iterator<Item = &'a Version> + Clone, at: &Path) -> Vec<Whole> {
    let recency = |value: &&Version| (value.time, value.dot);
    let mut losers = Vec::new();
    for ancestor in at.ancestors() {
        let is_left = |value: &&Version| ancestor.contains(&value.path) && !losers.contains(&value.whole);
        let mut left = Vec::from_iter(values.clone().filter(is_left));

        // A value that is no object wins against all objects. Otherwise the rivals compete among themselves.
        let newest = left.iter().copied().filter(|value| value.kind != Kind::Term).max_by_key(recency);
        let winner = newest.filter(|newest| newest.path == ancestor && is_no_object(newest)).or_else(|| {
            left.retain(|value| value.whole.spans(ancestor.as_bytes().len()));
            left.iter().copied().max_by_key(recency)
        });

        let Some(winner) = winner else { continue };
        losers.extend(left.iter().map(|value| value.whole).filter(|whole| ![winner.whole, Whole::NONE].contains(whole)));
        losers.sort_unstable();
        losers.dedup();
    }
    losers
}

/// True if a whole value above a path has a value there, and one of its siblings has none. `values` are the unexpired ones of the
/// key.
pub(crate) fn is_disputed<'a>(values: impl Iterator<Item = &'a Version> + Clone, at: &Path) -> bool {
    mutant!(DisputedPathPlain, return false);
    let has_path = |value: &Version| at.contains(&value.path) || value.array_element(at).is_some();
    at.ancestors().any(|ancestor| {
        let is_part = |value: &Version| value.whole.spans(ancestor.as_bytes().len()) && ancestor.contains(&value.path);
        let holders = BTreeSet::from_iter(values.clone().filter(|value| is_part(value) && has_path(value)).map(|part| part.whole));

        let is_sibling = |value: &Version| is_part(value) || (value.path == ancestor && is_no_object(value));
        !holders.is_empty() && values.clone().any(|value| is_sibling(value) && !has_path(value) && !holders.contains(&value.whole))
    })
}

/// True if some path has rivals. `versions` must be sorted by path.
pub(crate) fn has_rivals_anywhere(versions: impl IntoIterator<Item: Borrow<Version>>) -> bool {
    let mut search = RivalSearch::default();
    versions.into_iter().any(|version| search.add(version.borrow()))
}

/// Looks for rivals among versions that it gets in the order of their paths.
#[derive(Default, Debug)]
pub(super) struct RivalSearch {
    /// The whole values that may have further leaves, each with its last one.
    open: SmallVec<(Whole, Path), 2>,
}

impl RivalSearch {
    /// True if the version has a rival among the earlier ones. The search must then end.
    pub fn add(&mut self, Version { whole, path, .. }: &Version) -> bool {
        if *whole == Whole::NONE {
            return false;
        }

        let are_both_in = |whole: Whole, last: &Path| {
            let depth = usize::from(whole.end.saturating_sub(1));
            path.as_bytes().get(..depth).is_some_and(|start| last.as_bytes().starts_with(start))
        };
        self.open.retain(|(other, last)| other != whole && are_both_in(*other, last));
        let has_rival = self.open.iter().any(|(_, last)| are_both_in(*whole, last));
        self.open.push((*whole, path.clone()));
        has_rival
    }
}
