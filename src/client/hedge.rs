//! Hedged reads and avoidance of stalled peers.

use super::ClientError;
use super::channel::Channel;
use super::endpoint::Endpoint;
use super::handle::{AttemptResult, Client};
use super::ring::RingView;
use super::routing::Destination;
use crate::hedging::Budget;
use crate::message::Request;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a slow read rechecks an exhausted hedge budget.
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The client moves on to another owner after `connect_timeout / DIAL_TIMEOUT_DIVISOR`.
const DIAL_TIMEOUT_DIVISOR: u32 = 8;

/// Why a request got no connection to a peer.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error(transparent)]
    Failed(ClientError),
    #[error("{address} did not respond in time")]
    TimedOut { address: String },
}

impl Client {
    /// The next owner that is not avoided and has not stepped back.
    pub(super) fn next_healthy_owner<'a>(
        &'a self,
        view: Option<&'a RingView>,
        destination: Destination<'_>,
        from: usize,
        rotation: usize,
    ) -> Option<&'a Arc<Endpoint>> {
        let candidates = (from..).map_while(|index| self.candidate(view, destination, index, rotation));
        let mut owners = candidates.take_while(|candidate| candidate.owner).map(|candidate| candidate.endpoint);
        owners.find(|endpoint| !endpoint.is_avoided() && !endpoint.has_stepped_back())
    }

    /// Connects to a peer. A stalled peer accepts connections but never sends its hello, so if another owner is available this
    /// waits only briefly and lets the dial continue in the background.
    pub(super) async fn dial(&self, endpoint: &Arc<Endpoint>, has_backup: bool) -> Result<Arc<Channel>, DialError> {
        if !has_backup {
            return endpoint.channel(self.connector()).await.map_err(DialError::Failed);
        }

        let dialled = endpoint.clone();
        let connector = self.connector().clone();
        let dialling = tokio::spawn(async move { dialled.channel(&connector).await });
        match tokio::time::timeout(self.options().connect_timeout / DIAL_TIMEOUT_DIVISOR, dialling).await {
            Ok(Ok(dialled)) => dialled.map_err(DialError::Failed),
            _ => Err(DialError::TimedOut { address: endpoint.address().to_string() }),
        }
    }

    /// Occasionally probes an avoided peer in the background. It gets no other requests, so its recovery would otherwise go
    /// unnoticed.
    pub(super) fn probe_in_background(&self, endpoint: &Arc<Endpoint>) {
        if endpoint.claim_probe() {
            self.probe(endpoint);
        }
    }

    /// A hedged read: also queries `second` if the first owner is slow and the budget allows. The first success wins.
    pub(super) async fn send_hedged(
        &self,
        endpoint: &Endpoint,
        channel: &Channel,
        second: &Endpoint,
        request: &Request,
        deadline: Instant,
    ) -> AttemptResult {
        self.budget().deposit();
        let mut primary = pin!(self.send_to(endpoint, channel, request, true, deadline));
        if let Ok(outcome) = tokio::time::timeout(endpoint.hedge_delay(), &mut primary).await {
            return outcome;
        }

        // Boxed: this future is large and rarely needed.
        Box::pin(self.hedge(endpoint, primary, second, request, deadline)).await
    }

    /// Continues a read whose first attempt is late.
    async fn hedge(
        &self,
        endpoint: &Endpoint,
        mut primary: Pin<&mut impl Future<Output = AttemptResult>>,
        second: &Endpoint,
        request: &Request,
        deadline: Instant,
    ) -> AttemptResult {
        // A fully stalled peer bypasses the budget: it has too many reads pending, and new requests avoid it anyway.
        while !endpoint.is_avoided() && !self.budget().take() {
            if let Ok(outcome) = tokio::time::timeout(BUDGET_POLL_INTERVAL, &mut primary).await {
                return outcome;
            }
        }

        let mut hedged = pin!(async {
            let channel = second.channel(self.connector()).await.ok()?;
            Some(self.send_to(second, &channel, request, true, deadline).await)
        });

        let mut first_done = None;
        let mut second_done = false;
        loop {
            tokio::select! {
                outcome = &mut primary, if first_done.is_none() => {
                    if second_done || outcome.is_success() {
                        return outcome;
                    }
                    first_done = Some(outcome);
                }
                outcome = &mut hedged, if !second_done => {
                    second_done = true;
                    match (outcome, first_done.take()) {
                        (Some(outcome), _) if outcome.is_success() => return outcome,
                        (_, Some(outcome)) => return outcome,
                        (_, None) => {}
                    }
                }
            }
        }
    }

    fn budget(&self) -> std::sync::MutexGuard<'_, Budget> {
        self.inner.budget.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
