//! Merges copies of a cluster's data directories, as a read of all replicas would. A copy is a replica that has fallen behind, so
//! it does not matter when each was taken.

use crate::consensus::Register;
use crate::message::{KeySnapshot, Manifest, is_internal_key};
use crate::ring::{ClusterId, PartitionId, partition_of};
use crate::storage::{Disk, DiskError, StoppedStore, StoredKey};
use crate::vclock::{Dot, Entry};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Data directories of one cluster, each with its name.
pub struct Copies<D: Disk>(Vec<(String, StoppedStore<D>)>);

/// Why copies cannot be merged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopiesError {
    /// There is none.
    #[error("no data directory was given")]
    Empty,
    /// The two named directories belong to different clusters.
    #[error("{0} and {1} belong to different clusters; give the directories of only one")]
    DifferentClusters(String, String),
    /// A file of this one cannot be read.
    #[error("cannot read {0}: {1}")]
    Disk(String, DiskError),
}

impl<D: Disk> Copies<D> {
    /// Combines stores. One member may appear several times.
    ///
    /// # Errors
    /// `Empty` or `DifferentClusters`.
    pub fn new(stores: Vec<(String, StoppedStore<D>)>) -> Result<Copies<D>, CopiesError> {
        let (first_name, first) = stores.first().ok_or(CopiesError::Empty)?;
        match stores.iter().find(|(_, store)| (store.cluster(), store.partitions()) != (first.cluster(), first.partitions())) {
            Some((name, _)) => Err(CopiesError::DifferentClusters(first_name.clone(), name.clone())),
            None => Ok(Copies(stores)),
        }
    }

    /// The cluster to which the directories belong.
    pub fn cluster(&self) -> ClusterId {
        self.0[0].1.cluster()
    }

    /// All partitions of the cluster.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = PartitionId> + use<D> {
        (0..self.0[0].1.partitions()).map(PartitionId)
    }

    /// Counts the partitions of which the copies have too few complete replicas to be sure of every write that a majority has
    /// acknowledged.
    pub fn missing_partitions(&self) -> u64 {
        let is_missing = |partition: &PartitionId| {
            let replicas = self.0.iter().filter_map(|(_, store)| Some((store.member(), store.complete_replica_of(*partition)?)));
            let (members, owners): (BTreeSet<_>, BTreeSet<usize>) = replicas.unzip();
            owners.last().is_none_or(|owners| 2 * members.len() < *owners)
        };
        self.partitions().filter(is_missing).count() as u64
    }

    /// The users' keys with this prefix that any copy has in a partition. Some may turn out to be deleted.
    pub fn keys(&self, partition: PartitionId, prefix: &[u8]) -> BTreeSet<Bytes> {
        self.0.iter().flat_map(|(_, store)| store.keys(partition, prefix)).filter(|key| !is_internal_key(key)).collect()
    }

    /// A key's snapshot at `wall_ms` (Unix milliseconds), and whether it may lack a version because a record is corrupt.
    ///
    /// # Errors
    /// `Disk`.
    pub fn read(&mut self, key: &Bytes, wall_ms: u64) -> Result<(KeySnapshot, bool), CopiesError> {
        let (merged, is_damaged) = self.merge(key)?;
        Ok((KeySnapshot::of(&merged, wall_ms), is_damaged))
    }

    /// Like [`Copies::read`], for a clock that may be wrong. It reads the key as of its last write, and so leaves it to the cluster
    /// that restores it to tell what has expired since.
    #[cfg(feature = "cli")]
    pub(crate) fn read_as_written(&mut self, key: &Bytes, unchecked_ms: u64) -> Result<(KeySnapshot, bool), CopiesError> {
        use crate::limits::CLOCK_AHEAD_MS_MAX;
        use crate::vclock::Kind;

        let (merged, is_damaged) = self.merge(key)?;
        let values = merged.live().iter().filter(|version| version.kind != Kind::Term);
        let written_ms = values.map(|version| version.time.wall_ms()).max().unwrap_or(0);

        // A timestamp follows the fastest clock of the cluster, so the write may have been earlier.
        let wall_ms = unchecked_ms.clamp(written_ms.saturating_sub(CLOCK_AHEAD_MS_MAX), written_ms);
        Ok((KeySnapshot::of(&merged, wall_ms), is_damaged))
    }

    /// The versions of a key in all copies, and whether one may be missing because a record is corrupt.
    fn merge(&mut self, key: &Bytes) -> Result<(Entry, bool), CopiesError> {
        let replicas: Vec<StoredKey> = self.replicas(key).collect::<Result<_, _>>()?;
        let has_twin =
            |corrupt: &StoredKey| replicas.iter().any(|other| !other.is_corrupt && other.hash == corrupt.hash && other.hash != 0);
        let is_damaged = replicas.iter().any(|replica| replica.is_corrupt && !has_twin(replica));
        let mut merged = Entry::default();
        replicas.iter().for_each(|replica| merged.merge_with(&replica.entry));
        Ok((merged, is_damaged))
    }

    /// An object's chunk at `offset`, if any copy has it. Chunks are immutable, so one that a later copy has deleted will do.
    ///
    /// # Errors
    /// `Disk`.
    pub fn read_chunk(&mut self, object: &Manifest, offset: u64) -> Result<Option<Bytes>, CopiesError> {
        let length = object.chunk_at(offset).bytes.end - offset;
        for replica in self.replicas(&object.chunk_key(offset)) {
            if let Some(chunk) = replica?.entry.live().iter().find(|version| version.value.len() as u64 == length) {
                return Ok(Some(chunk.value.clone()));
            }
        }
        Ok(None)
    }

    /// The register with the batch that a proposer would adopt, if any holder has accepted one.
    ///
    /// Ballots keep rising through ring changes, but members that a forced recovery has given up may have had higher ones than the
    /// survivors. Among copies of one batch, an unsettled one still has the deltas.
    pub(super) fn newest_register(&self, partition: PartitionId) -> Option<&Register> {
        let stores = || self.0.iter().map(|(_, store)| store).filter(move |store| store.is_holder(partition, store.member()));

        // Ballots may have started over since a former holder voted, and its copy may not know that the partition has moved.
        let latest = stores().max_by_key(|store| store.epoch())?;
        let holders = stores().filter(|store| latest.is_holder(partition, store.member()));

        let ranked = holders.filter_map(|store| {
            let register = store.register(partition);
            let rank = (store.forced_recoveries(), register.votes().accepted_ballot()?, register.unsettled().len());
            Some((rank, register))
        });
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, register)| register)
    }

    /// True if the partition's clock has the dot in any copy.
    pub(super) fn has_seen(&self, partition: PartitionId, dot: Dot) -> bool {
        self.0.iter().any(|(_, store)| store.clock(partition).contains(dot))
    }

    pub(super) fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.0[0].1.partitions())
    }

    fn replicas(&mut self, key: &Bytes) -> impl Iterator<Item = Result<StoredKey, CopiesError>> {
        let partition = self.partition_of(key);
        self.0
            .iter_mut()
            .map(move |(name, store)| store.read(partition, key).map_err(|error| CopiesError::Disk(name.clone(), error)))
    }
}
