//! Deprecated aliases of renamed public items.

#[doc(hidden)]
#[deprecated = "renamed to `codec`"]
pub use super::codec as coded;
