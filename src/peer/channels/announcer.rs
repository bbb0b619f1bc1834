//! Keeps one member up to date on the local subscriptions.
//!
//! One announcement is in flight at a time, and the next has the current counts of the topics that changed meanwhile. So a slow or
//! frozen member costs no more than a set of topics.

use super::topics::Topics;
use crate::broken::mutant;
use crate::message::channel::{ChannelMessage, Topic};
use std::collections::BTreeSet;

/// By [`Topic::memory_bytes`], which exceeds their encoding.
const ANNOUNCEMENT_BYTES: usize = 1 << 20;
const RESEND_MS: u64 = 500;
/// The changed topics may outnumber the existing ones by this many.
const WITHDRAWN_MAX: usize = 4_096;

#[derive(Default, Debug)]
pub(super) struct Announcer {
    changed: BTreeSet<Topic>,
    needs_reset: bool,
    /// That of the latest announcement.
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
        self.in_flight.is_none() && self.changed.is_empty() && !self.needs_reset
    }

    /// Starts over with all local subscriptions.
    pub fn reset(&mut self, topics: &Topics) {
        self.changed = topics.select(|audience| !audience.local.is_empty());
        self.needs_reset = true;
    }

    pub fn on_change(&mut self, changed: &[Topic], topics: &Topics) {
        self.changed.extend(changed.iter().cloned());
        if self.changed.len() > 2 * topics.len() + WITHDRAWN_MAX {
            self.reset(topics);
        }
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
            let count = topics.get(&topic).map_or(0, |audience| audience.local.len() as u32);
            counts.push((topic, count));
        }

        self.number += 1;
        let message = ChannelMessage::Announce { number: self.number, is_reset: std::mem::take(&mut self.needs_reset), counts };
        let version = if self.changed.is_empty() { version } else { self.known_version };
        self.in_flight = Some(InFlight { message: message.clone(), version, sent_ms: now_ms });
        Some(message)
    }
}
