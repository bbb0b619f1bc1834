//! Publish and subscribe: a local frontend's calls, the messages between members, and deliveries to subscribers.

use super::glob::Pattern;
use super::{DatabaseId, Failure};
use crate::vclock::Generation;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The subject of a subscription.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Topic {
    /// One channel.
    Channel(Bytes),
    /// The channels that match a glob pattern.
    Pattern(Bytes),
    /// Some of the channels that match a pattern. Other members learn only of its [prefix](Topic::announced).
    #[serde(skip)]
    Within(Arc<Narrowed>),
}

/// A pattern that goes beyond its subscriber's rights. It is tested only against the channels that start with `prefix`.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Narrowed {
    /// One of the token's prefixes.
    pub prefix: Bytes,
    /// The pattern as the client wrote it.
    pub pattern: Bytes,
}

/// A client's message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Published {
    /// The message's channel.
    pub channel: Bytes,
    /// The message's contents.
    pub payload: Bytes,
    /// The publisher's database, which a subscriber's token must cover. `None` for a peer's own message, and for any from 0.7.0,
    /// which also ignores this at the end of a frame.
    #[serde(skip)]
    pub database: Option<DatabaseId>,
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
    /// Like `Publish`, for this peer's subscribers alone.
    PublishLocally(Vec<Published>),
    /// Like `Publish`, for the other peers' subscribers alone.
    PublishElsewhere(Vec<Published>),
    /// Disconnects this peer's subscribers that may have missed keyspace notifications of a database. Returns nothing.
    ReportMissedNotifications(DatabaseId),
    /// Returns the receivers that a message to each of these channels would have.
    CountReceivers(Vec<Bytes>),
    /// Like `CountReceivers`, without subscriptions to patterns.
    CountSubscribers(Vec<Bytes>),
    /// Like `CountSubscribers`, for one channel and without the members whose heartbeats are late.
    CountResponsive(Bytes),
    /// Returns the topics that have subscribers.
    ListTopics,
}

/// The result of a [`ChannelCall`]. It covers this peer and the members that are linked to it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ChannelReport {
    /// A count for each channel or message of the call.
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
        /// The receiver's topics that may have missed a message. It is appended to the frame, where release 0.4 ignores it.
        #[serde(skip)]
        missed: Vec<Missed>,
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
    /// A part of one message that is too large for `Publish`.
    Part {
        /// As in `Publish`, where each part counts as a message.
        position: u64,
        /// The message's channel, with the next bytes of its payload.
        part: Published,
        /// True if the message begins with this part.
        is_first: bool,
        /// True if it ends with this part.
        is_last: bool,
    },
}

/// Reports that the subscribers of a topic may have missed a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Missed {
    /// The topic.
    pub topic: Topic,
    /// The position after its last message on a link that has since broken. `None` if the message counts as lost in any case.
    pub position: Option<u64>,
}

/// A delivery from the core to local subscribers.
#[derive(Debug)]
pub enum Delivery {
    /// Published messages.
    Messages(Fanout),
    /// The listed subscribers have missed a message. Their subscriptions have ended, and their connections must close.
    Gap(Vec<SubscriberId>),
}

/// Consecutive messages that match the same topics. Each goes to every subscriber of every topic.
#[derive(Debug)]
pub struct Fanout {
    /// The messages.
    pub messages: Vec<Published>,
    /// The topics, each with its subscribers.
    pub audiences: Vec<(Topic, Vec<SubscriberId>)>,
}

impl Topic {
    /// False if no channel that starts with `prefix` can be one of its own.
    #[cfg(feature = "server")]
    pub(crate) fn may_match_under(&self, prefix: &[u8]) -> bool {
        let start = match self {
            Topic::Channel(channel) => return channel.starts_with(prefix),
            Topic::Pattern(pattern) => super::glob::Pattern::prefix_of(pattern),
            Topic::Within(narrowed) => &narrowed.prefix,
        };
        start.starts_with(prefix) || prefix.starts_with(start)
    }

    pub(crate) fn is_pattern(&self) -> bool {
        !matches!(self, Topic::Channel(_))
    }

    /// The channel or pattern as the client wrote it.
    pub(crate) fn name(&self) -> &Bytes {
        match self {
            Topic::Channel(name) | Topic::Pattern(name) => name,
            Topic::Within(narrowed) => &narrowed.pattern,
        }
    }

    /// The topic that other members know this one as. It has at least the same channels.
    pub(crate) fn announced(&self) -> Topic {
        match self {
            Topic::Channel(_) | Topic::Pattern(_) => self.clone(),
            Topic::Within(narrowed) => Topic::Pattern(Pattern::text_for_prefix(&narrowed.prefix).into()),
        }
    }

    /// The approximate memory that a subscription takes at a peer.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Topic::Channel(name) => 512 + name.len(),
            // Most of it is the automaton.
            Topic::Pattern(text) => 3_072 + 34 * text.len(),
            Topic::Within(narrowed) => 3_072 + 34 * (narrowed.prefix.len() + narrowed.pattern.len()),
        }
    }
}

impl Published {
    /// A message that belongs to no database.
    pub fn new(channel: Bytes, payload: Bytes) -> Published {
        Published { channel, payload, database: None }
    }

    /// The message's approximate memory, and an upper bound on its encoding.
    pub(crate) fn bytes(&self) -> usize {
        128 + self.channel.len() + self.payload.len()
    }
}

impl ChannelReport {
    pub(crate) fn of_counts(counts: Vec<u64>) -> ChannelReport {
        ChannelReport { counts, topics: Vec::new() }
    }
}
