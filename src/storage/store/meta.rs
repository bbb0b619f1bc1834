//! Logging changes to completeness, fences and member records.

use super::Store;
use crate::message::{Lsn, MemberRecord};
use crate::ring::{MemberId, PartitionId};
use crate::storage::log::record::{Batch, Record};
use crate::storage::meta::completeness::{CompletenessProgress, PullSources, ReplicaCompleteness};
use crate::storage::meta::fences::Fence;
use crate::storage::meta::members::with_logged_member;
use crate::vclock::{Actor, DotSet, Generation, Interval};
use bytes::BytesMut;

impl Store {
    /// True if this store has lost no write to the partition that it acknowledged.
    pub fn is_complete(&self, partition: PartitionId) -> bool {
        !self.index.has(partition) || self.index.partition(partition).is_complete()
    }

    /// The partition's completeness.
    pub fn completeness(&self, partition: PartitionId) -> &ReplicaCompleteness {
        self.index.partition(partition).completeness()
    }

    /// Records that a pull has durably copied all of an owner's data. `partner` is that owner and whether it was complete, or
    /// `None` if there is no other owner. `others` lists all other owners.
    pub fn record_exchange(
        &mut self,
        partition: PartitionId,
        partner: Option<(MemberId, bool)>,
        others: &[MemberId],
    ) -> (Lsn, CompletenessProgress) {
        self.record_pull(partition, partner, PullSources { owners: others.len() + 1, current: others, former: &[] })
    }

    /// Marks a partition incomplete and forgets its earlier pulls. Keeps its data and hints, and works while it is unloaded.
    pub fn mark_incomplete(&mut self, partition: PartitionId) {
        let lost = ReplicaCompleteness::lost();
        if *self.completeness(partition) != lost {
            self.append_completeness(partition, &lost);
            self.index.partition_mut(partition).set_completeness(lost);
        }
    }

    /// Like [`Store::record_exchange`], for a member that need not be one of the partition's owners yet. It is complete after pulls
    /// from N − W + 1 complete members of the sources, or doubtfully after pulls from all of them.
    pub(crate) fn record_pull(
        &mut self,
        partition: PartitionId,
        partner: Option<(MemberId, bool)>,
        sources: PullSources<'_>,
    ) -> (Lsn, CompletenessProgress) {
        let mut completeness = self.completeness(partition).clone();
        if let Some((partner, is_complete)) = partner.filter(|(partner, _)| sources.all().any(|source| source == *partner)) {
            completeness.note(partner, is_complete);
        }

        let progress = completeness.evaluate(sources);
        if matches!(progress, CompletenessProgress::Restored | CompletenessProgress::Doubtful) {
            completeness = ReplicaCompleteness::Complete;
        }

        if completeness == *self.completeness(partition) {
            return (Lsn(0), progress);
        }
        self.index.partition_mut(partition).set_completeness(completeness.clone());
        (self.append_completeness(partition, &completeness), progress)
    }

    pub(super) fn append_completeness(&mut self, partition: PartitionId, completeness: &ReplicaCompleteness) -> Lsn {
        let partners = completeness.encoded();
        let incomplete = *completeness != ReplicaCompleteness::Complete;
        let record = Record::Completeness { partition: partition.0, epoch: 0, incomplete, partners: &partners };
        let (position, _) = self.append(&record);
        self.want_sync(position);
        position
    }

    /// Drops a partition's data and hints, whether or not it is loaded, and marks it incomplete. Both changes are in one record, so
    /// that an emptied replica can never appear complete. The dot counter is kept (mutant `drop_counter`). The caller must first
    /// stop its pulls of the partition. Disk space is reclaimed in the background.
    pub fn reset_partition(&mut self, partition: PartitionId) -> Lsn {
        let mut batch = BytesMut::new();
        let partners = ReplicaCompleteness::lost().encoded();
        Batch::push(&mut batch, &Record::PartitionDropped { partition: partition.0, epoch: 0 });
        Batch::push(&mut batch, &Record::Completeness { partition: partition.0, epoch: 0, incomplete: true, partners: &partners });
        let (position, _) = self.append(&Record::Batch(Batch::new(&batch).expect("freshly encoded data is valid")));

        let dropped_bytes = self.index.partition(partition).record_bytes();
        self.index.clear(partition);
        self.release_detached(&mut { self.steps.keys });
        self.collections.remove_partition(partition);
        self.near_limit.remove_partition(partition);
        self.compaction.note_dropped(&self.index, dropped_bytes);
        self.index.partition_mut(partition).set_completeness(ReplicaCompleteness::lost());
        self.unsynced.forget_removed(partition);

        self.want_sync(position);
        position
    }

    /// The explicit contexts of a partition, in the order of their keys.
    pub fn contexts_of(&self, partition: PartitionId) -> impl Iterator<Item = &DotSet> {
        self.index.partition(partition).contexts().values()
    }

    /// Implements the mutant `skip_seen`: marks all of this store's dots from earlier generations as seen. This is wrong because
    /// other owners may hold writes that it lost.
    pub(super) fn skip_seen(&mut self) {
        let actor = self.actor();
        let generation = self.generation();
        for partition in self.index.partitions_mut() {
            partition.clock_mut().insert_interval(Interval { actor, first: 1, last: generation.base() });
        }
    }

    /// The lowest generation of `actor` whose messages are accepted; `None` if it is not fenced.
    pub fn fence(&self, actor: Actor) -> Option<Generation> {
        self.fences.lowest_accepted(actor)
    }

    /// All fences.
    pub fn fences(&self) -> impl Iterator<Item = (Actor, Fence)> {
        self.fences.iter().map(|(actor, fence)| (*actor, *fence))
    }

    /// Fences off the generations of `actor` before `below`. A fence only rises. In every sync mode, it may be relied on only once
    /// the returned LSN is durable. A `member` of 0 means unknown and keeps the recorded member.
    pub fn raise_fence(&mut self, actor: Actor, member: MemberId, below: Generation) -> Lsn {
        if let Some(position) = self.fences.raised_at(actor, below) {
            return position;
        }

        let member = self.fences.resolve_member(actor, member);
        let (position, _) = self.append(&Record::Fence { actor, member, below });
        self.want_sync(position);
        self.fences.insert(actor, member, below, position);
        position
    }

    /// The stored member records, including the local member's.
    pub fn members(&self) -> impl Iterator<Item = &MemberRecord> {
        self.members.iter()
    }

    /// Stores a newer member record if it changes the address, generation, actor or ended actors. The local generation is already
    /// in the identity. Nothing depends on this record's durability, so no sync is requested.
    pub fn store_member(&mut self, record: &MemberRecord) {
        if self.members.update(record, record.member == self.member()) {
            with_logged_member(record, |logged| {
                self.append(&Record::Member(logged));
            });
        }
    }
}
