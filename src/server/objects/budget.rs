//! Each stream's handle on the shared [`Ledger`], which adds the clock and the waiting.

use super::ledger::{Direction, IDLE_TIMEOUT, Ledger, State, Stream};
use crate::message::{Failure, FailureKind};
use slotmap::DefaultKey;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a stream waits for memory before stalled ones are evicted for it.
const EVICTION_DELAY: Duration = Duration::from_millis(100);

/// How long a refused stream is reported.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);

/// Streams get at most 1/n of the process's memory.
const CEILING_SHARE: usize = 4;
/// Streams always get 1/n of the process's memory, out of the store's reserve for untracked memory, so that a full peer still
/// serves downloads.
const FLOOR_SHARE: usize = 32;

/// The memory of all streams.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    ledger: Arc<Mutex<Ledger>>,
    memory_bytes: usize,
}

/// One stream's part of the memory budget, released when it is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    id: DefaultKey,
    wake: Arc<Notify>,
}

impl Budget {
    /// `memory_bytes` is the limit of the whole process.
    pub fn new(memory_bytes: usize) -> Budget {
        let budget = Budget { ledger: Arc::default(), memory_bytes };
        budget.fit(memory_bytes, 1);
        budget
    }

    /// Limits streams to their floor plus half of the memory that is free for new keys. Returns their usage above the floor.
    pub fn fit(&self, free_bytes: usize, window_factor: usize) -> usize {
        let mut ledger = self.ledger();
        let floor = self.memory_bytes / FLOOR_SHARE;
        ledger.set_limit((floor + free_bytes / 2).min(self.memory_bytes / CEILING_SHARE), window_factor);
        let (_, bytes) = ledger.load();
        bytes.saturating_sub(floor)
    }

    /// Waits for a stream's admission.
    pub async fn reserve(&self, direction: Direction, bytes: usize) -> Result<Reservation, Failure> {
        self.reserve_within(IDLE_TIMEOUT, direction, bytes).await
    }

    pub(super) async fn reserve_within(
        &self,
        patience: Duration,
        direction: Direction,
        bytes: usize,
    ) -> Result<Reservation, Failure> {
        let started = Instant::now();
        let reservation = self.enqueue(direction, bytes);

        while reservation.state() == State::Queued {
            if started.elapsed() >= patience {
                self.ledger().refused_at = Some(Instant::now());
                let message = "too many transfers for this peer's --memory; nothing was changed; retry later or use another peer";
                return Err(Failure::new(FailureKind::Overloaded, message));
            }
            if timeout(EVICTION_DELAY, reservation.wake.notified()).await.is_err() {
                self.ledger().evict(Instant::now());
            }
        }
        Ok(reservation)
    }

    /// Admits a stream only if it need not wait.
    pub fn try_reserve(&self, direction: Direction, bytes: usize) -> Option<Reservation> {
        Some(self.enqueue(direction, bytes)).filter(|reservation| reservation.state() == State::Admitted)
    }

    pub fn load(&self) -> (usize, usize) {
        self.ledger().load()
    }

    /// True if a stream has recently been refused.
    pub fn is_refusing(&self) -> bool {
        self.ledger().refused_at.is_some_and(|time| time.elapsed() < REFUSAL_MEMORY)
    }

    fn enqueue(&self, direction: Direction, bytes: usize) -> Reservation {
        let wake = Arc::new(Notify::new());
        let id = self.ledger().open(direction, bytes, wake.clone());
        Reservation { budget: self.clone(), id, wake }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    /// Runs a future that depends only on the client. The time counts against the stream, even if the call is cancelled.
    /// `None` if the stream has timed out or was evicted.
    pub(super) async fn wait_for_client<T>(&self, client: impl Future<Output = T>) -> Option<T> {
        let deadline = self.with_stream(|stream| stream.begin_wait(Instant::now()));
        let _wait = WaitGuard(self);
        tokio::select! {
            biased;
            () = self.evicted() => None,
            result = timeout_at(deadline, client) => result.ok(),
        }
    }

    pub(super) fn release(&self, bytes: usize) {
        self.budget.ledger().release(self.id, bytes);
    }

    pub(super) fn open_window(&self) -> usize {
        self.budget.ledger().open_window(self.id)
    }

    pub(super) fn close_window(&self) {
        self.budget.ledger().close_window(self.id);
    }

    pub(super) fn record_progress(&self, bytes: usize) {
        self.with_stream(|stream| stream.record_progress(bytes));
    }

    pub(super) fn keep_alive(&self) {
        self.with_stream(Stream::keep_alive);
    }

    fn state(&self) -> State {
        self.with_stream(|stream| stream.state())
    }

    async fn evicted(&self) {
        while self.state() != State::Evicted {
            self.wake.notified().await;
        }
    }

    fn with_stream<T>(&self, access: impl FnOnce(&mut Stream) -> T) -> T {
        access(self.budget.ledger().stream(self.id))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.ledger().close(self.id);
    }
}

struct WaitGuard<'a>(&'a Reservation);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.with_stream(|stream| stream.end_wait(Instant::now()));
    }
}
