//! Estimates the chunks that wait for their lease to end. They count as free, or the rest of the cache would go meanwhile.

use crate::peer::cluster::Cluster;
use crate::ring::MemberId;
use std::collections::{BTreeMap, VecDeque};

/// The collectors find new garbage within 1/n of a lease.
const DISCOVERY_SHARE: u64 = 6;
/// Credits end at multiples of this, so that there are few.
const STEP_MS: u64 = 1_000;

/// Sizes are those of one copy, in the whole cluster. Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(in crate::peer) struct PendingChunks {
    /// The amount that each member's collector has last reported, unless that was 0, and until when the report counts.
    reported: BTreeMap<MemberId, (u64, u64)>,
    /// Garbage that the collectors have yet to find, and by when they should have.
    credits: VecDeque<(u64, u64)>,
    /// This peer's share of both; `None` if it is out of date.
    local_bytes: Option<u64>,
    updated_ms: u64,
}

impl PendingChunks {
    pub fn credit(&mut self, bytes: u64, lease_ms: u64, now_ms: u64) {
        let until_ms = (now_ms + lease_ms / DISCOVERY_SHARE).next_multiple_of(STEP_MS);
        match self.credits.back_mut() {
            Some((total, last_ms)) if *last_ms == until_ms => *total = total.saturating_add(bytes),
            _ => self.credits.push_back((bytes, until_ms)),
        }
        self.local_bytes = None;
    }

    pub fn on_report(&mut self, member: MemberId, bytes: u64, lease_ms: u64, now_ms: u64) {
        self.reported.insert(member, (bytes, now_ms + 2 * lease_ms));
        self.local_bytes = None;
    }

    pub fn reported_by(&self, member: MemberId) -> u64 {
        self.reported.get(&member).map_or(0, |(bytes, _)| *bytes)
    }

    #[inline]
    pub(super) fn update(&mut self, cluster: &Cluster, now_ms: u64) {
        if self.local_bytes.is_some() && now_ms < self.updated_ms + STEP_MS {
            return;
        }

        self.credits.retain(|(_, until_ms)| now_ms < *until_ms);
        self.reported.retain(|_, (bytes, until_ms)| *bytes > 0 && now_ms < *until_ms);
        let total = self.credits.iter().chain(self.reported.values()).map(|(bytes, _)| *bytes).fold(0, u64::saturating_add);

        let held = cluster.partitions().filter(|partition| cluster.is_writer(*partition)).count() as u64;
        self.local_bytes = Some(total.saturating_mul(held) / cluster.partitions().count().max(1) as u64);
        self.updated_ms = now_ms;
    }

    /// Requires: `update` has run since the last change.
    #[inline]
    pub fn local_bytes(&self) -> u64 {
        self.local_bytes.unwrap_or(0)
    }
}
