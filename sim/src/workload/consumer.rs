//! A consumer of the change feed. It runs the loop of the manual, and may crash anywhere in it.

use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::Found;
use henge::unstable::changes::{ChangesReply, Follower, PartialReset};
use std::collections::BTreeMap;

/// A consumer whose copy and saved cursor survive its crashes.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub follower: Follower,
    saved: Follower,
    pub copy: BTreeMap<Bytes, Found>,
    /// How often it was told to start again.
    pub resets: u64,
    pub events: usize,
    /// A model has its own partitions.
    pub is_covered: fn(&PartialReset, &[u8]) -> bool,
    /// The latest time that a saved page has had.
    pub as_of_ms: Option<u64>,
}

impl Consumer {
    pub fn new(follower: Follower) -> Consumer {
        Consumer {
            saved: follower.clone(),
            follower,
            copy: BTreeMap::new(),
            resets: 0,
            events: 0,
            is_covered: PartialReset::covers,
            as_of_ms: None,
        }
    }

    /// Applies a page and saves its cursor, unless it crashes first. Returns the page's `as_of` if it has got that far.
    pub fn on_reply(&mut self, reply: ChangesReply, wall_ms: u64, crash_chance: f64, rng: &mut SimRng) -> Option<u64> {
        let is_gone = !matches!(reply, ChangesReply::Page(_));
        self.resets += u64::from(is_gone);
        let mut page = self.follower.on_reply(reply, wall_ms);

        // Resets are rare, and the moment at which a crash does the most harm.
        let has_crashed = rng.chance(if is_gone { 4.0 * crash_chance } else { crash_chance });
        if has_crashed && rng.chance(0.5) {
            page.events.truncate(rng.between(0, page.events.len() as u64) as usize);
        }

        if page.is_reset {
            self.copy.clear();
        }
        if let Some(reset) = &page.partial_reset {
            self.copy.retain(|key, _| !(self.is_covered)(reset, key));
        }
        self.events += page.events.len();
        for (key, found) in page.events {
            self.store(key, found);
        }

        if has_crashed {
            self.follower = self.saved.clone();
            return None;
        }
        self.saved = self.follower.clone();
        self.as_of_ms = self.as_of_ms.max(page.as_of_ms);
        page.as_of_ms
    }

    /// Stores the result of its own read, as a cache does, and has the feed deliver the key again.
    pub fn on_own_read(&mut self, key: Bytes, found: Option<Found>) {
        self.saved.refresh_at(&key, Some(0));
        self.follower.refresh_at(&key, Some(0));
        self.store(key, found);
    }

    fn store(&mut self, key: Bytes, found: Option<Found>) {
        match found {
            Some(found) => self.copy.insert(key, found),
            None => self.copy.remove(&key),
        };
    }
}
