//! Whole values: the objects that a put, or the write of a path, has written in one piece.
//!
//! The leaves of a document have versions of their own, so that patches of different fields merge. Two concurrent puts must not,
//! since a reader would get a document that nobody wrote. So each leaf names the whole value that it came with, and a read keeps
//! *rivals*, which are different whole values for one path, apart as siblings. Every other leaf belongs to all of them.

use super::version::Version;
use super::{Dot, Path, Timestamp};
use crate::broken::mutant;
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

/// The whole values that lose to a later one above a path, under last-writer-wins. `values` are the unexpired ones of the key.
pub(super) fn losers_above<'a>(values: impl Iterator<Item = &'a Version> + Clone, at: &Path) -> Vec<Whole> {
    let mut losers = Vec::new();
    for ancestor in at.ancestors() {
        let depth = ancestor.as_bytes().len();
        let parts = values.clone().filter(|value| value.whole.spans(depth) && ancestor.contains(&value.path));
        let parts = Vec::from_iter(parts.filter(|part| !losers.contains(&part.whole)));

        let Some(winner) = parts.iter().max_by_key(|part| (part.time, part.dot)) else { continue };
        losers.extend(parts.iter().map(|part| part.whole).filter(|whole| *whole != winner.whole));
        losers.sort_unstable();
        losers.dedup();
    }
    losers
}

/// True if some of the rivals above a path have a value there, and others have none. `values` are the unexpired ones of the key.
pub(crate) fn is_disputed<'a>(values: impl Iterator<Item = &'a Version> + Clone, at: &Path) -> bool {
    mutant!(DisputedPathPlain, return false);
    at.ancestors().any(|ancestor| {
        let depth = ancestor.as_bytes().len();
        let mut parts = values.clone().filter(|value| value.whole.spans(depth) && ancestor.contains(&value.path));
        let holders = parts.clone().filter(|part| at.contains(&part.path) || part.is_array_above(at));
        let holders = BTreeSet::from_iter(holders.map(|part| part.whole));
        !holders.is_empty() && parts.any(|part| !holders.contains(&part.whole))
    })
}

/// True if some path has rivals. `versions` must be sorted by path.
pub(crate) fn has_rivals_anywhere(versions: &[Version]) -> bool {
    // A leaf lies at or below the path of its whole value, so these are the only places where a rivalry can begin.
    let mut checked = BTreeSet::new();
    versions.iter().filter(|version| version.whole != Whole::NONE && checked.insert(version.whole)).any(|version| {
        let leaf = version.path.as_bytes();
        let path = &leaf[..leaf.len().min(usize::from(version.whole.end.saturating_sub(1)))];
        let from = versions.partition_point(|other| other.path.as_bytes() < path);
        has_rivals(versions[from..].iter().take_while(|other| other.path.as_bytes().starts_with(path)), path.len())
    })
}
