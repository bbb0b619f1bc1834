//! Forwarding before protocol 7. A lock message precedes the request or reply, with the clock and the use of the lock. A drain
//! notice is a forwarded `Ring` request with the id 0.

use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::message::forwarding::{ForwardBody, ForwardMessage, LockUse};
use crate::message::lock::{Delegation, LockMessage};
use crate::message::{Forward, Forwarded, Message, OperationId, Reply, Request};
use crate::ring::MemberId;
use std::collections::BTreeMap;

const DRAIN_NOTICE: OperationId = OperationId(0);

/// The uses of locks that older members have announced for requests that have yet to arrive.
#[derive(Default, Debug)]
pub(crate) struct Announcements(BTreeMap<(MemberId, OperationId), LockUse>);

impl ForwardMessage {
    /// The messages to send instead, in order.
    pub fn into_client_form(self) -> (Option<LockMessage>, Message) {
        let ForwardMessage { id: operation, clock, body } = self;

        let mut announcement = clock.map(|time| LockMessage { time, ..LockMessage::default() });
        if let ForwardBody::Request(_, Some(lock)) = body {
            let announcement = announcement.get_or_insert_default();
            match lock {
                LockUse::Held { digest } => announcement.delegations.push(Delegation { operation, digest }),
                LockUse::Acquire => announcement.handovers.push(operation),
            }
        }

        let message = match body {
            ForwardBody::Request(request, _) => Message::Forward(Box::new(Forward { operation, request: request.into() })),
            ForwardBody::Reply(reply) => Message::Forwarded(Box::new(Forwarded { operation, reply: reply.into() })),
            ForwardBody::Drain => Message::Forward(Box::new(Forward { operation: DRAIN_NOTICE, request: Request::Ring })),
            // Any reply will do.
            ForwardBody::Drained => Message::Forwarded(Box::new(Forwarded { operation: DRAIN_NOTICE, reply: Reply::Formed })),
        };
        (announcement, message)
    }
}

impl From<Forward> for ForwardMessage {
    fn from(Forward { operation, request }: Forward) -> ForwardMessage {
        match operation {
            DRAIN_NOTICE => ForwardMessage::DRAIN,
            _ => ForwardMessage::new(operation, ForwardBody::Request(request.into(), None)),
        }
    }
}

impl From<Forwarded> for ForwardMessage {
    fn from(Forwarded { operation, reply }: Forwarded) -> ForwardMessage {
        match operation {
            DRAIN_NOTICE => ForwardMessage::DRAINED,
            _ => ForwardMessage::new(operation, ForwardBody::Reply(reply.into())),
        }
    }
}

impl Announcements {
    pub fn decode(&mut self, from: MemberId, message: &LockMessage) {
        // Only the announcements of dropped requests can pile up. A request that loses its own merely runs without a lock.
        if self.0.len() >= REQUESTS_IN_FLIGHT_MAX {
            self.0.clear();
        }

        for &Delegation { operation, digest } in &message.delegations {
            self.0.insert((from, operation), LockUse::Held { digest });
        }
        for &operation in &message.handovers {
            self.0.insert((from, operation), LockUse::Acquire);
        }
    }

    pub fn take(&mut self, from: MemberId, operation: OperationId) -> Option<LockUse> {
        self.0.remove(&(from, operation))
    }

    /// Drops those of a link that has closed.
    pub fn forget(&mut self, member: MemberId) {
        self.0.retain(|(from, _), _| *from != member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::PlainRequest;

    #[test]
    fn each_use_is_decoded_once_and_only_for_its_sender() {
        let mut announcements = Announcements::default();
        for lock in [LockUse::Held { digest: Some((MemberId(3), 4)) }, LockUse::Acquire] {
            let message = ForwardMessage::new(OperationId(7), ForwardBody::Request(PlainRequest::Ring, Some(lock)));
            announcements.decode(MemberId(1), &message.into_client_form().0.unwrap());

            let taken = [2, 1, 1].map(|sender| announcements.take(MemberId(sender), OperationId(7)));
            assert_eq!(taken, [None, Some(lock), None]);
        }
    }
}
