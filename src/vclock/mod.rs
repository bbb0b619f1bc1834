//! Value types for causality and data: dots, causal contexts, partition clocks, versions and documents.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod checked_time;
mod counter;
mod deadline;
mod document;
mod dot;
mod dot_set;
mod dot_set_codec;
mod element;
mod entry;
mod expires_at;
mod expiry;
mod indexed;
mod leaf_hash;
mod legacy;
mod lifetimes;
mod packed;
mod path;
mod selection;
mod short_bytes;
mod signed_context;
pub(crate) mod sorted;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod time;
mod totals;
mod typed;
mod varint;
pub(crate) mod version;
mod whole;

pub(crate) use checked_time::{CheckedClock, CheckedTime};
pub use counter::counter_add;
pub(crate) use deadline::{Deadline, EXPIRY_PATH, Newest};
pub(crate) use document::normalize as normalize_json;
pub use document::{
    Conflict, DocumentEdit, DocumentError, Leaf, Members, PreparedEdit, Rendered, Value, elements, leaves_from_json, merge_patch,
    prepare_edit, remove, render, set, strip_bom,
};
pub(crate) use document::{
    Contents, ExpiryOf, KeyType, Outline, array, copies, hidden_above, is_leaf_text, json_text, render_packed, render_winner,
    render_with, set_members, terms, write_string,
};
pub use dot::{Actor, Dot, Dots, Generation};
pub use dot_set::{DotSet, Interval};
pub use dot_set_codec::{decode_dot_set, encode_dot_set};
pub(crate) use element::element_text;
pub use element::{element_member, element_name};
pub use entry::Entry;
pub(crate) use entry::strip_context;
pub use expires_at::ExpiresAt;
pub(crate) use expiry::{Expiries, at_path, subtree, unused_at};
pub use indexed::PageRequest;
pub(crate) use indexed::{Cardinality, IndexedEntry, Indexer, MemberQuery, MemberReport, POSITION_BITS, member_position};
pub(crate) use leaf_hash::{LeafHasher, version_hash};
pub use leaf_hash::{leaf_hash, plain_leaf_hash};
pub(crate) use legacy::{tagged, without_markers};
pub(crate) use packed::{
    LiveDots, Unpacker, count_versions, has_no_versions, has_one_member, is_general_form, live_bytes, live_dots,
    needs_general_form, pack_versions, packed_bytes_min, split_context,
};
pub use packed::{PackError, PlainHeader, pack, pack_without_values, plain, plain_with_context, select, unpack};
pub use path::{Path, PathError};
pub use selection::Selection;
pub use signed_context::{SignedContext, SigningKey, SigningKeys};
pub use time::{HybridClock, Timestamp};
pub use totals::Size;
pub(crate) use totals::Totals;
pub use typed::{Typed, TypedError};
pub use version::{Kind, Version};
pub use whole::Whole;
pub(crate) use whole::{has_rivals, has_rivals_anywhere, is_disputed};
