//! Keeps the indexes within their memory, and shares it among the tokens.

use super::group::{FieldIndex, Group};
use super::{FieldIndexes, IndexName};
use crate::message::IndexStatus;
use crate::vclock::Path;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};

/// An index is *in use* for this long after a query. One that had to go all the same is then refused for as long (milliseconds).
const IN_USE_MS: u64 = 600_000;
/// After this long without a query it is *idle*: it stays while there is room, but no longer follows the writes (milliseconds).
const IDLE_MS: u64 = 3_600_000;
/// The interval between searches for idle indexes (milliseconds).
const SWEEP_MS: u64 = 60_000;
/// Making room frees at least 1/n of the limit, which pays for its pass over all indexes.
const FREED_SHARE: usize = 32;
/// Beyond this many refusals for one token, its oldest is forgotten.
const REFUSALS_MAX: usize = 256;
/// A refusal is logged unless it follows another within this time (milliseconds).
const LOG_PAUSE_MS: u64 = 1_000;
/// The number of indexes that the status shows.
const REPORTED_MAX: usize = 5;

/// The indexes that found no room. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// Oldest first, each with the time of its refusal. Another token may still create the index.
    by_token: BTreeMap<u64, VecDeque<(IndexName, u64)>>,
    last_ms: Option<u64>,
}

/// The indexes in use that one token has created.
#[derive(Default)]
struct Holding<'a> {
    bytes: usize,
    paths: BTreeSet<&'a Path>,
    /// Each with the time of its creation, and its memory.
    indexes: BinaryHeap<(u64, usize, IndexName)>,
}

impl Refusals {
    pub fn add(&mut self, token: u64, name: IndexName, now_ms: u64) {
        // A client can cause any number of refusals.
        if self.last_ms.replace(now_ms).is_none_or(|last_ms| now_ms >= last_ms + LOG_PAUSE_MS) {
            tracing::warn!(prefix = ?name.prefix, path = ?name.path, "an index is refused for lack of room");
            self.by_token.retain(|_, refused| refused.back().is_some_and(|(_, at_ms)| now_ms < at_ms + IN_USE_MS));
        }

        let refused = self.by_token.entry(token).or_default();
        if refused.len() == REFUSALS_MAX {
            refused.pop_front();
        }
        // The prefix may be a slice of a large frame.
        refused.push_back((IndexName { prefix: name.prefix.to_vec().into(), ..name }, now_ms));
    }

    pub fn contains(&self, token: u64, name: &IndexName, now_ms: u64) -> bool {
        self.by_token.get(&token).into_iter().flatten().any(|(refused, at_ms)| now_ms < at_ms + IN_USE_MS && refused == name)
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

    /// Drops the indexes that are not in use, oldest first. Then the *heaviest* token loses its newest, which is refused.
    /// So a new index never displaces an older one of its token, and a token that has little loses none.
    ///
    /// A token weighs its memory times the number of its paths. One that tries path after path thus soon outweighs an application.
    pub(in crate::storage) fn make_room(&mut self) {
        if self.bytes <= self.bytes_max {
            return;
        }

        let mut unused = Vec::new();
        let mut holdings: BTreeMap<u64, Holding<'_>> = BTreeMap::new();
        for (prefix, Group { indexes, log, .. }) in &self.groups {
            for (path, index) in indexes {
                let name = IndexName { prefix: prefix.clone(), path: path.clone() };
                if index.is_in_use(self.now_ms) {
                    let bytes = index.bytes(prefix, path) + log.bytes / indexes.len();
                    let holding = holdings.entry(index.token).or_default();
                    holding.bytes += bytes;
                    holding.paths.insert(path);
                    holding.indexes.push((index.created_ms, bytes, name));
                } else {
                    unused.push((Reverse(index.used_ms), name));
                }
            }
        }
        unused.sort_unstable();
        let weigh =
            |(token, Holding { bytes, paths, indexes })| (bytes * paths.len(), paths.len(), token, indexes.into_sorted_vec());
        let mut heaviest = BinaryHeap::from_iter(holdings.into_iter().map(weigh));

        let target = self.bytes_max - self.bytes_max / FREED_SHARE;
        while self.bytes > target {
            if let Some((_, name)) = unused.pop() {
                self.remove(&name);
                continue;
            }
            let Some((weight, paths, token, mut indexes)) = heaviest.pop() else { break };
            if let Some((_, bytes, name)) = indexes.pop() {
                self.remove(&name);
                self.refusals.add(token, name, self.now_ms);
                heaviest.push((weight - bytes * paths, paths, token, indexes));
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
        self.refusals.last_ms.is_some_and(|last_ms| now_ms < last_ms + IN_USE_MS)
    }
}
