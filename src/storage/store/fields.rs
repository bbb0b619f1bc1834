//! The store's part in queries: it reads keys for the indexes of fields, and lists keys by them.

use super::last_read::Reuse;
use super::{ListedKey, LookupHint, Store, StoreError};
use crate::broken::unless_mutant;
use crate::limits::STEP_BYTES_PER_KEY;
use crate::message::folders::FolderAsk;
use crate::message::query::{IndexReport, OwnerListing, Position, QueryAnswer, QueryAsk, Sighting, Statistics, Verdict};
use crate::message::{INTERNAL_PREFIX, ScanAsk, is_internal_key};
use crate::ring::PartitionId;
use crate::storage::index::fields::{FieldIndexes, IndexName, Lister, Presence, StaleKey};
use crate::storage::index::location_of;
use crate::storage::trie::Summary;
use crate::vclock::terms::FieldTerms;
use crate::vclock::{Entry, Path, Selection};
use bytes::Bytes;
use std::ops::Range;

/// A key with a larger record is not read for an index, and so is listed by every condition (bytes).
const INDEXED_RECORD_BYTES_MAX: usize = 4 << 20;
/// Up to this size, the indexes of one token share the read of a record. A larger one takes a step for each path (bytes).
const SHARED_RECORD_BYTES_MAX: usize = 64 << 10;
/// A step takes its keys in this many portions, each of which is prefetched together.
const PORTIONS: usize = 16;

impl Store {
    #[inline]
    pub(crate) fn field_indexes(&self) -> &FieldIndexes {
        self.index.fields()
    }

    pub(crate) fn field_indexes_mut(&mut self) -> &mut FieldIndexes {
        self.index.fields_mut()
    }

    /// The Merkle hash of the keys with a prefix in some partitions; `None` unless all are loaded.
    pub(crate) fn fingerprint(&self, prefix: &[u8], partitions: &[u16]) -> Option<u64> {
        self.summarize_prefix(prefix, partitions.iter().copied()).map(|summary| summary.sum)
    }

    /// Like a scan, it leaves out the reserved names.
    fn summarize_prefix(&self, prefix: &[u8], partitions: impl Iterator<Item = u16>) -> Option<Summary> {
        let covers_reserved = INTERNAL_PREFIX.starts_with(prefix);
        let mut total = Summary::default();
        for partition in partitions {
            let trie = self.index.partition(PartitionId(partition)).loaded()?;
            let all = trie.summary(prefix);
            let reserved = if covers_reserved { trie.summary(INTERNAL_PREFIX) } else { Summary::default() };
            total = total.combine(Summary { count: all.count - reserved.count, sum: all.sum.wrapping_sub(reserved.sum) });
        }
        Some(total)
    }

    /// Answers a query's coordinator. `None` if the answer should wait for an index that is catching up.
    ///
    /// Requires: the search is valid, and the partitions of its prefix, which are `scope`, are loaded.
    pub(crate) fn answer_query(&mut self, ask: &QueryAsk, scope: Range<u16>, now_ms: u64) -> Option<QueryAnswer> {
        let search = &ask.search;
        if is_internal_key(&search.prefix) {
            return Some(QueryAnswer::Listing(OwnerListing::default()));
        }

        let names = Vec::from_iter(search.tests().map(|test| IndexName { prefix: search.prefix.clone(), path: test.path.clone() }));
        let presences =
            Vec::from_iter(names.iter().map(|name| self.index.fields_mut().open(name, search.token, scope.clone(), now_ms)));
        for (name, presence) in names.iter().zip(presences) {
            // The first step of a build is all that a small prefix needs.
            self.catch_up(name, presence == Presence::Created, &mut { self.steps.keys });
        }

        let asked = self.summarize_prefix(&search.prefix, ask.partitions.iter().copied())?;
        let is_whole = names.is_empty() || scope.clone().eq(ask.partitions.iter().copied());
        let all = if is_whole { asked } else { self.summarize_prefix(&search.prefix, scope)? };

        let fields = self.index.fields_mut();
        let states = Vec::from_iter(names.iter().map(|name| fields.check(name, all.sum, all.count)));
        if ask.partitions.is_empty()
            || unless_mutant!(AnyFingerprintSame, ask.fingerprint == Some(asked.sum), ask.fingerprint.is_some())
        {
            return Some(QueryAnswer::Same);
        }
        if names.iter().any(|name| fields.is_worth_waiting_for(name)) {
            return None;
        }
        let is_news = names.iter().filter(|name| fields.take_news(name)).count() > 0;

        let tests = search.tests().zip(&names).map(|(test, name)| (test, self.index.fields().current(name, all.sum)));
        let lister = Lister { index: &self.index, ask, tests: tests.collect() };
        let reports = lister.tests.iter().zip(states).map(|((test, current), state)| {
            current.map_or(IndexReport { state, size: asked.count, ranks: None }, |current| current.report(test))
        });

        let statistics = Statistics { keys: asked.count, indexes: reports.collect(), lacks_order: lister.lacks_order() };
        let mut listing = OwnerListing { fingerprint: asked.sum, statistics, is_news, ..OwnerListing::default() };
        if !listing.statistics.lacks_order && !lister.list(&mut listing) {
            self.list_without_index(ask, &mut listing);
        }
        Some(QueryAnswer::Listing(listing))
    }

    fn list_without_index(&self, QueryAsk { operation, search, partitions, wall_ms, .. }: &QueryAsk, listing: &mut OwnerListing) {
        let scan = ScanAsk {
            operation: *operation,
            partitions: partitions.clone(),
            prefix: search.prefix.clone(),
            after: search.after.key.clone(),
            limit: search.limit.min(search.effort),
        };
        let (keys, has_more) =
            self.scan_page(&FolderAsk { scan, delimiter: Bytes::new(), wall_ms: *wall_ms, direction: search.direction });

        let if_visible = if search.tests().next().is_none() { Verdict::Yes } else { Verdict::Unsure };
        let sighting = |listed: ListedKey| {
            let verdict = if listed.hidden_at().has_passed(*wall_ms) { Verdict::No } else { if_visible };
            Sighting { position: Position::of_key(listed.key.into()), hash: listed.hash, verdict }
        };
        listing.sightings = keys.into_iter().map(sighting).collect();
        listing.end = listing.sightings.last().filter(|_| has_more).map(|last| last.position.clone());
    }

    /// Gives the indexes that have work a step, if one is due.
    pub(crate) fn advance_indexes(&mut self, now_ms: u64) {
        if !self.index.fields_mut().begin_step(now_ms) {
            return;
        }

        let mut budget = self.steps.keys;
        while budget > 0
            && let Some((name, scope)) = self.index.fields_mut().take_turn()
        {
            if self.ensure_some_loaded(scope.clone().map(PartitionId)) {
                self.catch_up(&name, true, &mut budget);
            }
            budget = budget.saturating_sub(scope.len());
            self.index.fields_mut().end_turn(name);
        }
    }

    /// Reads the stale keys of an index, a few at a time, until it has none or the budget is spent. Its partitions must be loaded.
    fn catch_up(&mut self, name: &IndexName, may_walk: bool, budget: &mut usize) {
        while *budget > 0 {
            let portion = (*budget).min(self.steps.keys.div_ceil(PORTIONS));
            let mut left = portion;
            let keys = self.index.next_stale_keys(name, may_walk, &mut left);
            *budget -= portion - left;
            if left == portion {
                break;
            }

            let lookups = self.prefetch(keys.iter().map(|(partition, key)| Some((*partition, &key[..], true))));
            let mut keys = keys.into_iter().zip(lookups);
            while let Some((key, lookup)) = keys.next() {
                *budget = budget.saturating_sub(self.read_cost(key.0, &key.1, lookup) / STEP_BYTES_PER_KEY);
                if self.index_key(name, key.0, &key.1).is_err() {
                    self.index.fields_mut().add_cold_key(name, key);
                }
                if *budget == 0 {
                    self.index.fields_mut().put_back(name, keys.by_ref().map(|(key, _)| key).collect());
                }
            }
        }
        self.index.fields_mut().make_room();
    }

    /// Brings the rows of a key up to date, in an index and in those that share its reads. Fails if its record is only on disk.
    pub(crate) fn index_key(&mut self, name: &IndexName, partition: PartitionId, key: &Bytes) -> Result<(), StoreError> {
        let slot = self.index.partition(partition).trie().get(key);
        let bytes = slot.map(|slot| location_of(slot).bytes_max());
        let mut paths = self.index.fields().stale_paths(name, key, slot.map_or(0, |slot| slot.hash));
        if paths.is_empty() {
            return Ok(());
        }
        if bytes > Some(SHARED_RECORD_BYTES_MAX) {
            paths.retain(|path| *path == name.path);
        }
        let is_read = !paths.is_empty() && bytes.is_some_and(|bytes| bytes <= INDEXED_RECORD_BYTES_MAX);

        let entry = match is_read.then(|| self.read_paths(partition, key, &paths)) {
            Some(Err(cold @ StoreError::Cold(_))) => return Err(cold),
            read => read.and_then(Result::ok),
        };
        self.set_rows(name, &paths, &(partition, key.clone()), entry.as_ref());
        Ok(())
    }

    /// Ends the disk read of a key whose record is unreadable. Every condition then lists it.
    pub(crate) fn index_unreadable_key(&mut self, name: &IndexName, partition: PartitionId, key: Bytes) {
        self.index.fields_mut().end_read();
        if self.is_loaded(partition) {
            self.set_rows(name, std::slice::from_ref(&name.path), &(partition, key), None);
        }
    }

    fn read_paths(&mut self, partition: PartitionId, key: &[u8], paths: &[Path]) -> Result<Entry, StoreError> {
        let selection = self.is_collection(partition, key).then(|| {
            let mut selection = Selection::default();
            paths.iter().for_each(|path| FieldTerms::select(&mut selection, path));
            selection
        });
        Ok(self.read_part_at(partition, key, selection.as_ref(), LookupHint::default(), Reuse::Unlikely)?.entry)
    }

    /// `entry` is `None` if the key is absent, or has not been read.
    fn set_rows(&mut self, name: &IndexName, paths: &[Path], key: &StaleKey, entry: Option<&Entry>) {
        // A read can write a collection back, which changes its hash.
        let hash = self.index.partition(key.0).trie().get(&key.1).map(|slot| slot.hash);
        for path in paths {
            let field = hash.map(|_| entry.map_or_else(FieldTerms::unknown, |entry| FieldTerms::of(entry, path)));
            self.index.fields_mut().set_row(&name.prefix, path, key, hash.unwrap_or(0), field);
        }
    }
}

#[cfg(test)]
mod tests;
