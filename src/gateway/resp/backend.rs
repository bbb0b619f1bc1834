//! Runs Redis commands on the local peer.

use crate::auth::Action;
use crate::message::channel::{ChannelCall, ChannelReply};
use crate::message::lock::{LockId, LockNeed, LockRequest};
use crate::message::update::{UpdateCall, UpdateReply};
use crate::message::values::BriefReply;
use crate::message::{DatabaseId, Failure, Manifest, Reply, Request, TransactionRequest, TransactionResult};
use crate::object::{Publication, Published};
use crate::ops::redis::{Authority, Authorizer, RedisBackend, ReplyBudget, Uploaded};
use crate::ops::s3::{self, UploadId};
use crate::server::{Identity, LocalClient, Source, Stored};
use bytes::Bytes;
use std::io;
use std::sync::Arc;

impl Authority for Identity {
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure> {
        Identity::authorize(self, action)
    }

    fn may(&self, action: Action<'_>) -> bool {
        Identity::may(self, action)
    }

    fn user(&self) -> &str {
        self.name()
    }
}

impl RedisBackend for LocalClient {
    #[inline]
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure> {
        self.principal().authorize(action)
    }

    fn may(&self, action: Action<'_>) -> bool {
        self.principal().may(action)
    }

    fn authorizer(&self) -> Authorizer {
        self.principal().identity()
    }

    fn user(&self) -> &str {
        self.principal().name()
    }

    #[inline]
    fn read_all(&self, keys: Vec<Bytes>) -> impl Future<Output = Vec<BriefReply>> {
        self.submit_reads(keys)
    }

    #[inline]
    fn update_all(&self, call: UpdateCall) -> impl Future<Output = Vec<UpdateReply>> {
        self.submit_updates(call)
    }

    fn reserve_replies(&self, bytes: usize) -> impl Future<Output = ()> {
        self.wait_for_room(bytes)
    }

    fn reply_budget(&self) -> Option<Arc<dyn ReplyBudget>> {
        Some(self.read_gate()?.clone())
    }

    fn call_channels(&self, call: ChannelCall) -> impl Future<Output = ChannelReply> {
        self.submit_channel_call(call)
    }

    async fn local_keys(&self, database: DatabaseId) -> u64 {
        self.usage().await.map_or(0, |usage| usage.databases[database.index()].keys)
    }

    async fn cluster_keys(&self, database: DatabaseId) -> Option<u64> {
        Some(self.key_counts().await?[database.index()])
    }

    fn sample_key(&self, database: DatabaseId, fraction: f64) -> impl Future<Output = Option<Bytes>> {
        self.sample_local_key(database, fraction)
    }

    fn is_in_cluster(&self) -> bool {
        self.has_cluster()
    }

    fn hybrid_ms(&self) -> Option<u64> {
        self.peer_hybrid_ms()
    }

    #[inline]
    fn next_lock_id(&self) -> LockId {
        self.new_lock_id()
    }

    fn lock(&self, lock: LockRequest) -> impl Future<Output = bool> {
        self.acquire(lock)
    }

    fn transact_locked(&self, transaction: TransactionRequest, need: LockNeed) -> impl Future<Output = TransactionResult> {
        self.submit_locked_transaction(transaction, need)
    }

    #[inline]
    fn call_locked(&self, request: Request) -> impl Future<Output = Reply> {
        self.submit_locked(request)
    }

    #[inline]
    fn unlock(&self, id: LockId, commands: u32) {
        self.release(id, commands);
    }

    async fn upload(&self, publication: Publication, prefix: Option<Manifest>, data: Bytes) -> Result<Uploaded, Failure> {
        let objects = self.objects().for_received_value();
        let length = prefix.as_ref().map_or(0, |object| object.length) + data.len() as u64;
        let source = Joined { prefix: prefix.map(|object| objects.source(object, 0..u64::MAX)), data };
        Ok(match objects.upload(publication, Some(length), source).await.map_err(Failure::from)? {
            Stored::Small(bytes, _) => Uploaded::Small(bytes),
            Stored::Object(Published { outcome, .. }) | Stored::ConditionFailed(outcome) => Uploaded::Object(outcome),
        })
    }

    async fn abort_upload(&self, key: Bytes, id: UploadId) -> Result<(), Failure> {
        self.authorize(Action::Write(&key))?;
        id.abort(s3::S3Backend::object_layer(self), key).await
    }

    async fn download(&self, object: Manifest, mut visit: impl FnMut(&[u8]) -> bool) -> Result<(), Failure> {
        let whole = 0..object.length;
        let mut data = self.objects().download(object, whole);
        while data.next().await.transpose()?.is_some_and(|piece| visit(&piece)) {}
        Ok(())
    }
}

/// An optional source that can be read past its end, followed by data in memory.
struct Joined<S> {
    prefix: Option<S>,
    data: Bytes,
}

impl<S: Source> Source for Joined<S> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(prefix) = &mut self.prefix
            && let Some(piece) = prefix.next().await?
        {
            return Ok(Some(piece));
        }
        self.data.next().await
    }

    fn piece_bytes_max(&self) -> usize {
        self.prefix.as_ref().map_or(self.data.piece_bytes_max(), S::piece_bytes_max)
    }
}
