//! A backend with scripted replies and virtual time.

use super::redis::{Authorizer, RedisBackend, Uploaded};
use super::s3::UploadId;
use super::{Backend, Runtime};
use crate::auth::Action;
use crate::coordinator::update::{Isolation, Step, UpdateMachine};
use crate::message::channel::{ChannelCall, ChannelReply};
use crate::message::lock::{LockId, LockNeed, LockRequest};
use crate::message::update::{Locking, UpdateCall, UpdateReply};
use crate::message::values::BriefReply;
use crate::message::{
    ETag, Failure, Found, KeyResult, Listed, Manifest, PlainRead, Reply, Request, TransactionOutcome, TransactionRequest,
    TransactionResult, Value,
};
use crate::object::Publication;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Clones share their state.
#[derive(Clone, Default)]
pub(super) struct MockBackend(Rc<State>);

#[derive(Default)]
pub(super) struct State {
    pub(super) replies: RefCell<VecDeque<Reply>>,
    pub(super) outcomes: RefCell<VecDeque<TransactionResult>>,
    pub(super) requests: RefCell<Vec<Request>>,
    pub(super) transactions: RefCell<Vec<TransactionRequest>>,
    pub(super) now: Cell<Duration>,
    /// The time that each plain request takes.
    pub(super) latency: Cell<Duration>,
    pub(super) yields: Cell<usize>,
    /// Locks are granted at once unless this is set.
    pub(super) withholds_locks: Cell<bool>,
    /// The number of commands under each lock that has been released.
    pub(super) unlocks: RefCell<Vec<u32>>,
}

impl std::ops::Deref for MockBackend {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

pub(super) fn backend(
    replies: impl IntoIterator<Item = Reply>,
    outcomes: impl IntoIterator<Item = TransactionResult>,
) -> MockBackend {
    let backend = MockBackend::default();
    backend.replies.borrow_mut().extend(replies);
    backend.outcomes.borrow_mut().extend(outcomes);
    backend
}

pub(super) fn found(json: &'static str, stood_in: u8) -> Found {
    let (value, context) = (Some(Value::Json(json.into())), "context".into());
    Found {
        value,
        conflicts: Vec::new(),
        context,
        dots: Default::default(),
        hidden: 0,
        agreed: 2,
        answered: 2,
        stood_in,
        expiry_ms: 0,
    }
}

/// A page of a scan that is not the last.
pub(super) fn listed(keys: &[&'static str]) -> Reply {
    let keys: Vec<Bytes> = keys.iter().copied().map(Bytes::from).collect();
    Reply::Listed(Listed { resume_after: keys.last().unwrap().clone(), keys, more: true })
}

/// The result of looking for a bucket.
pub(super) fn bucket(exists: bool) -> TransactionResult {
    let result = KeyResult { previous_etag: exists.then(|| ETag::of(&[], false)), ..KeyResult::default() };
    Ok(TransactionOutcome { results: vec![result], failed_condition: None, fencing_token: 0, is_abridged: false })
}

/// Runs an operation on a [`MockBackend`], which never waits.
pub(super) fn run<T>(operation: impl Future<Output = T>) -> T {
    let Poll::Ready(output) = std::pin::pin!(operation).poll(&mut Context::from_waker(Waker::noop())) else { panic!("pending") };
    output
}

impl Backend for MockBackend {
    type Runtime = MockBackend;

    async fn call(&self, request: Request) -> Reply {
        self.requests.borrow_mut().push(request);
        self.now.update(|now| now + self.latency.get());
        self.replies.borrow_mut().pop_front().expect("a scripted reply")
    }

    async fn transact(&self, transaction: TransactionRequest) -> TransactionResult {
        self.transactions.borrow_mut().push(transaction);
        self.outcomes.borrow_mut().pop_front().expect("a scripted outcome")
    }

    fn runtime(&self) -> &MockBackend {
        self
    }
}

impl Runtime for MockBackend {
    fn wall_ms(&self) -> u64 {
        self.now.get().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.now.get()
    }

    async fn sleep(&self, duration: Duration) {
        self.now.update(|now| now + duration);
    }

    async fn yield_now(&self) {
        self.yields.update(|count| count + 1);
    }

    fn random_fraction(&self) -> f64 {
        1.0
    }
}

impl MockBackend {
    async fn grant(&self) {
        std::future::poll_fn(|_| if self.withholds_locks.get() { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    async fn call_all(&self, requests: impl Iterator<Item = Request>) -> Vec<BriefReply> {
        let mut replies = Vec::new();
        for request in requests {
            replies.push(BriefReply::take(&mut self.call(request).await));
        }
        replies
    }
}

impl RedisBackend for MockBackend {
    fn authorize(&self, _: Action<'_>) -> Result<(), Failure> {
        Ok(())
    }

    fn authorizer(&self) -> Authorizer {
        Arc::new(())
    }

    fn user(&self) -> &str {
        "default"
    }

    async fn call_channels(&self, call: ChannelCall) -> ChannelReply {
        panic!("unexpected {call:?}")
    }

    async fn read_all(&self, keys: Vec<Bytes>) -> Vec<BriefReply> {
        self.call_all(keys.into_iter().map(|key| Request::Read(PlainRead::of_value(key)))).await
    }

    async fn update_all(&self, call: UpdateCall) -> Vec<UpdateReply> {
        if call.locking == Locking::Acquire {
            self.grant().await;
        }

        let mut replies = Vec::new();
        for update in call.updates {
            let mut machine = UpdateMachine::new(update, Isolation::Locked, call.r, call.w, self.wall_ms());
            replies.push(loop {
                let answer = match machine.step() {
                    Step::Read(read) => self.call(Request::Read(read)).await.into(),
                    Step::Write(write) => self.call(Request::Write(write)).await.into(),
                    Step::Transact(transaction) => self.transact(transaction).await.into(),
                };
                if let Some(reply) = machine.advance(answer, self.wall_ms()) {
                    break reply;
                }
            });
        }
        replies
    }

    fn is_in_cluster(&self) -> bool {
        false
    }

    fn hybrid_ms(&self) -> Option<u64> {
        Some(self.runtime().wall_ms())
    }

    fn next_lock_id(&self) -> LockId {
        LockId(0)
    }

    async fn lock(&self, _: LockRequest) -> bool {
        self.grant().await;
        true
    }

    async fn transact_locked(&self, transaction: TransactionRequest, _: LockNeed) -> TransactionResult {
        self.grant().await;
        self.transact(transaction).await
    }

    async fn call_locked(&self, request: Request) -> Reply {
        self.call(request).await
    }

    fn unlock(&self, _: LockId, commands: u32) {
        self.unlocks.borrow_mut().push(commands);
    }

    async fn upload(&self, _: Publication, _: Option<Manifest>, _: Bytes) -> Result<Uploaded, Failure> {
        panic!("no upload is scripted")
    }

    async fn abort_upload(&self, _: Bytes, _: UploadId) -> Result<(), Failure> {
        panic!("no upload is scripted")
    }

    async fn download(&self, _: Manifest, _: impl FnMut(&[u8]) -> bool) -> Result<(), Failure> {
        panic!("no download is scripted")
    }
}
