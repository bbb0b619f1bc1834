//! The rules of a link between two members: which frames carry a message, and which messages a frame holds.
//!
//! The server and the simulator both use this module. Each adds its own transport: sockets, or a network with seeded faults.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod bulk_queue;
mod decoder;
mod sender;
#[cfg(test)]
mod tests;

pub use bulk_queue::BulkQueue;
pub use decoder::{DecodeError, Decoded, Decoder};
pub use sender::{Priority, SendQueues, released_lsn, send};
