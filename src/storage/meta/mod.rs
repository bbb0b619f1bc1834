//! Store metadata: identity, member records, completeness and fences.

pub(super) mod completeness;
pub(super) mod dedup;
pub(super) mod fences;
pub(super) mod identity;
pub(super) mod members;
