//! The indexes of one prefix, and the log of its changed keys. A write costs the same however many paths have an index.

use super::table::Table;
use super::walk::FieldWalk;
use super::{READ_COST, StaleKey};
use crate::ring::PartitionId;
use crate::storage::index::partition::Partition;
use crate::vclock::Path;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The memory of an index apart from its table and its name, with its share of the maps around it (bytes).
const INDEX_BYTES: usize = 2 << 10;
/// The memory of a logged key apart from its name (bytes).
const CHANGE_BYTES: usize = 96;
/// Beyond this size the log drops its oldest keys, and the indexes that have not read them must walk (bytes).
const LOG_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Group {
    /// The partitions that may have keys with the prefix.
    pub scope: Range<u16>,
    pub indexes: BTreeMap<Path, FieldIndex>,
    pub log: KeyLog,
}

#[derive(Debug, Default)]
pub(super) struct KeyLog {
    keys: VecDeque<StaleKey>,
    /// The number of the first key.
    start: u64,
    pub bytes: usize,
    /// False if no index reads it.
    pub is_kept: bool,
}

#[derive(Debug)]
pub(super) struct FieldIndex {
    pub table: Table,
    /// The token whose query has created it.
    pub token: u64,
    /// The number of the next key in the log; `None` while the index is idle.
    pub next_change: Option<u64>,
    pub walk: Option<FieldWalk>,
    /// Stale keys that the last step has left.
    pub unread: Vec<StaleKey>,
    /// True while it waits for its turn.
    pub is_queued: bool,
    // These times are monotonic milliseconds.
    pub created_ms: u64,
    pub used_ms: u64,
    /// Since when no query has found it current.
    pub behind_since_ms: Option<u64>,
    /// When the other owners are next to hear of it.
    pub news_due_ms: u64,
}

impl KeyLog {
    /// The number of the next key.
    pub fn end(&self) -> u64 {
        self.start + self.keys.len() as u64
    }

    pub fn push(&mut self, partition: PartitionId, key: &[u8]) {
        self.keys.push_back((partition, Bytes::copy_from_slice(key)));
        self.bytes += CHANGE_BYTES + key.len();
        while self.bytes > LOG_BYTES_MAX {
            self.pop();
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.keys.pop_front().map_or(0, |(_, key)| CHANGE_BYTES + key.len());
        self.start += 1;
    }
}

impl Group {
    /// Drops the keys that every index has read.
    pub fn trim_log(&mut self) {
        let needed = self.indexes.values().filter_map(|index| index.next_change).min();
        self.log.is_kept = needed.is_some();
        while self.log.start < needed.unwrap_or(u64::MAX).min(self.log.end()) {
            self.log.pop();
        }
        self.log.keys.shrink_to(2 * self.log.keys.len());
    }

    /// The next keys that an index must read: those in the log, and then with `may_walk` those of its walk.
    pub fn next_stale_keys(
        &mut self,
        prefix: &[u8],
        path: &Path,
        all: &[Partition],
        may_walk: bool,
        budget: &mut usize,
    ) -> Vec<StaleKey> {
        let Some(index) = self.indexes.get_mut(path) else { return Vec::new() };
        let Some(next) = &mut index.next_change else { return Vec::new() };
        if !index.unread.is_empty() {
            *budget = budget.saturating_sub(READ_COST);
            return std::mem::take(&mut index.unread);
        }
        if *next < self.log.start {
            *next = self.log.start;
            index.walk.get_or_insert_with(|| FieldWalk::new(self.scope.clone()));
        }

        let logged = self.log.keys.range((*next - self.log.start) as usize..);
        let mut stale = Vec::from_iter(logged.take(budget.div_ceil(READ_COST)).cloned());
        *next += stale.len() as u64;
        *budget = budget.saturating_sub(READ_COST * stale.len());

        if let Some(walk) = index.walk.as_mut().filter(|_| may_walk && *budget > 0) {
            walk.advance(&index.table, prefix, all, budget, &mut stale);
            index.walk.take_if(|walk| walk.has_ended());
        }
        if !stale.is_empty() {
            self.trim_log();
        }
        stale
    }
}

impl FieldIndex {
    /// An empty index that is about to walk.
    pub fn new(token: u64, scope: Range<u16>, now_ms: u64) -> FieldIndex {
        FieldIndex {
            table: Table::default(),
            token,
            next_change: None,
            walk: Some(FieldWalk::new(scope)),
            unread: Vec::new(),
            is_queued: false,
            created_ms: now_ms,
            used_ms: now_ms,
            behind_since_ms: None,
            news_due_ms: now_ms,
        }
    }

    pub fn bytes(&self, prefix: &[u8], path: &Path) -> usize {
        INDEX_BYTES + prefix.len() + path.as_bytes().len() + self.table.bytes()
    }

    pub fn has_work(&self, log: &KeyLog) -> bool {
        self.next_change.is_some_and(|next| next < log.end() || self.walk.is_some() || !self.unread.is_empty())
    }
}
