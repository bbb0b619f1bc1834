//! The backend of commands on a script's thread. They run on a copy of their keys, so it has their user's rights but no peer.

use super::random::Random;
use crate::auth::Action;
use crate::message::channel::{ChannelCall, ChannelReply, ChannelReport};
use crate::message::lock::{LockId, LockNeed, LockRequest};
use crate::message::update::{UpdateCall, UpdateReply};
use crate::message::values::BriefReply;
use crate::message::{Failure, FailureKind, Manifest, ObjectId, Reply, Request, TransactionRequest, TransactionResult};
use crate::object::Publication;
use crate::ops::redis::backend::{Authorizer, RedisBackend, Uploaded};
use crate::ops::redis::response::{CommandFuture, CommandResult};
use crate::ops::s3::UploadId;
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The data of the objects that a block compares, as with `SET IFEQ`. The copy of its keys has only their manifests.
pub(in crate::ops::redis) type Objects = BTreeMap<ObjectId, Bytes>;

/// The data that an earlier run of the same blocks has needed from the peer.
#[derive(Clone, Default)]
pub(in crate::ops::redis) struct Fetched {
    pub objects: Objects,
    /// By channel.
    pub receivers: BTreeMap<Bytes, u64>,
}

#[derive(Clone)]
pub(in crate::ops::redis) struct Detached {
    authorizer: Authorizer,
    random: Random,
    wall_ms: u64,
    fetched: Fetched,
    /// The channels whose receivers were needed and are not in `fetched`.
    pub uncounted: RefCell<Vec<Bytes>>,
    /// The first object that was needed and is not in `fetched`. The block must start over with it.
    pub missing_object: OnceCell<Manifest>,
}

impl Detached {
    /// `seed` is from 0 to 1.
    pub fn new(authorizer: Authorizer, seed: f64, wall_ms: u64, fetched: Fetched) -> Detached {
        Detached {
            authorizer,
            random: Random::from_fraction(seed),
            wall_ms,
            fetched,
            uncounted: RefCell::default(),
            missing_object: OnceCell::new(),
        }
    }

    /// True if the backend was made with this very authorizer.
    pub fn acts_for(&self, authorizer: &Authorizer) -> bool {
        Arc::ptr_eq(&self.authorizer, authorizer)
    }

    /// Runs a command on this backend, in which nothing waits.
    pub fn complete(mut command: CommandFuture) -> CommandResult {
        match command.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(no_peer().into()),
        }
    }
}

fn no_peer() -> Failure {
    Failure::new(FailureKind::BadRequest, "the command needs more than its keys, so it cannot run with a script")
}

impl Backend for Detached {
    type Runtime = Detached;

    async fn call(&self, _: Request) -> Reply {
        Reply::Failed(no_peer())
    }

    async fn transact(&self, _: TransactionRequest) -> TransactionResult {
        Err(no_peer())
    }

    fn runtime(&self) -> &Detached {
        self
    }
}

/// Time stands still on a copy.
impl Runtime for Detached {
    fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    async fn sleep(&self, _: Duration) {}

    async fn yield_now(&self) {}

    fn random_fraction(&self) -> f64 {
        self.random.fraction()
    }
}

/// Nobody else has the copy, so every lock is free.
impl RedisBackend for Detached {
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure> {
        self.authorizer.authorize(action)
    }

    fn may(&self, action: Action<'_>) -> bool {
        self.authorizer.may(action)
    }

    fn authorizer(&self) -> Authorizer {
        self.authorizer.clone()
    }

    fn user(&self) -> &str {
        self.authorizer.user()
    }

    async fn read_all(&self, keys: Vec<Bytes>) -> Vec<BriefReply> {
        vec![no_peer().into(); keys.len()]
    }

    async fn update_all(&self, call: UpdateCall) -> Vec<UpdateReply> {
        vec![no_peer().into(); call.updates.len()]
    }

    async fn call_channels(&self, call: ChannelCall) -> ChannelReply {
        let ChannelCall::CountReceivers(channels) = call else { return Err(no_peer()) };
        let receivers = &self.fetched.receivers;

        self.uncounted.borrow_mut().extend(channels.iter().filter(|channel| !receivers.contains_key(*channel)).cloned());
        Ok(ChannelReport::of_counts(channels.iter().map(|channel| receivers.get(channel).copied().unwrap_or(0)).collect()))
    }

    /// It has no peer, and so nobody to ask.
    fn is_in_cluster(&self) -> bool {
        false
    }

    fn hybrid_ms(&self) -> Option<u64> {
        Some(self.wall_ms)
    }

    fn next_lock_id(&self) -> LockId {
        LockId(0)
    }

    async fn lock(&self, _: LockRequest) -> bool {
        true
    }

    async fn transact_locked(&self, transaction: TransactionRequest, _: LockNeed) -> TransactionResult {
        self.transact(transaction).await
    }

    async fn call_locked(&self, request: Request) -> Reply {
        self.call(request).await
    }

    fn unlock(&self, _: LockId, _: u32) {}

    async fn upload(&self, _: Publication, _: Option<Manifest>, _: Bytes) -> Result<Uploaded, Failure> {
        Err(no_peer())
    }

    async fn abort_upload(&self, _: Bytes, _: UploadId) -> Result<(), Failure> {
        Err(no_peer())
    }

    async fn download(&self, object: Manifest, mut visit: impl FnMut(&[u8]) -> bool) -> Result<(), Failure> {
        let Some(data) = self.fetched.objects.get(&object.id) else {
            self.missing_object.get_or_init(|| object);
            return Err(no_peer());
        };
        visit(data);
        Ok(())
    }
}
