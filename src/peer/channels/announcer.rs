//! Keeps one member up to date on the local subscriptions, and on the messages that its own subscribers have missed.
//!
//! One announcement is in flight at a time, and the next has the current counts of the topics that changed meanwhile. So a slow or
//! frozen member costs no more than a set of topics.

use super::topics::Topics;
use crate::broken::mutant;
use crate::message::channel::{ChannelMessage, Missed, Topic};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// By [`Topic::memory_bytes`], which exceeds their encoding.
const ANNOUNCEMENT_BYTES: usize = 1 << 20;
const RESEND_MS: u64 = 500;
/// The changed topics may outnumber the existing ones by this many.
const WITHDRAWN_MAX: usize = 4_096;
/// Channels without a known subscriber are added to the missed topics only while those are fewer than this.
const MISSED_CHANNELS_MAX: usize = 1_024;

#[derive(Default, Debug)]
pub(super) struct Announcer {
    changed: BTreeSet<Topic>,
    needs_reset: bool,
    /// The member's topics that are yet to be reported, each with its [`Missed::position`].
    missed: BTreeMap<Topic, Option<u64>>,
    /// The number of the latest announcement.
    number: u64,
    in_flight: Option<InFlight>,
    /// The member has all subscriptions up to this version.
    pub known_version: u64,
}

#[derive(Debug)]
struct InFlight {
    message: ChannelMessage,
    /// The member's version once it has the message.
    version: u64,
    sent_ms: u64,
}

impl Announcer {
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.changed.is_empty() && self.missed.is_empty() && !self.needs_reset
    }

    /// Starts over with all local subscriptions.
    pub fn reset(&mut self, topics: &Topics) {
        self.changed = topics.select(|audience| !audience.local.is_empty());
        self.needs_reset = true;
    }

    pub fn on_change(&mut self, changed: &[Topic], topics: &Topics) {
        self.changed.extend(changed.iter().map(Topic::announced));
        if self.changed.len() > 2 * topics.len() + WITHDRAWN_MAX {
            self.reset(topics);
        }
    }

    /// A message for one of the member's topics was not sent.
    pub fn on_skipped(&mut self, topic: &Topic) {
        mutant!(SkippedMessageUnreported, return);
        self.missed.insert(topic.clone(), None);
    }

    /// A message was published while the member had no link, over which it could have announced a new subscriber.
    pub fn on_published_unlinked(&mut self, channel: &Bytes) {
        if self.missed.len() < MISSED_CHANNELS_MAX {
            self.on_skipped(&Topic::Channel(channel.clone()));
        }
    }

    /// A link broke before the member had acknowledged the last message of this topic, which ended at `position`.
    pub fn on_unacknowledged(&mut self, topic: Topic, position: u64) {
        mutant!(LostMessageUnreported, return);
        // This message may have arrived although the one that is yet to be reported did not.
        self.missed.entry(topic).and_modify(|earlier| *earlier = None).or_insert(Some(position));
    }

    /// The old link may have lost the announcement in flight.
    pub fn on_link_up(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.sent_ms = 0;
        }
    }

    pub fn on_acknowledged(&mut self, number: u64) {
        if let Some(in_flight) = self.in_flight.take_if(|_| number == self.number) {
            self.known_version = in_flight.version;
        }
    }

    /// The announcement in flight, if its acknowledgement is overdue.
    pub fn take_repeat(&mut self, now_ms: u64) -> Option<ChannelMessage> {
        mutant!(AnnouncementSentOnce, return None);
        let in_flight = self.in_flight.as_mut().filter(|in_flight| now_ms >= in_flight.sent_ms + RESEND_MS)?;
        in_flight.sent_ms = now_ms;
        Some(in_flight.message.clone())
    }

    /// A new announcement, if one is needed and none is in flight. `version` is that of `topics`.
    pub fn take_next(&mut self, topics: &Topics, version: u64, now_ms: u64) -> Option<ChannelMessage> {
        if self.is_idle() || self.in_flight.is_some() {
            return None;
        }

        let mut counts = Vec::new();
        let mut bytes = 0;
        while bytes < ANNOUNCEMENT_BYTES
            && let Some(topic) = self.changed.pop_first()
        {
            bytes += topic.memory_bytes();
            let count = topics.announced_as(&topic).map(BTreeSet::len).sum::<usize>() as u32;
            counts.push((topic, count));
        }

        let mut missed = Vec::new();
        while bytes < ANNOUNCEMENT_BYTES
            && let Some((topic, position)) = self.missed.pop_first()
        {
            bytes += topic.memory_bytes();
            missed.push(Missed { topic, position });
        }

        self.number += 1;
        let is_reset = std::mem::take(&mut self.needs_reset);
        let message = ChannelMessage::Announce { number: self.number, is_reset, counts, missed };
        let version = if self.changed.is_empty() { version } else { self.known_version };
        self.in_flight = Some(InFlight { message: message.clone(), version, sent_ms: now_ms });
        Some(message)
    }
}
