//! Connects the operations of a task to its peer.

use crate::plan::Plan;
use crate::request::NativeRequest;
use crate::workload::redis::races::LINEARIZABLE_PREFIX;
use crate::world::calls::{self, DELAYED_CLIENT, FrontendCall, LOCAL_CLIENT};
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::Failure;
use henge::unstable::abandonment::SharedRequester;
use henge::unstable::auth::Action;
use henge::unstable::changes::{ChangesRequest, ChangesResult, FeedBackend};
use henge::unstable::message::{
    BriefReply, ChannelCall, ChannelReply, LockId, LockNeed, LockRequest, LockedCall, Manifest, Reply, Request, TransactionRequest,
    TransactionResult, UpdateCall, UpdateReply,
};
use henge::unstable::object::{Download, Publication, Upload};
use henge::unstable::ops::{Backend, Runtime};
use henge::unstable::peer::Call;
use henge::unstable::redis::{Authorizer, Feature, Policy, Quorums, RedisBackend, Shared, Uploaded};
use henge::unstable::ring::DatabaseId;
use henge::unstable::s3::{Buckets, UploadId};
use henge::unstable::vclock::CheckedTime;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The chunks that a download fetches ahead.
const PREFETCH: usize = 2;

/// The backend of a frontend that runs in a peer's process, for a user with all rights.
#[derive(Clone)]
pub(crate) struct Frontend {
    pub task: Task,
    /// True once a hint has counted towards the quorum of a write that is not a Redis command.
    pub(super) has_hinted_write: Rc<Cell<bool>>,
    /// The delay of each request that follows the first under a lock (microseconds).
    pub(super) stall: u64,
    /// True at a serial port, which serves no other database here.
    pub(super) writes_only_database_0: bool,
}

/// The state that the connections to one process share.
pub(crate) struct Listener {
    pub(super) shared: Rc<Shared>,
    pub buckets: Rc<Buckets>,
    /// The client id of the calls without a lock.
    client: u64,
    last_lock_id: Cell<u64>,
}

pub(super) fn policy(quorums: Quorums) -> Policy {
    Policy { allowed: vec![Feature::Scripts], linearizable: vec![LINEARIZABLE_PREFIX.into()], quorums, ..Policy::default() }
}

impl Listener {
    /// In a healthy run no call is delayed, since on slow links that would hold locks for far longer than in a real process.
    pub(super) fn new(node: usize, plan: &Plan) -> Listener {
        let client = if plan.is_fault_free() { LOCAL_CLIENT } else { DELAYED_CLIENT };
        Listener {
            shared: Rc::new(Shared::new(policy(Quorums::default()), node as u64)),
            buckets: Rc::new(Buckets::with_sizes(plan.s3.map(|s3| s3.sizes).unwrap_or_default())),
            client,
            last_lock_id: Cell::new(0),
        }
    }
}

impl Frontend {
    pub fn new(task: Task) -> Frontend {
        Frontend { task, has_hinted_write: Rc::default(), stall: 0, writes_only_database_0: false }
    }

    /// Delays the requests under a lock by this many microseconds.
    pub fn stalling(self, stall: u64) -> Frontend {
        Frontend { stall, ..self }
    }

    /// Runs the request of a native client.
    pub async fn request(&self, request: NativeRequest) -> Reply {
        self.call(request.into()).await
    }

    fn observe(&self, reply: Reply) -> Reply {
        if matches!(&reply, Reply::Written(receipt) if !receipt.stood_in.is_empty()) {
            self.has_hinted_write.set(true);
        }
        reply
    }

    /// Waits as long as a request or reply of this listener takes.
    async fn delay(&self) {
        let (node, client) = (self.task.node, self.task.listener.client);
        if client != LOCAL_CLIENT {
            self.task.wait(self.task.query(move |world| world.client_delay(node, client)).await).await;
        }
    }
}

impl Backend for Frontend {
    type Runtime = Frontend;

    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        let call = calls::Call::Frontend(FrontendCall::Request(request));
        let reply = self.task.send(self.task.listener.client, call, calls::Response::into_reply);
        async move { self.observe(reply.await) }
    }

    fn transact(&self, transaction: TransactionRequest) -> impl Future<Output = TransactionResult> {
        let call = calls::Call::Frontend(FrontendCall::Transaction(transaction));
        self.task.send(self.task.listener.client, call, calls::Response::into_transaction_result)
    }

    fn requester(&self) -> Option<SharedRequester> {
        self.task.requester()
    }

    fn on_behalf_of<F: Future>(&self, requester: SharedRequester, operation: F) -> impl Future<Output = F::Output> {
        self.task.on_behalf_of(requester, operation)
    }

    fn checked_time(&self) -> Option<CheckedTime> {
        self.task.checked_time()
    }

    fn runtime(&self) -> &Frontend {
        self
    }
}

impl FeedBackend for Frontend {
    async fn changes(&self, request: ChangesRequest) -> ChangesResult {
        self.delay().await;
        self.task.call_locally(Call::Changes(Box::new(request))).await.into_changes()
    }
}

impl Runtime for Frontend {
    fn wall_ms(&self) -> u64 {
        self.task.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.task.monotonic()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        // The command may hold a lock.
        self.task.wait_up_to(duration.as_micros() as u64, 0)
    }

    fn yield_now(&self) -> impl Future<Output = ()> {
        self.task.yield_now()
    }

    fn random_fraction(&self) -> f64 {
        self.task.random_fraction()
    }
}

impl RedisBackend for Frontend {
    fn authorize(&self, _: Action<'_>) -> Result<(), Failure> {
        Ok(())
    }

    fn may(&self, action: Action<'_>) -> bool {
        !self.writes_only_database_0 || !matches!(action, Action::Write(key) if !DatabaseId::of(key).is_default())
    }

    fn authorizer(&self) -> Authorizer {
        Arc::new(())
    }

    fn user(&self) -> &str {
        "default"
    }

    async fn read_all(&self, keys: Vec<Bytes>) -> Vec<BriefReply> {
        self.delay().await;
        let (count, response) = (keys.len(), self.task.call_locally(Call::Reads(keys)).await);
        self.delay().await;
        response.into_brief_replies(count)
    }

    fn update_all(&self, call: UpdateCall) -> impl Future<Output = Vec<UpdateReply>> {
        let count = call.updates.len();
        let response = self.task.call_locally(Call::Updates(UpdateCall { stall_ms: self.stall.div_ceil(1_000), ..call }));
        async move { response.await.into_update_replies(count) }
    }

    async fn call_channels(&self, call: ChannelCall) -> ChannelReply {
        if let ChannelCall::CountReceivers(channels) = &call {
            self.task.work_for(channels).await;
        }
        self.task.call_locally(Call::Channels(call)).await.into_channel_reply()
    }

    fn is_in_cluster(&self) -> bool {
        self.task.is_in_cluster()
    }

    fn hybrid_ms(&self) -> Option<u64> {
        self.task.hybrid_ms()
    }

    fn next_lock_id(&self) -> LockId {
        let last = &self.task.listener.last_lock_id;
        last.update(|id| id + 1);
        LockId(last.get())
    }

    async fn lock(&self, lock: LockRequest) -> bool {
        matches!(self.task.call_locked(LockedCall::Acquire(lock)).await, calls::Response::Locked { is_ordered: true })
    }

    async fn transact_locked(&self, transaction: TransactionRequest, need: LockNeed) -> TransactionResult {
        self.delay().await;
        self.task.call_locked(LockedCall::Transact(transaction, need)).await.into_transaction_result()
    }

    async fn call_locked(&self, request: Request) -> Reply {
        if self.stall > 0 {
            self.task.wait(self.stall).await;
        }
        self.observe(self.task.call_locked(LockedCall::Run(request)).await.into_reply())
    }

    fn unlock(&self, id: LockId, commands: u32) {
        let node = self.task.node;
        self.task.effect(move |world| world.unlock(node, id, commands));
    }

    /// Stores even a small value as an object.
    async fn upload(&self, publication: Publication, prefix: Option<Manifest>, data: Bytes) -> Result<Uploaded, Failure> {
        let mut upload = match Upload::begin(self.task.clone(), publication).await? {
            Ok(upload) => upload,
            Err(condition_failed) => return Ok(Uploaded::Object(condition_failed)),
        };
        if let Some(prefix) = prefix {
            let mut download = Download::new(self.task.clone(), prefix, 0..u64::MAX);
            while let Some(piece) = download.next(PREFETCH).await? {
                upload.write(piece).await?;
            }
        }
        upload.write(data).await?;
        Ok(Uploaded::Object(upload.finish(None).await?.outcome))
    }

    async fn abort_upload(&self, key: Bytes, id: UploadId) -> Result<(), Failure> {
        id.abort(self.task.clone(), key).await
    }

    async fn download(&self, object: Manifest, mut visit: impl FnMut(&[u8]) -> bool) -> Result<(), Failure> {
        let mut download = Download::new(self.task.clone(), object, 0..u64::MAX);
        while download.next(PREFETCH).await?.is_some_and(|piece| visit(&piece)) {}
        Ok(())
    }
}
