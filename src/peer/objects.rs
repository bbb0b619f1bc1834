//! The peer's support for large objects (`crate::object`): it lists internal keys for the collector, and keeps clients from them.

use super::{Origin, Peer};
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::{Expire, Failure, Get, Remove, Request, Update, Why, check_unreserved};
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;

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

    /// The live owners of a key, in preference order.
    pub(crate) fn live_owners(&self, key: &[u8]) -> Vec<MemberId> {
        let cluster = &self.env.cluster;
        let owners = self.topology().map_or(&[][..], |_| cluster.owners_of(cluster.partition_of(key)));
        owners.iter().copied().filter(|owner| cluster.is_live(*owner)).collect()
    }

    /// The next page of a partition's internal keys, each with its approximate size. `None` while its index is being loaded, which
    /// the next step starts.
    pub fn list_internal(&mut self, partition: PartitionId, after: &[u8]) -> Option<Vec<(Bytes, u64)>> {
        let store = self.replica.store_mut();
        store.ensure_loaded(partition).then(|| store.list_internal(partition, after, SCAN_PAGE_KEYS_MAX))
    }
}

/// Refuses a client's request that names an internal key or forges a manifest.
#[inline]
pub(super) fn check_request(from: Origin, request: &Request) -> Result<(), Failure> {
    match request {
        _ if from.client == Origin::OBJECTS_CLIENT => Ok(()),
        Request::Put(put) => check_unreserved(&put.key, Some(&put.body)),
        Request::Get(Get { key, .. })
        | Request::Remove(Remove { key, .. })
        | Request::Update(Update { key, .. })
        | Request::Expire(Expire { key, .. })
        | Request::Why(Why { key, .. }) => check_unreserved(key, None),
        Request::List(_) | Request::Ring | Request::Status | Request::Describe | Request::Form(_) => Ok(()),
    }
}
