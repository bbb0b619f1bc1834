//! Writes the invalidations of CLIENT TRACKING between a connection's replies.

use super::Connection;
use crate::gateway::resp::encoding::Protocol;
use crate::gateway::resp::subscriptions::INVALIDATION_CHANNEL;
use crate::ops::redis::{Invalidation, Response};
use tokio::time::Instant;

impl Connection {
    /// Encodes the invalidations that are due. While the client does not read, they stay in its mailbox, which is bounded.
    pub(super) fn encode_invalidations(&mut self) {
        if !self.takes_invalidations() {
            return;
        }
        let Some(invalidations) = &mut self.invalidations else { return };

        for invalidation in invalidations.take_due(self.queue.unanswered(), || self.session.info.since.elapsed()) {
            if let Some(push) = push_of(invalidation, self.session.protocol, !self.session.subscriptions.is_empty()) {
                Response::Pushes(vec![push]).write(self.session.protocol, &mut self.out);
            }
        }
    }

    /// From now on, a client that redirects its invalidations here gets `tracking-redir-broken` instead.
    #[cold]
    pub(super) fn refuse_invalidations(&mut self) {
        if let Some(invalidations) = &mut self.invalidations {
            invalidations.close();
        }
    }

    #[inline]
    pub(super) fn takes_invalidations(&self) -> bool {
        self.invalidations.is_some() && !self.is_reset && !self.closing && !self.streamed.is_active() && self.can_buffer_response()
    }

    pub(super) fn invalidation_deadline(&self) -> Option<Instant> {
        let deadline = self.invalidations.as_ref()?.deadline()?;
        self.takes_invalidations().then(|| self.session.info.since + deadline)
    }
}

/// In RESP 2 only a subscriber can tell a message from a reply, so other clients get none, as in Redis.
fn push_of(invalidation: Invalidation, protocol: Protocol, is_subscriber: bool) -> Option<Vec<Response>> {
    let keys = match invalidation {
        Invalidation::Keys(names) => Response::Array(names.into_iter().map(Response::Bulk).collect()),
        Invalidation::All => Response::Null,
        Invalidation::RedirectBroken(id) => {
            return (protocol == Protocol::Three).then(|| vec![Response::bulk("tracking-redir-broken"), Response::Integer(id)]);
        }
    };
    match protocol {
        Protocol::Three => Some(vec![Response::bulk("invalidate"), keys]),
        Protocol::Two if is_subscriber => Some(vec![Response::bulk("message"), Response::bulk(INVALIDATION_CHANNEL), keys]),
        Protocol::Two => None,
    }
}
