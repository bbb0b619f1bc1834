//! The contents of a serial database, and the format of its journal. `README.md` has the design.
//!
//! A [`Dataset`] changes only through an [`Effect`]. The journal stores effects, so every [`Replay`] of it gives the same dataset.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod bulk_load;
mod dataset;
mod effect;
mod field_expiry;
mod format;
mod fragments;
mod hold;
mod item;
mod map;
mod members;
mod notifications;
mod reader;
mod replay;
mod snapshot;
mod sorted_set;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
mod value;

pub use dataset::Dataset;
pub(crate) use effect::{Effect, KeyChange};
pub use format::FormatError;
pub(crate) use format::{Catalog, Floor, Head, Record, Snapshot, begins_record, decode, encode, ends_record};
pub(crate) use fragments::Fragments;
pub(crate) use hold::{End, Hold, HoldId, Popped};
pub(crate) use item::{Item, ItemHeader};
pub(crate) use members::{MemberValue, Members};
pub(crate) use notifications::{Class, Notifications};
pub(crate) use reader::RecordReader;
pub(crate) use replay::Replay;
pub(crate) use value::{Kind, List, Value};
