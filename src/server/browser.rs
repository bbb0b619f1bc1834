//! Answers the reads of serial databases that arrive over the native protocol or HTTP.
//!
//! A clone is read and dropped in the blocking pool. It may be the last owner of a flushed database, which takes long to free.

use super::LocalClient;
use crate::auth::Action;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::browse::{BrowseQuery, BrowseReply, BrowseRequest, DatabaseSummary, ValuePart};
use crate::message::{DatabaseId, Failure, FailureKind};
use crate::ops::redis::{DatabaseView, SerialDatabases, ValueReader};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Bounds the reads of this process. Each takes a thread, and its clone keeps the memory of data that is deleted meanwhile.
static READS: Semaphore = Semaphore::const_new(4);
/// A value is dropped if its client takes this long to ask for the next part.
const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// A value is also dropped once its read alone pins about 1/n of the databases' limit, which is its share of their margin.
const PINNED_SHARE: usize = 16;
const PINNED_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The reads of one connection.
#[derive(Default)]
pub(crate) struct Browser {
    /// The remaining parts of the value that is being read.
    parts: Option<mpsc::Receiver<ValuePart>>,
}

impl Browser {
    /// Answers a request with the rights of `peer`.
    pub(crate) async fn answer(&mut self, peer: &LocalClient, request: BrowseRequest) -> Result<BrowseReply, Failure> {
        // This also ends the read of a value once its token is revoked.
        peer.principal().authorize(Action::Status)?;
        match request {
            BrowseRequest::Databases => Ok(BrowseReply::Databases(summaries(databases_of(peer)?))),
            BrowseRequest::Query(number, query) => self.read(peer, number, query).await,
            BrowseRequest::Continue => {
                let ended = || Failure::new(FailureKind::Unavailable, "the read of the value was interrupted; read it again");
                self.parts.as_mut().ok_or_else(ended)?.recv().await.map(BrowseReply::Part).ok_or_else(ended)
            }
        }
    }

    async fn read(&mut self, peer: &LocalClient, number: u8, query: BrowseQuery) -> Result<BrowseReply, Failure> {
        self.parts = None;
        let Some(database) = DatabaseId::new(number.into()) else {
            return Err(Failure::new(FailureKind::BadRequest, format!("there is no database {number}")));
        };
        authorize(peer, database, &query)?;
        let databases = databases_of(peer)?;

        let deadline = Duration::from_millis(REQUEST_DEADLINE_MS);
        let Ok(Ok(permit)) = timeout(deadline, READS.acquire()).await else {
            return Err(Failure::new(FailureKind::Overloaded, "too many clients are browsing serial keys; try again"));
        };
        let Ok(view) = timeout(deadline, DatabaseView::current(databases, peer, database)).await else {
            let reason = format!("serial database {database} is loading, busy or without a majority; see `henge status`");
            return Err(Failure::new(FailureKind::Unavailable, reason));
        };

        let view = view?;
        let ((reply, rest), permit) =
            spawn_blocking(move || (view.answer(query), permit)).await.map_err(|_| Failure::stopping())?;
        if let Some(reader) = rest {
            let (sender, parts) = mpsc::channel(1);
            let pinned_bytes_max = databases.usage.memory_bytes_max() / PINNED_SHARE;
            tokio::spawn(send_parts(reader, pinned_bytes_max, sender, permit));
            self.parts = Some(parts);
        }
        Ok(reply)
    }
}

/// Like SCAN at the serial port, a search needs rights to only some of its keys.
fn authorize(peer: &LocalClient, database: DatabaseId, query: &BrowseQuery) -> Result<(), Failure> {
    match query {
        BrowseQuery::Keys(search) | BrowseQuery::Queues(search) => {
            peer.principal().authorize(Action::Locate(&database.key(&search.prefix)))
        }
        BrowseQuery::Value { name, .. } => peer.principal().authorize(Action::Read(&database.key(name))),
    }
}

fn databases_of(peer: &LocalClient) -> Result<&Arc<SerialDatabases>, Failure> {
    let reason = "this peer has no serial port; use one that runs with --resp-serial";
    peer.serial_databases().ok_or_else(|| Failure::new(FailureKind::BadRequest, reason))
}

fn summaries(databases: &SerialDatabases) -> Vec<DatabaseSummary> {
    let used = (0..).zip(databases.usage.databases()).filter(|(_, usage)| usage.keys > 0);
    used.map(|(db, usage)| DatabaseSummary { db, keys: usage.keys as u64, memory_bytes: usage.memory_bytes as u64 }).collect()
}

async fn send_parts(
    mut reader: ValueReader,
    pinned_bytes_max: usize,
    parts: mpsc::Sender<ValuePart>,
    _permit: SemaphorePermit<'static>,
) {
    let mut last_sent = Instant::now();
    while last_sent.elapsed() < PART_TIMEOUT && reader.pinned_bytes() <= pinned_bytes_max {
        let Ok(reserved) = timeout(PINNED_CHECK_INTERVAL, parts.reserve()).await else { continue };
        let Ok(slot) = reserved else { break };

        let Ok((part, rest)) = spawn_blocking(move || reader.next_part()).await else { return };
        slot.send(part);
        last_sent = Instant::now();

        let Some(rest) = rest else { return };
        reader = rest;
    }
    spawn_blocking(move || drop(reader));
}
