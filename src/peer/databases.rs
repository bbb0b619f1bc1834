//! Keeps the numbered databases out of a cluster in which an older release may still run.

use super::cluster::Cluster;
use super::interface::Call;
use crate::broken::mutant;
use crate::message::{DatabaseId, FailureKind, PlainRequest, RequestError};
use crate::ring::database::PROTOCOL_DATABASES;

#[inline]
pub(super) fn check_databases(cluster: &Cluster, call: &Call) -> Result<(), RequestError> {
    mutant!(DatabasesUngated, return Ok(()));
    if cluster.topology().is_none_or(|topology| topology.config().protocol >= PROTOCOL_DATABASES) || !leaves_default(call) {
        return Ok(());
    }

    let message = format!(
        "databases other than 0 need a cluster of protocol {PROTOCOL_DATABASES}: upgrade every peer, and run `henge cluster upgrade`"
    );
    Err(RequestError::new(FailureKind::BadRequest, message))
}

/// A scan does not count: it finds those databases empty.
fn leaves_default(call: &Call) -> bool {
    let is_elsewhere = |key: &[u8]| !DatabaseId::of(key).is_default();
    match call {
        Call::Reads(keys) => keys.iter().any(|key| is_elsewhere(key)),
        Call::Updates(call) => call.updates.iter().any(|update| is_elsewhere(&update.key)),
        _ if let Some(transaction) = call.transaction() => transaction.keys().any(|key| is_elsewhere(key)),
        _ => call.request().and_then(PlainRequest::key).is_some_and(|key| is_elsewhere(key)),
    }
}
