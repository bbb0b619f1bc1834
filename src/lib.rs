//! The client for henge, a leaderless peer-to-peer key-value and document store.
//!
//! ```no_run
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), henge::Error> {
//!     let db = henge::connect("127.0.0.1:7401").await?;
//!     db.put("greeting", "hello").await?;
//!     println!("{:?}", db.get("greeting").await?);
//!     Ok(())
//! }
//! ```
//!
//! Start with [`connect()`] and [`Db`]. Concurrent writes to a key are kept as [`Siblings`], which [`Db::update`] resolves.
//! [`Db::compare_and_swap`] and other conditional writes prevent them. [`client`] and [`message`] expose the full protocol.
//!
//! The default features add the server and the `henge` command. With `default-features = false` only the client is built, with TLS.

// The modules that the client shares with the server have private items that only the server or the command uses. A full build
// still reports those that nothing uses.
#![cfg_attr(not(feature = "cli"), allow(dead_code, unused_imports))]

// Modules are declared in layer order. Each may import only earlier ones, which `tests/layers.rs` enforces. `vclock` through
// `peer` form the sans-I/O core, with no clock, socket, thread, file, async or randomness of its own. See `ARCHITECTURE.md`.
//
// Internals are hidden only under rustdoc, because a plain `doc(hidden)` would turn off `missing_docs` for them.

#[cfg_attr(doc, doc(hidden))]
pub mod limits;

#[cfg_attr(doc, doc(hidden))]
pub mod broken;

#[cfg(test)]
#[path = "../tests/harness/long.rs"]
mod long;
#[cfg(test)]
mod manual;

mod base;

#[cfg_attr(doc, doc(hidden))]
pub mod hedging;

mod abandonment;

#[cfg_attr(doc, doc(hidden))]
pub mod vclock;

#[cfg_attr(doc, doc(hidden))]
pub mod ring;

mod activity;

#[cfg_attr(doc, doc(hidden))]
pub mod membership;

pub mod message;

#[cfg(feature = "server")]
mod serial;

#[cfg(feature = "server")]
mod rdb;

#[cfg(feature = "server")]
mod evaluate;

#[cfg_attr(doc, doc(hidden))]
pub mod consensus;

mod peer_message;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod storage;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod gossip;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod coordinator;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod hinted_handoff;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod anti_entropy;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod peer;

#[cfg_attr(doc, doc(hidden))]
pub mod object;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod backup;

#[cfg_attr(doc, doc(hidden))]
pub mod auth;

mod ops;
mod system;

#[cfg_attr(doc, doc(hidden))]
pub mod wire;

#[cfg(feature = "server")]
mod link;

#[cfg_attr(doc, doc(hidden))]
pub mod transport;

pub mod client;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod server;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod gateway;

#[cfg(feature = "cli")]
#[cfg_attr(doc, doc(hidden))]
pub mod cli;

#[cfg(feature = "server")]
#[cfg_attr(doc, doc(hidden))]
pub mod unstable;

// No `Result` alias: it would shadow the prelude's in programs that import `henge::*`.
#[doc(no_inline)]
pub use bytes::Bytes;
pub use client::db::{
    CausalContext, ChangeEvent, ChangePage, Changes, Committed, Db, Error, PrefixDeleted, Scan, ScanEntries, ScanEntry, Siblings,
    Swapped, Uploaded, ValueReader, Versioned, builder, connect,
};
#[doc(inline)]
pub use message::{ETag, Quorum};
pub use ops::Comparison;

#[cfg(doctest)]
#[doc = include_str!("../docs/use/client.md")]
mod client_guide {}

#[cfg(doctest)]
#[doc = include_str!("../docs/use/changes.md")]
mod changes_guide {}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
