//! The size and the activity of a peer's copies, for the memory limit, INFO and metrics.

use super::condition::Condition;
use super::room::Room;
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
    /// True once the peer keeps all of `memory_bytes_max` for the databases.
    is_set_aside: AtomicBool,
    /// The part of `memory_bytes_max` that the keys of the sharded port leave to the databases.
    available_bytes: AtomicUsize,
    databases: Mutex<[DatabaseUsage; DatabaseId::COUNT]>,
    /// Where the databases put their copies, while somebody waits for them.
    wanted_copies: Mutex<Vec<Weak<Copies>>>,
    pub condition: Condition,
}

/// Copies of the databases. They share their memory with the originals, until those change.
#[derive(Default, Debug)]
pub(crate) struct Copies(Mutex<[Option<Dataset>; DatabaseId::COUNT]>);

impl Copies {
    /// The latest copy of a database, if it has offered one.
    pub(super) fn take(&self, database: DatabaseId) -> Option<Dataset> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[database.index()].take()
    }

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
            is_set_aside: AtomicBool::new(false),
            available_bytes: AtomicUsize::new(memory_bytes_max),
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

    /// Returns the part of `--memory` that the keys of the sharded port must leave to the databases. `available_to` tells how
    /// large the peer could let them be, given their current size.
    ///
    /// The whole limit is set aside only if that leaves room for such keys. Until then, both ports draw on what is free.
    pub fn reserve(&self, available_to: impl FnOnce(usize) -> usize) -> usize {
        let used = self.memory_bytes();
        if self.is_set_aside.load(Ordering::Relaxed) {
            return used.max(self.memory_bytes_max);
        }

        let available = available_to(used);
        self.available_bytes.store(available.min(self.memory_bytes_max), Ordering::Relaxed);

        let leaves_room = available.saturating_sub(self.memory_bytes_max) >= self.memory_bytes_max / 8;
        self.is_set_aside.store(leaves_room && self.is_in_use.load(Ordering::Relaxed), Ordering::Relaxed);
        used
    }

    /// The limits of one database, given the latest reports of the others.
    pub(super) fn room_of(&self, database: DatabaseId) -> Room {
        let sizes = self.databases().map(|usage| usage.memory_bytes);
        Room {
            bytes_max: self.memory_bytes_max,
            available: self.available_bytes.load(Ordering::Relaxed),
            elsewhere: sizes.iter().sum::<usize>() - sizes[database.index()],
            held: 0,
        }
    }

    /// True from 80% of the available memory, which is before writes are refused.
    fn is_nearly_full(&self) -> bool {
        self.memory_bytes() > self.available_bytes.load(Ordering::Relaxed) / 10 * 8
    }

    pub fn alarm(&self) -> Option<String> {
        if !self.is_nearly_full() {
            return None;
        }
        let flag =
            if self.available_bytes.load(Ordering::Relaxed) < self.memory_bytes_max { "--memory" } else { "--serial-memory" };
        Some(format!("the serial databases are full or nearly so: let the workers drain them, delete keys, or raise {flag}"))
    }

    /// Each database that is in use adds its copy with its next report.
    pub fn request_copies(&self) -> Arc<Copies> {
        let copies = Arc::default();
        let mut wanted = self.wanted_copies.lock().unwrap_or_else(PoisonError::into_inner);
        wanted.retain(|earlier| earlier.strong_count() > 0);
        wanted.push(Arc::downgrade(&copies));
        copies
    }

    pub(super) fn offer_copy(&self, database: DatabaseId, dataset: &Dataset) {
        for copies in self.wanted_copies.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade) {
            copies.0.lock().unwrap_or_else(PoisonError::into_inner)[database.index()] = Some(dataset.clone());
        }
    }

    pub(super) fn report(&self, database: DatabaseId, usage: DatabaseUsage) {
        let mut databases = self.databases.lock().unwrap_or_else(PoisonError::into_inner);
        databases[database.index()] = usage;
        self.is_in_use.fetch_or(usage.position > 0, Ordering::Relaxed);
        self.memory_bytes.store(databases.iter().map(|usage| usage.memory_bytes).sum(), Ordering::Relaxed);
    }
}
