//! The access to a peer that large objects need, beyond that of other operations.

use crate::backend::{Backend, Retry};
use crate::limits::{
    OBJECT_CHUNK_BYTES, OBJECT_LEASE_MS, OBJECT_RETRY_MS, OBJECT_STRIPE_CHUNKS, OBJECT_WINDOW_CHUNKS, UPLOAD_LIFETIME_MS,
};
use crate::message::key_group::{KeyGroup, ObjectChanges};
use crate::message::{Failure, FailureKind, Manifest, ObjectId, PlainRead, Quorum, Reply, Request, key_name};
use crate::ring::{PartitionId, routing_key};
use bytes::Bytes;
use std::time::Duration;

/// A [`Backend`] that calls the local peer as `Origin::OBJECTS_CLIENT`, which may use internal keys.
///
/// Requests and transactions start when they are made, and run even if their future is dropped. Only a read or write of a chunk
/// may be queued, and is skipped if it is dropped meanwhile. Every future completes, with a failure if the peer stops.
pub trait ObjectBackend: Backend + Clone {
    /// A request in flight.
    type Call: Future<Output = Reply>;

    /// Like [`Backend::call`], for a request that a stream keeps in its window.
    fn start(&self, request: Request) -> Self::Call;

    /// See `Peer::partitions_to_collect`.
    fn partitions_to_collect(&self) -> impl Future<Output = Vec<(PartitionId, bool)>>;

    /// See `Peer::list_internal`.
    fn list_internal(&self, partition: PartitionId, after: Bytes) -> impl Future<Output = Option<Vec<(Bytes, u64)>>>;

    /// See `Peer::list_group`.
    fn list_group(&self, partition: PartitionId, group: KeyGroup) -> impl Future<Output = Option<Vec<(Bytes, u64)>>>;

    /// See `Peer::watch_manifest`.
    fn watch_manifest(&self, key: Bytes, id: ObjectId) -> impl Future<Output = ()>;

    /// See `Peer::exchange_object_changes`.
    fn exchange_changes(&self, retired: Vec<ObjectId>) -> impl Future<Output = ObjectChanges>;

    /// A number that no peer draws twice.
    fn random(&self) -> u128;

    /// The sizes and times to use.
    fn settings(&self) -> Settings;
}

/// Sizes and times. `crate::limits` explains the defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The chunk size of new objects.
    pub chunk_bytes: u32,
    /// The chunks per stripe of new objects.
    pub stripe_chunks: u32,
    /// Chunks in flight per stream.
    pub window: usize,
    /// How long unreferenced chunks are kept after an upload or download last renewed its lease, in milliseconds.
    pub lease_ms: u64,
    /// The time within which a multipart upload must be completed, in milliseconds.
    pub upload_lifetime_ms: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            chunk_bytes: OBJECT_CHUNK_BYTES,
            stripe_chunks: OBJECT_STRIPE_CHUNKS,
            window: OBJECT_WINDOW_CHUNKS,
            lease_ms: OBJECT_LEASE_MS,
            upload_lifetime_ms: UPLOAD_LIFETIME_MS,
        }
    }
}

/// The [striping](Manifest::striping) of a new object. Its first stripe stays with its key, unless that has a hash tag: names such
/// as `backup/{GUID}/block` would put a whole data set into one partition.
pub(super) fn striping_for(backend: &impl ObjectBackend, key: &[u8]) -> u32 {
    let is_spread = routing_key(key) != key_name(key);
    Manifest::striping(backend.settings().stripe_chunks, is_spread)
}

/// The retries that carry one step of a stream over the failure of another peer.
pub(super) fn retries(backend: &impl Backend) -> Retry {
    Retry::inside_peer(backend, Duration::from_millis(OBJECT_RETRY_MS))
}

/// The failure of a stream whose step has failed for good. It is not `Unknown`, since only publication changes what users see.
pub(super) fn unpublished(failure: Failure) -> Failure {
    if failure.kind != FailureKind::Unknown {
        return failure;
    }
    let message = format!("the upload failed and the key is unchanged (a part of it reported: {failure})");
    Failure::new(FailureKind::Unavailable, message)
}

/// A read of a whole key. A retried chunk may have siblings, but they are equal, and so read as one value.
pub(super) fn get(key: Bytes, r: Quorum) -> Request {
    get_in_session(key, r, Bytes::new())
}

pub(super) fn get_in_session(key: Bytes, r: Quorum, session: Bytes) -> Request {
    Request::Read(PlainRead { r, session, last_writer_wins: false, ..PlainRead::of_value(key) })
}
