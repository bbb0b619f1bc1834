//! Data structures and encodings that know nothing of the store. Any module may import them.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod backoff;
pub(crate) mod btree;
pub(crate) mod concurrent;
#[cfg(feature = "server")]
pub(crate) mod key_map;
pub(crate) mod msgpack;
#[cfg(feature = "server")]
pub(crate) mod prefetch;
#[cfg(feature = "server")]
pub(crate) mod query_string;
#[cfg(feature = "server")]
pub(crate) mod recency;
#[cfg(feature = "server")]
pub(crate) mod redacted;
pub(crate) mod varint;
