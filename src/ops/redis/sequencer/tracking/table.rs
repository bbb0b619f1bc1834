//! The keys of one database that clients have cached. A key leaves the table only with its invalidation.

use super::backlog::NAME_OVERHEAD_BYTES;
use super::{Invalidation, Tracker, Trackers};
use crate::broken::mutant;
use crate::message::DatabaseId;
use crate::ops::Runtime;
use crate::ops::journal::Step;
use crate::ops::redis::execution::tracked_reads::TrackedReads;
use crate::serial::Effect;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

/// Once a copy has not been known to be current for this long, all tracked keys are invalidated.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(1);

/// The name of a key, and the id of a tracker.
type Entry = (Bytes, u64);

pub(in crate::ops::redis::sequencer) struct TrackedKeys {
    database: DatabaseId,
    all: Arc<Trackers>,
    entries: BTreeSet<Entry>,
    bytes: usize,
    trackers: BTreeMap<u64, Weak<Tracker>>,
    /// A full table drops its entries in their order, and so each of them once in a round.
    last_dropped: Entry,
    /// The monotonic time at which the copy was last known to be current.
    confirmed_at: Duration,
}

/// The part of a batch that belongs to one request of a tracking client.
pub(in crate::ops::redis::sequencer) struct TrackedRequest {
    pub tracker: Arc<Tracker>,
    /// The indexes of its effects in the batch.
    pub effects: Range<usize>,
    /// True if some of them delete expired data. Even a client with NOLOOP must be told of those.
    pub has_expired_data: bool,
    pub reads: TrackedReads,
}

impl TrackedRequest {
    /// Invalidates the keys of a request that has run on an earlier state of the database.
    pub fn invalidate_reads(mut self) {
        let names = Vec::from_iter(self.take_reads().into_iter().map(|(_, name)| name));
        if !names.is_empty() {
            self.tracker.send(Invalidation::Keys(names));
        }
    }

    /// The reads to track. If they are incomplete, this invalidates everything instead.
    fn take_reads(&mut self) -> Vec<(usize, Bytes)> {
        if self.reads.is_complete() {
            return std::mem::take(&mut self.reads.names);
        }
        self.tracker.send(Invalidation::All);
        Vec::new()
    }
}

impl TrackedKeys {
    pub fn new(database: DatabaseId, all: Arc<Trackers>) -> TrackedKeys {
        TrackedKeys {
            database,
            all,
            entries: BTreeSet::new(),
            bytes: 0,
            trackers: BTreeMap::new(),
            last_dropped: Entry::default(),
            confirmed_at: Duration::ZERO,
        }
    }

    /// True if a change may have to be reported to a client.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        !self.entries.is_empty() || self.all.has_broadcasts()
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub fn confirm(&mut self, current_at: Duration) {
        self.confirmed_at = self.confirmed_at.max(current_at);
    }

    /// Handles a batch that this peer has committed. Each key is tracked from the place of its read, since a write may follow.
    pub fn observe_batch(&mut self, effects: &[Effect], mut requests: Vec<TrackedRequest>) {
        requests.sort_by_key(|request| (request.effects.start, request.effects.end));
        let mut observed = 0;
        let mut observe_until = |table: &mut TrackedKeys, end: usize, writer: Option<u64>| {
            table.observe_writes(&effects[observed..end.max(observed)], writer);
            observed = end.max(observed);
        };
        mutant!(TrackedAfterBatch, observe_until(self, effects.len(), None));

        for mut request in requests {
            let reads = request.take_reads();
            let TrackedRequest { tracker, effects: own, has_expired_data, .. } = request;
            let is_exempt = tracker.settings().skips_own_writes && !has_expired_data;
            let writer = is_exempt.then_some(tracker.id);

            observe_until(self, own.start, None);
            for (earlier_effects, name) in reads {
                observe_until(self, earlier_effects, writer);
                self.insert(name, &tracker);
            }
            observe_until(self, own.end, writer);
        }
        observe_until(self, effects.len(), None);
    }

    /// Handles a change of the copy that other peers have caused.
    pub fn observe(&mut self, step: Step<'_>) {
        mutant!(TrackingMissesOtherPeers, return);
        match step {
            Step::Entry(_, effects) => self.observe_writes(effects, None),
            Step::Reload => self.observe_reload(),
        }
    }

    /// The tracker with the id `exempt` is not told of the keys.
    fn observe_writes(&mut self, effects: &[Effect], exempt: Option<u64>) {
        if effects.is_empty() || !self.is_in_use() {
            return;
        }
        if effects.iter().any(|effect| matches!(effect, Effect::Flush)) {
            mutant!(ReloadKeepsTrackedKeys, return);
            return self.observe_flush();
        }

        let names = || effects.iter().flat_map(Effect::keys);
        for name in names() {
            for entry in Vec::from_iter(self.entries.range((name.clone(), 0)..=(name.clone(), u64::MAX)).cloned()) {
                self.remove(&entry);
                if exempt != Some(entry.1) {
                    self.invalidate(entry);
                }
            }
        }

        if self.all.has_broadcasts() {
            // Copies, since a slice would keep its whole entry in memory.
            let names = BTreeSet::from_iter(names().map(|name| Bytes::copy_from_slice(name)));
            for tracker in self.all.broadcasts().iter().filter(|tracker| exempt != Some(tracker.id)) {
                tracker.broadcast(self.database, &names);
            }
        }
    }

    /// Tracks the keys of a request that has run on the copy as it is now.
    pub fn insert_reads(&mut self, mut request: TrackedRequest) {
        for (_, name) in request.take_reads() {
            self.insert(name, &request.tracker);
        }
    }

    fn insert(&mut self, name: Bytes, tracker: &Arc<Tracker>) {
        let bytes = NAME_OVERHEAD_BYTES + name.len();
        if !self.entries.insert((name, tracker.id)) {
            return;
        }
        self.trackers.entry(tracker.id).or_insert_with(|| Arc::downgrade(tracker));
        self.set_bytes(self.bytes + bytes);

        // Each database keeps its share, whatever the others take.
        while self.all.table_bytes.load(Relaxed) > self.all.bytes_max && self.bytes > self.all.bytes_max / DatabaseId::COUNT {
            let later = self.entries.range(&self.last_dropped..).find(|entry| **entry != self.last_dropped);
            let Some(entry) = later.or(self.entries.first()).cloned() else { break };
            self.remove(&entry);
            self.last_dropped = entry.clone();
            mutant!(DroppedTrackedKeyUntold, continue);
            self.invalidate(entry);
        }
    }

    /// Forgets the keys of the trackers that have ended.
    pub fn prune(&mut self) {
        let before = self.trackers.len();
        self.trackers.retain(|_, tracker| tracker.strong_count() > 0);
        if self.trackers.len() < before {
            self.entries.retain(|(_, id)| self.trackers.contains_key(id));
            self.set_bytes(self.entries.iter().map(|(name, _)| NAME_OVERHEAD_BYTES + name.len()).sum());
        }
    }

    fn invalidate(&self, (name, id): Entry) {
        self.send(id, Invalidation::Keys(vec![name]));
    }

    fn send(&self, tracker_id: u64, invalidation: Invalidation) {
        if let Some(tracker) = self.trackers.get(&tracker_id).and_then(Weak::upgrade) {
            tracker.send(invalidation);
        }
    }

    fn observe_reload(&mut self) {
        mutant!(ReloadKeepsTrackedKeys, return);
        mutant!(ReloadReportedAsFlush, return self.observe_flush());
        self.invalidate_all();
    }

    /// Tells each client the names of all its keys. Redis sends a null only for a flush, so some libraries fail on one, and keep
    /// their caches. With BCAST the names are unknown.
    fn invalidate_all(&mut self) {
        let mut names: BTreeMap<u64, Vec<Bytes>> = BTreeMap::new();
        for (name, id) in std::mem::take(&mut self.entries) {
            names.entry(id).or_default().push(name);
        }
        // First, so that the backlogs can take over the memory.
        self.set_bytes(0);

        for (id, names) in names {
            self.send(id, Invalidation::Keys(names));
        }
        self.trackers.clear();
        for tracker in self.all.broadcasts() {
            tracker.send(Invalidation::All);
        }
    }

    fn observe_flush(&mut self) {
        self.entries.clear();
        self.set_bytes(0);
        let readers = std::mem::take(&mut self.trackers).into_values().filter_map(|tracker| tracker.upgrade());
        for tracker in readers.chain(self.all.broadcasts()) {
            tracker.send(Invalidation::All);
        }
    }

    fn remove(&mut self, entry: &Entry) {
        self.entries.remove(entry);
        self.set_bytes(self.bytes - NAME_OVERHEAD_BYTES - entry.0.len());
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.all.table_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        self.bytes = bytes;
    }
}

/// Invalidates all keys whenever the copy may have missed writes for too long, and never ends. The sequencer cannot do that
/// itself, since a call to a majority that has gone takes seconds.
///
/// Requires: the sequencer's task polls this after its own work, which is the only way in which the table comes into use.
pub(in crate::ops::redis::sequencer) async fn guard(table: &RefCell<TrackedKeys>, runtime: &impl Runtime) {
    loop {
        poll_fn(|_| if table.borrow().is_in_use() { Poll::Ready(()) } else { Poll::Pending }).await;

        let mut since = runtime.monotonic();
        while table.borrow().is_in_use() {
            runtime.sleep((since + UNCONFIRMED_MAX).saturating_sub(runtime.monotonic())).await;
            let confirmed_at = table.borrow().confirmed_at;
            if confirmed_at > since {
                since = confirmed_at;
                continue;
            }

            since = runtime.monotonic();
            mutant!(CutOffTrackerUntold, continue);
            mutant!(CutOffReportedAsFlush, table.borrow_mut().observe_flush());
            table.borrow_mut().invalidate_all();
        }
    }
}
