//! Holds back a native client's append to a journal until the serial databases are known to have room for it.

use super::LocalClient;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::{FailureKind, RequestError};
use crate::ops::redis::{Import, ImportedEntry};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Fails unless the entry may be proposed. A peer without the serial port has no copies, and so no limit to apply.
pub(super) async fn check_import(peer: &LocalClient, import: &mut Import, entry: ImportedEntry) -> Result<(), RequestError> {
    let Some(databases) = peer.serial_databases() else { return Ok(()) };

    let pushed = timeout(Duration::from_millis(REQUEST_DEADLINE_MS), import.push(databases, peer, entry)).await;
    let busy = |_| RequestError::new(FailureKind::Unavailable, "the serial databases are loading or busy; nothing was written");
    let Some(record) = pushed.map_err(busy)?? else { return Ok(()) };

    // A large record would stall the peer's own thread.
    spawn_blocking(|| record.check()).await.map_err(|_| RequestError::stopping())?
}
