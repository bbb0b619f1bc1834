//! Exchanges ring snapshots with a peer that has no link. A joiner learns of its cluster this way, a removed peer of its removal,
//! and a member that was down of new members.

use super::driver::{NATIVE, SharedDriver};
use super::handshake::{self, ConnectError, Credentials, Established};
use super::port::{Completion, LaneId, Work};
use super::round_trip::RoundTripError;
use crate::limits::CONNECT_TIMEOUT_MS;
use crate::membership::{AdminReply, AdminRequest, Snapshot};
use crate::peer::{Call, NodeIdentity, Response};
use crate::ring::Change;
use crate::wire::{ExtensionError, WireError, decode_admin_reply, encode_admin_request};
use std::future::poll_fn;
use std::time::Duration;
use tokio::time::timeout;

/// Brings this peer and the one at `address` to the newer of their configurations. Best effort: the next dial tries again.
pub(super) async fn exchange(driver: &SharedDriver, address: &str, credentials: &Credentials) {
    if let Err(reason) = try_exchange(driver, address, credentials).await {
        tracing::debug!(%address, %reason, "no exchange of ring snapshots");
    }
}

/// Why no snapshots were exchanged.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("it is not in this cluster")]
    NotInCluster,
    #[error("timed out")]
    TimedOut,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    RoundTrip(#[from] RoundTripError),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Extension(#[from] ExtensionError),
}

async fn try_exchange(driver: &SharedDriver, address: &str, credentials: &Credentials) -> Result<(), ExchangeError> {
    let (remote, established) = handshake::dial_as_client(address, credentials).await?;
    // A refused dial does not reveal who has refused it, but this connection does.
    let now = driver.borrow().clock.now();
    driver.borrow_mut().peer.on_found_at(address, &remote, now);

    // Unlike `Peer::ring_snapshot`, this waits for the disk. A sole voter's decision could otherwise be undone by a crash.
    let ours = exchange_locally(driver, None).await.filter(|ours| may_receive(&remote, ours)).ok_or(ExchangeError::NotInCluster)?;
    let call = call(established, AdminRequest::Exchange(Some(ours)));
    if let AdminReply::Snapshot(theirs) =
        timeout(Duration::from_millis(CONNECT_TIMEOUT_MS), call).await.map_err(|_| ExchangeError::TimedOut)??
    {
        exchange_locally(driver, theirs).await;
    }
    Ok(())
}

/// A snapshot includes the signing key, so a peer without a cluster gets it only if it is the expected joiner.
fn may_receive(remote: &NodeIdentity, snapshot: &Snapshot) -> bool {
    let Snapshot { formed: Change::Formed { cluster, .. }, config } = snapshot;
    match remote.cluster {
        Some(theirs) => theirs == *cluster,
        None => config.is_joining(remote.member) && config.is_participant(remote.member),
    }
}

async fn exchange_locally(driver: &SharedDriver, offered: Option<Snapshot>) -> Option<Snapshot> {
    let port = driver.borrow().frontends.completions.own_port().clone();
    let call = Call::Admin(Box::new(AdminRequest::Exchange(offered)));
    let mut ticket = port.submit(LaneId::DEFAULT, NATIVE, Work::Call(Box::new(call)));
    let Completion::Response(response) = poll_fn(|context| ticket.poll(context)).await else { return None };
    let Response::Admin(reply) = *response else { return None };
    if let AdminReply::Snapshot(snapshot) = *reply { snapshot } else { None }
}

async fn call(mut established: Established, request: AdminRequest) -> Result<AdminReply, ExchangeError> {
    let mut encoded = Ok(());
    established.connection.queue(|out| encoded = encode_admin_request(0, &request, out));
    encoded?;
    Ok(decode_admin_reply(&established.round_trip().await?)?)
}
