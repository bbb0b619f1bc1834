//! Refuses the `henge backup` of an older release if it would omit data that it does not know, and report success.

use super::LocalClient;
use crate::message::journal_key::PROTOCOL_SERIAL;
use crate::message::{DatabaseId, FailureKind, Part, PlainRequest, Quorum, RequestError};
use crate::ops::journal::Journal;
use futures_util::future::try_join_all;

/// The read quorum of a request that only a backup sends. `None` for any other request.
pub(super) fn backup_quorum(request: &PlainRequest) -> Option<Quorum> {
    match request {
        PlainRequest::Read(read) if matches!(read.part, Part::Snapshot { .. }) => Some(read.r),
        _ => None,
    }
}

/// Fails if any serial database has been written. It reads the journals, since this peer need not have copies of them.
pub(super) async fn check_no_serial_databases(peer: &LocalClient, r: Quorum) -> Result<(), RequestError> {
    if peer.peer_cluster_protocol().is_some_and(|protocol| protocol < PROTOCOL_SERIAL) {
        return Ok(());
    }

    let reads = DatabaseId::all().map(async |database| Journal::new(peer, database).exists(r).await);
    if try_join_all(reads).await?.contains(&true) { Err(refusal("serial databases")) } else { Ok(()) }
}

pub(super) fn refusal(unknown: &str) -> RequestError {
    // That client would replace the message of a `BadRequest`.
    RequestError::new(FailureKind::TooLarge, format!("the cluster has {unknown}, which this client cannot back up; upgrade it"))
}
