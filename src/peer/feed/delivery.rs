//! Reads the keys that a cursor has announced, until a page is full.

use crate::coordinator::feed::Cursor;
use crate::limits::{BATCH_IN_FLIGHT_MAX, REPLY_BYTES_PER_COST, VALUE_BYTES_MAX};
use crate::message::{Found, Part};
use crate::peer::cluster::Cluster;
use crate::peer::outgoing::FeedValue;
use crate::peer::replica::Replica;
use crate::peer::request::large_read::cost_of_part;
use bytes::Bytes;
use std::collections::VecDeque;

/// A page ends once its keys and values have this size (bytes).
const PAGE_BYTES: usize = VALUE_BYTES_MAX;
/// No read starts after this long, so that a page arrives within its client's timeout.
const READING_MS_MAX: u64 = 2_000;

/// Keys that do not fit, or cannot be read, stay announced.
#[derive(Debug)]
pub(super) struct Delivery {
    pub cursor: Cursor,
    pub events: Vec<(Bytes, Option<Found>)>,
    unread: VecDeque<Bytes>,
    in_flight: usize,
    /// The size that the local replica gives for the values that have been requested since none was in flight.
    expected_bytes: usize,
    limit: usize,
    bytes: usize,
    largest_bytes: usize,
    due_ms: u64,
}

impl Delivery {
    pub fn new(cluster: &Cluster, cursor: Cursor, limit: u32, monotonic_ms: u64) -> Delivery {
        let readable = cursor.announced().filter(|(partition, _)| {
            let owners = cluster.owners_of(*partition);
            cluster.count_live(owners) > owners.len() / 2
        });
        let unread = readable.map(|(_, key)| key.clone()).collect();
        let due_ms = monotonic_ms + READING_MS_MAX;
        Delivery {
            cursor,
            events: Vec::new(),
            unread,
            in_flight: 0,
            expected_bytes: 0,
            limit: limit as usize,
            bytes: 0,
            largest_bytes: 1,
            due_ms,
        }
    }

    /// The next key to read, if the page is likely to have room for it.
    pub fn next_read(&mut self, cluster: &Cluster, replica: &mut Replica, monotonic_ms: u64) -> Option<Bytes> {
        let fitting = PAGE_BYTES.saturating_sub(self.bytes).div_ceil(self.largest_bytes).min(self.limit - self.events.len());
        if self.in_flight >= fitting.min(BATCH_IN_FLIGHT_MAX) || self.bytes() >= PAGE_BYTES || monotonic_ms >= self.due_ms {
            return None;
        }
        // Only an owner knows the sizes. Elsewhere the window grows with each result, and the owners pace their large values.
        if self.in_flight > self.events.len() && !cluster.is_owner(cluster.partition_of(self.unread.front()?)) {
            return None;
        }

        let key = self.unread.pop_front()?;
        self.in_flight += 1;
        self.expected_bytes += REPLY_BYTES_PER_COST * cost_of_part(cluster, replica, &key, || Part::Whole).unwrap_or(0);
        Some(key)
    }

    pub fn on_read(&mut self, cluster: &Cluster, value: Option<FeedValue>) {
        self.in_flight -= 1;
        if self.in_flight == 0 {
            self.expected_bytes = 0;
        }

        let Some(FeedValue { key, found, hashes }) = value else { return };
        if self.bytes >= PAGE_BYTES {
            return;
        }

        let bytes = key.len() + found.as_ref().map_or(0, Found::approximate_bytes);
        self.bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(bytes);
        self.cursor.deliver(cluster.partition_of(&key), &key, hashes);
        self.events.push((key, found));
    }

    /// The memory of the page so far, and of the reads in flight.
    pub fn bytes(&self) -> usize {
        self.bytes + self.expected_bytes
    }

    pub fn is_reading(&self) -> bool {
        self.in_flight > 0
    }
}
