//! The loopback queue, which carries messages between a coordinator or proposer and its local replica.

use super::DurabilityQueue;
use crate::message::{Lsn, Message};
use crate::peer::PeerMessage;
use std::collections::VecDeque;

/// Pending loopback messages.
#[derive(Debug, Default)]
pub(in crate::peer) struct Loopback {
    /// Messages to handle, in order, before the step ends.
    ready: VecDeque<PeerMessage>,
    /// Acks and read responses waiting for their LSN to become durable.
    held: DurabilityQueue<Message>,
}

impl Loopback {
    pub fn push(&mut self, message: PeerMessage) {
        self.ready.push_back(message);
    }

    /// True if no message is ready.
    pub fn is_idle(&self) -> bool {
        self.ready.is_empty()
    }

    pub fn hold(&mut self, message: Message, after: Lsn) {
        self.held.push(after, message);
    }

    pub fn release(&mut self, durable: Lsn) {
        while let Some(message) = self.held.pop_durable(durable) {
            self.ready.push_back(PeerMessage::Data(message));
        }
    }

    pub fn pop(&mut self) -> Option<PeerMessage> {
        self.ready.pop_front()
    }
}
