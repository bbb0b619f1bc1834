//! Holds back a native client's append to a journal until the serial databases are known to have room for it.

use super::LocalClient;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::{Failure, FailureKind};
use crate::ops::redis::{Admitted, Append, Import, Pushed};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Fails unless the entry may be proposed. `others` are the addresses of the other live members that have the serial port.
pub(super) async fn check_import(
    peer: &LocalClient,
    others: Vec<String>,
    import: &mut Import,
    append: &Append,
) -> Result<Admitted, Failure> {
    let Some(databases) = peer.serial_databases() else {
        return if others.is_empty() { Ok(Admitted::without_copies()) } else { Err(lacks_copies(&others)) };
    };

    let pushed = timeout(Duration::from_millis(REQUEST_DEADLINE_MS), import.push(databases, peer, append)).await;
    let busy = |_| Failure::new(FailureKind::Unavailable, "the serial databases are loading or busy; nothing was written");
    let record = match pushed.map_err(busy)?? {
        Pushed::Unfinished(admitted) => return Ok(admitted),
        Pushed::Whole(record) => record,
    };

    // A large record would stall the peer's own thread.
    spawn_blocking(|| record.check()).await.map_err(|_| Failure::stopping())?
}

/// The client then tries the other members.
fn lacks_copies(others: &[String]) -> Failure {
    let message = format!(
        "this peer has no serial port, so it cannot tell whether the keys fit; nothing was written. \
         Send them to {}",
        others.join(" or ")
    );
    Failure::new(FailureKind::Unavailable, message)
}
