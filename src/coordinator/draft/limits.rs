//! The size and sibling limits of a key. They apply only to client writes, never to repair.
//!
//! Concurrent writes can merge into a key that exceeds the limits. Only writes that enlarge such a key are rejected, so it can
//! still be shrunk.

use super::{Draft, DraftError, Intent, View};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX, KEY_STATE_BYTES_MAX, SIBLINGS_MAX};
use crate::vclock::version::Version;
use crate::vclock::{DocumentEdit, Leaf, Path, Size, without_markers};
use std::collections::BTreeSet;

impl Intent {
    /// An upper bound on the size that the write adds to a key.
    pub(crate) fn size_max(&self) -> Size {
        let empty_leaf = |path: &Path| Size { leaves: 1, bytes: path.as_bytes().len() };
        let size_of_edit = |edit: &DocumentEdit| match edit {
            DocumentEdit::Set { leaves, .. } => size_of_leaves(leaves),
            DocumentEdit::Add { path } | DocumentEdit::Object { path } => empty_leaf(path),
            DocumentEdit::Remove { .. } | DocumentEdit::Discard { .. } => Size::default(),
        };

        match self {
            Intent::Whole(leaves) => size_of_leaves(leaves),
            Intent::Changes(edits) => edits.iter().fold(Size::default(), |size, edit| size + size_of_edit(edit)),
            // An amount and a deadline.
            Intent::Increment { path, .. } => Size { leaves: 2, bytes: 2 * path.as_bytes().len() + 5 * size_of::<u64>() },
            Intent::Expire { .. } => Size::default(),
        }
    }
}

impl Draft {
    /// Enforces the limits. `omitted` is the size of the versions outside the view, which count as live.
    pub(super) fn check(&self, view: View<'_>, is_patch: bool, omitted: Size) -> Result<(), DraftError> {
        let added = size_of_leaves(&self.leaves);
        let replaces_view = view.entry.live().len() == self.superseded.len();
        if replaces_view && (!is_patch || (omitted + added).fits_document()) {
            return Ok(());
        }

        let expiries = view.entry.expiries();
        let stored = || without_markers(view.entry.live());
        let live = || stored().filter(|version| !expiries.has_expired(version, view.wall_ms));
        let is_kept = |version: &&Version| !self.context.contains(version.dot);
        let stored_after = omitted + Size::measure(stored().filter(is_kept)) + added;

        if is_patch && !stored_after.fits_document() {
            let before = omitted + Size::measure(live());
            let Size { leaves, bytes } = omitted + Size::measure(live().filter(is_kept)) + added;
            if leaves > DOCUMENT_LEAVES_MAX.max(before.leaves) || bytes > DOCUMENT_BYTES_MAX.max(before.bytes) {
                return Err(DraftError::DocumentTooLarge { leaves, bytes });
            }
        }

        // The entry must fit in a frame, with its expired versions.
        if stored_after.bytes > KEY_STATE_BYTES_MAX && stored_after.bytes > omitted.bytes + Size::measure(stored()).bytes {
            return Err(DraftError::SiblingsTooLarge(stored_after.bytes));
        }

        // Whole objects are siblings even if they have no field in common.
        if let Some(path) = &self.whole_at {
            let parts = live().filter(|version| is_kept(version) && path.contains(&version.path));
            let rivals = BTreeSet::from_iter(parts.map(|part| part.whole).filter(|whole| whole.spans(path.as_bytes().len())));
            if rivals.len() >= SIBLINGS_MAX {
                return Err(DraftError::TooManySiblings(path.to_string()));
            }
        }

        // Counter amounts and counter TTLs do not count as siblings.
        self.check_siblings(live().filter(|version| is_kept(version) && !version.kind.is_counter()))
    }

    /// `kept` must be sorted by path.
    fn check_siblings<'a>(&self, kept: impl Iterator<Item = &'a Version>) -> Result<(), DraftError> {
        let mut paths = kept.map(|version| &version.path).peekable();
        for leaf in &self.leaves {
            while paths.next_if(|path| **path < leaf.path).is_some() {}

            let count = std::iter::from_fn(|| paths.next_if(|path| **path == leaf.path)).count();
            if count >= SIBLINGS_MAX {
                return Err(DraftError::TooManySiblings(leaf.path.to_string()));
            }
        }
        Ok(())
    }
}

fn size_of_leaves(leaves: &[Leaf]) -> Size {
    Size { leaves: leaves.len(), bytes: leaves.iter().map(|leaf| leaf.path.as_bytes().len() + leaf.value.len()).sum() }
}
