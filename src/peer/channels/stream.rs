//! The published messages between two processes. A position counts their bytes, and serves both for order and for flow control.

use crate::broken::mutant;
use crate::limits::CHANNEL_WINDOW_BYTES;
use crate::message::channel::{ChannelMessage, Published, Topic};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A frame takes no further message once it has this many bytes.
const FRAME_BYTES: u64 = 64 << 10;

#[derive(Default, Debug)]
pub(super) struct Outbound {
    unsent: Vec<Published>,
    /// The position after the unsent messages.
    end: u64,
    sent: u64,
    acknowledged: u64,
    /// For each of the member's topics with unacknowledged messages, the position after the last one.
    unacknowledged_topics: BTreeMap<Topic, u64>,
}

#[derive(Default, Debug)]
pub(super) struct Inbound {
    received: u64,
    acknowledged: u64,
    /// The messages that are yet to be delivered. They are not acknowledged before that, so the sender's window bounds them.
    waiting: VecDeque<Published>,
    waiting_bytes: u64,
    /// The latest positions that a frame has skipped.
    gap: Range<u64>,
    /// The end of the gap before that one.
    earlier_gap_end: u64,
}

impl Outbound {
    pub fn unacknowledged_bytes(&self) -> u64 {
        self.end - self.acknowledged
    }

    /// Adds a message for these topics of the member. Returns a frame if one is full.
    pub fn push(&mut self, message: Published, topics: &[&Topic]) -> Option<ChannelMessage> {
        self.end += message.bytes() as u64;
        self.unsent.push(message);
        for topic in topics {
            self.unacknowledged_topics.insert((*topic).clone(), self.end);
        }

        if self.end - self.sent >= FRAME_BYTES { self.take_frame() } else { None }
    }

    pub fn take_frame(&mut self) -> Option<ChannelMessage> {
        self.sent = self.end;
        (!self.unsent.is_empty())
            .then(|| ChannelMessage::Publish { position: self.end, messages: std::mem::take(&mut self.unsent) })
    }

    pub fn on_acknowledged(&mut self, position: u64) {
        self.acknowledged = position.clamp(self.acknowledged, self.sent);
        self.unacknowledged_topics.retain(|_, last| *last > self.acknowledged);
    }

    pub fn on_withdrawn(&mut self, topic: &Topic) {
        self.unacknowledged_topics.remove(topic);
    }

    /// Messages are never sent again, so those on the old link no longer count. Returns their topics, each with its last position.
    pub fn on_link_up(&mut self) -> BTreeMap<Topic, u64> {
        self.acknowledged = self.sent;
        std::mem::take(&mut self.unacknowledged_topics)
    }
}

impl Inbound {
    /// Queues a frame's messages, unless a later frame has overtaken it, as when a link is replaced.
    pub fn accept(&mut self, position: u64, messages: Vec<Published>) {
        if self.is_overtaken(position) {
            return;
        }

        let bytes = messages.iter().map(Published::bytes).sum::<usize>() as u64;
        let start = position.saturating_sub(bytes);
        if start > self.received {
            self.earlier_gap_end = self.gap.end;
            self.gap = self.received..start;
        }

        self.received = self.received.max(position);
        self.waiting_bytes += bytes;
        self.waiting.extend(messages);
    }

    fn is_overtaken(&self, position: u64) -> bool {
        mutant!(LateMessageDelivered, return false);
        position <= self.received
    }

    /// True if the message that ends at this position has arrived. Before the latest gap but one, that is no longer known.
    pub fn has_received(&self, position: u64) -> bool {
        mutant!(ReceivedMessageCountsAsMissed, return false);
        let is_in_gap = self.gap.start < position && position <= self.gap.end;
        self.earlier_gap_end < position && position <= self.received && !is_in_gap
    }

    pub fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    pub fn pop(&mut self) -> Option<Published> {
        let message = self.waiting.pop_front()?;
        self.waiting_bytes -= message.bytes() as u64;
        Some(message)
    }

    pub fn take_acknowledgement(&mut self) -> Option<ChannelMessage> {
        let delivered = self.received.saturating_sub(self.waiting_bytes);
        if delivered.saturating_sub(self.acknowledged) < CHANNEL_WINDOW_BYTES / 4 {
            return None;
        }
        self.acknowledged = delivered;
        Some(ChannelMessage::Received(delivered))
    }
}
