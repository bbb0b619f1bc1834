//! Garbage collection. The first live owner of a partition examines all of its objects once, and then those that change.
//!
//! Every owner also walks its partitions at a fixed, low rate. That finds the garbage whose announcement was lost, and what a first
//! owner with a full disk has never seen.

mod examine;
mod ledger;

use super::{ObjectBackend, ObjectUsage};
use crate::backend::Runtime;
use crate::base::concurrent::for_each_concurrent;
use crate::broken::mutant;
use crate::message::ObjectId;
use crate::message::key_group::KeyGroup;
use crate::ring::PartitionId;
use bytes::Bytes;
use ledger::{Ledger, State};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Passes per lease, if they are quick. Only one of them may start a walk.
const PASSES_PER_LEASE: u64 = 24;
/// The pause after a pass grows by this much for each read that it made, which bounds the cost of waiting for leases.
const PAUSE_MS_PER_READ: u64 = 2;
/// The longest pause, in halves of a lease.
const PAUSE_HALF_LEASES_MAX: u64 = 3;
/// The walk covers this many internal keys per pass: four million a day with the default lease.
const WALK_KEYS_PER_PASS: usize = 256;
/// The most objects that are examined at once. Their reads overlap, and their transactions share rounds.
const OBJECTS_IN_FLIGHT_MAX: usize = 32;
/// The wait for an idle partition's index to load, and the number of such waits.
const LOAD_WAIT: Duration = Duration::from_millis(50);
const LOAD_WAITS_MAX: usize = 100;

/// One peer's garbage collector.
pub struct Collector<B> {
    backend: B,
    /// For the partitions of which this peer is the first live owner.
    ledgers: RefCell<BTreeMap<PartitionId, Ledger>>,
    /// The rest of the walk, last first: partitions, each with the key after which it continues.
    walk: Vec<(PartitionId, Bytes)>,
    /// The objects to announce.
    retired: RefCell<Vec<ObjectId>>,
    reclaimed_bytes: Cell<u64>,
    reads: Cell<u64>,
    passes: u64,
    /// The chunks of the multipart objects seen in this pass. Each stripe of one would otherwise read its long manifest again.
    layouts: RefCell<BTreeMap<ObjectId, UsedChunks>>,
}

/// The indexes of an object's chunks, sorted.
type UsedChunks = Arc<[Range<u64>]>;

/// An internal key, and its approximate size.
type Listed = (Bytes, u64);

impl<B: ObjectBackend> Collector<B> {
    /// Collects until the future is dropped, and reports after each pass.
    pub async fn run(backend: B, mut report: impl FnMut(ObjectUsage)) {
        let mut collector = Collector {
            backend,
            ledgers: RefCell::default(),
            walk: Vec::new(),
            retired: RefCell::default(),
            reclaimed_bytes: Cell::new(0),
            reads: Cell::new(0),
            passes: 0,
            layouts: RefCell::default(),
        };

        loop {
            let lease_ms = collector.backend.settings().lease_ms;
            let pause_ms = collector.reads.take() * PAUSE_MS_PER_READ;
            let pause_ms = pause_ms.clamp(lease_ms / PASSES_PER_LEASE, lease_ms * PAUSE_HALF_LEASES_MAX / 2);
            collector.backend.runtime().sleep(Duration::from_millis(pause_ms)).await;
            report(collector.pass().await);
        }
    }

    async fn pass(&mut self) -> ObjectUsage {
        self.exchange_changes().await;
        let partitions = BTreeMap::from_iter(self.backend.partitions_to_collect().await);
        self.ledgers.get_mut().retain(|partition, _| partitions.get(partition) == Some(&true));

        for (partition, _) in partitions.iter().filter(|(_, is_first_owner)| **is_first_owner) {
            if !self.ledgers.get_mut().contains_key(partition)
                && let Some(ledger) = self.open_ledger(*partition).await
            {
                self.ledgers.get_mut().insert(*partition, ledger);
            }
            let due = self.ledgers.get_mut().get(partition).map(|ledger| ledger.due.clone());
            self.examine_all(*partition, due.unwrap_or_default()).await;
        }
        self.continue_walk(&partitions).await;

        let mut usage = ObjectUsage { reclaimed_bytes: self.reclaimed_bytes.get(), ..ObjectUsage::default() };
        for ledger in self.ledgers.get_mut().values() {
            ledger.add_usage_to(&mut usage);
        }

        if !self.retired.get_mut().is_empty() {
            self.exchange_changes().await;
        }
        self.layouts.get_mut().clear();
        self.passes += 1;
        usage
    }

    async fn exchange_changes(&mut self) {
        let changes = self.backend.exchange_changes(self.retired.take()).await;
        let ledgers = self.ledgers.get_mut();
        if changes.is_incomplete {
            ledgers.clear();
        }

        for (partition, group) in changes.groups {
            if let Some(ledger) = ledgers.get_mut(&partition) {
                ledger.due.insert(group);
            }
        }
        for ledger in ledgers.values_mut().filter(|_| !changes.retired.is_empty()) {
            for id in &changes.retired {
                ledger.make_due(*id);
            }
            // This runs on the peer's own thread.
            self.backend.runtime().sleep(Duration::from_millis(1)).await;
        }
    }

    /// A ledger in which all groups of the partition are due.
    async fn open_ledger(&self, partition: PartitionId) -> Option<Ledger> {
        let mut ledger = Ledger::default();
        let mut after = Bytes::new();
        loop {
            let page = self.once_loaded(|| self.backend.list_internal(partition, after.clone())).await?;
            let Some((last, _)) = page.last() else { return Some(ledger) };
            ledger.due.extend(groups_of(&page));
            after = last.clone();
        }
    }

    async fn continue_walk(&mut self, partitions: &BTreeMap<PartitionId, bool>) {
        if self.walk.is_empty() && self.passes.is_multiple_of(PASSES_PER_LEASE) {
            self.walk.extend(partitions.keys().map(|partition| (*partition, Bytes::new())));
            // A peer that restarts often must not always begin with the same.
            self.walk.rotate_left(self.backend.random() as usize % partitions.len().max(1));
            mutant!(OnlyFirstCollects, self.walk.retain(|(partition, _)| partitions[partition]));
        }
        self.walk.retain(|(partition, _)| partitions.contains_key(partition));

        let mut budget = WALK_KEYS_PER_PASS;
        while budget > 0
            && let Some((partition, after)) = self.walk.pop()
        {
            let mut page = self.once_loaded(|| self.backend.list_internal(partition, after.clone())).await.unwrap_or_default();
            page.truncate(budget);
            budget -= page.len();

            self.walk.extend(page.last().map(|(last, _)| (partition, last.clone())));
            self.examine_all(partition, groups_of(&page)).await;
        }
    }

    async fn examine_all(&self, partition: PartitionId, groups: BTreeSet<KeyGroup>) {
        let has_ledger = self.ledgers.borrow().contains_key(&partition);
        let examinations = groups.into_iter().map(async |group| {
            let Some(data) = self.once_loaded(|| self.backend.list_group(partition, group)).await else { return };
            let finding = self.examine(group, data, has_ledger).await;
            let previous = self.ledgers.borrow_mut().get_mut(&partition).and_then(|ledger| ledger.record(group, finding));

            // Its end is announced too, since the first announcement can overtake the record on its way to a replica.
            let is_news = match finding.state {
                State::Retired => previous != Some(State::Retired),
                State::Gone => previous.is_some(),
                _ => false,
            };
            if is_news && group == group.id().home() {
                self.retired.borrow_mut().push(group.id());
            }
        });
        for_each_concurrent(OBJECTS_IN_FLIGHT_MAX, examinations, |_, ()| true).await;
    }

    async fn once_loaded<F: Future<Output = Option<Vec<Listed>>>>(&self, list: impl Fn() -> F) -> Option<Vec<Listed>> {
        for _ in 0..LOAD_WAITS_MAX {
            match list().await {
                Some(page) => return Some(page),
                None => self.backend.runtime().sleep(LOAD_WAIT).await,
            }
        }
        None
    }
}

fn groups_of(page: &[Listed]) -> BTreeSet<KeyGroup> {
    page.iter().filter_map(|(key, _)| KeyGroup::of(key)).collect()
}
