//! The path of the leaf that a cursor has decoded last.

use smallvec::SmallVec;
use std::ops::Deref;

/// An encoded path. Only a long one that shares a prefix with its predecessor is allocated.
pub(super) enum LeafPath<'a> {
    /// A slice of the entry.
    Borrowed(&'a [u8]),
    Joined(SmallVec<u8, 64>),
}

impl<'a> LeafPath<'a> {
    pub fn copy_of(path: &[u8]) -> LeafPath<'a> {
        if path.is_empty() { LeafPath::Borrowed(&[]) } else { LeafPath::Joined(path.into()) }
    }

    /// Replaces all but the first `shared` bytes, which it must have.
    #[inline(always)]
    pub fn replace_suffix(&mut self, shared: usize, suffix: &'a [u8]) {
        if shared == 0 {
            *self = LeafPath::Borrowed(suffix);
            return;
        }

        if let LeafPath::Borrowed(path) = *self {
            *self = LeafPath::Joined(path[..shared].into());
        }
        if let LeafPath::Joined(path) = self {
            path.truncate(shared);
            path.extend_from_slice_copy(suffix);
        }
    }
}

impl Deref for LeafPath<'_> {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        match self {
            LeafPath::Borrowed(path) => path,
            LeafPath::Joined(path) => path,
        }
    }
}
