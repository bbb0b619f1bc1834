//! Shares the threads and the memory for scripts between connections.
//!
//! The size of a script's result is not known before it runs. So a heavy script reserves room for the largest, and keeps that until
//! its reply fits the buffers of clients. Only a connection's oldest command may reserve, or a reply could hold the room that an
//! earlier command waits for.

use super::frontend::Shared;
use super::script_pool::Pool;
use crate::limits;
use crate::ops::redis::script::{Host, HostError, HostFuture, Lane, ScriptJob, ScriptOutcome};
use crate::ops::redis::{Feature, Global, Policy, Turn};
use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The resources of all connections.
pub(super) struct ScriptLanes {
    light: Pool,
    light_threads: usize,
    heavy: Pool,
    /// A permit for each heavy command that runs or has an unsent reply.
    reservations: Arc<Semaphore>,
    result_bytes_max: usize,
}

/// A connection's use of the threads that run scripts.
pub(super) struct ScriptHost {
    shared: Arc<Shared>,
    /// Limits the connection's light jobs to half of the threads, so that its pipeline does not delay others.
    light_share: Arc<Semaphore>,
    heavy_share: Arc<Semaphore>,
    reservation: Cell<Option<OwnedSemaphorePermit>>,
    turn: Arc<Turn>,
    runs_heavy: Cell<bool>,
    /// The size of the heavy results of the oldest command. A batch of MULTI collects several under one reservation.
    result_bytes: Cell<usize>,
    /// The connection's task, if a command waits for the heavy one to end.
    waiter: Cell<Option<Waker>>,
    output: Cell<Output>,
}

/// Whether a connection can send another reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Output {
    /// The connection can send a reply, and holds no large one.
    Drained,
    /// The connection can send a reply, but may hold the end of a large one.
    Sending,
    /// The connection can send a reply once its client reads.
    Blocked,
    Closed,
}

impl ScriptLanes {
    /// Starts the threads, if scripts are allowed and need them. `bytes_max` is the frontend's memory limit.
    pub(super) fn start(policy: &Policy, global: &Arc<Global>, bytes_max: usize) -> ScriptLanes {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let value_bytes = policy.allowance.value_bytes();
        let results = (bytes_max / value_bytes).clamp(1, limits::RESP_HEAVY_SCRIPT_THREADS_MAX);
        let light_threads = (2 * results).min(limits::RESP_LIGHT_SCRIPT_THREADS_MAX);
        let start = |name, threads| {
            let threads = if policy.allowed.contains(&Feature::Scripts) && !policy.is_serial { threads } else { 0 };
            Pool::start(name, threads, policy, global)
        };

        ScriptLanes {
            light: start("henge-lua", light_threads),
            light_threads,
            heavy: start("henge-lua-heavy", results.min(cores)),
            // A thread runs the next script while the last is committed and sent.
            reservations: Arc::new(Semaphore::new(2 * results)),
            result_bytes_max: bytes_max.max(value_bytes).min(limits::RESP_RESPONSE_BYTES_MAX),
        }
    }
}

impl ScriptHost {
    /// `turn` is that of the connection's queue.
    pub(super) fn new(shared: Arc<Shared>, turn: Arc<Turn>) -> ScriptHost {
        ScriptHost {
            light_share: Arc::new(Semaphore::new(shared.scripts.light_threads / 2)),
            shared,
            heavy_share: Arc::new(Semaphore::new(1)),
            reservation: Cell::new(None),
            turn,
            runs_heavy: Cell::new(false),
            result_bytes: Cell::new(0),
            waiter: Cell::new(None),
            output: Cell::new(Output::Drained),
        }
    }

    /// Records that the oldest command's reply has left the queue.
    pub(super) fn on_reply(&self) {
        self.result_bytes.set(0);
    }

    /// Records the state of the output, after all ready replies have been encoded. The caller must then poll its queue.
    pub(super) fn set_output(&self, output: Output) {
        if self.output.get() != Output::Closed {
            self.output.set(output);
        }

        // A reply that fits the buffers needs no other room, however slowly its client reads.
        let is_in_use = self.runs_heavy.get() || self.result_bytes.get() > 0;
        if !is_in_use && (output == Output::Drained || self.shared.has_spare_budget()) {
            self.reservation.set(None);
        }
    }

    fn poll_turn(&self, context: &Context<'_>) -> Poll<Result<(), HostError>> {
        match self.output.get() {
            Output::Closed => Poll::Ready(Err(HostError::Busy)),
            // A batch of MULTI is one command, but may have several scripts. The end of one gives the connection no reply.
            _ if self.runs_heavy.get() => {
                self.waiter.set(Some(context.waker().clone()));
                Poll::Pending
            }
            Output::Drained | Output::Sending if self.turn.is_oldest() => Poll::Ready(Ok(())),
            // The connection polls all its commands after it takes a reply or its output changes.
            _ => Poll::Pending,
        }
    }

    async fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        // A pipeline queues again for each command, behind the other connections.
        if let Some(held) = self.reservation.take()
            && self.result_bytes.get() > 0
        {
            return Some(held);
        }

        let reservation = self.shared.scripts.reservations.clone().acquire_owned();
        timeout(Duration::from_millis(limits::REQUEST_DEADLINE_MS), reservation).await.ok()?.ok()
    }
}

impl Host for ScriptHost {
    fn run(&self, job: ScriptJob) -> HostFuture<'_, ScriptOutcome> {
        Box::pin(match job.lane {
            Lane::Light => self.shared.scripts.light.run(job, self.light_share.clone(), self.shared.clone()),
            Lane::Heavy => self.shared.scripts.heavy.run(job, self.heavy_share.clone(), self.shared.clone()),
        })
    }

    fn begin_heavy(&self) -> HostFuture<'_, ()> {
        Box::pin(async {
            poll_fn(|context| self.poll_turn(context)).await?;
            self.runs_heavy.set(true);

            let Some(reservation) = self.reserve().await else {
                self.end_heavy(0);
                return Err(HostError::Busy);
            };
            self.reservation.set(Some(reservation));
            Ok(())
        })
    }

    fn end_heavy(&self, result_bytes: usize) {
        self.result_bytes.update(|bytes| bytes + result_bytes);
        self.runs_heavy.set(false);
        if self.result_bytes.get() == 0 {
            // The block may now wait for room, which another needs this reservation to free.
            self.reservation.set(None);
        }
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    fn result_bytes_max(&self) -> usize {
        let left = self.shared.scripts.result_bytes_max.saturating_sub(self.result_bytes.get());
        left.max(limits::RESP_LIGHT_SCRIPT_RESULT_BYTES_MIN)
    }
}
