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
//! [`Db::compare_and_swap`] and other conditional writes prevent them. [`client`] has the less common operations.
//!
//! The default features add the server and the `henge` command. With `default-features = false` only the client is built, with TLS.

// The modules that the client shares with the server have private items that only the server or the command uses. A full build
// still reports those that nothing uses.
#![cfg_attr(not(feature = "cli"), allow(dead_code, unused_imports))]

// Modules are declared in layer order. Each may import only earlier ones, which `tests/layers.rs` enforces. `vclock` through
// `peer` form the sans-I/O core, with no clock, socket, thread, file, async or randomness of its own. See `ARCHITECTURE.md`.

mod limits;

mod broken;

#[cfg(test)]
#[path = "../tests/harness/long.rs"]
mod long;
#[cfg(test)]
mod manual;

mod base;

mod hedging;

mod abandonment;

mod vclock;

mod ring;

mod activity;

mod membership;

pub mod message;

mod filter;

#[cfg(feature = "server")]
mod serial;

#[cfg(feature = "server")]
mod rdb;

#[cfg(feature = "server")]
mod evaluate;

mod consensus;

mod peer_message;

#[cfg(feature = "server")]
mod storage;

#[cfg(feature = "server")]
mod gossip;

#[cfg(feature = "server")]
mod coordinator;

#[cfg(feature = "server")]
mod hinted_handoff;

#[cfg(feature = "server")]
mod anti_entropy;

#[cfg(feature = "server")]
mod peer;

mod backend;
mod object;

#[cfg(feature = "server")]
mod backup;

mod auth;

mod ops;
mod system;

mod wire;

#[cfg(feature = "server")]
mod link;

mod transport;

pub mod client;

#[cfg(feature = "server")]
mod server;

#[cfg(feature = "server")]
mod gateway;

#[cfg(feature = "cli")]
mod cli;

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
pub use message::{ETag, Quorum, changes::PartialReset};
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
