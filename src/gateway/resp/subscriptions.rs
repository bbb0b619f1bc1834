//! A connection's subscriptions, and the order of their messages and confirmations.
//!
//! Messages join the queue of replies at its end, and so follow the confirmation of their subscription. While an unsubscription is
//! pending they stay in the mailbox, which that command drains before its own confirmation.

use super::frontend::Shared;
use super::monitor::{self, Monitor};
use super::sentinel;
use crate::auth::Action;
use crate::limits::{CHANNEL_BYTES_MAX, CHANNEL_PATTERN_BYTES_MAX, SHARED_PAYLOAD_BYTES_MIN, SUBSCRIPTIONS_BYTES_MAX};
use crate::message::channel::{ChannelCall, Narrowed, Published, Topic};
use crate::message::is_reserved_name;
use crate::message::reserved_channels::{is_keyspace_topic, notified_key};
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::{ErrorCode, KeyAccess, Response, SWITCH_MASTER, Step, shard_channel, shard_name};
use crate::server::{Dropped, LocalClient, Subscriber};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

/// Messages leave the mailbox in portions of this size. There, all their subscribers share one copy.
const PORTION_BYTES: usize = 64 << 10;
/// The size of a portion once a quarter of the buffer budget is in use, so that stalled subscribers leave it to other clients.
const SMALL_PORTION_BYTES: usize = 4 << 10;
/// The most that a connection buffers for its messages: the rest of one portion, the next, and the message that ends that.
pub(super) const MESSAGE_BUFFER_BYTES_MAX: usize = 2 * (PORTION_BYTES + SHARED_PAYLOAD_BYTES_MIN);
/// The channel on which a RESP 2 client gets the invalidations of CLIENT TRACKING.
pub(super) const INVALIDATION_CHANNEL: &str = "__redis__:invalidate";

/// The kind of topic that a command's arguments name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Channel,
    Pattern,
    /// A shard channel.
    Shard,
}

pub(super) struct Subscriptions {
    shared: Arc<Shared>,
    /// As of the last command that was dispatched.
    topics: BTreeSet<Topic>,
    patterns: usize,
    shard_channels: usize,
    /// The patterns that go beyond the token's rights, each with the topics that the core has in its place.
    narrowed: BTreeMap<Topic, Vec<Topic>>,
    /// The subscribed topics that match `+switch-master`.
    switch_topics: BTreeSet<Topic>,
    /// Created by the first command.
    inbox: Option<Rc<Inbox>>,
    monitor: Option<Box<Monitor>>,
}

struct Inbox {
    subscriber: Subscriber,
    /// The core's topics, as of the last command that has run.
    topics: RefCell<BTreeSet<Topic>>,
    pending_unsubscriptions: Cell<usize>,
}

impl Kind {
    fn of(topic: &Topic) -> Kind {
        match topic {
            Topic::Channel(channel) if shard_name(channel).is_some() => Kind::Shard,
            Topic::Channel(_) => Kind::Channel,
            Topic::Pattern(_) | Topic::Within(_) => Kind::Pattern,
        }
    }

    /// The names of the commands that begin and end a subscription.
    fn commands(self) -> [&'static str; 2] {
        match self {
            Kind::Channel => ["subscribe", "unsubscribe"],
            Kind::Pattern => ["psubscribe", "punsubscribe"],
            Kind::Shard => ["ssubscribe", "sunsubscribe"],
        }
    }

    fn parse(self, name: &[u8]) -> Result<Topic, Response> {
        // A slice would keep its whole input buffer alive.
        match self {
            _ if is_reserved_name(name) => Err(Response::error("the prefix of this channel is reserved")),
            Kind::Channel if name.len() <= CHANNEL_BYTES_MAX => Ok(Topic::Channel(Bytes::copy_from_slice(name))),
            Kind::Shard if name.len() <= CHANNEL_BYTES_MAX => Ok(Topic::Channel(shard_channel(name))),
            Kind::Pattern if name.len() <= CHANNEL_PATTERN_BYTES_MAX => Ok(Topic::Pattern(Bytes::copy_from_slice(name))),
            _ => Err(Response::error(format!(
                "a channel's name must be at most {CHANNEL_BYTES_MAX} bytes, and a pattern at most {CHANNEL_PATTERN_BYTES_MAX}"
            ))),
        }
    }

    fn parse_all(self, names: &[Bytes]) -> Result<Vec<Topic>, Response> {
        names.iter().map(|name| self.parse(name)).collect()
    }
}

impl Subscriptions {
    pub fn new(shared: Arc<Shared>) -> Subscriptions {
        Subscriptions {
            shared,
            topics: BTreeSet::new(),
            patterns: 0,
            shard_channels: 0,
            narrowed: BTreeMap::new(),
            switch_topics: BTreeSet::new(),
            inbox: None,
            monitor: None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn count(&self, kind: Kind) -> usize {
        match kind {
            Kind::Channel => self.topics.len() - self.patterns - self.shard_channels,
            Kind::Pattern => self.patterns,
            Kind::Shard => self.shard_channels,
        }
    }

    pub fn has_monitor(&self) -> bool {
        self.monitor.is_some()
    }

    /// True if the connection gets messages, or the lines of MONITOR.
    #[inline]
    pub fn is_listening(&self) -> bool {
        !self.is_empty() || self.has_monitor()
    }

    /// `MONITOR`.
    pub fn start_monitor(&mut self, client: &LocalClient) -> Result<Step, Response> {
        if self.has_monitor() {
            return Ok(Step::Response(Response::OK));
        }
        let (monitor, step) = Monitor::start(&self.shared, client)?;
        self.monitor = Some(Box::new(monitor));
        Ok(step)
    }

    /// Ends MONITOR unless the connection's new token allows it.
    pub fn review_monitor(&mut self, client: &LocalClient) {
        self.monitor.take_if(|_| monitor::authorize(client).is_err());
    }

    /// The next portion of the lines of MONITOR.
    pub fn take_monitored(&mut self) -> Vec<Response> {
        let bytes = self.portion_bytes();
        self.monitor.as_mut().map(|monitor| monitor.take(bytes)).unwrap_or_default()
    }

    /// `SUBSCRIBE`, `PSUBSCRIBE` or `SSUBSCRIBE`: to all of `names`, or after an error to none.
    pub fn subscribe(&mut self, client: &LocalClient, kind: Kind, names: &[Bytes]) -> Result<Step, Response> {
        let topics = kind.parse_all(names)?;
        let added = || topics.iter().filter(|topic| !self.topics.contains(topic));

        // The first check bounds the work of authorization, which may compile each pattern.
        self.check_room(added())?;
        let mut narrowed = BTreeMap::new();
        for topic in &topics {
            if let Some(parts) = authorize(client, topic)?
                && !self.topics.contains(topic)
            {
                narrowed.insert(topic.clone(), parts);
            }
        }
        self.check_room(added().chain(narrowed.values().flatten()))?;

        let [label, _] = kind.commands();
        let mut confirmations = Vec::with_capacity(topics.len());
        let mut begun = Vec::new();
        for topic in &topics {
            self.insert(topic, narrowed.remove(topic));
            begun.extend_from_slice(self.core_topics(topic));
            confirmations.push(self.confirmation(kind, label, Some(topic)));
        }

        let inbox = self.inbox(client);
        let client = client.clone();
        let confirm = async move {
            inbox.topics.borrow_mut().extend(begun.iter().cloned());
            client.submit_channel_call(ChannelCall::Subscribe(inbox.subscriber.id(), begun)).await?;
            Ok(Response::Pushes(confirmations))
        };
        Ok(Step::Async(Box::pin(confirm), KeyAccess::Channels))
    }

    /// `UNSUBSCRIBE`, `PUNSUBSCRIBE` or `SUNSUBSCRIBE`. Without names, it ends all subscriptions of this kind.
    pub fn unsubscribe(&mut self, client: &LocalClient, kind: Kind, names: &[Bytes]) -> Result<Step, Response> {
        let topics = match names {
            [] => self.topics.iter().filter(|topic| Kind::of(topic) == kind).cloned().collect(),
            _ => kind.parse_all(names)?,
        };

        let [_, label] = kind.commands();
        let mut confirmations = Vec::with_capacity(topics.len());
        let mut ended = Vec::new();
        for topic in &topics {
            ended.extend(self.remove(topic));
            confirmations.push(self.confirmation(kind, label, Some(topic)));
        }
        if topics.is_empty() {
            confirmations.push(self.confirmation(kind, label, None));
        }

        let inbox = self.inbox(client);
        let client = client.clone();
        let shared = self.shared.clone();
        inbox.pending_unsubscriptions.update(|count| count + 1);
        let confirm = async move {
            let reply = client.submit_channel_call(ChannelCall::Unsubscribe(inbox.subscriber.id(), ended.clone())).await;
            inbox.pending_unsubscriptions.update(|count| count - 1);
            reply?;

            // These copies must fit the buffer budget. A subscriber that is further behind misses the last messages of the topics
            // that it leaves, like those that are still on their way from other peers.
            let mut pushes = inbox.take(&client, SMALL_PORTION_BYTES.max(shared.spare_bytes() / 4));
            inbox.end(&ended);
            pushes.extend(confirmations);
            Ok(Response::Pushes(pushes))
        };
        // As a barrier, it finds no message of a later subscription in the mailbox.
        Ok(Step::Async(Box::pin(confirm), KeyAccess::All { writes: false }))
    }

    /// Ready if the subscriber has been dropped, or if there are messages and the caller wants them.
    pub fn poll(&self, wants_messages: bool, context: &Context<'_>) -> Poll<Result<(), Dropped>> {
        if let Some(monitor) = &self.monitor
            && let Poll::Ready(result) = monitor.poll(wants_messages, context)
        {
            return Poll::Ready(result);
        }

        let Some(inbox) = &self.inbox else { return Poll::Pending };
        inbox.subscriber.poll(wants_messages && inbox.pending_unsubscriptions.get() == 0, context)
    }

    /// The size of the next portion. The connection takes it once it has less than that left to send.
    pub fn portion_bytes(&self) -> usize {
        if self.shared.buffered_bytes() < self.shared.budget() / 4 { PORTION_BYTES } else { SMALL_PORTION_BYTES }
    }

    /// The next portion of messages, if there are any.
    pub fn take_messages(&self, client: &LocalClient) -> Option<Response> {
        let inbox = self.inbox.as_ref().filter(|inbox| inbox.pending_unsubscriptions.get() == 0)?;
        Some(inbox.take(client, self.portion_bytes())).filter(|pushes| !pushes.is_empty()).map(Response::Pushes)
    }

    pub fn follows_switches(&self) -> bool {
        !self.switch_topics.is_empty()
    }

    /// The peer's own messages to Sentinel clients.
    pub fn switch_messages(&self, payloads: Vec<Bytes>) -> Response {
        let messages = payloads.into_iter().map(|payload| Published::new(SWITCH_MASTER.into(), payload));
        Response::Pushes(
            messages.flat_map(|message| self.switch_topics.iter().map(move |topic| push_of(topic, message.clone()))).collect(),
        )
    }

    fn inbox(&mut self, client: &LocalClient) -> Rc<Inbox> {
        let new = || {
            Rc::new(Inbox {
                subscriber: client.new_subscriber(),
                topics: RefCell::default(),
                pending_unsubscriptions: Cell::new(0),
            })
        };
        self.inbox.get_or_insert_with(new).clone()
    }

    fn check_room<'a>(&self, added: impl Iterator<Item = &'a Topic>) -> Result<(), Response> {
        let bytes_max = SUBSCRIPTIONS_BYTES_MAX.min(self.shared.budget_max);
        if self.shared.subscription_bytes.load(Relaxed) + added.map(Topic::memory_bytes).sum::<usize>() > bytes_max {
            return Err(ErrorCode::OutOfMemory.reply(format!(
                "the subscriptions at this peer would exceed {bytes_max} bytes: use fewer, or spread them over more peers"
            )));
        }
        Ok(())
    }

    /// The topics that the core has for one of the client's.
    fn core_topics<'a>(&'a self, topic: &'a Topic) -> &'a [Topic] {
        self.narrowed.get(topic).map_or(std::slice::from_ref(topic), Vec::as_slice)
    }

    fn memory_bytes(&self, topic: &Topic) -> usize {
        self.narrowed.get(topic).into_iter().flatten().chain([topic]).map(Topic::memory_bytes).sum()
    }

    fn insert(&mut self, topic: &Topic, narrowed: Option<Vec<Topic>>) {
        if !self.topics.insert(topic.clone()) {
            return;
        }
        self.patterns += usize::from(topic.is_pattern());
        self.shard_channels += usize::from(Kind::of(topic) == Kind::Shard);
        self.narrowed.extend(narrowed.map(|parts| (topic.clone(), parts)));
        self.shared.subscription_bytes.fetch_add(self.memory_bytes(topic), Relaxed);

        if matches_any(topic, &[SWITCH_MASTER]) {
            self.switch_topics.insert(topic.clone());
            self.shared.sentinel.monitor.start();
        }
    }

    /// Returns the topics that the core had for it.
    fn remove(&mut self, topic: &Topic) -> Vec<Topic> {
        let Some(removed) = self.topics.take(topic) else { return Vec::new() };
        self.patterns -= usize::from(topic.is_pattern());
        self.shard_channels -= usize::from(Kind::of(topic) == Kind::Shard);
        self.shared.subscription_bytes.fetch_sub(self.memory_bytes(topic), Relaxed);
        self.switch_topics.remove(topic);
        self.narrowed.remove(topic).unwrap_or_else(|| vec![removed])
    }

    fn confirmation(&self, kind: Kind, label: &'static str, topic: Option<&Topic>) -> Vec<Response> {
        let name = topic.map_or(Response::Null, |topic| Response::Bulk(name_of(topic)));
        let count = if kind == Kind::Shard { self.shard_channels } else { self.topics.len() - self.shard_channels };
        vec![Response::bulk(label), name, Response::count(count)]
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.shared.subscription_bytes.fetch_sub(self.topics.iter().map(|topic| self.memory_bytes(topic)).sum(), Relaxed);
    }
}

impl Inbox {
    fn take(&self, client: &LocalClient, bytes: usize) -> Vec<Vec<Response>> {
        // AUTH can change the rights, and an unsubscription can leave messages behind.
        let topics = self.topics.borrow();
        let is_wanted = |topic: &Topic, message: &Published| {
            let key = notified_key(&message.channel, &message.payload);
            let shard = shard_name(&message.channel);
            let name = shard.as_ref().unwrap_or(&message.channel);
            let action = match (&key, message.database) {
                (Some(key), _) => Action::Read(key),
                (None, Some(database)) => Action::Receive(database, name),
                (None, None) => Action::Subscribe(name),
            };
            client.principal().may(action) && topics.contains(topic)
        };

        let mut pushes = Vec::new();
        self.subscriber.take(bytes, is_wanted, |topic, message| pushes.push(push_of(topic, message)));
        pushes
    }

    fn end(&self, ended: &[Topic]) {
        let mut topics = self.topics.borrow_mut();
        for topic in ended {
            topics.remove(topic);
        }

        // A connection without subscriptions takes no messages.
        if topics.is_empty() {
            self.subscriber.clear();
        }
    }
}

/// A channel or pattern as the client names it.
fn name_of(topic: &Topic) -> Bytes {
    shard_name(topic.name()).unwrap_or_else(|| topic.name().clone())
}

fn push_of(topic: &Topic, message: Published) -> Vec<Response> {
    if let Some(name) = shard_name(&message.channel) {
        return vec![Response::bulk("smessage"), Response::Bulk(name), Response::Bulk(message.payload)];
    }

    let channel = Response::Bulk(message.channel);
    let payload = Response::Bulk(message.payload);
    if topic.is_pattern() {
        vec![Response::bulk("pmessage"), Response::Bulk(topic.name().clone()), channel, payload]
    } else {
        vec![Response::bulk("message"), channel, payload]
    }
}

/// Checks a subscription. If its pattern goes beyond the token's rights, as that of a Sentinel client may, this returns the parts
/// that lie within them. So no other tenant's message is tested against it.
fn authorize(client: &LocalClient, topic: &Topic) -> Result<Option<Vec<Topic>>, Response> {
    let principal = client.principal();
    let name = name_of(topic);
    let action = Action::Subscribe(&name);
    // Keyspace notifications and invalidations are filtered by their keys.
    let is_filtered = is_keyspace_topic(topic.name()) || topic.name() == INVALIDATION_CHANNEL;
    if !principal.may(action) && !matches_any(topic, &sentinel::CHANNELS) && !is_filtered {
        principal.authorize(action)?;
    }

    // The text alone does not decide, since a token's prefix may contain wildcards.
    let Topic::Pattern(text) = topic else { return Ok(None) };
    if principal.may(Action::Subscribe(Pattern::prefix_of(text))) {
        return Ok(None);
    }

    let pattern = Pattern::new(text)?;
    let prefixes = principal.channel_prefixes().into_iter().filter(|prefix| pattern.may_match_under(prefix));
    let within = |prefix| Topic::Within(Arc::new(Narrowed { prefix: Bytes::copy_from_slice(prefix), pattern: text.clone() }));
    Ok(Some(prefixes.map(within).collect()))
}

fn matches_any(topic: &Topic, channels: &[impl AsRef<[u8]>]) -> bool {
    let mut channels = channels.iter().map(AsRef::as_ref);
    if topic.is_pattern() {
        Pattern::new(topic.name()).is_ok_and(|pattern| channels.any(|channel| pattern.matches(channel)))
    } else {
        channels.any(|channel| channel == topic.name())
    }
}
