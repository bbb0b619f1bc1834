//! Sends a scan in descending order, which has a frame of its own.

use super::handle::{AttemptResult, Client, call_deadline, describe_call_error};
use super::request::{failure, resolve_timeout};
use super::routing::{Routed, Target};
use crate::limits::KEY_BYTES_MAX;
use crate::message::{Failure, FailureKind, List, Reply};
use tokio::time::Instant;

/// Lists the keys before its `after`.
struct ReverseList(List);

impl Client {
    pub(super) async fn list_in_reverse(&self, mut list: List) -> Reply {
        // An oversized frame would make the peer close a connection that other requests share.
        if list.prefix.len().max(list.after.len()) > KEY_BYTES_MAX {
            let message = format!("a scan's prefix and start key must each be at most {KEY_BYTES_MAX} bytes");
            return Reply::Failed(failure(FailureKind::TooLarge, message));
        }

        let timeout = resolve_timeout(&mut list.deadline_ms, self.options().deadline);
        self.route(&mut ReverseList(list), timeout).await.unwrap_or_else(Reply::Failed)
    }
}

impl Routed for ReverseList {
    type Output = Reply;

    fn key(&self) -> Option<&[u8]> {
        None
    }

    async fn attempt(&mut self, client: &Client, target: Target<'_>, deadline: Instant) -> AttemptResult<Result<Reply, Failure>> {
        let Target { endpoint, channel, .. } = target;

        let started = Instant::now();
        endpoint.on_request(started);
        match channel.list_in_reverse(&self.0, call_deadline(false, started, deadline)).await {
            Ok(reply) => {
                endpoint.on_response(started.elapsed());
                AttemptResult::Response(if let Reply::Failed(failure) = reply { Err(failure) } else { Ok(reply) })
            }
            Err(error) => {
                client.refresh_ring();
                AttemptResult::FailOver(describe_call_error(endpoint.address(), &error))
            }
        }
    }
}
