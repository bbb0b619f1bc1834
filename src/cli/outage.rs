//! Keeps a command that runs for months going through outages, and through renewals of its credentials.

use super::{Exit, GlobalArgs, output};
use crate::client::{Client, ClientError};
use crate::message::{Failure, FailureKind};
use crate::ops::Retry;
use crate::system::SystemRuntime;
use std::time::Duration;

/// Peers that refuse a token or a certificate look like an outage. Reads those files again, and fails if they are still refused.
pub(super) async fn reconnect(client: &mut Client, global: &GlobalArgs) -> Result<(), Exit> {
    // A pipe can be read only once.
    let connector = global.connector().unwrap_or_else(|_| client.connector().clone());
    let mut addresses = global.peer.clone();
    addresses.extend(client.known_ring().iter().flat_map(|ring| &ring.members).map(|member| member.address.clone()));

    match Client::connect_with(&addresses, connector).await {
        Ok(renewed) if renewed.known_ring().is_some() => *client = renewed,
        Err(refusal @ ClientError::Refused { .. }) => return Err(refusal.into()),
        _ => {}
    }
    Ok(())
}

/// Repeats an attempt for as long as the cluster is unavailable, and reports the first failure.
pub(super) async fn persist<T>(mut attempt: impl AsyncFnMut() -> Result<T, Exit>) -> Result<T, Exit> {
    let mut retry = Retry::for_up_to(Duration::MAX);
    let mut is_reported = false;
    loop {
        let message = match attempt().await {
            Err(Exit { code: Exit::UNAVAILABLE, message }) => message.unwrap_or_default(),
            result => return result,
        };
        if !std::mem::replace(&mut is_reported, true) {
            output::eprint_line(format!("henge: retrying until it succeeds: {message}"));
        }
        retry.after(&SystemRuntime, Failure::new(FailureKind::Unavailable, message)).await?;
    }
}
