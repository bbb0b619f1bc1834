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
use crate::storage::checkpoint::schedule::Checkpoints;
use crate::storage::checkpoint::{BadFile, ManifestEntry, PartitionDecoder};
use crate::storage::index::Index;
use crate::storage::index::partition::Partition;
use crate::storage::io::disk::Disk;
use crate::storage::meta::identity::Identity;
use crate::vclock::Actor;
use std::collections::BTreeMap;
use std::fmt;

/// A job that loads a partition's keys from its checkpoint file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct LoadPartition {
    partition: PartitionId,
    entry: ManifestEntry,
    actor: Actor,
}

/// The result of loading a partition.
pub struct PartitionLoaded {
    partition: PartitionId,
    result: Result<Box<PartitionDecoder>, LoadError>,
}

/// Why an unloaded partition cannot be loaded again.
#[derive(Debug, thiserror::Error)]
pub(in crate::storage) enum LoadError {
    #[error("{path} cannot be used: {bad}")]
    File { path: String, bad: BadFile },
    #[error("its checkpoint file does not match the unloaded index")]
    Mismatch,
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
    pending: BTreeMap<PartitionId, bool>,
}

impl Default for Unloader {
    fn default() -> Unloader {
        Unloader { after_ms: UNLOAD_AFTER_MS, bytes_min: UNLOAD_BYTES_MIN, next: 0, next_ms: None, pending: BTreeMap::new() }
    }
}

impl Unloader {
    pub fn set_bounds(&mut self, after_ms: u64, bytes_min: usize) {
        self.after_ms = after_ms;
        self.bytes_min = bytes_min;
        self.next_ms = None;
    }

    /// True if any load is pending or in flight.
    pub fn is_loading(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The next partition to be loaded.
    pub fn take_load(&mut self, checkpoints: &Checkpoints, identity: &Identity) -> Option<LoadPartition> {
        let (partition, is_in_flight) = self.pending.iter_mut().find(|(_, is_in_flight)| !**is_in_flight)?;
        *is_in_flight = true;
        let entry = checkpoints.entry(usize::from(partition.0) + 1);
        Some(LoadPartition { partition: *partition, entry, actor: identity.actor })
    }

    /// Installs a loaded partition and returns its ID.
    pub fn on_loaded(&mut self, index: &mut Index, done: PartitionLoaded) -> Result<PartitionId, LoadError> {
        self.pending.remove(&done.partition);
        if index.partition(done.partition).is_loaded() {
            // The partition was dropped during the load, and its file may already be gone.
            return Ok(done.partition);
        }

        let trie = done.result?.take_trie(index);
        if index.load(done.partition, trie) { Ok(done.partition) } else { Err(LoadError::Mismatch) }
    }

    pub fn request_load(&mut self, partition: PartitionId) {
        self.pending.entry(partition).or_insert(false);
    }

    pub fn after_ms(&self) -> u64 {
        self.after_ms
    }

    pub fn next_ms(&self) -> Option<u64> {
        self.next_ms
    }

    /// If due, checks the next partition and returns its index if it is idle and worth unloading.
    pub fn next_idle(
        &mut self,
        partitions: &mut [Partition],
        monotonic_ms: u64,
        may_unload: impl FnOnce() -> bool,
    ) -> Option<usize> {
        if partitions.is_empty() || self.next_ms.is_some_and(|next_ms| monotonic_ms < next_ms) {
            return None;
        }

        let is_first = self.next_ms.is_none();
        let wait_ms = self.after_ms / if is_first { 1 } else { partitions.len() as u64 };
        self.next_ms = Some(monotonic_ms + wait_ms.max(1));
        if is_first || !may_unload() {
            return None;
        }

        let index = self.next % partitions.len();
        self.next = index + 1;

        let partition = &mut partitions[index];
        let was_used = partition.take_used() || self.pending.contains_key(&PartitionId(index as u16));
        // Anti-entropy needs the keys to exchange explicit contexts.
        if was_used || !partition.is_loaded() || partition.trie_bytes() < self.bytes_min || !partition.contexts().is_empty() {
            return None;
        }
        Some(index)
    }
}

/// Reads a partition's keys from its checkpoint file.
pub(in crate::storage) fn load<D: Disk>(disk: &D, job: &LoadPartition) -> PartitionLoaded {
    let read = read_partition(disk, job.actor, job.partition, job.entry);
    let result = read.map(Box::new).map_err(|(path, bad)| LoadError::File { path, bad });
    PartitionLoaded { partition: job.partition, result }
}

#[cfg(test)]
mod tests;
