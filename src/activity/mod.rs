//! Who uses a cluster how much: the reports behind `henge top` and the console, and the sampling that produces them.
//!
//! A peer's frontends feed a [`Sampler`] while somebody watches. `server::monitor` turns that into a [`Report`], and a [`Summary`]
//! combines the reports of all peers.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

#[cfg(feature = "server")]
mod ranking;
#[cfg(feature = "server")]
mod sampler;
#[cfg(feature = "server")]
mod summary;
#[cfg(all(test, feature = "server"))]
mod tests;

#[cfg(feature = "server")]
pub(crate) use {
    ranking::Largest,
    sampler::{Sample, Sampler, sample_weight},
    summary::{Rates, Summary},
};

use crate::ring::database::DatabaseId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Longer names of keys are cut here.
pub(crate) const NAME_BYTES_MAX: usize = u8::MAX as usize;
/// A report has this many rows of each ranking.
pub(crate) const ROWS_MAX: usize = 50;
/// A report reaches back at most this far, in milliseconds.
pub(crate) const SPAN_MS_MAX: u64 = 5_000;

/// A key as its clients name it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct KeyName {
    pub name: Bytes,
    pub database: u8,
    /// True for a key of the serial databases.
    pub is_serial: bool,
}

/// An estimate of requests, and of the bytes of those and their responses.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Traffic {
    pub requests: u64,
    pub bytes: u64,
}

/// An entry of a peer's slow log. It has no values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SlowCommand {
    /// Counts the entries since the peer started.
    pub id: u64,
    /// When it was answered, in Unix milliseconds.
    pub time_ms: u64,
    pub microseconds: u64,
    pub frontend: String,
    /// `HOST:PORT`.
    pub client: String,
    /// From CLIENT SETNAME, or empty.
    pub client_name: String,
    pub token: String,
    pub command: String,
    /// The first one.
    pub key: Option<KeyName>,
    /// The number of pipelined commands that share the entry.
    pub batch: u64,
}

/// The recent activity of the clients of one peer.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The time that the traffic covers.
    pub(crate) elapsed_ms: u64,
    pub(crate) total: Traffic,
    pub(crate) keys: Vec<(KeyName, Traffic)>,
    pub(crate) tokens: Vec<(String, Traffic)>,
    /// By host.
    pub(crate) clients: Vec<(String, Traffic)>,
    /// The largest keys that the peer stores, with their sizes in bytes.
    pub(crate) largest: Vec<(KeyName, u64)>,
    /// False until all keys have been looked at once.
    pub(crate) is_largest_complete: bool,
    /// The latest entries, newest first.
    pub(crate) slow: Vec<SlowCommand>,
}

/// A peer's totals since it started, as far as its status lacks them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Counters {
    /// A histogram of reads and writes: each bucket's upper bound in microseconds, and its count. The last has no bound.
    pub(crate) latency: Vec<(Option<u64>, u64)>,
    /// Transactions that were decided, whether their conditions held or not.
    pub(crate) transactions: u64,
    pub(crate) failed_transactions: u64,
    /// Writes to the log, and their duration with any sync.
    pub(crate) syncs: u64,
    pub(crate) sync_microseconds: u64,
}

impl KeyName {
    /// Copies the name, so that it keeps no larger buffer alive.
    pub fn new(database: DatabaseId, name: &[u8], is_serial: bool) -> KeyName {
        let name = Bytes::copy_from_slice(&name[..name.len().min(NAME_BYTES_MAX)]);
        KeyName { name, database: database.index() as u8, is_serial }
    }

    /// For a key of the store.
    pub fn of(key: &[u8]) -> KeyName {
        let (database, name) = DatabaseId::split(key);
        KeyName::new(database, name, false)
    }
}
