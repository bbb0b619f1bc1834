//! The cluster's formation, the ring state, and the sizes from which ring changes are planned.

use super::Store;
use crate::membership::{PartitionUsage, Resources, RingConfig, RingState};
use crate::message::Lsn;
use crate::ring::{Change, PartitionId};
use crate::storage::codec::encode_change;
use crate::storage::log::record::{Batch, Record};
use crate::storage::meta::completeness::ReplicaCompleteness;
use bytes::BytesMut;

impl Store {
    /// The membership list; empty until the cluster is formed.
    pub fn membership(&self) -> &[Change] {
        self.index.membership()
    }

    /// Logs the first membership change, which takes effect once the returned LSN is durable. Panics if there already is one.
    pub fn append_membership(&mut self, change: &Change) -> Lsn {
        self.form(change, &Record::Formation(&encode_change(change)))
    }

    /// Atomically logs a running cluster's formation and ring state. Unless this member is a founder, the same record marks every
    /// partition incomplete, so that no crash leaves an empty replica that counts towards reads. Panics if already formed.
    pub fn join_cluster(&mut self, formed: &Change, state: &RingState) -> Lsn {
        let Change::Formed { partitions, founders, .. } = formed;
        let is_founder = founders.iter().any(|founder| founder.member == self.member());
        let incomplete = if is_founder { 0 } else { *partitions };

        let mut batch = BytesMut::new();
        Batch::push(&mut batch, &Record::Formation(&encode_change(formed)));
        Batch::push(&mut batch, &Record::RingState(&state.encode()));
        for partition in 0..incomplete {
            Batch::push(&mut batch, &Record::Completeness { partition, epoch: 0, incomplete: true, partners: &[] });
        }
        let position = self.form(formed, &Record::Batch(Batch::new(&batch).expect("freshly encoded data is valid")));

        self.index.set_ring_state(state.clone());
        for partition in 0..incomplete {
            self.index.partition_mut(PartitionId(partition)).set_completeness(ReplicaCompleteness::lost());
        }
        position
    }

    /// Logs `record`, which contains the formation, and creates the partitions.
    fn form(&mut self, formed: &Change, record: &Record<'_>) -> Lsn {
        assert!(self.index.membership().is_empty(), "a peer is formed once");
        let (position, _) = self.append(record);
        self.want_sync(position);

        let Change::Formed { cluster, .. } = formed;
        // The identity must wait for the record: startup rejects a cluster ID that the log does not contain.
        self.identity.schedule_cluster(*cluster, position);
        self.index.apply_membership(formed.clone());
        position
    }

    /// The newest ring state. `None` until the cluster is formed, and in a directory whose release did not always log one.
    pub fn ring_state(&self) -> Option<&RingState> {
        self.index.ring_state()
    }

    /// Replaces the ring state, and requests a sync in every mode. Panics if the store is not formed.
    /// Its record names the format of the directory, and no later record is durable before it.
    pub fn set_ring_state(&mut self, state: &RingState) -> Lsn {
        assert!(!self.index.membership().is_empty(), "a ring state follows the formation");
        let (position, _) = self.append(&Record::RingState(&state.encode()));
        self.want_sync(position);
        self.index.set_ring_state(state.clone());
        position
    }

    /// The ring state, which a formed store need not have logged yet.
    pub(crate) fn ring_state_or_initial(&self) -> Option<RingState> {
        let formed = self.membership().first()?;
        Some(self.ring_state().cloned().unwrap_or_else(|| RingState::new(RingConfig::initial(formed), Some(self.actor()))))
    }

    /// True if the partition has any key, context or clock here. Hints do not count.
    pub fn has_replica(&self, partition: PartitionId) -> bool {
        let state = self.index.partition(partition);
        !state.clock().is_empty() || !state.contexts().is_empty() || state.summary().count > 0
    }

    /// The size of a replica, loaded or not. Hints do not count, and internal keys count only towards the bytes.
    pub fn partition_usage(&self, partition: PartitionId) -> PartitionUsage {
        let state = self.index.partition(partition);
        PartitionUsage {
            partition: partition.0,
            keys: state.user_keys(),
            disk_bytes: state.record_bytes(),
            memory_bytes: state.bytes() as u64,
            is_complete: state.is_complete(),
        }
    }

    /// The keys of a replica in each database other than 0 that has any, as partition, database and keys.
    pub(crate) fn database_keys(&self, partition: PartitionId) -> impl Iterator<Item = (u16, u8, u32)> {
        let counts = (0..).zip(self.index.partition(partition).keys_by_database());
        counts.filter(|(database, keys)| *database != 0 && *keys != 0).map(move |(database, keys)| (partition.0, database, keys))
    }

    /// The remaining capacity, as of the last memory accounting pass and disk measurement.
    pub fn resources(&self) -> Resources {
        Resources { memory_free: self.budget.free_bytes() as u64, disk_free: self.space.available(&self.log) }
    }
}

#[cfg(test)]
mod tests;
