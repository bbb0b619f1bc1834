//! Finds members through `--seeds` when their recorded addresses are stale. One link is enough: gossip supplies the other
//! addresses.

use super::driver::{Driver, SharedDriver};
use super::handshake::{self, Credentials, DialError};
use super::links::serve_link;
use super::snapshots;
use super::task::spawn_boxed;
use crate::limits::REDIAL_MS_MAX;
use crate::ring::MemberId;
use crate::wire::PeerTooOld;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

/// Starts one task per seed (`HOST:PORT`), so that an unresponsive seed does not delay the others.
pub(super) fn spawn_seed_dialers(driver: &SharedDriver, credentials: &Credentials, seeds: &[String]) {
    for seed in seeds {
        spawn_boxed(watch_seed(driver.clone(), credentials.clone(), seed.clone()));
    }
}

/// Tries the seed periodically while any member has no link.
async fn watch_seed(driver: SharedDriver, credentials: Credentials, seed: String) {
    let mut last_errors = Vec::new();
    loop {
        // The regular dialler goes first, and the jitter keeps two peers from replacing each other's link in lockstep.
        sleep(Duration::from_millis(rand::random_range(REDIAL_MS_MAX / 2..=REDIAL_MS_MAX))).await;
        if !driver.borrow().peer.members().iter().any(|founder| needs_link(&driver.borrow(), founder.member)) {
            continue;
        }
        let errors = dial_seed(&driver, &credentials, &seed).await;
        for reason in errors.iter().filter(|reason| !last_errors.contains(*reason)) {
            tracing::warn!(%seed, %reason, "cannot link through a seed");
        }
        last_errors = errors;
    }
}

/// Dials every address that the seed resolves to, since one name may stand for all peers. Returns the errors.
async fn dial_seed(driver: &SharedDriver, credentials: &Credentials, seed: &str) -> Vec<String> {
    let addresses = match lookup_host(seed).await {
        Ok(addresses) => addresses,
        Err(error) => return vec![error.to_string()],
    };

    let mut dials = JoinSet::new();
    let credentials = credentials.for_seed(seed);
    for address in addresses {
        let driver = driver.clone();
        let credentials = credentials.clone();
        dials.spawn_local(async move { (address, link_if_needed(&driver, &credentials, &address.to_string()).await) });
    }

    let mut errors = Vec::new();
    for (address, result) in dials.join_all().await {
        match result {
            Ok(()) => {}
            Err(DialError::StaleDataDir(reason)) => driver.borrow().signals.halt_stale(reason),
            Err(DialError::TooOld) => errors.push(PeerTooOld(&address.to_string()).to_string()),
            Err(DialError::Failed(reason) | DialError::Refused(reason)) => errors.push(format!("{address}: {reason}")),
        }
    }
    errors
}

async fn link_if_needed(driver: &SharedDriver, credentials: &Credentials, address: &str) -> Result<(), DialError> {
    let identity = handshake::identify(address, credentials).await.map_err(DialError::Failed)?;
    if needs_link(&driver.borrow(), identity.member) {
        let dialled = handshake::dial(driver, address, credentials).await;
        if matches!(dialled, Err(DialError::Refused(_))) {
            snapshots::exchange(driver, address, credentials).await;
        }
        let (remote, established) = dialled?;
        spawn_local(serve_link(driver.clone(), remote, established));
    }
    Ok(())
}

fn needs_link(driver: &Driver, member: MemberId) -> bool {
    member != driver.peer.store().member() && !driver.has_link(member) && !driver.peer.is_removed()
}
