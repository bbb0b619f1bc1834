//! The access to a cluster that Redis commands need, beyond that of other operations.

use super::reply_budget::ReplyBudget;
use crate::auth::Action;
use crate::message::channel::{ChannelCall, ChannelReply};
use crate::message::lock::{LockId, LockNeed, LockRequest};
use crate::message::update::{UpdateCall, UpdateReply};
use crate::message::values::BriefReply;
use crate::message::{DatabaseId, Failure, Manifest, Reply, Request, TransactionOutcome, TransactionRequest, TransactionResult};
use crate::object::Publication;
use crate::ops::Backend;
use crate::ops::s3::UploadId;
use bytes::Bytes;
use std::sync::Arc;

/// The rights of a user, for any thread. See [`RedisBackend`] for its methods.
#[allow(missing_docs, reason = "they are those of the backend")]
pub trait Authority: Send + Sync {
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure>;

    fn may(&self, action: Action<'_>) -> bool;

    fn user(&self) -> &str;
}

/// A user with all rights.
impl Authority for () {
    fn authorize(&self, _: Action<'_>) -> Result<(), Failure> {
        Ok(())
    }

    fn may(&self, _: Action<'_>) -> bool {
        true
    }

    fn user(&self) -> &str {
        "default"
    }
}

/// A shared [`Authority`].
pub type Authorizer = Arc<dyn Authority>;

/// A [`Backend`] with the rights of one user, and access to locks and large objects.
pub trait RedisBackend: Backend + Clone + 'static {
    /// Fails unless the user may do this.
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure>;

    /// True if the user may do this. A backend that counts refusals does not count this one.
    fn may(&self, action: Action<'_>) -> bool {
        self.authorize(action).is_ok()
    }

    /// The user's rights, for a script.
    fn authorizer(&self) -> Authorizer;

    /// The user's name, for the log.
    fn user(&self) -> &str;

    /// Runs up to `RESP_CONCURRENT_KEYS` majority reads of whole keys at the same time, and returns their replies in order.
    fn read_all(&self, keys: Vec<Bytes>) -> impl Future<Output = Vec<BriefReply>>;

    /// Like [`RedisBackend::read_all`], for updates of distinct keys. They start at once.
    fn update_all(&self, call: UpdateCall) -> impl Future<Output = Vec<UpdateReply>>;

    /// Waits until the connection has room for replies of this many bytes. The caller must hold no lock.
    fn reserve_replies(&self, _bytes: usize) -> impl Future<Output = ()> {
        async {}
    }

    /// The memory of the connection's replies. `None` if they have no limit.
    fn reply_budget(&self) -> Option<Arc<dyn ReplyBudget>> {
        None
    }

    /// Runs a call that has been authorized. Calls take effect in the order of their first polls.
    fn call_channels(&self, call: ChannelCall) -> impl Future<Output = ChannelReply>;

    /// False until the peer has formed or joined a cluster. Calls on channels fail until then.
    fn is_in_cluster(&self) -> bool;

    /// The peer's hybrid clock at the last response or later, in Unix milliseconds. Locks carry it from each holder to the next.
    /// `None` while the peer has evidence that its clock is wrong.
    fn hybrid_ms(&self) -> Option<u64>;

    /// The number of keys that the peer's replicas have in a database, for estimates; 0 if it is unknown.
    fn local_keys(&self, _: DatabaseId) -> impl Future<Output = u64> {
        async { 0 }
    }

    /// The number of keys in a database, summed over all partitions, with the expired ones that have not been reclaimed. `None` if
    /// a partition has no reachable owner. The default is right for a peer that has all partitions.
    fn cluster_keys(&self, database: DatabaseId) -> impl Future<Output = Option<u64>> {
        async move { Some(self.local_keys(database).await) }
    }

    /// The key at a fraction of those that the peer's replicas have in a database, if it can tell. It may have expired.
    fn sample_key(&self, _: DatabaseId, _fraction: f64) -> impl Future<Output = Option<Bytes>> {
        async { None }
    }

    /// An id that no other lock request of this process has.
    fn next_lock_id(&self) -> LockId;

    /// Waits for a lock. False if a fault has ended the wait, or may let another peer have the lock too.
    fn lock(&self, lock: LockRequest) -> impl Future<Output = bool>;

    /// Like [`Backend::transact`], under the shared locks of the transaction's keys.
    fn transact_locked(&self, transaction: TransactionRequest, need: LockNeed) -> impl Future<Output = TransactionResult>;

    /// Like [`Backend::call`], for a caller that has the lock of the request's key.
    fn call_locked(&self, request: Request) -> impl Future<Output = Reply>;

    /// Releases a lock under which this many commands have run. The lock may not have been granted, or even requested.
    fn unlock(&self, id: LockId, commands: u32);

    /// Stores the data of the object `prefix`, if there is one, followed by `data`.
    fn upload(
        &self,
        publication: Publication,
        prefix: Option<Manifest>,
        data: Bytes,
    ) -> impl Future<Output = Result<Uploaded, Failure>>;

    /// Aborts a multipart upload to `key`, if it is still in progress.
    fn abort_upload(&self, key: Bytes, id: UploadId) -> impl Future<Output = Result<(), Failure>>;

    /// Passes an object's data to `visit`, in order, until that returns false.
    fn download(&self, object: Manifest, visit: impl FnMut(&[u8]) -> bool) -> impl Future<Output = Result<(), Failure>>;
}

/// The result of [`RedisBackend::upload`].
#[derive(Debug)]
pub enum Uploaded {
    /// The whole value, which fits an ordinary one. Nothing has been written.
    Small(Bytes),
    /// The outcome of the publication.
    Object(TransactionOutcome),
}
