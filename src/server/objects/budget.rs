//! Each stream's handle on the shared [`Schedule`], which adds the clock and the waiting.

use super::schedule::{Direction, IDLE_TIMEOUT, Schedule, State, Stream};
use crate::message::{Failure, FailureKind};
use crate::server::{Charge, Class, Ledger};
use slotmap::DefaultKey;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a stream waits for memory before stalled ones are evicted for it.
const EVICTION_DELAY: Duration = Duration::from_millis(100);

/// How long a refused stream is reported.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);

/// The memory of all streams.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    pub ledger: Arc<Ledger>,
    /// The charge is for all that the schedule has admitted.
    shared: Arc<Mutex<(Schedule, Charge)>>,
}

/// One stream's part of the memory budget, released when it is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    id: DefaultKey,
    wake: Arc<Notify>,
}

impl Budget {
    pub fn new(ledger: Arc<Ledger>) -> Budget {
        let shared = Arc::new(Mutex::new((Schedule::default(), ledger.charge(Class::Streams, 0))));
        let budget = Budget { ledger, shared };
        budget.fit(1);
        budget
    }

    /// Limits streams to what the ledger leaves them now.
    pub fn fit(&self, window_factor: usize) {
        self.with_schedule(|schedule| schedule.set_limit(self.ledger.limit(Class::Streams), window_factor));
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
                self.with_schedule(|schedule| schedule.refused_at = Some(Instant::now()));
                let message = "too many transfers for this peer's --memory; nothing was changed; retry later or use another peer";
                return Err(Failure::new(FailureKind::Overloaded, message));
            }
            if timeout(EVICTION_DELAY, reservation.wake.notified()).await.is_err() {
                self.with_schedule(|schedule| schedule.evict(Instant::now()));
                self.ledger.report_shortage();
            }
        }
        Ok(reservation)
    }

    pub fn load(&self) -> (usize, usize) {
        self.with_schedule(|schedule| schedule.load())
    }

    /// True if a stream has recently been refused.
    pub fn is_refusing(&self) -> bool {
        self.with_schedule(|schedule| schedule.refused_at).is_some_and(|time| time.elapsed() < REFUSAL_MEMORY)
    }

    fn enqueue(&self, direction: Direction, bytes: usize) -> Reservation {
        let wake = Arc::new(Notify::new());
        let id = self.with_schedule(|schedule| schedule.open(direction, bytes, wake.clone()));
        Reservation { budget: self.clone(), id, wake }
    }

    fn with_schedule<T>(&self, access: impl FnOnce(&mut Schedule) -> T) -> T {
        let (schedule, charge) = &mut *self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let result = access(schedule);
        let (_, bytes) = schedule.load();
        charge.set(bytes);
        result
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
        self.budget.with_schedule(|schedule| schedule.release(self.id, bytes));
    }

    pub(super) fn open_window(&self) -> usize {
        self.budget.with_schedule(|schedule| schedule.open_window(self.id))
    }

    pub(super) fn close_window(&self) {
        self.budget.with_schedule(|schedule| schedule.close_window(self.id));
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
        self.budget.with_schedule(|schedule| access(schedule.stream(self.id)))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.with_schedule(|schedule| schedule.close(self.id));
    }
}

struct WaitGuard<'a>(&'a Reservation);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.with_stream(|stream| stream.end_wait(Instant::now()));
    }
}
