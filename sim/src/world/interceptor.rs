//! A message filter for directed runs, which can drop, hold or copy messages before they enter the network.

use super::{Event, World, frames};
use bytes::Bytes;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::message::ChannelMessage;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::Generation;

/// The interceptor's action for a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Send it.
    Send,
    /// Drop it.
    Drop,
    /// Hold it.
    Hold,
    /// Send it and hold a copy.
    SendAndHold,
}

/// Chooses an action from the sender, recipient and message.
pub(crate) type Interceptor<M> = Box<dyn Fn(usize, usize, &M) -> Action>;

/// A held message.
#[derive(Debug)]
pub(crate) struct HeldMessage {
    pub from: usize,
    pub to: usize,
    pub start: Generation,
    pub frame: Bytes,
}

impl World {
    /// Installs a filter for the messages of plain requests, queries, anti-entropy and gossip.
    pub(crate) fn intercept(&mut self, interceptor: impl Fn(usize, usize, &PeerMessage) -> Action + 'static) {
        self.interceptor = Some(Box::new(interceptor));
    }

    /// Installs a filter for consensus messages.
    pub(crate) fn intercept_consensus(&mut self, interceptor: impl Fn(usize, usize, &ConsensusMessage) -> Action + 'static) {
        self.consensus_interceptor = Some(Box::new(interceptor));
    }

    /// Installs a filter for subscriptions and published messages.
    pub(crate) fn intercept_channels(&mut self, interceptor: impl Fn(usize, usize, &ChannelMessage) -> Action + 'static) {
        self.channel_interceptor = Some(Box::new(interceptor));
    }

    /// Removes the filters without releasing held messages.
    pub(crate) fn stop_intercepting(&mut self) {
        self.interceptor = None;
        self.consensus_interceptor = None;
        self.channel_interceptor = None;
    }

    /// Applies the filter and returns whether to send the message.
    pub(super) fn passes_interceptor(&mut self, from: usize, to: usize, payload: &PeerMessage, frame: &Bytes) -> bool {
        let action = match payload {
            _ if (frames::is_plain(payload) || matches!(payload, PeerMessage::Query(_)))
                && let Some(interceptor) = &self.interceptor =>
            {
                interceptor(from, to, payload)
            }
            // While it is installed, each message has its own frame.
            PeerMessage::Consensus(messages) if let Some(interceptor) = &self.consensus_interceptor => {
                interceptor(from, to, &messages[0])
            }
            PeerMessage::Channels(envelope) if let Some(interceptor) = &self.channel_interceptor => {
                interceptor(from, to, &envelope.message)
            }
            _ => Action::Send,
        };
        if matches!(action, Action::Hold | Action::SendAndHold) {
            let start = self.nodes[from].start;
            self.held_messages.push(HeldMessage { from, to, start, frame: frame.clone() });
        }
        matches!(action, Action::Send | Action::SendAndHold)
    }

    /// Removes and returns the held messages, for use with `deliver_held`.
    pub(crate) fn take_held_messages(&mut self) -> Vec<HeldMessage> {
        std::mem::take(&mut self.held_messages)
    }

    /// Delivers held messages in order, regardless of link state.
    pub(crate) fn deliver_held(&mut self, messages: Vec<HeldMessage>) {
        for HeldMessage { from, to, start, frame } in messages {
            self.after(0, Event::Deliver { from, start, to, session: None, frame });
        }
    }
}
