//! Each stream's handle on the shared [`Ledger`], which adds the clock and the waiting.

use super::ledger::{Direction, IDLE_TIMEOUT, Ledger, Stream};
use crate::message::{Failure, FailureKind};
use slotmap::DefaultKey;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a stream waits for memory before stalled ones are evicted for it.
const EVICTION_DELAY: Duration = Duration::from_millis(100);

/// The memory of all streams.
#[derive(Clone, Debug)]
pub(super) struct Budget(Arc<Mutex<Ledger>>);

/// One stream's part of the budget, released when it is dropped.
pub(super) struct Account {
    budget: Budget,
    id: DefaultKey,
    wake: Arc<Notify>,
}

/// Why a wait for the client was abandoned.
pub(super) enum Stall {
    TimedOut,
    /// The stream must release its buffer.
    Evicted,
}

impl Budget {
    pub fn new(bytes_max: usize) -> Budget {
        Budget(Arc::new(Mutex::new(Ledger::new(bytes_max))))
    }

    pub fn open(&self, direction: Direction) -> Account {
        let wake = Arc::new(Notify::new());
        Account { budget: self.clone(), id: self.ledger().open(direction, wake.clone()), wake }
    }

    pub fn load(&self) -> (usize, usize) {
        self.ledger().load()
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Account {
    /// Waits until the buffer may have this size.
    pub async fn reserve(&self, bytes: usize) -> Result<(), Failure> {
        self.budget.ledger().request(self.id, bytes);
        let started = Instant::now();
        while self.with_stream(|stream| stream.bytes()) < bytes {
            if started.elapsed() >= IDLE_TIMEOUT {
                let message = "too many transfers for this peer's --memory; nothing was changed; retry later or use another peer";
                return Err(Failure::new(FailureKind::Overloaded, message));
            }
            if timeout(EVICTION_DELAY, self.wake.notified()).await.is_err() {
                self.budget.ledger().evict(Instant::now());
            }
        }
        Ok(())
    }

    /// Runs a future that depends only on the client. The time counts against the stream, even if the call is cancelled.
    pub async fn wait_for_client<T>(&self, client: impl Future<Output = T>) -> Result<T, Stall> {
        let deadline = self.with_stream(|stream| stream.begin_wait(Instant::now()));
        let _wait = WaitGuard(self);
        tokio::select! {
            biased;
            () = self.evicted() => Err(Stall::Evicted),
            result = timeout_at(deadline, client) => result.map_err(|_| Stall::TimedOut),
        }
    }

    pub fn release_to(&self, bytes: usize) {
        self.budget.ledger().release_to(self.id, bytes);
    }

    pub fn open_window(&self) -> usize {
        self.budget.ledger().open_window(self.id)
    }

    pub fn close_window(&self) {
        self.budget.ledger().close_window(self.id);
    }

    pub fn record_progress(&self, bytes: usize) {
        self.with_stream(|stream| stream.record_progress(bytes));
    }

    pub fn is_slow(&self) -> bool {
        self.with_stream(|stream| stream.is_slow())
    }

    async fn evicted(&self) {
        while !self.with_stream(|stream| stream.is_evicted()) {
            self.wake.notified().await;
        }
    }

    fn with_stream<T>(&self, access: impl FnOnce(&mut Stream) -> T) -> T {
        access(self.budget.ledger().stream(self.id))
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.ledger().close(self.id);
    }
}

struct WaitGuard<'a>(&'a Account);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.with_stream(|stream| stream.end_wait(Instant::now()));
    }
}
