//! Routes a published message to the members and the local subscribers that want it.

use super::topics::Audience;
use super::{Channels, respond, send};
use crate::broken::mutant;
use crate::limits::{CHANNEL_UNACKNOWLEDGED_BYTES_MAX, CHANNEL_WINDOW_BYTES};
use crate::message::channel::{ChannelReport, Delivery, Published, Topic};
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::{Effect, Origin};
use crate::ring::MemberId;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A delivery takes no further message once it has this many bytes, since each subscriber encodes it at once.
const DELIVERY_BYTES: usize = 32 << 10;

type Audiences<'a> = SmallVec<[(&'a Topic, &'a Audience); 2]>;

/// A call that publishes messages.
#[derive(Debug)]
pub(super) struct Publisher {
    pub origin: Origin,
    pub messages: Vec<Published>,
    /// The receivers of each message that has been sent.
    pub counts: Vec<u64>,
}

impl Channels {
    /// Sends messages in the order of their calls, until one has to wait.
    pub(super) fn run_publishers(&mut self, cx: &mut Cx<'_>) {
        let mut ended = Vec::new();
        while let Some(mut publisher) = self.publishers.pop_front() {
            while let Some(count) = publisher.messages.get(publisher.counts.len()).and_then(|message| self.publish(cx, message)) {
                publisher.counts.push(count);
            }

            if publisher.counts.len() < publisher.messages.len() {
                self.publishers.push_front(publisher);
                break;
            }
            ended.push(publisher);
        }

        // Responses come last, so that consecutive deliveries can be joined.
        for Publisher { origin, counts, .. } in ended {
            respond(cx, origin, ChannelReport::of_counts(counts));
        }
    }

    /// Returns the number of receivers, or `None` if a member must catch up first.
    fn publish(&mut self, cx: &mut Cx<'_>, message: &Published) -> Option<u64> {
        let audiences: Audiences<'_> = self.topics.matching(&message.channel).collect();

        let mut recipients: BTreeMap<MemberId, u64> = BTreeMap::new();
        for (member, count) in audiences.iter().flat_map(|(_, audience)| &audience.remote) {
            *recipients.entry(*member).or_default() += u64::from(*count);
        }
        mutant!(
            MessageBroadcast,
            recipients = self.members.keys().map(|to| (*to, recipients.get(to).map_or(0, |count| *count))).collect()
        );

        let must_catch_up = |member: &MemberId| {
            let mut is_responsive = cx.health().meets(*member, Criterion::Responsive);
            mutant!(PublisherAwaitsFrozenPeer, is_responsive = true);
            is_responsive && self.members[member].outbound.unacknowledged_bytes() >= CHANNEL_WINDOW_BYTES
        };
        if recipients.keys().any(must_catch_up) {
            return None;
        }

        let mut receivers = 0;
        for (member, count) in recipients {
            let outbound = &mut self.members.get_mut(&member).expect("only known members have subscriptions").outbound;
            if cx.cluster.links().contains_key(&member) && outbound.unacknowledged_bytes() < CHANNEL_UNACKNOWLEDGED_BYTES_MAX {
                receivers += count;
                send(cx, member, outbound.push(message.clone()));
            } else {
                self.stats.skipped += 1;
            }
        }

        receivers += deliver(cx.outbox, audiences, message);
        self.stats.published += 1;
        Some(receivers)
    }
}

/// Passes a message to the local subscribers of its topics, and returns their number.
pub(super) fn deliver(outbox: &mut Vec<Effect>, mut audiences: Audiences<'_>, message: &Published) -> u64 {
    audiences.retain(|(_, audience)| !audience.local.is_empty());
    for (topic, audience) in &audiences {
        add_delivery(outbox, topic, audience, message, message.bytes().div_ceil(audiences.len()).max(size_of::<Delivery>()));
    }
    audiences.iter().map(|(_, audience)| audience.local.len() as u64).sum()
}

fn add_delivery(outbox: &mut Vec<Effect>, topic: &Topic, audience: &Audience, message: &Published, memory_bytes: usize) {
    match outbox.last_mut() {
        Some(Effect::Deliver(last))
            if last.topic == *topic && last.bytes < DELIVERY_BYTES && last.to.iter().eq(&audience.local) =>
        {
            last.bytes += message.bytes();
            last.memory_bytes += memory_bytes;
            last.messages.push(message.clone());
        }
        _ => outbox.push(Effect::Deliver(Delivery {
            to: audience.local.iter().copied().collect(),
            topic: topic.clone(),
            messages: vec![message.clone()],
            bytes: message.bytes(),
            memory_bytes,
        })),
    }
}
