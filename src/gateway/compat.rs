//! Deprecated aliases of renamed public items.

use super::Token;
use super::json::{ConflictJson, Names};
use super::resp::framing::{Args, Bounds};
use crate::message::RingTable;

#[doc(hidden)]
#[deprecated = "renamed to `KeyJson`"]
pub use super::json::KeyJson as KeyShown;

#[doc(hidden)]
#[deprecated = "renamed to `ValueJson`"]
pub use super::json::ValueJson as ValueShown;

#[doc(hidden)]
#[deprecated = "renamed to `ConflictJson`"]
pub type ConflictShown = ConflictJson;

#[doc(hidden)]
#[deprecated = "renamed to `Args`"]
pub type Words = Args;

impl Bounds {
    #[doc(hidden)]
    #[deprecated = "renamed to `UNAUTHENTICATED`"]
    pub const STRANGER: Bounds = Bounds::UNAUTHENTICATED;
}

impl Names {
    #[doc(hidden)]
    #[deprecated = "renamed to `from_ring`"]
    pub fn of(table: &RingTable) -> Names {
        Names::from_ring(table)
    }
}

impl Token {
    #[doc(hidden)]
    #[deprecated = "renamed to `matches`"]
    pub fn is(&self, candidate: &[u8]) -> bool {
        self.matches(candidate)
    }
}
