//! The store: an in-memory index over a log. This is the write path, which applies entries and returns the LSNs that acks must wait
//! for. See [`read`] for the read path.

mod changes;
pub(super) mod collections;
pub(super) mod eviction;
pub(super) mod exchange;
pub(super) mod expiry;
mod fields;
pub(super) mod hints;
mod install;
pub(super) mod jobs;
pub(super) mod last_read;
mod listing;
mod maintenance;
mod memory;
mod meta;
mod near_limit;
mod objects;
pub(super) mod open;
pub(super) mod read;
mod registers;
mod repair;
pub(super) mod replace;
mod ring;
mod sample;
mod sizes;
mod space;
mod steps;
#[cfg(test)]
mod testing;
mod unload;

use crate::broken::mutant;
use crate::limits::RECORD_BYTES_MAX;
use crate::message::{DatabaseId, Lsn, SyncMode, is_chunk_key};
use crate::ring::database::DatabaseSize;
use crate::ring::{MemberId, PartitionId};
use crate::storage::cache::Cache;
use crate::storage::cache::budget::Budget;
use crate::storage::cache::collections::Collections;
use crate::storage::checkpoint::schedule::Checkpoints;
use crate::storage::index::Index;
use crate::storage::index::object_changes::ObjectTracker;
use crate::storage::index::partition::Partition;
use crate::storage::index::watches::Watches;
use crate::storage::log::fields::encode_dots;
use crate::storage::log::flush::FlushPolicy;
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::log::unsynced::Unsynced;
use crate::storage::log::writer::{Appended, Log};
use crate::storage::maintenance::compaction::Compaction;
use crate::storage::maintenance::repair::Repair;
use crate::storage::maintenance::scrub::Scrub;
use crate::storage::maintenance::space::DiskSpace;
use crate::storage::maintenance::unload::Unloader;
use crate::storage::meta::dedup::DedupEntry;
use crate::storage::meta::fences::Fences;
use crate::storage::meta::identity::{Identity, IdentityState};
use crate::storage::meta::members::Members;
use crate::storage::trie::Summary;
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, PackError, Timestamp, pack, unpack};
use bytes::Bytes;
use collections::Work;
use last_read::LastRead;
use near_limit::NearLimit;
use read::LookupHint;
use steps::Steps;

/// A packed entry in two parts, which are joined only as they are copied.
type Pieces<'a> = [&'a [u8]; 2];

/// A peer's open store. It performs no I/O itself and issues disk jobs instead.
#[derive(Debug)]
pub struct Store {
    identity: IdentityState,
    flush: FlushPolicy,
    log: Log,
    pub(super) index: Index,
    cache: Cache,
    last_read: LastRead,
    collections: Collections,
    near_limit: NearLimit,
    work: Work,
    costly_key: Option<Bytes>,
    budget: Budget,
    dedup: Vec<DedupEntry>,
    /// Empty unless the sync mode is `always`, since acks do not wait in other modes (see [`Store::ack_barrier`]).
    unsynced: Unsynced,
    /// Late-arrival tracking for running pulls.
    watches: Watches,
    objects: ObjectTracker,
    /// The generations whose messages are rejected, by actor.
    fences: Fences,
    /// The members' persisted gossip records.
    members: Members,
    /// Corruption repair state.
    repair: Repair,
    /// The background scrub, which finds corruption that no read has hit.
    scrub: Scrub,
    /// Checkpoints, which bound log replay at startup.
    checkpoints: Checkpoints,
    /// Reclaims the space of superseded records.
    compaction: Compaction,
    /// Evicts idle partitions from memory and reloads them.
    unloader: Unloader,
    /// Disk space state.
    space: DiskSpace,
    steps: Steps,
    /// `None` unless installs are audited.
    install_audit: Option<install::InstallAudit>,
    /// True if the last search found no background job and nothing has since happened that could create one.
    is_idle: bool,
}

/// A key's state after a write.
#[derive(Clone, PartialEq, Debug)]
pub enum KeyState {
    /// No live version, or none that the method reports.
    Absent,
    /// Only the incoming version, at the root path.
    Plain(Dot),
    /// The merged entry, or the part of it that [`Store::apply_patch`] was asked for.
    Entry(Box<Entry>),
}

/// One key in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedKey {
    /// The key.
    pub key: Vec<u8>,
    /// The hash of its live state.
    pub hash: u64,
    /// When its last version expires, in Unix milliseconds; 0 for never.
    pub hidden_ms: u64,
}

impl ListedKey {
    #[inline]
    pub(crate) fn hidden_at(&self) -> ExpiresAt {
        ExpiresAt::from_stored(self.hidden_ms)
    }
}

/// The result of applying an entry.
#[derive(Debug)]
pub struct ApplyOutcome {
    /// The LSN that must be durable before the write is acknowledged.
    pub position: Lsn,
    /// The key's resulting state.
    pub held: KeyState,
    /// The latest timestamp among the arriving versions.
    pub newest: Timestamp,
}

/// Why an operation on a key cannot complete immediately.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreError {
    /// The record is only on disk. Read it, then retry.
    Cold(Location),
    /// The stored record or incoming entry is undecodable or too large. Contains the error message.
    Unreadable(String),
    /// Hint storage is full.
    HintsFull,
}

impl Store {
    fn new(
        identity: Identity,
        sync: SyncMode,
        log: Log,
        cache_bytes: usize,
        index: Index,
        checkpoints: Checkpoints,
        compaction: Compaction,
    ) -> Store {
        let mut store = Store {
            identity: IdentityState::new(identity),
            flush: FlushPolicy::new(sync),
            log,
            index,
            cache: Cache::new(cache_bytes),
            last_read: LastRead::default(),
            collections: Collections::default(),
            near_limit: NearLimit::default(),
            work: Work::default(),
            costly_key: None,
            budget: Budget::unbounded(cache_bytes),
            dedup: Vec::new(),
            unsynced: Unsynced::default(),
            watches: Default::default(),
            objects: ObjectTracker::default(),
            fences: Fences::default(),
            members: Members::default(),
            repair: Default::default(),
            scrub: Scrub::default(),
            checkpoints,
            compaction,
            unloader: Unloader::default(),
            space: Default::default(),
            steps: Steps::default(),
            install_audit: None,
            is_idle: false,
        };

        store.resize_caches();
        store.checkpoints.update_round(&store.index);
        store
    }

    /// The member that this store belongs to.
    #[inline]
    pub fn member(&self) -> MemberId {
        self.identity.current().member
    }

    /// The actor under which it writes.
    #[inline]
    pub fn actor(&self) -> Actor {
        self.identity.current().actor
    }

    /// The current generation.
    #[inline]
    pub fn generation(&self) -> Generation {
        self.identity.current().generation
    }

    /// The previous generations recorded in the data directory, newest first.
    pub fn past_generations(&self) -> impl Iterator<Item = Generation> {
        self.identity.current().past.into_iter().take_while(|generation| generation.0 > 0)
    }

    /// The newest generation of `actor` that appears in any partition clock.
    pub fn newest_generation_of(&self, actor: Actor) -> Option<Generation> {
        let last =
            |clock: &DotSet| clock.intervals(actor).last().map(|interval| Dot { actor, counter: interval.last }.generation());
        self.index.partitions().iter().filter_map(|partition| last(partition.clock())).max()
    }

    /// The log's sync mode.
    pub fn sync_mode(&self) -> SyncMode {
        self.flush.mode()
    }

    /// Moves the recovered dedup records, oldest first, out of the store for the coordinator.
    pub fn take_dedup_entries(&mut self) -> Vec<DedupEntry> {
        std::mem::take(&mut self.dedup)
    }

    /// Every dot that has been seen in a partition.
    pub fn clock(&self, partition: PartitionId) -> &DotSet {
        self.index.partition(partition).clock()
    }

    /// A partition's live key count and Merkle root hash. Equal contents give equal results.
    pub fn summary(&self, partition: PartitionId) -> (u64, u64) {
        let Summary { count, sum } = self.index.partition(partition).summary();
        (count, sum)
    }

    /// The LSN of a partition's last record. Its contents and its register are durable once that LSN is.
    pub fn changed_at(&self, partition: PartitionId) -> Lsn {
        self.checkpoints.last(usize::from(partition.0) + 1).max(self.index.registers().changed_at(partition))
    }

    /// True if this generation can issue `count` more dots in the partition.
    #[inline]
    pub fn can_issue_dots(&self, partition: PartitionId, count: u32) -> bool {
        mutant!(DotsWrap, return true);
        count <= self.index.partition(partition).dots_left()
    }

    /// Dots that this generation can still issue in its most written partition.
    pub(crate) fn dots_left(&self) -> u32 {
        self.index.partitions().iter().map(|partition| partition.dots_left()).min().unwrap_or(u32::MAX)
    }

    /// Skips dots until at most `left` remain in each partition.
    pub(crate) fn skip_dots(&mut self, left: u32) {
        for partition in self.index.partitions_mut() {
            partition.skip_dots(left);
        }
    }

    /// Issues a run of dots for a write of this store and returns the first. Requires [`Store::can_issue_dots`].
    pub fn issue_dots(&mut self, partition: PartitionId, count: u32) -> Dot {
        self.index.issue_dots(partition, self.actor(), self.generation(), count)
    }

    /// The last of its own dots that this replica may not have seen: the one before this generation began, or before the partition
    /// was last reset.
    pub fn last_dot_before_reset(&self, partition: PartitionId) -> Dot {
        self.index.partition(partition).last_dot_before_reset(self.actor(), self.generation())
    }

    /// Applies an entry from any source, such as a coordinator or a repair.
    pub fn apply(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        incoming: &Bytes,
        dedup_entry: Option<&DedupEntry>,
    ) -> Result<ApplyOutcome, StoreError> {
        match self.install(partition, key, LookupHint::default(), incoming, None, dedup_entry) {
            Some(outcome) => Ok(outcome),
            None => self.merge(partition, key, LookupHint::default(), incoming, dedup_entry),
        }
    }

    /// Merges an entry with the key's own, and rewrites that whole.
    pub(crate) fn merge(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
        incoming: &Bytes,
        dedup_entry: Option<&DedupEntry>,
    ) -> Result<ApplyOutcome, StoreError> {
        let malformed = |error: PackError| StoreError::Unreadable(format!("cannot decode the incoming entry: {error}"));
        let incoming = unpack(incoming).map_err(malformed)?;
        let newest = incoming.live().iter().map(|version| version.time).max().unwrap_or_default();

        let deletes_plain = incoming.live().is_empty()
            && matches!(self.index.locate_with_dot(partition, key), Some((_, Some(dot))) if incoming.context().contains(dot));
        let is_collection = self.is_collection_at(partition, key, lookup);
        let replaces_all = deletes_plain || (is_collection && self.replaces_collection(partition, key, &incoming)?);
        let (mut entry, position) =
            if replaces_all { (self.read_context(partition, key), Lsn(0)) } else { self.read_to_replace(partition, key, lookup)? };

        let bytes = |entry: &Entry| {
            entry.live().iter().map(|version| version.value.len() + version.path.as_bytes().len() + 64).sum::<usize>()
        };
        if bytes(&entry) + bytes(&incoming) > RECORD_BYTES_MAX / 2 {
            let message = "the merged entry exceeds the log record size limit: resolve the key's siblings";
            return Err(StoreError::Unreadable(message.to_string()));
        }

        // Report arrivals before the merge, which adds the incoming dots to the clock.
        self.note_arrival(partition, key, &incoming);
        let is_new = incoming.dots().any(|dot| !self.clock(partition).contains(dot));
        let before = (!is_new && !replaces_all).then(|| entry.clone());
        let mut claimed = None;
        mutant!(AddContext, claimed = Some(incoming.context().clone()));
        let clock = self.index.partition_mut(partition).clock_mut();
        let gone: DotSet = entry.apply(incoming, clock).into_iter().collect();
        if let Some(claimed) = claimed {
            clock.union_with(&claimed);
        }

        let unchanged = before.is_some_and(|before| entry.live() == before.live() && entry.context() == before.context());
        let position = if unchanged && dedup_entry.is_none() {
            position
        } else {
            self.put_at(partition, key, lookup, &entry, &gone, dedup_entry)
        };
        Ok(ApplyOutcome { position, held: key_state(entry), newest })
    }

    /// Reports an entry that is about to be merged to the running pulls.
    fn note_arrival(&mut self, partition: PartitionId, key: &Bytes, incoming: &Entry) {
        if !self.watches.is_empty() {
            // Report only new dots; a known dot was reported on first arrival or is superseded. Otherwise two pulls could exchange
            // the same dots forever.
            let clock = self.clock(partition);
            let new: Vec<Dot> = incoming.dots().filter(|dot| !clock.contains(*dot)).collect();
            self.watches.note_arrival(partition, key, &new);
        }
    }

    /// Logs a key's state and updates the index.
    fn put(&mut self, partition: PartitionId, key: &Bytes, entry: &Entry, gone: &DotSet, dedup_entry: Option<&DedupEntry>) -> Lsn {
        self.put_at(partition, key, LookupHint::default(), entry, gone, dedup_entry)
    }

    /// Like [`Store::put`], with a prefetched lookup.
    fn put_at(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
        entry: &Entry,
        gone: &DotSet,
        dedup_entry: Option<&DedupEntry>,
    ) -> Lsn {
        self.note_cost(key, entry.live().len());
        self.near_limit.note_entry(partition, key, entry);
        let packed = if entry.is_empty() { Bytes::new() } else { pack(entry) };
        let (position, location) = self.append_entry(partition, key, &packed, gone, dedup_entry);

        let old = self.index.update(partition, key, lookup.leaf.as_ref(), entry, location);
        self.collections.remove(partition, key);
        self.replace_cached(old, (!entry.live().is_empty()).then_some((location, packed.split_at(0).into())));

        if let Some(old) = old
            && entry.live().is_empty()
            && is_chunk_key(key)
        {
            self.compaction.note_chunk_deleted(&self.index, old.bytes_max() as u64);
        }
        // A deleted key has no slot that leads to its record, but a read must still wait until the delete is durable.
        if entry.live().is_empty() && self.flush.mode() == SyncMode::Always {
            self.unsynced.note_removal(partition, key, position);
        }
        position
    }

    /// Drops a key's `old` record from the cache. If it was there, the `new` one takes its place.
    #[inline]
    fn replace_cached(&mut self, old: Option<Location>, new: Option<(Location, Pieces<'_>)>) {
        // The next write needs this record too, and would read it from disk once it has left the log's tail.
        if self.evict(old)
            && let Some((location, pieces)) = new
            && pieces[0].len() + pieces[1].len() < self.collections.record_bytes_min
        {
            self.cache.insert_joined(location, pieces);
        }
    }

    fn append_entry(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        entry: &[u8],
        gone: &DotSet,
        dedup_entry: Option<&DedupEntry>,
    ) -> (Lsn, Location) {
        self.objects.on_write(partition, key);

        let gone = encode_dots(gone);
        let superseded = dedup_entry.map(|dedup_entry| encode_dots(&dedup_entry.covered)).unwrap_or_default();
        let dedup_entry = dedup_entry.map(|dedup_entry| dedup_entry.record(&superseded));
        if let Some(dedup_entry) = &dedup_entry {
            self.checkpoints.push_dedup(partition, dedup_entry);
        }
        self.append(&Record::Entry { partition: partition.0, epoch: 0, key, entry, gone: &gone, retry: dedup_entry })
    }

    /// Logs an entry without `gone` or `retry`.
    #[inline]
    fn append_pieces(&mut self, partition: PartitionId, key: &[u8], entry: Pieces<'_>) -> (Lsn, Location) {
        self.objects.on_write(partition, key);
        let appended = self.log.append_entry(partition.0, key, entry).expect(BOUNDED);
        self.flush.note_activity();
        self.checkpoints.mark_dirty(usize::from(partition.0) + 1, appended.position);
        self.on_appended(appended)
    }

    fn append(&mut self, record: &Record<'_>) -> (Lsn, Location) {
        let appended = self.log.append(record).expect(BOUNDED);
        if !matches!(record, Record::Moved { .. }) {
            self.flush.note_activity();
        }
        self.checkpoints.note(record, appended.position);
        self.on_appended(appended)
    }

    #[inline]
    fn on_appended(&mut self, appended: Appended) -> (Lsn, Location) {
        self.is_idle = false;
        if self.flush.mode() == SyncMode::Always {
            self.unsynced.push(appended);
        }
        (appended.position, appended.location)
    }

    /// Evicts a superseded record from the cache. Returns true if it was there.
    fn evict(&mut self, old: Option<Location>) -> bool {
        old.is_some_and(|old| self.cache.remove(old).is_some())
    }

    /// Live keys, not counting internal ones.
    pub fn keys(&self) -> u64 {
        self.index.partitions().iter().map(Partition::user_keys).sum()
    }

    /// Keys with at least one version that has an expiry time, not counting internal ones.
    pub fn expiring_keys(&self) -> u64 {
        self.index.partitions().iter().map(Partition::expiring_keys).sum()
    }

    pub(crate) fn database_sizes(&self) -> [DatabaseSize; DatabaseId::COUNT] {
        let mut sizes = [DatabaseSize::default(); DatabaseId::COUNT];
        for partition in self.index.partitions() {
            let counts = partition.keys_by_database().into_iter().zip(partition.expiring_keys_by_database());
            for (size, (keys, expiring_keys)) in sizes.iter_mut().zip(counts) {
                size.keys += u64::from(keys);
                size.expiring_keys += u64::from(expiring_keys);
            }
        }
        sizes
    }

    /// Keys with an explicit context.
    pub fn contexts(&self) -> u64 {
        self.index.partitions().iter().map(|partition| partition.contexts().len() as u64).sum()
    }

    /// Bytes of memory taken by the tries.
    pub fn trie_bytes(&self) -> usize {
        self.index.partitions().iter().map(|partition| partition.trie_bytes()).sum()
    }

    /// Removes from all explicit contexts the dots that the partition clocks now contain.
    pub fn strip_contexts(&mut self) {
        for partition in self.index.partitions_mut() {
            partition.strip_contexts();
        }
    }
}

const BOUNDED: &str = "the record size was checked on input";

fn key_state(entry: Entry) -> KeyState {
    match entry.live() {
        [] => KeyState::Absent,
        _ => KeyState::Entry(Box::new(entry)),
    }
}

#[cfg(test)]
mod tests;
