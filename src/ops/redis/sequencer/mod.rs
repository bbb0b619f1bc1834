//! Runs the commands of the serial port. `src/serial/README.md` has the design.
//!
//! A connection's `client` puts a `request` into the `inbox` of its database. That database's sequencer runs the waiting requests
//! as a `batch` on its copy, and appends their effects to the journal. `reads` are answered beside those rounds.
//!
//! `task` drives the sequencer. Its parts keep their own state, and do not know the sequencer:
//!
//! | Part | State |
//! |---|---|
//! | `copy` | This peer's copy of the database, and whether it is current |
//! | `queue`, `peeks` | The requests that wait for a round, and the reads that wait for a peek at the head |
//! | `waiters` | The blocked commands |
//! | `observers` | The watched and the cached keys (`watches`, `tracking`), and keyspace events (`notifier`) |
//! | `holds` | The outcomes of unconfirmed pops |
//! | `contention` | Whether other peers are writing too |
//! | `recovery` | The damage of a journal that cannot be loaded |
//!
//! `outage` deals with a journal that does not respond. `memory` has the rules that keep the databases within their limit.

mod batch;
pub(crate) mod browse;
pub(super) mod client;
mod compaction;
mod condition;
mod confirmations;
mod contention;
mod copy;
mod env;
mod holds;
mod inbox;
mod memory;
mod new_entries;
mod notice;
mod notifier;
mod observers;
mod outage;
mod peeks;
mod program;
mod queue;
mod reads;
mod recovery;
mod reports;
mod request;
mod task;
mod time;
pub(super) mod tracking;
mod view;
mod waiters;
pub(super) mod watches;

pub use client::ClientHandle;
pub use memory::budget::MeasuredMemory;
pub(crate) use memory::budget::bytes_to_reserve;
pub use memory::eviction::{MaxmemoryPolicy, SerialEviction};
pub(crate) use memory::import::{Append, Import, Pushed};
pub(crate) use memory::room::Admitted;
pub(crate) use memory::usage::{ALARM_PERCENT, DatabaseUsage, SerialUsage};
pub use notice::notice_channel;
pub use tracking::{Invalidation, Invalidations};

use super::script::{Clock, CountingClock};
use crate::limits::SERIAL_HOLD_MS;
use crate::message::{DatabaseId, Quorum};
use crate::ops::journal::{Journal, JournalSettings};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::script::Engine;
use crate::serial;
use env::Env;
use futures_channel::oneshot;
use futures_util::future::join_all;
use inbox::Inbox;
use notice::{Notice, Report};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use task::Sequencer;
use tracking::Trackers;

/// The settings of one peer's serial databases.
#[derive(Clone, Debug)]
pub struct SerialSettings {
    /// For all databases together, in bytes.
    pub memory_bytes_max: usize,
    /// The peer's memory in bytes, if the databases share it with the sharded port. They may then take what is free, and
    /// `memory_bytes_max` does not apply.
    pub shared_peer_bytes: Option<usize>,
    /// The keys that may be evicted.
    pub eviction: SerialEviction,
    /// Popped elements return to their key once they have been seen unconfirmed for this long.
    pub hold_timeout: Duration,
    /// The settings of the databases' journals.
    pub journal: JournalSettings,
}

impl SerialSettings {
    /// The defaults, with this memory limit in bytes.
    pub fn with_memory(memory_bytes_max: usize) -> SerialSettings {
        SerialSettings {
            memory_bytes_max,
            shared_peer_bytes: None,
            eviction: SerialEviction::default(),
            hold_timeout: Duration::from_millis(SERIAL_HOLD_MS),
            journal: JournalSettings::default(),
        }
    }

    /// The peer's memory in bytes, or an estimate of it. Tables beside the keys take their size from it.
    fn peer_bytes(&self) -> usize {
        self.shared_peer_bytes.unwrap_or(self.memory_bytes_max.saturating_mul(2))
    }
}

/// The serial databases of one peer, as all its threads see them.
pub struct SerialDatabases {
    pub(crate) settings: SerialSettings,
    inboxes: [Arc<Inbox>; DatabaseId::COUNT],
    pub(crate) usage: Arc<SerialUsage>,
    trackers: Arc<Trackers>,
    is_peer_stopping: AtomicBool,
    /// The `HOST:PORT` at which clients reach the serial port, once it is open.
    pub(crate) address: OnceLock<String>,
}

impl std::fmt::Debug for SerialDatabases {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SerialDatabases").field("usage", &self.usage).finish_non_exhaustive()
    }
}

impl SerialDatabases {
    /// Creates the databases. Each answers requests while [`SerialDatabases::serve`] runs for it.
    pub fn new(settings: SerialSettings) -> Arc<SerialDatabases> {
        let usage = Arc::new(SerialUsage::new(&settings));
        Arc::new(SerialDatabases {
            trackers: Arc::new(Trackers::new(settings.peer_bytes())),
            settings,
            inboxes: Default::default(),
            usage,
            is_peer_stopping: AtomicBool::new(false),
            address: OnceLock::new(),
        })
    }

    /// Serves a database until [`SerialDatabases::stop`]. `backend` must have all rights. The time of scripts is counted in steps.
    pub async fn serve(&self, database: DatabaseId, backend: impl RedisBackend, engine: Rc<Engine>) {
        self.serve_with_clock(database, backend, engine, Rc::new(CountingClock::default())).await;
    }

    pub(crate) async fn serve_with_clock(
        &self,
        database: DatabaseId,
        backend: impl RedisBackend,
        engine: Rc<Engine>,
        clock: Rc<dyn Clock>,
    ) {
        Sequencer::new(Env::new(self, database, &backend, engine, clock)).run().await;
    }

    /// Handles a message of the [`notice_channel`]. One of an unknown format is ignored, since notices only save time.
    pub fn on_notice(&self, payload: &[u8]) {
        let Ok(notice) = serial::decode::<Notice>(payload) else { return };
        if let Some(Report::Limit(report)) = notice.report {
            self.usage.on_limit_report(report);
        } else if let Some(inbox) = self.inboxes.get(notice.database) {
            inbox.push_notice(notice);
        }
    }

    /// Takes the latest measurement of the peer's resident size.
    pub fn on_measurement(&self, measured: MeasuredMemory) {
        self.usage.set_measured(measured);
    }

    /// Takes the number of linked peers that have the serial port, each of which will report its limit.
    pub fn expect_reports(&self, count: usize) {
        self.usage.expect_reports(count);
    }

    /// Makes every database read its journal. One that has never been written does not by itself.
    pub fn refresh(&self) {
        for inbox in &self.inboxes {
            inbox.update(|mail| mail.wants_refresh = true);
        }
    }

    fn wake_all(&self) {
        for inbox in &self.inboxes {
            inbox.update(|_| {});
        }
    }

    /// Waits until the copies include all earlier writes, and calls `on_found` for each database that has any. Returns false if a
    /// journal has not responded. `backend` must have all rights.
    pub(crate) async fn catch_up(&self, backend: &impl RedisBackend, on_found: impl Fn()) -> bool {
        let usage = self.usage.databases();
        let catch_up = async |database: DatabaseId| {
            // A plain read spares an unused database the consensus rounds of a load.
            if usage[database.index()].position == 0 {
                match Journal::new(backend, database).exists(Quorum::Default).await {
                    Ok(true) => {}
                    result => return result.is_ok(),
                }
            }

            on_found();
            let (refresh, refreshed) = oneshot::channel();
            self.inboxes[database.index()].update(|mail| mail.refreshes.push(refresh));
            refreshed.await.is_ok()
        };
        !join_all(DatabaseId::all().map(catch_up)).await.contains(&false)
    }

    /// Takes the alarms for the journals that this peer has truncated since the last call.
    pub fn take_losses(&self) -> Vec<String> {
        self.usage.condition.take_losses()
    }

    /// Ends the waits for a majority, so that the connections of a stopping peer can close.
    pub(crate) fn on_peer_stopping(&self) {
        self.is_peer_stopping.store(true, Ordering::Relaxed);
    }

    fn is_peer_stopping(&self) -> bool {
        self.is_peer_stopping.load(Ordering::Relaxed)
    }

    /// Makes every database commit what it knows of its pops, and end. Call it once all connections have closed.
    pub fn stop(&self) {
        for inbox in &self.inboxes {
            inbox.update(|mail| mail.wants_stop = true);
        }
    }
}
