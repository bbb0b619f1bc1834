//! Questions about the state of the server, which the driver answers at once, outside a batch.

use crate::membership::RingReport;
use crate::message::key_group::{KeyGroup, ObjectChanges};
use crate::message::{DatabaseId, Failure, ObjectId};
use crate::object::ObjectUsage;
use crate::ring::{MemberId, PartitionId};
use crate::server::ClientRouting;
use crate::server::survey::KeyCounts;
use crate::server::{MasterScope, Readiness, Survey, Usage};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot::Sender;

/// A query, with the channel for its answer.
#[derive(Debug)]
pub(in crate::server) enum Query {
    /// This peer's metrics.
    Metrics(Sender<String>),
    /// This peer's memory use and key counts.
    Usage(Sender<Usage>),
    /// This peer's view of the membership.
    RingReport(Sender<RingReport>),
    /// This peer's current abilities.
    Readiness(Sender<Readiness>),
    /// The status of every member.
    Survey(Sender<Arc<Survey>>),
    /// See `LocalClient::survey_with_activity`.
    Activity(Sender<Arc<Survey>>),
    /// The number of keys in the cluster. Without one, the channel is closed.
    KeyCounts(Sender<KeyCounts>),
    /// See `Store::sample_key`.
    SampleKey(DatabaseId, f64, Sender<Option<Bytes>>),
    /// Whether the peer takes new work.
    Admission(Sender<Result<(), Failure>>),
    /// The garbage collector's last report.
    ObjectUsage(Sender<ObjectUsage>),
    /// See `Objects::http_address_of_owner`.
    HttpAddressOfOwner(Bytes, Sender<Option<String>>),
    /// See `LocalClient::announce_redis_address`.
    AnnounceRedisAddress(RedisPort, Option<String>, Sender<Arc<ClientRouting>>),
    /// See `LocalClient::redis_addresses`.
    RedisAddresses(RedisPort, Sender<BTreeMap<MemberId, String>>),
    /// See `LocalClient::choose_master`.
    ChooseMaster(RedisPort, MasterScope, Sender<Option<(MemberId, String)>>),
    /// See `LocalClient::has_substitute`.
    HasSubstitute(RedisPort, Sender<bool>),
    /// See `LocalClient::report_diversion`.
    ReportDiversion(RedisPort, Sender<()>),
    /// See `LocalClient::report_referral`.
    ReportReferral(MemberId, Sender<()>),
    /// See `Peer::partitions_to_collect`.
    PartitionsToCollect(Sender<Vec<(PartitionId, bool)>>),
    /// See `Peer::list_group`.
    ListGroup(PartitionId, KeyGroup, Sender<Option<Vec<(Bytes, u64)>>>),
    /// See `Peer::watch_manifest`.
    WatchManifest(Bytes, ObjectId, Sender<()>),
    /// See `Peer::exchange_object_changes`.
    ObjectChanges(Vec<ObjectId>, Sender<ObjectChanges>),
    /// See `Peer::list_internal`.
    ListInternal(PartitionId, Bytes, Sender<Option<Vec<(Bytes, u64)>>>),
}

/// One of a peer's two Redis frontends. A Sentinel client must stay with its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::server) enum RedisPort {
    Sharded,
    Serial,
}
