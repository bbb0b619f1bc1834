//! The protocol-level client. Most programs need only [`Db`](crate::Db), which is built on it.
//!
//! [`Client`] fetches the ring, keeps one connection to each member it uses, and sends each request directly to the first owner of
//! its key. Concurrent requests are multiplexed, and those queued together are sent in one write. [`Connection`] is a single TCP
//! connection with no background tasks, intended for load generators.

mod changes;
mod channel;
mod connection;
pub(crate) mod db;
mod dial;
mod error;
mod handle;
mod late;
mod options;
mod request;
mod slot;
#[cfg(test)]
mod tests;

pub use connection::Connection;
pub use error::ClientError;
pub use handle::{Client, Read};
pub use options::Options;
