//! The size and the activity of a peer's copies, for the memory limit, INFO and metrics.

use crate::message::DatabaseId;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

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
}

impl SerialUsage {
    pub(super) fn new(memory_bytes_max: usize) -> SerialUsage {
        SerialUsage {
            memory_bytes_max,
            memory_bytes: AtomicUsize::new(0),
            is_in_use: AtomicBool::new(false),
            databases: Mutex::default(),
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

    pub(super) fn report(&self, database: DatabaseId, usage: DatabaseUsage) {
        let mut databases = self.databases.lock().unwrap_or_else(PoisonError::into_inner);
        databases[database.index()] = usage;
        self.is_in_use.fetch_or(usage.position > 0, Ordering::Relaxed);
        self.memory_bytes.store(databases.iter().map(|usage| usage.memory_bytes).sum(), Ordering::Relaxed);
    }
}
