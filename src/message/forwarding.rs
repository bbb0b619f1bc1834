//! The messages with which a peer has an owner run a plain request.

use super::{OperationId, Reply, Request};
use crate::ring::MemberId;
use crate::vclock::Timestamp;
use serde::{Deserialize, Serialize};

/// A message between a forwarding peer and an owner.
#[derive(Clone, PartialEq, Debug)]
pub struct ForwardMessage {
    /// The forwarding peer's operation. A drain notice has none.
    pub id: OperationId,
    /// The sender's hybrid clock, if the request runs under a lock. Timestamps must follow the order of its holders.
    pub clock: Option<Timestamp>,
    /// The request, reply or notice.
    pub body: ForwardBody,
}

/// The contents of a [`ForwardMessage`].
#[derive(Clone, PartialEq, Debug)]
pub enum ForwardBody {
    /// A request is forwarded at most once.
    Request(Request, Option<LockUse>),
    /// The owner's reply to a request.
    Reply(Reply),
    /// The sender is about to stop, so the recipient should forward to other owners.
    Drain,
    /// The response to `Drain`, which follows all earlier requests.
    Drained,
}

/// The use that a forwarded request makes of its key's lock.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum LockUse {
    /// The sender holds the lock, and the recipient coordinates in its place. `digest` is the lock server's, from its grant.
    Held { digest: Option<(MemberId, u64)> },
    /// The recipient takes the lock.
    Acquire,
}

impl ForwardMessage {
    pub(crate) const DRAIN: ForwardMessage = ForwardMessage::new(OperationId(0), ForwardBody::Drain);
    pub(crate) const DRAINED: ForwardMessage = ForwardMessage::new(OperationId(0), ForwardBody::Drained);

    /// A message without a clock.
    #[inline]
    pub(crate) const fn new(id: OperationId, body: ForwardBody) -> ForwardMessage {
        ForwardMessage { id, clock: None, body }
    }

    #[inline]
    pub(crate) fn request(&self) -> Option<&Request> {
        if let ForwardBody::Request(request, _) = &self.body { Some(request) } else { None }
    }
}
