//! henge: a leaderless peer-to-peer key-value and document store.
//!
//! Modules are declared in layer order. Each may import only earlier ones, which `tests/layers.rs` enforces. `vclock` through
//! `peer` form the sans-I/O core, with no clock, socket, thread, file, async or randomness of its own. See `ARCHITECTURE.md` for an
//! overview.

pub mod limits;

pub mod broken;

mod fetch;

mod tcp;

pub mod hedging;

pub mod vclock;

pub mod ring;

pub mod message;

pub mod storage;

pub mod gossip;

pub mod coordinator;

pub mod hinted_handoff;

pub mod anti_entropy;

pub mod peer;

pub mod wire;

pub mod client;

pub mod server;

pub mod gateway;

pub mod cli;
