//! Publish and subscribe across members. Nothing of it is stored.
//!
//! Every member knows the `topics` of all others, from their `announcer`. A message thus goes from its publisher's peer straight to
//! the members with subscribers, once, on a `stream` that keeps its order. Counts need no message at all.
//!
//! A message that cannot be sent, or is lost with its link, is not repeated. The announcer reports its topics instead, and their
//! subscribers are disconnected, so that they start afresh.

mod announcer;
mod patterns;
mod publish;
mod stream;
mod topics;

use super::cluster::Cluster;
use super::cluster::health::Criterion;
use super::env::Cx;
use super::request::admit::not_formed;
use super::{Effect, Now, Origin, PeerMessage, Response};
use crate::broken::{mutant, unless_mutant};
use crate::message::Lsn;
use crate::message::channel::{ChannelCall, ChannelEnvelope, ChannelMessage, ChannelReport, Delivery, Missed, SubscriberId, Topic};
use crate::message::reserved_channels::keyspace_prefixes;
use crate::ring::MemberId;
use crate::vclock::Generation;
use announcer::Announcer;
use publish::{Census, Publisher, Reach};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use stream::{Inbound, Outbound};
use topics::Topics;

/// The longest that a subscription waits for other members, and that a new process or member waits for its links.
const WAIT_MS_MAX: u64 = 2_000;
/// While anything waits for a member, its health is checked at this interval.
const POLL_MS: u64 = 50;

#[derive(Debug)]
pub(super) struct Channels {
    /// The generation of this process.
    generation: Generation,
    topics: Topics,
    /// Counts the changes of the local subscriptions.
    version: u64,
    /// A member stays while its link is down, so that delivery resumes with the link.
    members: BTreeMap<MemberId, Member>,
    unconfirmed: VecDeque<Unconfirmed>,
    publishers: VecDeque<Publisher>,
    censuses: VecDeque<Census>,
    /// Other counts, and listings, that wait for the subscriptions of other members.
    early_queries: Vec<(Origin, ChannelCall)>,
    /// Calls wait for the subscriptions of other members until then, at most. `None` before this peer is in a cluster.
    startup_deadline_ms: Option<u64>,
    /// `None` if there is nothing to do at the end of a batch.
    wake_ms: Option<u64>,
    stats: ChannelStats,
}

/// One process of another member.
#[derive(Debug)]
struct Member {
    generation: Generation,
    announcer: Announcer,
    /// The version of the local subscriptions when it first linked.
    first_version: u64,
    /// The number of its latest announcement.
    announced: u64,
    outbound: Outbound,
    inbound: Inbound,
}

/// A call that has changed subscriptions. Its client may next publish through any member, so it waits until they know.
#[derive(Debug)]
struct Unconfirmed {
    origin: Origin,
    version: u64,
    deadline_ms: u64,
}

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ChannelStats {
    /// Messages of this peer's clients.
    pub published: u64,
    /// Copies of those that were not sent, because their member was unreachable.
    pub skipped: u64,
    pub memory_bytes: usize,
}

impl Channels {
    pub fn new(now: Now, cluster: &Cluster, generation: Generation) -> Channels {
        Channels {
            generation,
            topics: Topics::default(),
            version: 0,
            members: BTreeMap::new(),
            unconfirmed: VecDeque::new(),
            publishers: VecDeque::new(),
            censuses: VecDeque::new(),
            early_queries: Vec::new(),
            startup_deadline_ms: cluster.topology().map(|_| now.monotonic_ms + WAIT_MS_MAX),
            wake_ms: None,
            stats: ChannelStats::default(),
        }
    }

    pub fn next_wake(&self) -> Option<u64> {
        self.wake_ms
    }

    pub fn stats(&self) -> ChannelStats {
        let waiting_bytes: u64 = self.members.values().map(|member| member.inbound.memory_bytes()).sum();
        ChannelStats { memory_bytes: self.topics.memory_bytes() + waiting_bytes as usize, ..self.stats }
    }

    pub fn on_call(&mut self, cx: &mut Cx<'_>, origin: Origin, call: ChannelCall) {
        let cluster = cx.cluster;
        self.wake_ms = Some(cx.now.monotonic_ms);

        match call {
            ChannelCall::Subscribe(subscriber, topics) => {
                self.change(subscriber, &topics, Topics::subscribe);
                self.confirm_later(cx.now, origin);
            }
            ChannelCall::Unsubscribe(subscriber, topics) => {
                self.change(subscriber, &topics, Topics::unsubscribe);
                self.confirm_later(cx.now, origin);
            }
            // The count 0 would hide that the message has missed the cluster's subscribers.
            ChannelCall::Publish(_) | ChannelCall::CountReceivers(_) if cluster.topology().is_none() => {
                let response = Response::Channels(Err(not_formed(cluster)));
                cx.outbox.push(Effect::Respond { to: origin, response, after: Lsn(0) });
            }
            ChannelCall::Publish(messages) => self.publishers.push_back(Publisher::new(origin, messages, Reach::Cluster)),
            ChannelCall::PublishLocally(messages) => self.publishers.push_back(Publisher::new(origin, messages, Reach::Peer)),
            ChannelCall::PublishElsewhere(messages) => self.publishers.push_back(Publisher::new(origin, messages, Reach::Others)),
            ChannelCall::ReportMissedNotifications(database) => {
                let topics = self.topics.select(|audience| !audience.local.is_empty()).into_iter();
                let prefixes = keyspace_prefixes(database);
                let affected = topics.filter(|topic| prefixes.iter().any(|prefix| topic.may_match_under(prefix.as_bytes())));
                self.disconnect_subscribers(cx, &Vec::from_iter(affected));
                respond(cx, origin, ChannelReport::default());
            }
            ChannelCall::CountReceivers(channels) => self.censuses.push_back(Census { origin, channels, counts: Vec::new() }),
            query if self.is_starting(cx) => self.early_queries.push((origin, query)),
            ChannelCall::CountSubscribers(channels) => {
                let count = |channel| self.topics.get(&Topic::Channel(channel)).map_or(0, |audience| audience.count(cluster));
                respond(cx, origin, ChannelReport::of_counts(channels.into_iter().map(count).collect()));
            }
            ChannelCall::CountResponsive(channel) => {
                let is_responsive = |member| cx.health().meets(member, Criterion::Responsive);
                let count = self.topics.get(&Topic::Channel(channel)).map_or(0, |audience| audience.count_at(is_responsive));
                respond(cx, origin, ChannelReport::of_counts(vec![count]));
            }
            ChannelCall::ListTopics => {
                let topics = self.topics.select(|audience| audience.count(cluster) > 0).into_iter().collect();
                respond(cx, origin, ChannelReport { topics, ..ChannelReport::default() });
            }
        }
    }

    pub fn on_subscriber_gone(&mut self, now: Now, subscriber: SubscriberId) {
        self.wake_ms = Some(now.monotonic_ms);
        self.change(subscriber, &self.topics.of_subscriber(subscriber), Topics::unsubscribe);
    }

    fn change(&mut self, subscriber: SubscriberId, topics: &[Topic], edit: fn(&mut Topics, SubscriberId, &Topic)) {
        self.version += u64::from(!topics.is_empty());
        for topic in topics {
            edit(&mut self.topics, subscriber, topic);
        }
        for member in self.members.values_mut() {
            member.announcer.on_change(topics, &self.topics);
        }
    }

    fn confirm_later(&mut self, now: Now, origin: Origin) {
        self.unconfirmed.push_back(Unconfirmed { origin, version: self.version, deadline_ms: now.monotonic_ms + WAIT_MS_MAX });
    }

    /// Drops the waiting calls, whose clients have been disconnected.
    pub fn cancel_waiting(&mut self) {
        self.publishers.clear();
        self.censuses.clear();
        self.early_queries.clear();
        self.unconfirmed.clear();
    }

    pub fn on_link_up(&mut self, now: Now, id: MemberId, generation: Generation) {
        self.wake_ms = Some(now.monotonic_ms);
        if let Some(member) = self.members.get_mut(&id).filter(|member| member.generation == generation) {
            member.announcer.on_link_up();
            for (topic, position) in member.outbound.on_link_up() {
                member.announcer.on_unacknowledged(topic, position);
            }
            return;
        }

        self.forget(id);
        let mut announcer = Announcer::default();
        let first_version = unless_mutant!(RestartedPeerUninformed, self.version, 0);
        if first_version > 0 {
            announcer.reset(&self.topics);
        }
        let member = Member {
            generation,
            announcer,
            first_version,
            announced: 0,
            outbound: Outbound::default(),
            inbound: Inbound::default(),
        };
        self.members.insert(id, member);
    }

    /// True while a new process has yet to receive the subscriptions that are older than its link.
    pub fn is_uninformed(&self, id: MemberId) -> bool {
        mutant!(ServesBeforeInformed, return false);
        self.members.get(&id).is_some_and(|member| member.announcer.known_version < member.first_version)
    }

    fn forget(&mut self, member: MemberId) {
        self.members.remove(&member);
        self.topics.clear_remote(member);
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, from: MemberId, envelope: ChannelEnvelope) {
        let is_recipient = unless_mutant!(EarlierProcessAnnouncementApplied, envelope.recipient == self.generation, true);
        let Some(member) = self.members.get_mut(&from).filter(|_| is_recipient) else { return };

        match envelope.message {
            ChannelMessage::Announce { number, is_reset, counts, missed } => {
                send(cx, from, Some(ChannelMessage::Announced(number)));
                if number <= member.announced {
                    return;
                }

                member.announced = number;
                if is_reset {
                    self.topics.clear_remote(from);
                }
                for (topic, count) in counts {
                    self.topics.set_remote(from, &topic, count);
                    if count == 0 {
                        member.outbound.on_withdrawn(&topic);
                    }
                }

                let is_lost = |missed: &Missed| missed.position.is_none_or(|position| !member.inbound.has_received(position));
                let lost: Vec<Topic> = missed.into_iter().filter(is_lost).map(|missed| missed.topic).collect();
                self.disconnect_subscribers(cx, &lost);
            }
            ChannelMessage::Announced(number) => member.announcer.on_acknowledged(number),
            ChannelMessage::Publish { position, messages } => {
                member.inbound.accept(position, messages);
                self.wake_ms = Some(cx.now.monotonic_ms);
            }
            ChannelMessage::Part { position, part, is_first, is_last } => {
                member.inbound.accept_part(position, part, is_first, is_last);
                self.wake_ms = Some(cx.now.monotonic_ms);
            }
            ChannelMessage::Received(position) => {
                member.outbound.on_acknowledged(position);
                self.wake_ms = Some(cx.now.monotonic_ms);
            }
        }
    }

    /// Ends all subscriptions of the local subscribers of these topics, which have missed a message.
    fn disconnect_subscribers(&mut self, cx: &mut Cx<'_>, topics: &[Topic]) {
        let subscribers: BTreeSet<_> = topics.iter().flat_map(|topic| self.topics.announced_as(topic)).flatten().copied().collect();
        if subscribers.is_empty() {
            return;
        }

        for subscriber in &subscribers {
            self.on_subscriber_gone(cx.now, *subscriber);
        }
        cx.outbox.push(Effect::Deliver(Delivery::Gap(subscribers.into_iter().collect())));
    }

    /// Ends the calls that need wait no longer, and sends the batch's announcements and messages.
    pub fn finish_batch(&mut self, cx: &mut Cx<'_>) {
        let now_ms = cx.now.monotonic_ms;
        let cluster = cx.cluster;

        let mut is_cut_short = self.deliver_arrivals(cx);
        if !self.is_starting(cx) {
            for (origin, call) in std::mem::take(&mut self.early_queries) {
                self.on_call(cx, origin, call);
            }
            is_cut_short |= self.run_censuses(cx);
            is_cut_short |= self.run_publishers(cx);
            self.confirm(cx);
        }

        let mut is_waiting = !self.publishers.is_empty()
            || !self.censuses.is_empty()
            || !self.unconfirmed.is_empty()
            || !self.early_queries.is_empty();
        for (id, member) in self.members.iter_mut().filter(|(id, _)| cluster.links().contains_key(id)) {
            while let Some(frame) = member.outbound.take_frame() {
                send(cx, *id, Some(frame));
            }
            send(cx, *id, member.announcer.take_next(&self.topics, self.version, now_ms));
            // Repeats would pile up in the link to a frozen member.
            if !member.announcer.is_idle() && cx.health().meets(*id, Criterion::Responsive) {
                send(cx, *id, member.announcer.take_repeat(now_ms));
            }
            is_waiting |= !member.announcer.is_idle();
        }
        self.wake_ms = if is_cut_short { Some(now_ms) } else { is_waiting.then_some(now_ms + POLL_MS) };

        let has_left = |id: &MemberId| !cluster.links().contains_key(id) && cluster.topology().is_some() && !cluster.is_member(*id);
        if let Some(id) = self.members.keys().copied().find(has_left) {
            self.forget(id);
        }
    }

    /// True while this peer may lack the subscriptions of other members. Its first call in a cluster starts the time limit.
    fn is_starting(&mut self, cx: &Cx<'_>) -> bool {
        mutant!(PublishedBeforeLinked, return false);
        let now_ms = cx.now.monotonic_ms;
        if cx.cluster.topology().is_some() {
            mutant!(JoinerPublishesUninformed, self.startup_deadline_ms = self.startup_deadline_ms.or(Some(0)));
            self.startup_deadline_ms.get_or_insert(now_ms + WAIT_MS_MAX);
        }

        // A member acknowledges no stage of this peer before it has passed on all its subscriptions.
        Some(now_ms) < self.startup_deadline_ms && cx.health().lacks_first_acknowledgements()
    }

    fn confirm(&mut self, cx: &mut Cx<'_>) {
        if self.unconfirmed.is_empty() {
            return;
        }

        let responsive = self.members.iter().filter(|(id, _)| cx.health().meets(**id, Criterion::Responsive));
        let known_version = unless_mutant!(
            SubscriptionUnconfirmed,
            responsive.map(|(_, member)| member.announcer.known_version).min().unwrap_or(u64::MAX),
            u64::MAX
        );

        let now_ms = cx.now.monotonic_ms;
        while let Some(call) = self.unconfirmed.pop_front_if(|call| call.version <= known_version || call.deadline_ms <= now_ms) {
            respond(cx, call.origin, ChannelReport::default());
        }
    }
}

fn send(cx: &mut Cx<'_>, to: MemberId, message: Option<ChannelMessage>) {
    if let Some(message) = message
        && let Some(link) = cx.cluster.links().get(&to)
    {
        let envelope = ChannelEnvelope { recipient: link.generation, message };
        cx.outbox.push(Effect::Send { to: [to].into(), message: PeerMessage::Channels(envelope), after: Lsn(0) });
    }
}

fn respond(cx: &mut Cx<'_>, to: Origin, report: ChannelReport) {
    cx.outbox.push(Effect::Respond { to, response: Response::Channels(Ok(report)), after: Lsn(0) });
}
