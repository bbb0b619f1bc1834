//! Finds members through `--seeds` when their recorded addresses are stale. One link is enough: gossip supplies the other addresses.

use super::driver::{Core, SharedCore};
use super::handshake::{self, Credentials, DialError};
use super::links::serve_link;
use crate::limits::REDIAL_MS_MAX;
use crate::ring::MemberId;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

/// Starts one task per seed (`HOST:PORT`), so that an unresponsive seed does not delay the others.
pub(super) fn spawn_seed_dialers(core: &SharedCore, own: &Credentials, seeds: &[String]) {
    for seed in seeds {
        spawn_local(watch_seed(core.clone(), own.clone(), seed.clone()));
    }
}

/// Tries the seed periodically while any member has no link.
async fn watch_seed(core: SharedCore, own: Credentials, seed: String) {
    let mut last_errors = Vec::new();
    loop {
        // The regular dialler goes first, and the jitter keeps two peers from replacing each other's link in lockstep.
        sleep(Duration::from_millis(rand::random_range(REDIAL_MS_MAX / 2..=REDIAL_MS_MAX))).await;
        if !core.borrow().peer.founders().iter().any(|founder| needs_link(&core.borrow(), founder.member)) {
            continue;
        }
        let errors = dial_seed(&core, &own, &seed).await;
        for reason in errors.iter().filter(|reason| !last_errors.contains(*reason)) {
            tracing::warn!(%seed, %reason, "cannot link through a seed");
        }
        last_errors = errors;
    }
}

/// Dials every address that the seed resolves to, since one name may stand for all peers. Returns the errors.
async fn dial_seed(core: &SharedCore, own: &Credentials, seed: &str) -> Vec<String> {
    let addresses = match lookup_host(seed).await {
        Ok(addresses) => addresses,
        Err(error) => return vec![error.to_string()],
    };
    let mut dials = JoinSet::new();
    for address in addresses {
        let (core, own) = (core.clone(), own.clone());
        dials.spawn_local(async move { (address, link_if_needed(&core, &own, &address.to_string()).await) });
    }
    let mut errors = Vec::new();
    for (address, result) in dials.join_all().await {
        match result {
            Ok(()) => {}
            Err(DialError::WeAreACopy(reason)) => core.borrow().signals.halt_copy(reason),
            Err(DialError::Failed(reason)) => errors.push(format!("{address}: {reason}")),
        }
    }
    errors
}

async fn link_if_needed(core: &SharedCore, own: &Credentials, address: &str) -> Result<(), DialError> {
    let found = handshake::identify(address, own).await.map_err(DialError::Failed)?;
    if needs_link(&core.borrow(), found.member) {
        let (other, greeted) = handshake::dial(core, address, own).await?;
        spawn_local(serve_link(core.clone(), other, greeted));
    }
    Ok(())
}

fn needs_link(core: &Core, member: MemberId) -> bool {
    member != core.peer.store().member() && !core.has_link(member)
}
