//! The indexes of fields. Each belongs to one prefix and one path, is created by the first query on those, and exists only in memory.
//!
//! A write only logs its key. An index reads the logged keys when a query arrives, or in the background once there are enough.
//! It answers only while the hashes of its rows add up to the Merkle hash of its prefix. If they do not, it *walks* the tries.

mod group;
mod listing;
mod lookup;
mod room;
mod table;
mod turns;
mod walk;

pub(in crate::storage) use listing::Lister;
pub(in crate::storage) use table::Current;

use super::partition::Partition;
use super::prefixes::for_each_covering;
use crate::limits::INDEXES_PER_PREFIX_MAX;
use crate::message::is_internal_key;
use crate::message::query::IndexState;
use crate::ring::PartitionId;
use crate::vclock::Path;
use crate::vclock::terms::FieldTerms;
use bytes::Bytes;
use group::{FieldIndex, Group, KeyLog};
use room::Refusals;
use std::collections::BTreeMap;
use std::ops::Range;
use turns::Turns;
use walk::FieldWalk;

/// Reading a key for an index takes as long as comparing this many.
const READ_COST: usize = 16;
/// The indexes of a prefix get a turn after this many of its keys have changed.
const CHANGES_PER_TURN: u64 = 64;
/// No further step is taken while this many records are being read from the disk.
const DISK_READS_MAX: usize = 64;
/// Queries wait this long for an index to catch up, and then go on without it (milliseconds).
const CATCH_UP_MS: u64 = 50;
/// The interval at which the other owners hear of an index in use (milliseconds).
const NEWS_MS: u64 = 5_000;

/// A key whose rows may be out of date.
pub(in crate::storage) type StaleKey = (PartitionId, Bytes);

/// Identifies an index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct IndexName {
    pub prefix: Bytes,
    pub path: Path,
}

/// All indexes of fields in a store.
#[derive(Debug, Default)]
pub(crate) struct FieldIndexes {
    /// By prefix. None is empty.
    groups: BTreeMap<Bytes, Group>,
    turns: Turns,
    refusals: Refusals,
    /// The keys whose records have to be read from the disk, and the number of those and of the reads in flight.
    cold_keys: Vec<(IndexName, PartitionId, Bytes)>,
    disk_reads: usize,
    bytes: usize,
    bytes_max: usize,
    // These times are monotonic milliseconds.
    now_ms: u64,
    next_step_ms: u64,
    swept_ms: u64,
}

/// The result of opening an index for a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum Presence {
    Created,
    Existing,
    Refused,
}

impl FieldIndexes {
    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes that the hash of a key has changed.
    #[inline]
    pub(super) fn record(&mut self, partition: PartitionId, key: &[u8]) {
        if !self.groups.is_empty() {
            self.log_change(partition, key);
        }
    }

    #[inline(never)]
    fn log_change(&mut self, partition: PartitionId, key: &[u8]) {
        if is_internal_key(key) {
            return;
        }

        for_each_covering(&mut self.groups, key, |prefix, Group { indexes, log, .. }| {
            if !log.is_kept {
                return;
            }
            self.bytes -= log.bytes;
            log.push(partition, key);
            self.bytes += log.bytes;

            if log.end().is_multiple_of(CHANGES_PER_TURN) {
                for (path, index) in indexes.iter_mut().filter(|(_, index)| index.has_work(log)) {
                    self.turns.push(index, || IndexName { prefix: prefix.clone(), path: path.clone() });
                }
            }
        });
    }

    fn get(&self, name: &IndexName) -> Option<&FieldIndex> {
        self.groups.get(&name.prefix)?.indexes.get(&name.path)
    }

    /// Marks an index as used by a token's query, and creates it if there is none. `scope` has the partitions of its prefix.
    pub(in crate::storage) fn open(&mut self, name: &IndexName, token: u64, scope: Range<u16>, now_ms: u64) -> Presence {
        self.now_ms = now_ms;
        let is_new = self.get(name).is_none();
        if is_new && !self.create(name, token, scope) {
            return Presence::Refused;
        }

        let group = self.groups.get_mut(&name.prefix).expect("the index exists");
        let index = group.indexes.get_mut(&name.path).expect("the index exists");
        index.used_ms = now_ms;
        if index.next_change.is_none() {
            index.next_change = Some(group.log.end());
            index.walk = Some(FieldWalk::new(group.scope.clone()));
            group.log.is_kept = true;
            self.turns.push(index, || name.clone());
        }
        if is_new { Presence::Created } else { Presence::Existing }
    }

    fn create(&mut self, name: &IndexName, token: u64, scope: Range<u16>) -> bool {
        if self.refusals.contains(token, name, self.now_ms) {
            return false;
        }

        let indexes = self.groups.get(&name.prefix).into_iter().flat_map(|group| &group.indexes);
        let own = Vec::from_iter(indexes.filter(|(_, index)| index.token == token));
        if own.len() >= INDEXES_PER_PREFIX_MAX {
            let Some((path, _)) = own.into_iter().find(|(_, index)| !index.is_in_use(self.now_ms)) else {
                self.refusals.add(token, name.clone(), self.now_ms);
                return false;
            };
            self.remove(&IndexName { prefix: name.prefix.clone(), path: path.clone() });
        }

        // The name may be a slice of a large frame.
        let group = self.groups.entry(Bytes::copy_from_slice(&name.prefix));
        let group = group.or_insert_with(|| Group { scope: scope.clone(), indexes: BTreeMap::new(), log: KeyLog::default() });
        let index = FieldIndex::new(token, scope, self.now_ms);
        self.bytes += index.bytes(&name.prefix, &name.path);
        group.indexes.insert(name.path.clone(), index);
        true
    }

    /// The index, if the Merkle hash of its prefix proves that it is current.
    pub(in crate::storage) fn current(&self, name: &IndexName, merkle_hash: u64) -> Option<Current<'_>> {
        self.get(name)?.table.prove(merkle_hash)
    }

    /// The state of an index for a query. One that is behind for no known reason starts to walk.
    pub(in crate::storage) fn check(&mut self, name: &IndexName, merkle_hash: u64, keys: u64) -> IndexState {
        let Some(Group { scope, indexes, log }) = self.groups.get_mut(&name.prefix) else { return IndexState::Refused };
        let Some(index) = indexes.get_mut(&name.path) else { return IndexState::Refused };
        if index.table.prove(merkle_hash).is_some() {
            (index.walk, index.behind_since_ms) = (None, None);
            return IndexState::Ready;
        }

        index.behind_since_ms.get_or_insert(self.now_ms);
        if !index.has_work(log) {
            index.walk = Some(FieldWalk::new(scope.clone()));
        }
        self.turns.push(index, || name.clone());

        let unread = 100 * keys.saturating_sub(index.table.keys() as u64) / keys.max(1);
        IndexState::Building { percent_left: unread as u8 }
    }

    /// True if an index is behind, but will probably be current before a scan could end.
    pub(in crate::storage) fn is_worth_waiting_for(&self, name: &IndexName) -> bool {
        self.get(name).and_then(|index| index.behind_since_ms).is_some_and(|since_ms| self.now_ms < since_ms + CATCH_UP_MS)
    }

    /// True if the other owners are to hear of an index now.
    pub(in crate::storage) fn take_news(&mut self, name: &IndexName) -> bool {
        let index = self.groups.get_mut(&name.prefix).and_then(|group| group.indexes.get_mut(&name.path));
        let Some(index) = index.filter(|index| self.now_ms >= index.news_due_ms) else { return false };
        index.news_due_ms = self.now_ms + NEWS_MS;
        true
    }

    /// When [`FieldIndexes::take_turn`] is next due, in monotonic milliseconds.
    #[inline]
    pub fn next_step(&self, now_ms: u64) -> Option<u64> {
        (!self.turns.is_empty() && self.disk_reads < DISK_READS_MAX).then_some(self.next_step_ms.max(now_ms))
    }

    /// Returns true if a step is due. The next follows after a pause, in which requests run.
    pub(in crate::storage) fn begin_step(&mut self, now_ms: u64) -> bool {
        self.now_ms = now_ms;
        self.sweep();
        let is_due = self.next_step(now_ms) == Some(now_ms);
        if is_due {
            self.next_step_ms = now_ms + 1;
        }
        is_due
    }

    /// The next index that has work, and the partitions that must be loaded for it. Call [`FieldIndexes::end_turn`] afterwards.
    pub(in crate::storage) fn take_turn(&mut self) -> Option<(IndexName, Range<u16>)> {
        std::iter::from_fn(|| (self.disk_reads < DISK_READS_MAX).then(|| self.turns.pop())?).find_map(|name| {
            let group = self.groups.get_mut(&name.prefix)?;
            group.indexes.get_mut(&name.path)?.is_queued = false;
            Some((name, group.scope.clone()))
        })
    }

    /// Queues an index again if it has more to do.
    pub(in crate::storage) fn end_turn(&mut self, name: IndexName) {
        if let Some(Group { indexes, log, .. }) = self.groups.get_mut(&name.prefix)
            && let Some(index) = indexes.get_mut(&name.path).filter(|index| index.has_work(log))
        {
            self.turns.push(index, || name);
        }
    }

    /// The next keys that an index must read, as far as a budget of comparisons goes.
    pub(super) fn next_stale_keys(
        &mut self,
        name: &IndexName,
        all: &[Partition],
        may_walk: bool,
        budget: &mut usize,
    ) -> Vec<StaleKey> {
        let Some(group) = self.groups.get_mut(&name.prefix).filter(|_| self.disk_reads < DISK_READS_MAX) else { return Vec::new() };
        self.bytes -= group.log.bytes;
        let keys = group.next_stale_keys(&name.prefix, &name.path, all, may_walk, budget);
        self.bytes += group.log.bytes;
        keys
    }

    /// Gives back keys from [`FieldIndexes::next_stale_keys`] for which the budget did not last.
    pub(in crate::storage) fn put_back(&mut self, name: &IndexName, keys: Vec<StaleKey>) {
        if let Some(index) = self.groups.get_mut(&name.prefix).and_then(|group| group.indexes.get_mut(&name.path)) {
            index.unread = keys;
        }
    }

    /// The paths whose rows of a key lack this hash, among the indexes that have the prefix and token of one. They share its read.
    /// Empty if that one has the hash, since the others then get the key from their own turns.
    pub(in crate::storage) fn stale_paths(&self, name: &IndexName, key: &[u8], hash: u64) -> Vec<Path> {
        let Some((group, first)) = self.groups.get(&name.prefix).zip(self.get(name)) else { return Vec::new() };
        let is_stale = |index: &FieldIndex| index.table.hash_of(&key[name.prefix.len()..]) != hash;
        if !is_stale(first) {
            return Vec::new();
        }

        let related = group.indexes.iter().filter(|(_, index)| index.token == first.token && index.next_change.is_some());
        related.filter(|(path, index)| **path == name.path || is_stale(index)).map(|(path, _)| path.clone()).collect()
    }

    /// Replaces the row of a key in one index, or removes it if there is no field.
    pub(in crate::storage) fn set_row(
        &mut self,
        prefix: &[u8],
        path: &Path,
        (partition, key): &StaleKey,
        hash: u64,
        field: Option<FieldTerms>,
    ) {
        let Some(index) = self.groups.get_mut(prefix).and_then(|group| group.indexes.get_mut(path)) else { return };
        self.bytes -= index.table.bytes();
        index.table.set(&key.slice(prefix.len()..), *partition, hash, field);
        self.bytes += index.table.bytes();
    }

    /// Asks for the record of a key to be read from the disk.
    pub(in crate::storage) fn add_cold_key(&mut self, name: &IndexName, (partition, key): StaleKey) {
        self.disk_reads += 1;
        self.cold_keys.push((name.clone(), partition, key));
    }

    /// The keys to read from the disk. Call [`FieldIndexes::end_read`] after each.
    pub fn take_cold_keys(&mut self) -> Vec<(IndexName, PartitionId, Bytes)> {
        std::mem::take(&mut self.cold_keys)
    }

    pub fn end_read(&mut self) {
        self.disk_reads -= 1;
    }
}
