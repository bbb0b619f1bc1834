//! Reads the keys of a stopped peer without changing its data directory.

use super::CheckError;
use super::read_only::ReadOnlyDisk;
use super::records::Records;
use crate::consensus::Register;
use crate::membership::{RECOVERY_EPOCHS, RingConfig, Topology};
use crate::ring::{Change, ClusterId, MemberId, PartitionId};
use crate::storage::index::Index;
use crate::storage::io::disk::{Disk, DiskError};
use crate::storage::log::error::{ADVICE, RecoveryError};
use crate::storage::log::location::Location;
use crate::storage::maintenance::compaction::cold::find;
use crate::storage::meta::identity::load_identity;
use crate::storage::recovery::replay::{Replayed, replay_log};
use crate::vclock::{DotSet, Entry, unpack};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The state that a startup would recover from a data directory. Its whole index is in memory.
pub struct StoppedStore<D: Disk> {
    disk: D,
    member: MemberId,
    cluster: ClusterId,
    topology: Topology,
    index: Index,
    records: Records<D::File>,
    /// The packed versions of keys whose indexed record is only the base of later deltas.
    changed: BTreeMap<(PartitionId, Bytes), Bytes>,
    /// The entries and hints in the remaining log of partitions whose checkpoint files are corrupt.
    salvaged: BTreeMap<(PartitionId, Bytes), Entry>,
}

/// Why a data directory cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoppedStoreError {
    /// The directory is unreadable, is not a data directory, or has a newer format.
    #[error(transparent)]
    Unusable(#[from] CheckError),
    /// The directory's peer has never been in a cluster.
    #[error("its peer has never been in a cluster")]
    NotFormed,
    /// The directory's peer could not start.
    #[error("its log is corrupt: {0}")]
    Corrupt(String),
}

/// A key as one store holds it.
#[derive(Clone, Debug, Default)]
pub struct StoredKey {
    /// The merge of its replica and its hint. The context is filled, unless the replica's record is corrupt.
    pub entry: Entry,
    /// The hash of the replica's live state, which is equal on equal replicas; 0 if there is none.
    pub hash: u64,
    /// True if a record of it is corrupt, so that `entry` may lack versions.
    pub is_corrupt: bool,
}

impl<D: Disk> StoppedStore<D> {
    /// Replays the log in memory. Blocks. No other process may be writing to the directory.
    ///
    /// # Errors
    /// If a peer could not start in the directory, or would have no data.
    pub fn open(disk: D) -> Result<StoppedStore<D>, StoppedStoreError> {
        let identity = load_identity(&disk).map_err(CheckError::from)?.ok_or(CheckError::NoStore)?;
        let read_only = &ReadOnlyDisk { disk: &disk, first_segment: identity.first_segment };
        let Replayed { replay, recovered, .. } = replay_log(read_only, &identity)?;
        let cold = find(read_only)?;
        if let Some(reason) = replay.invalid {
            return Err(StoppedStoreError::Corrupt(reason));
        }

        let index = replay.index.unwrap_or_default();
        let formed @ &Change::Formed { cluster, .. } = index.membership().first().ok_or(StoppedStoreError::NotFormed)?;
        let config = index.ring_state().map_or_else(|| RingConfig::initial(formed), |state| state.config().clone());
        let topology = Topology::new(formed, config, None).map_err(|error| StoppedStoreError::Corrupt(error.to_string()))?;

        let mut salvaged: BTreeMap<(PartitionId, Bytes), Entry> = BTreeMap::new();
        for (partition, partial) in replay.lost {
            let (entries, hints) = partial.into_parts();
            let hints = hints.into_iter().map(|(key, hint)| (key, hint.entries.merge_into(Entry::default())));
            for (key, entry) in entries.into_iter().chain(hints) {
                salvaged.entry((partition, key)).or_default().merge(entry);
            }
        }

        let records = Records::new(recovered.segments.iter().copied().chain(cold.iter().map(|segment| segment.info)).collect());
        let changed = replay.dirty_keys.into_iter().map(|dirty| ((dirty.partition, dirty.key), dirty.packed)).collect();
        Ok(StoppedStore { disk, member: identity.member, cluster, topology, index, records, changed, salvaged })
    }

    /// The member that the directory belongs to.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// The cluster that the directory belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The number of forced recoveries that the directory's peer has learned of.
    pub(crate) fn forced_recoveries(&self) -> u64 {
        self.epoch() / RECOVERY_EPOCHS
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.topology.config().epoch
    }

    /// The cluster's partition count.
    pub fn partitions(&self) -> u16 {
        self.index.partitions().len() as u16
    }

    /// The number of a partition's owners, if this store was one of them and had lost none of its data.
    ///
    /// # Panics
    /// Here and below, if the partition does not exist.
    pub fn complete_replica_of(&self, partition: PartitionId) -> Option<usize> {
        let owners = self.topology.routes()[usize::from(partition.0)].owners();
        (owners.contains(&self.member) && self.index.partition(partition).is_complete()).then_some(owners.len())
    }

    /// True if `member` holds the partition in the configuration that this store knows.
    pub(crate) fn is_holder(&self, partition: PartitionId, member: MemberId) -> bool {
        self.topology.routes()[usize::from(partition.0)].is_holder(member)
    }

    pub(crate) fn register(&self, partition: PartitionId) -> &Register {
        self.index.registers().get(partition)
    }

    pub(crate) fn clock(&self, partition: PartitionId) -> &DotSet {
        self.index.partition(partition).clock()
    }

    /// The keys with this prefix that have a replica or a hint here, including internal ones. They are unordered and may repeat.
    pub fn keys(&self, partition: PartitionId, prefix: &[u8]) -> impl Iterator<Item = Bytes> {
        let salvaged = self.salvaged.range((partition, Bytes::new())..).take_while(move |((other, _), _)| *other == partition);
        let others = self.index.hints().in_partition(partition).map(|(key, _)| key).chain(salvaged.map(|((_, key), _)| key));
        let replicas = self.index.partition(partition).trie().scan(prefix, None).map(|(key, _)| key.into());
        replicas.chain(others.filter(move |key| key.starts_with(prefix)).cloned())
    }

    /// Reads a key.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn read(&mut self, partition: PartitionId, key: &Bytes) -> Result<StoredKey, DiskError> {
        let id = (partition, key.clone());
        let hash = self.index.partition(partition).trie().get(key).map_or(0, |slot| slot.hash);
        let replica = match self.changed.get(&id) {
            Some(packed) => unpack(packed).ok(),
            None => self.read_entry(self.index.location(partition, key), partition, key, false)?,
        };

        let hint = self.read_entry(self.index.hints().get(&id).map(|hint| hint.location), partition, key, true)?;
        let is_corrupt = replica.is_none() || hint.is_none();
        let hint = self.index.hints().get(&id).map(|indexed| indexed.deltas.merge_into(hint.unwrap_or_default()));

        // Without its versions, the replica's clock would delete them from the other copies.
        let mut entry = replica.map_or_else(Entry::default, |replica| {
            let mut context: DotSet = self.index.context(partition, key);
            context.union_with(self.index.partition(partition).clock());
            Entry::new(replica.split().0, context)
        });
        if let Some(hint) = hint {
            entry.merge(hint);
        }
        if let Some(salvaged) = self.salvaged.get(&id) {
            entry.merge(salvaged.clone());
        }

        Ok(StoredKey { entry, hash, is_corrupt })
    }

    /// The entry at a location, which is empty if there is none; `None` if it is corrupt.
    fn read_entry(
        &mut self,
        location: Option<Location>,
        partition: PartitionId,
        key: &[u8],
        is_hint: bool,
    ) -> Result<Option<Entry>, DiskError> {
        let Some(location) = location else { return Ok(Some(Entry::default())) };
        let record = self.records.read(&self.disk, location, partition, key, is_hint)?;
        Ok(record.ok().and_then(|(_, packed)| unpack(&packed).ok()))
    }
}

impl From<RecoveryError> for StoppedStoreError {
    fn from(error: RecoveryError) -> StoppedStoreError {
        match error {
            RecoveryError::Disk(error) => CheckError::Disk(error).into(),
            newer @ RecoveryError::Newer { .. } => CheckError::Newer(newer).into(),
            // The advice is for a peer that fails to start, and would change the directory.
            corrupt => StoppedStoreError::Corrupt(corrupt.to_string().trim_end_matches(ADVICE).trim_end_matches(". ").into()),
        }
    }
}
