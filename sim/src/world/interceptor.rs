//! A message filter for directed runs, which can drop, hold or copy messages before they enter the network.

use super::{Event, World};
use bytes::Bytes;
use henge::message::Message;
use henge::vclock::Start;

/// The gate's action for a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Passage {
    /// Send it.
    Goes,
    /// Drop it.
    Lost,
    /// Hold it.
    Kept,
    /// Send it and hold a copy.
    Copied,
}

/// Chooses an action from the sender, recipient and message.
pub(crate) type Gate = Box<dyn Fn(usize, usize, &Message) -> Passage>;

/// A held message.
#[derive(Debug)]
pub(crate) struct KeptBack {
    pub from: usize,
    pub to: usize,
    pub start: Start,
    pub frame: Bytes,
}

impl World {
    /// Installs a filter for all peer messages.
    pub(crate) fn set_gate(&mut self, gate: impl Fn(usize, usize, &Message) -> Passage + 'static) {
        self.gate = Some(Box::new(gate));
    }

    /// Removes the filter without releasing held messages.
    pub(crate) fn open_gate(&mut self) {
        self.gate = None;
    }

    /// Applies the filter and returns whether to send the message.
    pub(super) fn passes_gate(&mut self, from: usize, to: usize, message: &Message, frame: &Bytes) -> bool {
        let passage = self.gate.as_ref().map_or(Passage::Goes, |gate| gate(from, to, message));
        if matches!(passage, Passage::Kept | Passage::Copied) {
            let start = self.nodes[from].start;
            self.kept_back.push(KeptBack { from, to, start, frame: frame.clone() });
        }
        matches!(passage, Passage::Goes | Passage::Copied)
    }

    /// Removes and returns the held messages, for use with `let_arrive`.
    pub(crate) fn take_kept_back(&mut self) -> Vec<KeptBack> {
        std::mem::take(&mut self.kept_back)
    }

    /// Delivers held messages in order, regardless of link state.
    pub(crate) fn let_arrive(&mut self, messages: Vec<KeptBack>) {
        for KeptBack { from, to, start, frame } in messages {
            self.after(0, Event::Deliver { from, start, to, session: None, frame });
        }
    }
}
