//! Large objects: streaming uploads and downloads, and the collection of their garbage. See `src/object/README.md`.
//!
//! An object is a [manifest](crate::message::Manifest) under the user's key, immutable chunks under internal keys, and a control
//! [`Record`]. All are ordinary entries, so they are replicated, repaired and moved like any other.
//!
//! This module is a client of the local peer. It is `async` but has no I/O, clock or randomness except through its backend, so the
//! simulator runs the same code as the server.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

#[cfg(feature = "server")]
pub(crate) mod assembly;
mod backend;
#[cfg(feature = "server")]
mod collector;
mod download;
mod record;
mod upload;
mod usage;
pub(crate) mod writer;

pub use backend::{ObjectBackend, Settings};
#[cfg(feature = "server")]
pub use collector::Collector;
pub use download::Download;
pub use record::Record;
#[cfg(feature = "server")]
pub(crate) use record::find_published;
pub(crate) use record::{RENEWALS_PER_LEASE, lease_renewal};
pub use upload::{Publication, Published, Upload};
pub use usage::ObjectUsage;
