//! The size and the activity of a peer's copies, for the memory limit, INFO and metrics.

use super::condition::Condition;
use crate::activity::{KeyName, Largest};
use crate::message::DatabaseId;
use crate::serial::Dataset;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// One database, as of its sequencer's last step.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct DatabaseUsage {
    pub keys: usize,
    pub expiring_keys: usize,
    pub memory_bytes: usize,
    pub blocked_clients: usize,
    pub held_pops: usize,
    /// The pops that this process has undone.
    pub returned_pops: u64,
    pub position: u64,
}

#[derive(Debug)]
pub(crate) struct SerialUsage {
    pub memory_bytes_max: usize,
    /// The sum over `databases`, which the core's thread reads in every step.
    memory_bytes: AtomicUsize,
    is_in_use: AtomicBool,
    databases: Mutex<[DatabaseUsage; DatabaseId::COUNT]>,
    /// Where the databases put their copies, while somebody waits for them.
    wanted_copies: Mutex<Weak<Copies>>,
    pub condition: Condition,
}

/// Copies of the databases. They share their memory with the originals, until those change.
#[derive(Default, Debug)]
pub(crate) struct Copies(Mutex<[Option<Dataset>; DatabaseId::COUNT]>);

impl Copies {
    /// Looks at every key that has been copied so far. Sizes are those of MEMORY USAGE.
    pub fn largest_keys(&self, limit: usize) -> Largest<KeyName> {
        let copies = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut largest = Largest::new(limit);

        for (database, copy) in DatabaseId::all().zip(&copies) {
            for (name, item) in copy.iter().flat_map(|copy| copy.keys().iter()) {
                let bytes = item.memory_bytes(name) as u64;
                if largest.admits(bytes) {
                    largest.offer(KeyName::new(database, name, true), bytes);
                }
            }
        }
        largest
    }
}

impl SerialUsage {
    pub(super) fn new(memory_bytes_max: usize) -> SerialUsage {
        SerialUsage {
            memory_bytes_max,
            memory_bytes: AtomicUsize::new(0),
            is_in_use: AtomicBool::new(false),
            databases: Mutex::default(),
            wanted_copies: Mutex::default(),
            condition: Condition::default(),
        }
    }

    pub fn databases(&self) -> [DatabaseUsage; DatabaseId::COUNT] {
        *self.databases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// The part of `--memory` that the keys of the first port must leave free.
    pub fn reserved_bytes(&self) -> usize {
        if self.is_in_use.load(Ordering::Relaxed) { self.memory_bytes().max(self.memory_bytes_max) } else { 0 }
    }

    /// It comes at 80% of the limit, before writes are refused.
    pub fn alarm(&self) -> Option<String> {
        (self.memory_bytes() >= self.memory_bytes_max / 10 * 8).then(|| {
            "the serial databases are full or nearly so: let the workers drain them, delete keys, or raise --serial-memory".into()
        })
    }

    /// Each database that is in use adds its copy with its next report.
    pub fn request_copies(&self) -> Arc<Copies> {
        let copies = Arc::default();
        *self.wanted_copies.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&copies);
        copies
    }

    pub(super) fn offer_copy(&self, database: DatabaseId, dataset: &Dataset) {
        if let Some(copies) = self.wanted_copies.lock().unwrap_or_else(PoisonError::into_inner).upgrade() {
            copies.0.lock().unwrap_or_else(PoisonError::into_inner)[database.index()].get_or_insert_with(|| dataset.clone());
        }
    }

    pub(super) fn report(&self, database: DatabaseId, usage: DatabaseUsage) {
        let mut databases = self.databases.lock().unwrap_or_else(PoisonError::into_inner);
        databases[database.index()] = usage;
        self.is_in_use.fetch_or(usage.position > 0, Ordering::Relaxed);
        self.memory_bytes.store(databases.iter().map(|usage| usage.memory_bytes).sum(), Ordering::Relaxed);
    }
}
