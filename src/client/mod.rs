//! The protocol-level client. Most programs need only [`Db`](crate::Db), which is built on it.
//!
//! [`Client`] fetches the ring, keeps one connection to each member it uses, and sends each request directly to the nearest owner
//! of its key. Concurrent requests are multiplexed, and those queued together are sent in one write.

pub(crate) mod admin;
mod changes;
mod channel;
pub(crate) mod connection;
mod connector;
pub(crate) mod db;
mod dial;
mod distance;
pub(crate) mod download;
mod endpoint;
mod error;
mod handle;
mod hedge;
mod manifests;
mod ops_backend;
mod options;
mod request;
mod ring;
mod routing;
mod stream;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transaction;
mod updates;
pub(crate) mod upload;

pub use crate::auth::{Token, TokenError};
pub use crate::ops::Lookup as Read;
pub use crate::transport::{ClientTls, TlsError};
pub use crate::wire::{Secret, SecretError};
pub(crate) use admin::Admin;
pub(crate) use connection::Connection;
pub use connector::Connector;
pub use error::ClientError;
pub use handle::Client;
pub use options::Options;
