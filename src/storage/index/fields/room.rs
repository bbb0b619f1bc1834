//! Keeps the indexes within their memory, and shares it among the tokens.

use super::group::FieldIndex;
use super::{FieldIndexes, IndexName};
use crate::message::IndexStatus;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

/// An index is *in use* for this long after a query. One that had to go all the same is then refused for as long (milliseconds).
const IN_USE_MS: u64 = 600_000;
/// After this long without a query it is *idle*: it stays while there is room, but no longer follows the writes (milliseconds).
const IDLE_MS: u64 = 3_600_000;
/// The interval between searches for idle indexes (milliseconds).
const SWEEP_MS: u64 = 60_000;
/// Making room frees at least 1/n of the limit, which pays for its pass over all indexes.
const FREED_SHARE: usize = 32;
/// Beyond this many refusals, the oldest is forgotten.
const REFUSALS_MAX: usize = 256;
/// A refusal is logged unless it follows another within this time (milliseconds).
const LOG_PAUSE_MS: u64 = 1_000;
/// The number of indexes that the status shows.
const REPORTED_MAX: usize = 5;

/// The indexes that found no room, oldest first. Each has the time at which it may try again (monotonic milliseconds).
#[derive(Debug, Default)]
pub(super) struct Refusals(VecDeque<(IndexName, u64)>);

impl Refusals {
    pub fn add(&mut self, name: IndexName, now_ms: u64) {
        // A client can cause any number of refusals.
        if self.0.back().is_none_or(|(_, until_ms)| now_ms + IN_USE_MS >= until_ms + LOG_PAUSE_MS) {
            tracing::warn!(prefix = ?name.prefix, path = ?name.path, "an index is refused for lack of room");
        }
        if self.0.len() == REFUSALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((name, now_ms + IN_USE_MS));
    }

    pub fn contains(&self, name: &IndexName, now_ms: u64) -> bool {
        self.0.iter().any(|(refused, until_ms)| now_ms < *until_ms && refused == name)
    }
}

impl FieldIndex {
    pub(super) fn is_in_use(&self, now_ms: u64) -> bool {
        now_ms < self.used_ms + IN_USE_MS
    }
}

impl FieldIndexes {
    /// Limits the memory of all indexes.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.make_room();
    }

    /// Drops the indexes that are not in use, oldest first. Then the token with the most memory loses its newest, which is refused.
    /// So a new index never displaces an older one of its token, and a token that has little loses none.
    pub(in crate::storage) fn make_room(&mut self) {
        if self.bytes <= self.bytes_max {
            return;
        }

        let mut unused = Vec::new();
        let mut by_token: BTreeMap<u64, (usize, BinaryHeap<_>)> = BTreeMap::new();
        for (name, index) in self.all() {
            let bytes = index.bytes(&name.prefix, &name.path);
            if index.is_in_use(self.now_ms) {
                let (total, newest) = by_token.entry(index.token).or_default();
                *total += bytes;
                newest.push((index.created_ms, bytes, name));
            } else {
                unused.push((Reverse(index.used_ms), name));
            }
        }
        unused.sort_unstable();
        let mut largest = BinaryHeap::from_iter(by_token.into_values().map(|(total, newest)| (total, newest.into_sorted_vec())));

        let target = self.bytes_max - self.bytes_max / FREED_SHARE;
        while self.bytes > target {
            if let Some((_, name)) = unused.pop() {
                self.remove(&name);
            } else if let Some((total, mut newest)) = largest.pop()
                && let Some((_, bytes, name)) = newest.pop()
            {
                self.remove(&name);
                self.refusals.add(name, self.now_ms);
                largest.push((total - bytes, newest));
            } else {
                break;
            }
        }

        let FieldIndexes { groups, turns, .. } = self;
        turns.retain(|name| groups.get(&name.prefix).is_some_and(|group| group.indexes.contains_key(&name.path)));
    }

    pub(super) fn remove(&mut self, name: &IndexName) {
        let Some(group) = self.groups.get_mut(&name.prefix) else { return };
        self.bytes -= group.log.bytes + group.indexes.remove(&name.path).map_or(0, |index| index.bytes(&name.prefix, &name.path));
        group.trim_log();
        self.bytes += group.log.bytes;
        if group.indexes.is_empty() {
            self.groups.remove(&name.prefix);
        }
    }

    /// Stops maintaining the idle indexes, once in a while. The next query makes one walk.
    pub(super) fn sweep(&mut self) {
        if self.now_ms < self.swept_ms + SWEEP_MS {
            return;
        }

        self.swept_ms = self.now_ms;
        for group in self.groups.values_mut() {
            for index in group.indexes.values_mut().filter(|index| self.now_ms >= index.used_ms + IDLE_MS) {
                index.next_change = None;
            }
            self.bytes -= group.log.bytes;
            group.trim_log();
            self.bytes += group.log.bytes;
        }
    }

    fn all(&self) -> impl Iterator<Item = (IndexName, &FieldIndex)> {
        self.groups.iter().flat_map(|(prefix, group)| {
            group.indexes.iter().map(|(path, index)| (IndexName { prefix: prefix.clone(), path: path.clone() }, index))
        })
    }

    /// The largest indexes, in descending order.
    pub fn largest(&self) -> Vec<IndexStatus> {
        let mut all = Vec::from_iter(self.all().map(|(name, index)| (index.bytes(&name.prefix, &name.path), name, index)));
        all.sort_unstable_by_key(|(bytes, ..)| Reverse(*bytes));

        let status = |(bytes, name, index): (usize, IndexName, &FieldIndex)| IndexStatus {
            prefix: name.prefix,
            path: name.path.to_text(),
            keys: index.table.keys() as u64,
            bytes: bytes as u64,
            is_ready: index.walk.is_none(),
        };
        all.into_iter().take(REPORTED_MAX).map(status).collect()
    }

    /// True while some index is refused.
    pub fn has_refusal(&self, now_ms: u64) -> bool {
        self.refusals.0.back().is_some_and(|(_, until_ms)| now_ms < *until_ms)
    }
}
