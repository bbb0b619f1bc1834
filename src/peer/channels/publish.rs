//! Routes a published message to the members and the local subscribers that want it.
//!
//! The work for a message grows with the patterns and subscribers, so a batch does only so much of it and leaves the rest waiting.

use super::topics::{Audience, Topics};
use super::{Channels, respond, send};
use crate::broken::{mutant, unless_mutant};
use crate::limits::{CHANNEL_UNACKNOWLEDGED_BYTES_MAX, CHANNEL_WINDOW_BYTES};
use crate::message::channel::{ChannelReport, Delivery, Fanout, Published, Topic};
use crate::message::is_reserved_name;
use crate::message::reserved_channels::is_sentinel_channel;
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::{Effect, Origin};
use crate::ring::MemberId;
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A fan-out takes no further message once it has this many bytes, since it is freed only as a whole.
const FANOUT_BYTES: usize = 32 << 10;
/// The patterns and subscribers that one batch visits for the local publishers, for counts, and for each member's messages.
const BATCH_WORK_MAX: usize = 1 << 16;

type Audiences<'a> = SmallVec<(&'a Topic, &'a Audience), 2>;

/// A call that publishes messages.
#[derive(Debug)]
pub(super) struct Publisher {
    origin: Origin,
    messages: Vec<Published>,
    reach: Reach,
    /// The receivers of each message that has been sent.
    counts: Vec<u64>,
}

/// Whose subscribers get a message.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Reach {
    Cluster,
    Peer,
    Others,
}

/// A call that counts the receivers of channels.
#[derive(Debug)]
pub(super) struct Census {
    pub origin: Origin,
    pub channels: Vec<Bytes>,
    /// The number of receivers of each channel that has been counted so far.
    pub counts: Vec<u64>,
}

/// The subscriptions of one member that a message matches.
#[derive(Default)]
struct Recipient<'a> {
    topics: SmallVec<&'a Topic, 2>,
    subscribers: u64,
}

/// One batch's messages from one source, for the local subscribers.
#[derive(Default)]
struct Deliveries {
    fanouts: Vec<Fanout>,
    /// The size of the last fan-out's messages.
    last_bytes: usize,
    work: usize,
}

impl Publisher {
    pub fn new(origin: Origin, messages: Vec<Published>, reach: Reach) -> Publisher {
        Publisher { origin, messages, reach, counts: Vec::new() }
    }
}

impl Channels {
    /// Sends messages in the order of their calls, until one has to wait. Returns true if it waits only for the next batch.
    pub(super) fn run_publishers(&mut self, cx: &mut Cx<'_>) -> bool {
        let mut deliveries = Deliveries::default();
        let mut ended = Vec::new();
        while let Some(mut publisher) = self.publishers.pop_front() {
            while !deliveries.is_spent()
                && let Some(message) = publisher.messages.get(publisher.counts.len())
                && let Some(count) = self.publish(cx, message, publisher.reach, &mut deliveries)
            {
                publisher.counts.push(count);
            }

            if publisher.counts.len() < publisher.messages.len() {
                self.publishers.push_front(publisher);
                break;
            }
            ended.push(publisher);
        }

        let is_cut_short = deliveries.is_spent() && !self.publishers.is_empty();
        deliveries.finish(cx.outbox);
        for Publisher { origin, counts, .. } in ended {
            respond(cx, origin, ChannelReport::of_counts(counts));
        }
        is_cut_short
    }

    /// Returns the number of receivers, or `None` if a member must catch up first.
    fn publish(&mut self, cx: &mut Cx<'_>, message: &Published, reach: Reach, deliveries: &mut Deliveries) -> Option<u64> {
        let audiences = deliveries.look_up(&self.topics, &message.channel);
        if reach == Reach::Peer {
            return Some(deliveries.add(audiences, message.clone()));
        }

        let mut recipients: BTreeMap<MemberId, Recipient<'_>> = BTreeMap::new();
        for (topic, audience) in &audiences {
            for (id, count) in &audience.remote {
                let recipient = recipients.entry(*id).or_default();
                recipient.topics.push(topic);
                recipient.subscribers += u64::from(*count);
            }
        }
        mutant!(
            MessageBroadcast,
            recipients = self.members.keys().map(|to| (*to, recipients.remove(to).unwrap_or_default())).collect()
        );

        let must_catch_up = |member: &MemberId| {
            let is_responsive = unless_mutant!(PublisherAwaitsFrozenPeer, cx.health().meets(*member, Criterion::Responsive), true);
            is_responsive && self.members[member].outbound.unacknowledged_bytes() >= CHANNEL_WINDOW_BYTES
        };
        if recipients.keys().any(must_catch_up) {
            return None;
        }

        let is_from_client = !is_reserved_name(&message.channel);
        let mut receivers = 0;
        for (id, member) in &mut self.members {
            let is_linked = cx.cluster.links().contains_key(id);
            if !is_linked {
                member.announcer.on_published_unlinked(&message.channel);
            }

            let Some(Recipient { topics, subscribers }) = recipients.get(id) else { continue };
            if is_linked && member.outbound.unacknowledged_bytes() < CHANNEL_UNACKNOWLEDGED_BYTES_MAX {
                receivers += subscribers;
                member.outbound.push(message.clone(), topics);
            } else {
                self.stats.skipped += u64::from(is_from_client);
                for topic in topics {
                    member.announcer.on_skipped(topic);
                }
            }
        }

        if reach == Reach::Cluster {
            receivers += deliveries.add(audiences, message.clone());
        }
        self.stats.published += u64::from(is_from_client);
        Some(receivers)
    }

    /// Delivers the messages that have arrived from other members. Returns true if some are left for the next batch.
    pub(super) fn deliver_arrivals(&mut self, cx: &mut Cx<'_>) -> bool {
        for (id, member) in &mut self.members {
            let mut deliveries = Deliveries::default();
            while !deliveries.is_spent()
                && let Some(message) = member.inbound.pop()
            {
                // Release 0.4 lets its clients publish to most of Sentinel's channels.
                if !is_sentinel_channel(&message.channel) {
                    let audiences = deliveries.look_up(&self.topics, &message.channel);
                    deliveries.add(audiences, message);
                }
            }

            deliveries.finish(cx.outbox);
            send(cx, *id, member.inbound.take_acknowledgement());
        }
        self.members.values().any(|member| member.inbound.waiting_bytes() > 0)
    }

    /// Counts receivers. Returns true if some calls are left for the next batch.
    pub(super) fn run_censuses(&mut self, cx: &mut Cx<'_>) -> bool {
        let mut work = 0;
        while let Some(mut census) = self.censuses.pop_front() {
            while work < BATCH_WORK_MAX
                && let Some(channel) = census.channels.get(census.counts.len())
            {
                work += self.topics.tests(channel);
                census.counts.push(self.topics.matching(channel).map(|(_, audience)| audience.count(cx.cluster)).sum());
            }

            if census.counts.len() < census.channels.len() {
                // The other callers may hold locks, and must not wait for the whole of a long call.
                self.censuses.push_back(census);
                return true;
            }
            respond(cx, census.origin, ChannelReport::of_counts(census.counts));
        }
        false
    }
}

impl Deliveries {
    fn is_spent(&self) -> bool {
        self.work >= BATCH_WORK_MAX
    }

    fn look_up<'a>(&mut self, topics: &'a Topics, channel: &Bytes) -> Audiences<'a> {
        self.work += topics.tests(channel);
        topics.matching(channel).collect()
    }

    /// Adds a message for the local subscribers of its topics, and returns their number.
    fn add(&mut self, mut audiences: Audiences<'_>, message: Published) -> u64 {
        audiences.retain(|(_, audience)| !audience.local.is_empty());
        let subscribers: usize = audiences.iter().map(|(_, audience)| audience.local.len()).sum();
        if subscribers == 0 {
            return 0;
        }

        // No subscription changes while this lives, so the same topics have the same subscribers.
        let topics = audiences.iter().map(|(topic, _)| *topic);
        match self.fanouts.last_mut() {
            Some(last) if self.last_bytes < FANOUT_BYTES && last.audiences.iter().map(|(topic, _)| topic).eq(topics) => {
                self.last_bytes += message.bytes();
                last.messages.push(message);
            }
            _ => {
                self.work += subscribers;
                self.last_bytes = message.bytes();
                let audiences =
                    audiences.iter().map(|(topic, audience)| ((*topic).clone(), audience.local.iter().copied().collect()));
                self.fanouts.push(Fanout { messages: vec![message], audiences: audiences.collect() });
            }
        }
        subscribers as u64
    }

    fn finish(self, outbox: &mut Vec<Effect>) {
        outbox.extend(self.fanouts.into_iter().map(|fanout| Effect::Deliver(Delivery::Messages(fanout))));
    }
}
