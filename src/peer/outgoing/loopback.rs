//! The loopback queue, which carries messages between a coordinator and its local replica.

use super::DurabilityQueue;
use crate::message::{Lsn, Message, PartialFetch};
use std::collections::VecDeque;

/// Pending loopback messages.
#[derive(Debug, Default)]
pub(in crate::peer) struct Loopback {
    /// Messages to handle, in order, before the step ends.
    ready: VecDeque<Message>,
    /// Handled after those.
    partial_fetches: VecDeque<PartialFetch>,
    /// Acks and read responses waiting for their LSN to become durable.
    held: DurabilityQueue<Message>,
}

impl Loopback {
    pub fn push(&mut self, message: Message) {
        self.ready.push_back(message);
    }

    /// True if no message is ready.
    pub fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.partial_fetches.is_empty()
    }

    pub fn hold(&mut self, message: Message, after: Lsn) {
        self.held.push(after, message);
    }

    pub fn release(&mut self, durable: Lsn) {
        while let Some(message) = self.held.pop_durable(durable) {
            self.ready.push_back(message);
        }
    }

    pub fn pop(&mut self) -> Option<Message> {
        self.ready.pop_front()
    }

    pub fn push_partial_fetch(&mut self, partial: PartialFetch) {
        self.partial_fetches.push_back(partial);
    }

    pub fn pop_partial_fetch(&mut self) -> Option<PartialFetch> {
        self.partial_fetches.pop_front()
    }
}
