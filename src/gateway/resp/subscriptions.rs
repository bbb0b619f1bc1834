//! A connection's subscriptions, and the order of their messages and confirmations.
//!
//! Messages join the queue of replies at its end, and so follow the confirmation of their subscription. While an unsubscription is
//! pending they stay in the mailbox, which that command empties before its own confirmation.

use super::frontend::Shared;
use super::sentinel;
use crate::auth::Action;
use crate::limits::{CHANNEL_BYTES_MAX, CHANNEL_PATTERN_BYTES_MAX, SUBSCRIPTIONS_BYTES_MAX};
use crate::message::channel::{ChannelCall, Published, Topic};
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::{KeyAccess, Response, SWITCH_MASTER, Step};
use crate::server::{LocalClient, Overflowed, Subscriber};
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

/// Messages leave the mailbox in portions of this size. There, all their subscribers share one copy.
pub(super) const PORTION_BYTES: usize = 64 << 10;

/// What a command's arguments name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Channel,
    Pattern,
}

pub(super) struct Subscriptions {
    shared: Arc<Shared>,
    /// As of the last command that was dispatched.
    topics: BTreeSet<Topic>,
    patterns: usize,
    /// Those of the topics that match `+switch-master`.
    switch_topics: BTreeSet<Topic>,
    /// Created by the first command.
    inbox: Option<Rc<Inbox>>,
}

struct Inbox {
    subscriber: Subscriber,
    pending_unsubscriptions: Cell<usize>,
}

impl Kind {
    fn parse(self, name: &[u8]) -> Result<Topic, Response> {
        // A slice would keep its whole input buffer alive.
        match self {
            Kind::Channel if name.len() <= CHANNEL_BYTES_MAX => Ok(Topic::Channel(Bytes::copy_from_slice(name))),
            Kind::Pattern if name.len() <= CHANNEL_PATTERN_BYTES_MAX => Ok(Topic::Pattern(Bytes::copy_from_slice(name))),
            _ => Err(Response::error(format!(
                "ERR a channel's name must be at most {CHANNEL_BYTES_MAX} bytes, and a pattern at most {CHANNEL_PATTERN_BYTES_MAX}"
            ))),
        }
    }

    fn parse_all(self, names: &[Bytes]) -> Result<Vec<Topic>, Response> {
        names.iter().map(|name| self.parse(name)).collect()
    }
}

impl Subscriptions {
    pub fn new(shared: Arc<Shared>) -> Subscriptions {
        Subscriptions { shared, topics: BTreeSet::new(), patterns: 0, switch_topics: BTreeSet::new(), inbox: None }
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn count(&self, kind: Kind) -> usize {
        if kind == Kind::Pattern { self.patterns } else { self.topics.len() - self.patterns }
    }

    /// `SUBSCRIBE` or `PSUBSCRIBE`: to all of `names`, or after an error to none.
    pub fn subscribe(&mut self, client: &LocalClient, kind: Kind, names: &[Bytes]) -> Result<Step, Response> {
        let topics = kind.parse_all(names)?;
        self.check_room(&topics)?;
        for topic in &topics {
            authorize(client, topic)?;
        }

        let label = if kind == Kind::Channel { "subscribe" } else { "psubscribe" };
        let mut confirmations = Vec::with_capacity(topics.len());
        for topic in &topics {
            self.insert(topic);
            confirmations.push(self.confirmation(label, Some(topic)));
        }

        let inbox = self.inbox(client);
        let client = client.clone();
        let confirm = async move {
            client.submit_channel_call(ChannelCall::Subscribe(inbox.subscriber.id(), topics)).await?;
            Ok(Response::Pushes(confirmations))
        };
        Ok(Step::Async(Box::pin(confirm), KeyAccess::Channels))
    }

    /// `UNSUBSCRIBE` or `PUNSUBSCRIBE`. Without names, it ends all subscriptions of this kind.
    pub fn unsubscribe(&mut self, client: &LocalClient, kind: Kind, names: &[Bytes]) -> Result<Step, Response> {
        let topics = match names {
            [] => self.topics.iter().filter(|topic| topic.is_pattern() == (kind == Kind::Pattern)).cloned().collect(),
            _ => kind.parse_all(names)?,
        };

        let label = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let mut confirmations = Vec::with_capacity(topics.len());
        let mut ended = Vec::new();
        for topic in &topics {
            ended.extend(self.remove(topic));
            confirmations.push(self.confirmation(label, Some(topic)));
        }
        if topics.is_empty() {
            confirmations.push(self.confirmation(label, None));
        }

        let inbox = self.inbox(client);
        let client = client.clone();
        inbox.pending_unsubscriptions.update(|count| count + 1);
        let confirm = async move {
            let reply = client.submit_channel_call(ChannelCall::Unsubscribe(inbox.subscriber.id(), ended)).await;
            inbox.pending_unsubscriptions.update(|count| count - 1);
            reply?;

            let mut pushes = inbox.take(&client, usize::MAX);
            pushes.extend(confirmations);
            Ok(Response::Pushes(pushes))
        };
        // As a barrier, it finds no message of a later subscription in the mailbox.
        Ok(Step::Async(Box::pin(confirm), KeyAccess::All { writes: false }))
    }

    /// Ready after an overflow, or if there are messages and the caller wants them.
    pub fn poll(&self, wants_messages: bool, context: &Context<'_>) -> Poll<Result<(), Overflowed>> {
        let Some(inbox) = &self.inbox else { return Poll::Pending };
        inbox.subscriber.poll(wants_messages && inbox.pending_unsubscriptions.get() == 0, context)
    }

    /// The next portion of messages, if there are any.
    pub fn take_messages(&self, client: &LocalClient) -> Option<Response> {
        let inbox = self.inbox.as_ref().filter(|inbox| inbox.pending_unsubscriptions.get() == 0)?;
        Some(inbox.take(client, PORTION_BYTES)).filter(|pushes| !pushes.is_empty()).map(Response::Pushes)
    }

    pub fn follows_switches(&self) -> bool {
        !self.switch_topics.is_empty()
    }

    /// The peer's own messages to Sentinel clients.
    pub fn switch_messages(&self, payloads: Vec<Bytes>) -> Response {
        let messages = payloads.into_iter().map(|payload| Published { channel: SWITCH_MASTER.into(), payload });
        Response::Pushes(
            messages.flat_map(|message| self.switch_topics.iter().map(move |topic| push_of(topic, &message))).collect(),
        )
    }

    fn inbox(&mut self, client: &LocalClient) -> Rc<Inbox> {
        let new = || Rc::new(Inbox { subscriber: client.new_subscriber(), pending_unsubscriptions: Cell::new(0) });
        self.inbox.get_or_insert_with(new).clone()
    }

    fn check_room(&self, topics: &[Topic]) -> Result<(), Response> {
        let bytes_max = SUBSCRIPTIONS_BYTES_MAX.min(self.shared.budget);
        let added: usize = topics.iter().filter(|topic| !self.topics.contains(topic)).map(Topic::memory_bytes).sum();
        if self.shared.subscription_bytes.load(Relaxed) + added > bytes_max {
            return Err(Response::error(format!(
                "OOM the subscriptions at this peer would exceed {bytes_max} bytes: use fewer, or spread them over more peers"
            )));
        }
        Ok(())
    }

    fn insert(&mut self, topic: &Topic) {
        if !self.topics.insert(topic.clone()) {
            return;
        }
        self.patterns += usize::from(topic.is_pattern());
        self.shared.subscription_bytes.fetch_add(topic.memory_bytes(), Relaxed);

        if matches_any(topic, &[SWITCH_MASTER]) {
            self.switch_topics.insert(topic.clone());
            self.shared.sentinel.monitor.start();
        }
    }

    fn remove(&mut self, topic: &Topic) -> Option<Topic> {
        let removed = self.topics.take(topic)?;
        self.patterns -= usize::from(topic.is_pattern());
        self.shared.subscription_bytes.fetch_sub(topic.memory_bytes(), Relaxed);
        self.switch_topics.remove(topic);
        Some(removed)
    }

    fn confirmation(&self, label: &'static str, topic: Option<&Topic>) -> Vec<Response> {
        let name = topic.map_or(Response::Null, |topic| Response::Bulk(topic.name().clone()));
        vec![Response::bulk(label), name, Response::count(self.topics.len())]
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.shared.subscription_bytes.fetch_sub(self.topics.iter().map(Topic::memory_bytes).sum(), Relaxed);
    }
}

impl Inbox {
    /// Checks the rights for each message: a Sentinel client's pattern is not limited to them, and AUTH can change them.
    fn take(&self, client: &LocalClient, bytes: usize) -> Vec<Vec<Response>> {
        let mut pushes = Vec::new();
        self.subscriber.take(bytes, |delivery| {
            let allowed = delivery.messages.iter().filter(|message| client.principal().may(Action::Subscribe(&message.channel)));
            pushes.extend(allowed.map(|message| push_of(&delivery.topic, message)));
        });
        pushes
    }
}

fn push_of(topic: &Topic, message: &Published) -> Vec<Response> {
    let channel = Response::Bulk(message.channel.clone());
    let payload = Response::Bulk(message.payload.clone());
    match topic {
        Topic::Channel(_) => vec![Response::bulk("message"), channel, payload],
        Topic::Pattern(pattern) => vec![Response::bulk("pmessage"), Response::Bulk(pattern.clone()), channel, payload],
    }
}

fn authorize(client: &LocalClient, topic: &Topic) -> Result<(), Response> {
    let action = Action::Subscribe(topic.name());
    if client.principal().may(action) || matches_any(topic, &sentinel::CHANNELS) {
        return Ok(());
    }
    Ok(client.principal().authorize(action)?)
}

fn matches_any(topic: &Topic, channels: &[impl AsRef<[u8]>]) -> bool {
    let mut channels = channels.iter().map(AsRef::as_ref);
    match topic {
        Topic::Channel(name) => channels.any(|channel| channel == name),
        Topic::Pattern(text) => Pattern::new(text).is_ok_and(|pattern| channels.any(|channel| pattern.matches(channel))),
    }
}
