//! A connection that multiplexes concurrent requests.
//!
//! A reader task dispatches responses to their callers. A writer task sends everything queued since its last write in one system
//! call.

use super::connection::{Connection, Reader};
use super::request::encode_bounded;
use super::{ClientError, Connector};
use crate::limits;
use crate::message::changes::{ChangesRequest, ChangesResult};
use crate::message::{Attempt, Reply, Request, Transaction, TransactionResult};
use crate::transport::Writer;
use crate::wire::{
    ExtensionKind, Frame, WireError, decode_changes_reply, decode_reply, decode_slow, decode_transaction_reply,
    encode_changes_request, encode_request, encode_slow, encode_transaction,
};
use bytes::BytesMut;
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// The writer lets other tasks run this many times before it sends. A response takes about that many turns to become the next
/// request, and a system call costs more than several requests.
const BATCHING_YIELDS: usize = 3;

/// Why a call got no response.
#[derive(Debug)]
pub(super) enum CallError {
    /// The request had no effect: the connection was closed, its queue stayed full, or the peer stopped before reading it.
    NotSent,
    /// The connection closed with the request in flight.
    Lost,
    /// No response arrived within the timeout.
    TimedOut,
    /// The request exceeds the frame size limit and was not sent.
    TooLarge(WireError),
}

/// A multiplexed connection. Closes when dropped or when the socket fails.
pub(super) struct Channel {
    shared: Arc<Shared>,
    attempt: Attempt,
    pub(super) protocol: u16,
}

struct Shared {
    state: Mutex<State>,
    /// Total responses received.
    received: AtomicU64,
    /// Set only while `state` is locked.
    is_closed: AtomicBool,
    /// The peer has stopped gracefully, after answering every request that it ran. Set before `is_closed`.
    is_dismissed: AtomicBool,
    /// True while the peer has stepped back.
    has_stepped_back: AtomicBool,
    /// Wakes the writer when a request is queued or the channel closes.
    queued: Notify,
    /// Wakes blocked callers when the writer drains the queue.
    drained: Notify,
}

#[derive(Default)]
struct State {
    out: BytesMut,
    /// A call's key is its request id.
    waiting: SlotMap<DefaultKey, Caller>,
    /// The reader and the writer. Either can block for as long as the peer is stalled, so ending the channel aborts them.
    tasks: Vec<JoinHandle<()>>,
}

/// The recipient of a response.
enum Caller {
    Request(oneshot::Sender<Reply>),
    Transaction(oneshot::Sender<TransactionResult>),
    Changes(oneshot::Sender<ChangesResult>),
}

impl Caller {
    /// Returns false if the frame is not a valid response to the call. It is no error if the caller has given up.
    fn respond(self, frame: &Frame) -> bool {
        match self {
            Caller::Request(sender) => decode_reply(frame).map(|reply| drop(sender.send(reply))).is_ok(),
            Caller::Transaction(sender) => decode_transaction_reply(frame).map(|reply| drop(sender.send(reply))).is_ok(),
            Caller::Changes(sender) => decode_changes_reply(frame).map(|reply| drop(sender.send(reply))).is_ok(),
        }
    }
}

/// Removes a call from `State::waiting` when it times out or its future is dropped.
struct PendingCall<'a> {
    shared: &'a Shared,
    key: DefaultKey,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.shared.lock().waiting.remove(self.key);
    }
}

impl Channel {
    /// Connects, performs the handshake and spawns the reader and writer.
    pub(super) async fn open(address: &str, connector: &Connector) -> Result<Channel, ClientError> {
        let connection = Connection::open_with(address, connector).await?;
        let attempt = connection.attempt();
        let protocol = connection.protocol;
        let (reader, writer) = connection.into_halves();

        let shared = Arc::new(Shared {
            state: Mutex::new(State::default()),
            received: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            is_dismissed: AtomicBool::new(false),
            has_stepped_back: AtomicBool::new(false),
            queued: Notify::new(),
            drained: Notify::new(),
        });

        if connector.options.hedges {
            encode_slow(true, &mut shared.lock().out);
            shared.queued.notify_one();
        }

        let tasks = vec![tokio::spawn(read_all(reader, shared.clone())), tokio::spawn(write_all(writer, shared.clone()))];
        shared.lock().tasks = tasks;
        Ok(Channel { shared, attempt, protocol })
    }

    /// The remote peer and its generation.
    pub(super) fn attempt(&self) -> Attempt {
        self.attempt
    }

    pub(super) fn is_open(&self) -> bool {
        !self.shared.is_closed()
    }

    pub(super) fn is_dismissed(&self) -> bool {
        self.shared.is_dismissed.load(Ordering::Relaxed)
    }

    pub(super) fn has_stepped_back(&self) -> bool {
        self.shared.has_stepped_back.load(Ordering::Relaxed) && self.is_open()
    }

    /// Total responses received on this channel.
    pub(super) fn received(&self) -> u64 {
        self.shared.received.load(Ordering::Relaxed)
    }

    /// Sends a request and waits up to `timeout` for the response. Dropping the future discards the response but does not cancel
    /// the request.
    pub(super) async fn call(&self, request: &Request, timeout: Duration) -> Result<Reply, CallError> {
        self.call_until(request, Instant::now() + timeout).await
    }

    /// Like `call`, with a deadline.
    pub(super) fn call_until(&self, request: &Request, deadline: Instant) -> impl Future<Output = Result<Reply, CallError>> {
        self.exchange(move |id, out| encode_request(id, request, out), Caller::Request, deadline)
    }

    /// Like `call_until`, for a transaction.
    pub(super) async fn transact(&self, transaction: &Transaction, deadline: Instant) -> Result<TransactionResult, CallError> {
        self.exchange(|id, out| encode_transaction(id, transaction, out), Caller::Transaction, deadline).await
    }

    /// Like `call_until`, for a page of the change feed.
    pub(super) async fn changes(&self, request: &ChangesRequest, deadline: Instant) -> Result<ChangesResult, CallError> {
        self.exchange(|id, out| encode_changes_request(id, request, out), Caller::Changes, deadline).await
    }

    async fn exchange<R>(
        &self,
        encode: impl Fn(u64, &mut BytesMut) -> Result<(), WireError>,
        caller: fn(oneshot::Sender<R>) -> Caller,
        deadline: Instant,
    ) -> Result<R, CallError> {
        let received = self.received();
        let (pending, response) = loop {
            if let Some(queued) = self.try_queue(&encode, caller)? {
                break queued;
            }
            if Box::pin(timeout_at(deadline, self.wait_for_capacity())).await.is_err() {
                self.close_if_stalled(received);
                return Err(CallError::NotSent);
            }
        };

        match timeout_at(deadline, response).await {
            Ok(Ok(reply)) => {
                // The reader has removed the entry, so the guard need not take the lock.
                std::mem::forget(pending);
                Ok(reply)
            }
            Ok(Err(_)) if self.is_dismissed() => Err(CallError::NotSent),
            Ok(Err(_)) => Err(CallError::Lost),
            Err(_) => {
                self.close_if_stalled(received);
                Err(CallError::TimedOut)
            }
        }
    }

    /// Queues a call; `None` if the send queue is full.
    fn try_queue<R>(
        &self,
        encode: impl Fn(u64, &mut BytesMut) -> Result<(), WireError>,
        caller: fn(oneshot::Sender<R>) -> Caller,
    ) -> Result<Option<(PendingCall<'_>, oneshot::Receiver<R>)>, CallError> {
        let mut state = self.shared.lock();
        if self.shared.is_closed() {
            return Err(CallError::NotSent);
        }
        let State { out, waiting, .. } = &mut *state;
        if out.len() >= limits::CLIENT_PAUSE_BYTES {
            return Ok(None);
        }

        let was_empty = out.is_empty();
        let (sender, response) = oneshot::channel();
        let key =
            waiting.try_insert_with_key(|key| encode_bounded(out, |out| encode(key.data().as_ffi(), out)).map(|()| caller(sender)));
        drop(state);

        let pending = PendingCall { shared: &self.shared, key: key.map_err(CallError::TooLarge)? };
        if was_empty {
            self.shared.queued.notify_one();
        }
        Ok(Some((pending, response)))
    }

    /// Ends the channel if no call was answered during a whole timeout: the peer is stalled or unreachable.
    fn close_if_stalled(&self, received_before: u64) {
        if self.received() == received_before {
            self.shared.close();
        }
    }

    #[cfg(test)]
    pub(super) fn pending_calls(&self) -> usize {
        self.shared.lock().waiting.len()
    }

    /// Backpressure: waits until the send queue is below its limit.
    async fn wait_for_capacity(&self) {
        loop {
            let drained = self.shared.drained.notified();
            {
                let state = self.shared.lock();
                if state.out.len() < limits::CLIENT_PAUSE_BYTES || self.shared.is_closed() {
                    return;
                }
            }
            drained.await;
        }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // No code panics while holding this lock.
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Closes the channel, failing all pending calls and stopping both tasks.
    fn close(&self) {
        let (waiting, tasks) = {
            let mut state = self.lock();
            self.is_closed.store(true, Ordering::Relaxed);
            (std::mem::take(&mut state.waiting), std::mem::take(&mut state.tasks))
        };

        drop(waiting);
        for task in &tasks {
            task.abort();
        }
        self.queued.notify_one();
        self.drained.notify_waiters();
    }
}

/// Dispatches responses to their callers until the socket closes.
async fn read_all(mut reader: Reader, shared: Arc<Shared>) {
    while let Ok(frame) = reader.receive().await {
        if frame.kind() == ExtensionKind::Slow as u8 {
            let Ok(has_stepped_back) = decode_slow(&frame) else { break };
            shared.has_stepped_back.store(has_stepped_back, Ordering::Relaxed);
            continue;
        }

        shared.received.fetch_add(1, Ordering::Relaxed);
        let caller = shared.lock().waiting.remove(KeyData::from_ffi(frame.id()).into());
        if caller.is_some_and(|caller| !caller.respond(&frame)) || shared.is_closed() {
            break;
        }
    }

    shared.is_dismissed.store(reader.is_dismissed, Ordering::Relaxed);
    shared.close();
}

/// Writes queued requests in batches until the channel closes. Dropping `writer` then shuts down the write half.
async fn write_all(mut writer: Writer, shared: Arc<Shared>) {
    let mut batch = BytesMut::new();
    loop {
        shared.queued.notified().await;

        // A lone call leaves at once. Among concurrent ones, the tasks that are already runnable get to add theirs.
        if shared.lock().waiting.len() > 1 {
            for _ in 0..BATCHING_YIELDS {
                tokio::task::yield_now().await;
            }
        }

        loop {
            {
                let mut state = shared.lock();
                if shared.is_closed() {
                    return;
                }
                batch.clear();
                std::mem::swap(&mut batch, &mut state.out);
            }
            shared.drained.notify_waiters();
            if batch.is_empty() {
                break;
            }
            if writer.write_all(&batch).await.is_err() {
                // The reader closes the channel, after the responses and any dismissal that have arrived.
                return;
            }
        }
    }
}
