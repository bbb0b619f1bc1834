//! Deprecated aliases for renamed public items.

use super::Versions;

impl Versions {
    #[doc(hidden)]
    #[deprecated = "renamed to `negotiate`"]
    pub fn settle(self, theirs: Versions) -> Option<u16> {
        self.negotiate(theirs)
    }
}
