//! The published messages between two processes. A position counts their bytes, and serves both for order and for flow control.

use crate::broken::mutant;
use crate::limits::{CHANNEL_WINDOW_BYTES, RESP_COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::channel::{ChannelMessage, Published, Topic};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A frame takes no further message once it has this many bytes.
const FRAME_BYTES: u64 = 64 << 10;
/// The payload of one part of a large message. Parts wait for the window, so that they do not hold up heartbeats and writes.
const PART_BYTES: usize = 256 << 10;

#[derive(Default, Debug)]
pub(super) struct Outbound {
    /// The complete frames that have not been sent, each with its position.
    frames: VecDeque<(u64, ChannelMessage)>,
    /// The messages after those.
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
    /// The payload of a large message, if all its parts so far have arrived.
    partial: Option<Vec<u8>>,
    /// The latest positions that a frame has skipped.
    gap: Range<u64>,
    /// The end of the gap before that one.
    earlier_gap_end: u64,
}

impl Outbound {
    pub fn unacknowledged_bytes(&self) -> u64 {
        self.end - self.acknowledged
    }

    /// Adds a message for these topics of the member.
    pub fn push(&mut self, message: Published, topics: &[&Topic]) {
        if message.payload.len() > VALUE_BYTES_MAX {
            self.push_parts(&message);
        } else {
            self.end += message.bytes() as u64;
            self.unsent.push(message);
        }
        for topic in topics {
            self.unacknowledged_topics.insert((*topic).clone(), self.end);
        }

        let framed = self.frames.back().map_or(self.sent, |(position, _)| *position);
        if self.end - framed >= FRAME_BYTES {
            self.close_frame();
        }
    }

    fn push_parts(&mut self, Published { channel, payload, database }: &Published) {
        self.close_frame();

        let count = payload.len().div_ceil(PART_BYTES);
        for (index, bytes) in payload.chunks(PART_BYTES).enumerate() {
            let part = Published { channel: channel.clone(), payload: payload.slice_ref(bytes), database: *database };
            self.end += part.bytes() as u64;
            let frame = ChannelMessage::Part { position: self.end, part, is_first: index == 0, is_last: index + 1 == count };
            self.frames.push_back((self.end, frame));
        }
    }

    fn close_frame(&mut self) {
        if !self.unsent.is_empty() {
            let messages = std::mem::take(&mut self.unsent);
            self.frames.push_back((self.end, ChannelMessage::Publish { position: self.end, messages }));
        }
    }

    /// The next frame that may be sent now.
    pub fn take_frame(&mut self) -> Option<ChannelMessage> {
        self.close_frame();

        let has_room = self.sent - self.acknowledged < CHANNEL_WINDOW_BYTES;
        let (position, frame) = self.frames.pop_front_if(|(_, frame)| has_room || !matches!(frame, ChannelMessage::Part { .. }))?;
        self.sent = position;
        Some(frame)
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
        self.drop_frames();
        self.acknowledged = self.sent;
        std::mem::take(&mut self.unacknowledged_topics)
    }

    /// The member takes the arrival of a topic's last position for that of all its messages, although a part may have been lost.
    fn drop_frames(&mut self) {
        mutant!(PartsOutliveLink, return);
        self.frames.clear();
        self.unsent.clear();
        self.sent = self.end;
    }
}

impl Inbound {
    /// Queues a frame's messages, unless a later frame has overtaken it, as when a link is replaced.
    pub fn accept(&mut self, position: u64, messages: Vec<Published>) {
        if self.is_overtaken(position) {
            return;
        }

        let bytes = messages.iter().map(Published::bytes).sum::<usize>() as u64;
        self.advance(position, bytes);
        self.waiting_bytes += bytes;
        self.waiting.extend(messages);
    }

    /// Queues a large message with its last part, unless another part is missing.
    pub fn accept_part(&mut self, position: u64, part: Published, is_first: bool, is_last: bool) {
        if self.is_overtaken(position) {
            return;
        }

        self.advance(position, part.bytes() as u64);
        if is_first {
            self.partial = Some(Vec::new());
        }
        let Some(mut payload) = self.partial.take() else { return };
        payload.extend_from_slice(&part.payload);

        if is_last {
            let message = Published { payload: payload.into_boxed_slice().into(), ..part };
            self.waiting_bytes += message.bytes() as u64;
            self.waiting.push_back(message);
        } else if payload.len() < RESP_COMMAND_BYTES_MAX {
            self.partial = Some(payload);
        }
    }

    /// Records a frame of this size that ends at this position.
    fn advance(&mut self, position: u64, bytes: u64) {
        let start = position.saturating_sub(bytes);
        if start > self.received {
            self.earlier_gap_end = self.gap.end;
            self.gap = self.received..start;
            self.partial = None;
        }
        self.received = self.received.max(position);
    }

    pub fn memory_bytes(&self) -> u64 {
        self.waiting_bytes + self.partial.as_ref().map_or(0, Vec::capacity) as u64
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
