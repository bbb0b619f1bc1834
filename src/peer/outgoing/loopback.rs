//! The loopback queue, which carries messages between a coordinator and its local replica.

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
    held: VecDeque<(Lsn, Message)>,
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
        match self.held.back() {
            Some(last) if last.0 > after => self.held.insert(self.held.partition_point(|held| held.0 <= after), (after, message)),
            _ => self.held.push_back((after, message)),
        }
    }

    pub fn release(&mut self, durable: Lsn) {
        while self.held.front().is_some_and(|held| held.0 <= durable) {
            self.ready.extend(self.held.pop_front().map(|held| held.1));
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
