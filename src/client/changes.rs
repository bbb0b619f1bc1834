//! Sends a request for a page of the change feed.

use super::channel::{CallError, Channel};
use super::handle::{AttemptResult, Client};
use super::routing::{Routed, Target};
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::changes::{ChangesReply, ChangesRequest, ChangesResult, Subject};
use crate::message::{Failure, Reply, Request};
use crate::ops::{FeedBackend, Follower};
use crate::system::wall_ms;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// What a peer may take apart from the wait: for its reads, and then for repeated comparisons.
const WORK_TIME: Duration = Duration::from_millis(3 * REQUEST_DEADLINE_MS);
/// A peer that is silent may be waiting for a change, or be lost. Only a request that does not wait can tell.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// Sends a follower's next request. Returns the arguments for [`Follower::on_reply`].
    ///
    /// This machine's clock only schedules refreshes, and each reply corrects it. The peers decide what has expired.
    pub(crate) async fn next_changes(&self, follower: &Follower) -> Result<(ChangesReply, u64), Failure> {
        let reply = self.changes(follower.next_request(wall_ms())).await?;
        Ok((reply, wall_ms()))
    }
}

impl FeedBackend for Client {
    async fn changes(&self, mut request: ChangesRequest) -> ChangesResult {
        let timeout = wait_of(&request) + WORK_TIME;
        self.route(&mut request, timeout).await
    }
}

impl Routed for ChangesRequest {
    type Output = ChangesReply;

    fn key(&self) -> Option<&[u8]> {
        if let Subject::Key(key) = &self.subject { Some(key) } else { self.partition_of.as_deref() }
    }

    async fn attempt(&mut self, client: &Client, target: Target<'_>, _: Instant) -> AttemptResult<Result<ChangesReply, Failure>> {
        let Target { endpoint, channel, .. } = target;

        let result = tokio::select! {
            result = channel.changes(self, Instant::now() + wait_of(self) + WORK_TIME) => result,
            result = probe(&channel) => result,
        };
        match result {
            Ok(result) => AttemptResult::Response(result),
            Err(error) => {
                client.refresh_ring();
                AttemptResult::without_effect(endpoint.address(), &error)
            }
        }
    }
}

fn wait_of(request: &ChangesRequest) -> Duration {
    Duration::from_millis(request.wait_ms.into())
}

/// Returns once a wait is pointless: the channel is lost, or its token has been revoked.
async fn probe(channel: &Channel) -> Result<ChangesResult, CallError> {
    loop {
        sleep(PROBE_INTERVAL).await;
        match channel.call(&Request::Describe, PROBE_TIMEOUT).await {
            // The peer is about to close the connection, which would look like an outage.
            Ok(Reply::Failed(failure)) if failure.is_permission_denied() => return Ok(Err(failure)),
            // The probe closes the channel if nothing at all has arrived. A peer that is stopping refuses it, and still responds.
            Err(error) if !channel.is_open() => return Err(error),
            _ => {}
        }
    }
}
