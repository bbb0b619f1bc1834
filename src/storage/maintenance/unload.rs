//! Evicts the tries of idle partitions from memory and reloads them from their checkpoint files on demand.
//!
//! Reading or writing a key needs the trie. Confirming that replicas match needs only the Merkle root hash, which stays in memory
//! with the partition's other state. In a read-mostly cluster each peer therefore keeps only the tries it serves reads from, and an
//! idle cluster keeps none.
//!
//! Unloaded keys cannot be mistaken for absent ones, because the trie is accessible only while loaded
//! ([`Partition::trie`](crate::storage::index::partition::Partition::trie)). Compaction and corruption repair need all keys and
//! load every partition first.
//!
//! If an unloaded partition's checkpoint file is corrupt, the peer restarts. Recovery then finds the keys in the log, or resets the
//! partition and fetches them from the other owners. Data may be lost only across generations, because other peers rely on the
//! state that the current one has reported (mutant `stale_takeover`).

use crate::limits::{UNLOAD_AFTER_MS, UNLOAD_BYTES_MIN};
use crate::ring::PartitionId;
use crate::storage::checkpoint::reader::read_partition;
use crate::storage::checkpoint::{ManifestEntry, PartitionDecoder};
use crate::storage::io::disk::Disk;
use crate::storage::store::Store;
use crate::vclock::Actor;
use std::collections::BTreeMap;
use std::fmt;

/// A job that loads a partition's keys from its checkpoint file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct LoadPartition {
    partition: PartitionId,
    image: ManifestEntry,
    actor: Actor,
}

/// The result of loading a partition.
pub struct PartitionLoaded {
    partition: PartitionId,
    result: Result<Box<PartitionDecoder>, String>,
}

impl fmt::Debug for PartitionLoaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionLoaded({}, {:?})", self.partition.0, self.result.as_ref().map(|_| ()))
    }
}

/// Scheduling state for unloading and reloading.
#[derive(Debug)]
pub(in crate::storage) struct Unloader {
    /// A partition is unloaded after being idle for one to two times this long.
    after_ms: u64,
    /// Smaller tries are never unloaded.
    bytes_min: usize,
    /// The next partition to check. `next_ms` is when, in monotonic milliseconds, or `None` if not yet scheduled.
    next: usize,
    next_ms: Option<u64>,
    /// Partitions to load, and whether each one's job is in flight.
    wanted: BTreeMap<PartitionId, bool>,
}

impl Default for Unloader {
    fn default() -> Unloader {
        Unloader { after_ms: UNLOAD_AFTER_MS, bytes_min: UNLOAD_BYTES_MIN, next: 0, next_ms: None, wanted: BTreeMap::new() }
    }
}

impl Unloader {
    pub fn set_bounds(&mut self, after_ms: u64, bytes_min: usize) {
        (self.after_ms, self.bytes_min, self.next_ms) = (after_ms, bytes_min, None);
    }
}

/// Reads a partition's keys from its checkpoint file.
pub(in crate::storage) fn load<D: Disk>(disk: &D, job: &LoadPartition) -> PartitionLoaded {
    let read = read_partition(disk, job.actor, (job.partition, job.image));
    let result = read.map(Box::new).map_err(|(path, bad)| format!("{path} cannot be used: {bad}"));
    PartitionLoaded { partition: job.partition, result }
}

impl Store {
    /// Returns true if the partition is loaded, which any key access requires. Otherwise schedules a load, whose completion is
    /// reported by [`DiskEvent::Loaded`](crate::storage::DiskEvent::Loaded).
    #[inline]
    pub fn ensure_loaded(&mut self, partition: PartitionId) -> bool {
        let place = self.index.partition_mut(partition);
        place.is_used = true;
        place.is_loaded() || self.want(partition)
    }

    /// Like `ensure_loaded` for several partitions, ignoring those that do not exist.
    pub fn ensure_some_loaded(&mut self, partitions: impl Iterator<Item = PartitionId>) -> bool {
        // No short-circuiting: every unloaded partition must be scheduled.
        partitions.filter(|partition| self.index.has(*partition) && !self.ensure_loaded(*partition)).count() == 0
    }

    pub(in crate::storage) fn ensure_all_loaded(&mut self) -> bool {
        self.ensure_some_loaded((0..self.index.partitions.len()).map(|index| PartitionId(index as u16)))
    }

    #[cold]
    fn want(&mut self, partition: PartitionId) -> bool {
        self.unloader.wanted.entry(partition).or_insert(false);
        self.is_idle = false;
        false
    }

    /// True if any load is pending or in flight.
    pub(in crate::storage) fn is_loading(&self) -> bool {
        !self.unloader.wanted.is_empty()
    }

    /// True if the keys of a partition are in memory. Unlike [`Store::ensure_loaded`] this changes nothing.
    pub fn is_loaded(&self, partition: PartitionId) -> bool {
        self.index.partition(partition).is_loaded()
    }

    /// The next partition to be loaded.
    pub(in crate::storage) fn take_load(&mut self) -> Option<LoadPartition> {
        let (partition, is_in_flight) = self.unloader.wanted.iter_mut().find(|(_, is_in_flight)| !**is_in_flight)?;
        *is_in_flight = true;
        let image = self.checkpoints.named(usize::from(partition.0) + 1);
        Some(LoadPartition { partition: *partition, image, actor: self.identity.actor })
    }

    /// Number of unloaded partitions.
    pub fn unloaded(&self) -> usize {
        self.index.partitions.iter().filter(|partition| !partition.is_loaded()).count()
    }

    /// Installs a loaded partition and returns its ID, or an error message.
    pub(in crate::storage) fn on_loaded(&mut self, done: PartitionLoaded) -> Result<PartitionId, String> {
        self.unloader.wanted.remove(&done.partition);
        let trie = done.result?.take_keys(&mut self.index.authors);
        match self.index.partition_mut(done.partition).load(trie) {
            true => Ok(done.partition),
            false => Err("its checkpoint file does not match the unloaded index".to_string()),
        }
    }

    /// When [`Store::unload_unused`] is next due, in monotonic milliseconds.
    pub fn next_unload(&self) -> Option<u64> {
        self.unloader.next_ms
    }

    /// If due, checks the next partition and unloads it if it has been idle since its last check. `may_unload` must be false while
    /// an operation depends on keys it has already looked up.
    pub fn unload_unused(&mut self, monotonic_ms: u64, may_unload: bool) {
        let partitions = self.index.partitions.len();
        if partitions == 0 || self.unloader.next_ms.is_some_and(|next_ms| monotonic_ms < next_ms) {
            return;
        }
        let is_first = self.unloader.next_ms.is_none();
        let wait_ms = self.unloader.after_ms / if is_first { 1 } else { partitions as u64 };
        self.unloader.next_ms = Some(monotonic_ms + wait_ms.max(1));
        if is_first || !may_unload || !self.compaction.is_idle() || !self.repair.is_idle() {
            return;
        }
        let index = self.unloader.next % partitions;
        self.unloader.next = index + 1;
        let place = &mut self.index.partitions[index];
        let was_used = std::mem::take(&mut place.is_used);
        // Anti-entropy needs the keys to exchange explicit contexts.
        if was_used || !place.is_loaded() || place.trie_bytes() < self.unloader.bytes_min || !place.contexts.is_empty() {
            return;
        }
        if self.checkpoints.is_clean(index + 1) {
            return place.unload();
        }
        // The checkpoint this needs costs I/O, so force it only once writes have stopped, or within a quiet store's maintenance
        // budget.
        let has_ended = monotonic_ms >= self.active_ms + self.unloader.after_ms;
        if (has_ended || self.has_spare_io()) && !self.checkpoints.are_due() {
            self.checkpoints.expedite();
            self.is_idle = false;
        }
    }
}

#[cfg(test)]
#[path = "unload_tests.rs"]
mod tests;
