//! The rim: listeners, links between peers, the disk's threads, and the loop that drives the peer.
//!
//! One thread owns the sockets and the peer, in turns. A reader task for each socket takes what is ready, parses it in place and
//! steps the peer inline; one flusher task, woken by the first of them, runs behind those that are ready: it hands one batch
//! to the log and makes one write for each connection. So batches form by themselves under load, and a lone request waits for
//! nobody. Only the disk's work leaves the thread; no request ever crosses one.

mod address;
mod clients;
mod clock;
mod config;
mod connection;
mod core;
pub(crate) mod data_dir;
pub mod disk;
mod door;
mod figures;
pub mod file_disk;
mod handles;
mod handshake;
mod held;
mod linger;
mod links;
mod listener;
pub(crate) mod names;
mod preflight;
mod reader;
pub(crate) mod refusal;
mod run;
mod seeds;
mod timing;

pub use address::check_dial_address;
pub use config::{Config, Replacement, ServeError, ServeOptions};
pub use door::{Door, Gateway, Seat, Serve, Usage};
pub use linger::linger;
pub use preflight::check;
pub use reader::{READ_BYTES_MIN, next_read_bytes};
pub use run::{serve, serve_with};
