//! The peer's support for large objects (`crate::object`): it lists internal keys for the collector, and keeps clients from
//! them.

use super::cluster::health::Criterion;
use super::{Call, Effect, Origin, Peer, PeerMessage};
use crate::broken::mutant;
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::journal_key::JournalKey;
use crate::message::key_group::{KeyGroup, ObjectChanges, Retirements};
use crate::message::library_key::is_library_key;
use crate::message::{
    Failure, FailureKind, KeyStep, Lsn, ObjectId, PlainRead, Request, StepWrite, Why, check_no_manifest, check_unreserved,
    is_reserved_name,
};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{KeyWalk, Store};
use bytes::Bytes;

/// Keeps a message under 100 kB.
const RETIRED_PER_MESSAGE: usize = 4_096;

impl Peer {
    /// The owned partitions that have internal keys, and whether this peer is the first live owner of each.
    pub fn partitions_to_collect(&self) -> Vec<(PartitionId, bool)> {
        let cluster = &self.env.cluster;
        let is_first =
            |partition| cluster.owners_of(partition).iter().find(|owner| cluster.is_live(**owner)) == Some(&cluster.me());
        cluster
            .partitions()
            .filter(|partition| cluster.is_owner(*partition) && self.replica.store().internal_keys(*partition) > 0)
            .map(|partition| (partition, is_first(partition)))
            .collect()
    }

    /// The owners of a key, nearest first and a slow one last, without other members that are down or stuck.
    pub(crate) fn available_owners(&self, key: &[u8]) -> Vec<MemberId> {
        let cluster = &self.env.cluster;
        let owners = self.topology().map_or(&[][..], |_| cluster.owners_of(cluster.partition_of(key)));
        let health = self.env.health();

        let is_available = |owner: &MemberId| *owner == cluster.me() || health.meets(*owner, Criterion::Serving);
        let mut available = cluster.nearest_first(owners.iter().copied().filter(is_available));
        available.sort_by_key(|owner| health.is_passed_over(*owner, owners));
        available
    }

    /// The next page of a partition's internal keys, each with its approximate size. `None` while its index is being loaded, which
    /// the next step starts.
    pub fn list_internal(&mut self, partition: PartitionId, after: &[u8]) -> Option<Vec<(Bytes, u64)>> {
        let store = self.replica.store_mut();
        store.ensure_loaded(partition).then(|| store.list_internal(partition, after, SCAN_PAGE_KEYS_MAX))
    }

    /// Like [`Peer::list_internal`], for the chunks and table pages of a group.
    pub fn list_group(&mut self, partition: PartitionId, group: KeyGroup) -> Option<Vec<(Bytes, u64)>> {
        let store = self.replica.store_mut();
        store.ensure_loaded(partition).then(|| store.list_group(partition, group))
    }

    /// See [`Store::walk_sizes`]. `None` while the partition's index is being loaded, as for [`Peer::list_internal`].
    pub(crate) fn walk_sizes(
        &mut self,
        partition: PartitionId,
        walk: &mut KeyWalk,
        budget: &mut usize,
        mut visit: impl FnMut(&Store, &[u8], u64),
    ) -> Option<bool> {
        let store = self.replica.store_mut();
        store.ensure_loaded(partition).then(|| store.walk_sizes(partition, walk, budget, |key, bytes| visit(store, key, bytes)))
    }

    /// Reports the next write of the key as a change of this object.
    pub fn watch_manifest(&mut self, key: &Bytes, id: ObjectId) {
        self.replica.store_mut().watch_manifest(self.env.cluster.partition_of(key), key, id);
    }

    /// Returns the changes since the last call. The next timer announces the `retired` objects to the other collectors.
    pub fn exchange_object_changes(&mut self, retired: Vec<ObjectId>) -> ObjectChanges {
        self.replica.store_mut().note_retired(&retired);
        self.retired_objects.extend(retired);
        self.replica.store_mut().take_object_changes()
    }

    /// Announces retired objects, whose stripes may be at any member. A member that misses this finds them in its next walk.
    pub(super) fn announce_retired_objects(&mut self, outbox: &mut Vec<Effect>) {
        for ids in std::mem::take(&mut self.retired_objects).chunks(RETIRED_PER_MESSAGE) {
            mutant!(RetirementUnannounced, return);
            self.announce_retirements(Retirements { ids: ids.to_vec(), ..Retirements::default() }, outbox);
        }
    }

    /// Adds the local collector's last report, which every announcement repeats.
    pub(super) fn announce_retirements(&self, mut retirements: Retirements, outbox: &mut Vec<Effect>) {
        let cluster = &self.env.cluster;
        retirements.pending_bytes = self.eviction.pending_chunks.reported_by(cluster.me());
        let to = cluster.links().keys().copied();
        outbox.push(Effect::Send { to: to.collect(), message: PeerMessage::Retired(retirements), after: Lsn(0) });
    }
}

/// Keeps clients from internal keys and from forging manifests.
#[inline]
pub(super) fn check_access(from: Origin, call: &Call) -> Result<(), Failure> {
    match call {
        _ if matches!(from.client, Origin::OBJECTS_CLIENT | Origin::EVICTION_CLIENT) => Ok(()),
        _ if let Some(transaction) = call.transaction() => transaction.steps.iter().try_for_each(check_step),
        Call::Reads(keys) => keys.iter().try_for_each(|key| check_unreserved(key, None)),
        Call::Updates(call) => call.updates.iter().try_for_each(|update| check_unreserved(&update.key, None)),
        _ => call.request().map_or(Ok(()), check_request),
    }
}

#[inline]
fn check_request(request: &Request) -> Result<(), Failure> {
    match request {
        Request::Write(write) => check_unreserved(&write.key, write.body()),
        Request::Read(PlainRead { key, .. }) if is_reserved_name(key) => check_reserved_read(key),
        Request::Read(_) => Ok(()),
        Request::Why(Why { key, .. }) => check_unreserved(key, None),
        Request::Scan { .. } | Request::Query(_) | Request::Ring | Request::Status | Request::Describe | Request::Form(_) => Ok(()),
    }
}

fn check_reserved_read(key: &[u8]) -> Result<(), Failure> {
    if is_open_to_clients(key) { Ok(()) } else { check_unreserved(key, None) }
}

fn check_step(step: &KeyStep) -> Result<(), Failure> {
    match &step.write {
        _ if step.writes_record() => return Ok(()),
        Some(StepWrite::Evict) => {
            return Err(Failure::new(FailureKind::BadRequest, "only peers evict keys; delete the key instead"));
        }
        Some(StepWrite::Restore(packed, _)) => check_no_manifest(packed)?,
        _ => {}
    }

    let is_open = is_reserved_name(&step.key) && is_open_to_clients(&step.key);
    check_unreserved(if is_open { &[] } else { &step.key }, step.body())
}

/// The frontend of the serial databases, a backup and a restore reach journals and libraries as clients, with the rights of a token.
fn is_open_to_clients(key: &[u8]) -> bool {
    JournalKey::database(key).is_some() || is_library_key(key)
}
