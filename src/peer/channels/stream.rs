//! The published messages between two processes. A position counts their bytes, and serves both for order and for flow control.

use crate::broken::mutant;
use crate::limits::CHANNEL_WINDOW_BYTES;
use crate::message::channel::{ChannelMessage, Published};

/// A frame takes no further message once it has this many bytes.
const FRAME_BYTES: u64 = 64 << 10;

#[derive(Default, Debug)]
pub(super) struct Outbound {
    unsent: Vec<Published>,
    /// The position after the unsent messages.
    end: u64,
    sent: u64,
    acknowledged: u64,
}

#[derive(Default, Debug)]
pub(super) struct Inbound {
    received: u64,
    acknowledged: u64,
}

impl Outbound {
    pub fn unacknowledged_bytes(&self) -> u64 {
        self.end - self.acknowledged
    }

    /// Returns a frame if one is full.
    pub fn push(&mut self, message: Published) -> Option<ChannelMessage> {
        self.end += message.bytes() as u64;
        self.unsent.push(message);
        if self.end - self.sent >= FRAME_BYTES { self.take_frame() } else { None }
    }

    pub fn take_frame(&mut self) -> Option<ChannelMessage> {
        self.sent = self.end;
        (!self.unsent.is_empty())
            .then(|| ChannelMessage::Publish { position: self.end, messages: std::mem::take(&mut self.unsent) })
    }

    pub fn on_acknowledged(&mut self, position: u64) {
        self.acknowledged = position.clamp(self.acknowledged, self.sent);
    }

    /// Messages are never sent again, so those on the old link no longer count.
    pub fn on_link_up(&mut self) {
        self.acknowledged = self.sent;
    }
}

impl Inbound {
    /// False for a frame that a later one has overtaken, as when a link is replaced.
    pub fn accept(&mut self, position: u64) -> bool {
        let mut is_new = position > self.received;
        mutant!(LateMessageDelivered, is_new = true);
        self.received = self.received.max(position);
        is_new
    }

    pub fn take_acknowledgement(&mut self) -> Option<ChannelMessage> {
        if self.received - self.acknowledged < CHANNEL_WINDOW_BYTES / 4 {
            return None;
        }
        self.acknowledged = self.received;
        Some(ChannelMessage::Received(self.received))
    }
}
