//! Which messages yield to others on a link: chunks, anti-entropy and hint deliveries.
//!
//! Later messages overtake them, so they are chosen by content and never by size: consensus and locks rely on the order of writes.

use super::Peer;
use crate::message::forwarding::ForwardBody;
use crate::message::{OperationId, is_chunk_key};
use crate::peer::PeerMessage;
use crate::ring::MemberId;
use std::collections::VecDeque;

/// Several times the chunks that the other members keep in flight. The response to an older request is not bulk, which is harmless.
const CHUNK_READS_MAX: usize = 256;

/// The requests for chunks that have not been answered yet. They are tracked because a response does not carry its key.
#[derive(Default, Debug)]
pub(super) struct ChunkReads(VecDeque<(MemberId, OperationId)>);

impl ChunkReads {
    #[inline]
    pub fn on_request(&mut self, from: MemberId, operation: OperationId, key: &[u8]) {
        if is_chunk_key(key) {
            self.0.truncate(CHUNK_READS_MAX - 1);
            self.0.push_front((from, operation));
        }
    }

    fn take(&mut self, to: &[MemberId], operation: OperationId) -> bool {
        let index = self.0.iter().position(|(member, other)| *other == operation && to == [*member]);
        index.and_then(|index| self.0.remove(index)).is_some()
    }
}

impl Peer {
    /// Call this once for each message that is sent. If true, it belongs in the link's bulk queue, where it may be overtaken by any
    /// later message that does not.
    #[inline]
    pub fn take_is_bulk(&mut self, to: &[MemberId], message: &PeerMessage) -> bool {
        match message {
            PeerMessage::Exchange(_) => true,
            PeerMessage::Apply(apply) => {
                is_chunk_key(&apply.key) || (apply.needs_sync && self.repair.hints.is_delivery(apply.operation))
            }
            PeerMessage::Fetched(fetched) => self.chunk_reads.take(to, fetched.operation),
            PeerMessage::Agreed(agreed) => self.chunk_reads.take(to, agreed.operation),
            PeerMessage::Forwarding(message) => match &message.body {
                ForwardBody::Request(request, _) => request.key().is_some_and(|key| is_chunk_key(key)),
                ForwardBody::Reply(_) => self.chunk_reads.take(to, message.id),
                // Draining needs a message that follows all earlier ones, in both queues.
                ForwardBody::Drain | ForwardBody::Drained => true,
            },
            _ => false,
        }
    }
}
