//! Publish and subscribe: a local frontend's calls, the messages between members, and deliveries to subscribers.

use super::Failure;
use crate::vclock::Generation;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first protocol version with channels. An older peer has neither subscribers nor publishers.
pub(crate) const PROTOCOL_CHANNELS: u16 = 6;

/// The subject of a subscription.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Topic {
    /// One channel.
    Channel(Bytes),
    /// The channels that match a glob pattern.
    Pattern(Bytes),
}

/// A client's message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Published {
    /// Its channel.
    pub channel: Bytes,
    /// Its contents.
    pub payload: Bytes,
}

/// Identifies a subscriber within its process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SubscriberId(pub u64);

/// A local frontend's call. The frontend has authorized it.
#[derive(Debug)]
pub enum ChannelCall {
    /// Returns nothing, once the responsive members know of the subscriptions.
    Subscribe(SubscriberId, Vec<Topic>),
    /// The reverse of `Subscribe`.
    Unsubscribe(SubscriberId, Vec<Topic>),
    /// Sends messages after those of all earlier calls. Returns the receivers of each.
    Publish(Vec<Published>),
    /// Returns the receivers that a message to each of these channels would have.
    CountReceivers(Vec<Bytes>),
    /// The same, without subscriptions to patterns.
    CountSubscribers(Vec<Bytes>),
    /// Returns the topics that have subscribers.
    ListTopics,
}

/// The result of a [`ChannelCall`]. It covers this peer and the members that are linked to it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ChannelReport {
    /// One for each channel or message of the call.
    pub counts: Vec<u64>,
    /// In order.
    pub topics: Vec<Topic>,
}

/// The response to a [`ChannelCall`].
pub type ChannelReply = Result<ChannelReport, Failure>;

/// A message for one process of a member. Numbers and positions start again with each, so another one must ignore it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChannelEnvelope {
    /// The generation of that process.
    pub recipient: Generation,
    /// The message.
    pub message: ChannelMessage,
}

/// A message between members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChannelMessage {
    /// The sender's current subscribers of some topics.
    Announce {
        /// Rises with each announcement of the sender's process to this member.
        number: u64,
        /// True if it replaces all earlier announcements.
        is_reset: bool,
        /// A count of 0 withdraws a topic.
        counts: Vec<(Topic, u32)>,
    },
    /// Acknowledges the announcement with this number.
    Announced(u64),
    /// Messages for the receiver's subscribers.
    Publish {
        /// The size of all messages from the sender's process to this member, including these.
        position: u64,
        /// In the order of their publication.
        messages: Vec<Published>,
    },
    /// Acknowledges the messages up to this position.
    Received(u64),
}

/// Consecutive messages for the local subscribers of one topic.
#[derive(Debug)]
pub struct Delivery {
    /// The subscribers.
    pub to: Vec<SubscriberId>,
    /// The topic.
    pub topic: Topic,
    /// The messages.
    pub messages: Vec<Published>,
    /// Their approximate size.
    pub bytes: usize,
    /// Its share of their memory. The deliveries of one message to several topics have one copy.
    pub memory_bytes: usize,
}

impl Topic {
    pub(crate) fn is_pattern(&self) -> bool {
        matches!(self, Topic::Pattern(_))
    }

    pub(crate) fn name(&self) -> &Bytes {
        let (Topic::Channel(name) | Topic::Pattern(name)) = self;
        name
    }

    /// The approximate memory that a subscription takes at a peer.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Topic::Channel(name) => 512 + name.len(),
            // Most of it is the automaton.
            Topic::Pattern(text) => 3_072 + 34 * text.len(),
        }
    }
}

impl Published {
    /// Its approximate memory, and an upper bound on its encoding.
    pub(crate) fn bytes(&self) -> usize {
        128 + self.channel.len() + self.payload.len()
    }
}

impl ChannelReport {
    pub(crate) fn of_counts(counts: Vec<u64>) -> ChannelReport {
        ChannelReport { counts, topics: Vec::new() }
    }
}
