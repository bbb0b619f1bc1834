//! Value types for causality and data: dots, causal contexts, partition clocks, versions and documents.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod counter;
mod document;
mod dot;
mod dot_set;
mod dot_set_codec;
mod element;
mod entry;
mod leaf_hash;
mod packed;
mod path;
mod signed_context;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod time;
mod typed;
mod varint;

pub use counter::counter_add;
pub(crate) use document::array;
pub use document::{
    Change, Conflict, DocumentError, Draft, Leaf, Members, Rendered, Value, draft, elements, leaves_from_json, merge_patch, remove,
    render, set, strip_bom,
};
pub use dot::{Actor, Dot, Dots, Start};
pub use dot_set::{Interval, Seen};
pub use dot_set_codec::{decode_seen, encode_seen};
pub use element::{element_member, element_name};
pub use entry::{Entry, Kind, Version, Versions, expiry_among, term_of};
pub use leaf_hash::{leaf_hash, plain_leaf_hash};
pub(crate) use packed::pack_single;
pub use packed::{
    PackError, Plain, WithoutContext, pack, pack_bare, pack_plain, plain, plain_with_context, select, unpack, without_context,
};
pub use path::{Path, PathError};
pub use signed_context::{SealError, SealKey, SealKeys, Sealed};
pub use time::{HybridClock, Timestamp};
pub use typed::{CONTENT_TYPE_BYTES_MAX, Typed, TypedError};
