//! The threads of one lane of scripts.
//!
//! Nothing can interrupt the interpreter inside one instruction, such as the rehash of a table. Such a job is abandoned, and its
//! thread is not replaced, which bounds the threads and memory that are stuck.

use super::frontend;
use crate::limits::{RESP_SCRIPT_STUCK_MS, RESP_SCRIPT_WAIT_MS_MAX};
use crate::ops::redis::script::{Clock, HostError, Lane, ScriptJob, ScriptOutcome};
use crate::ops::redis::{Engine, Global, Policy};
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Lua nests at most 200 C calls, some with a buffer of 8 KiB. The innermost may convert a value of the greatest depth.
pub(super) const STACK_BYTES: usize = 8 << 20;
/// Timeouts are counted in steps of this length, so that a pause of the whole process counts as one.
const TICK_MS: u64 = 50;

/// Threads that run scripts, and end when the pool is dropped.
pub(super) struct Pool {
    inbox: Arc<Inbox>,
    next_id: AtomicU64,
    /// A heavy job is abandoned after this long on its thread.
    heavy_ms_max: u64,
}

#[derive(Default)]
struct Inbox {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// By id, and so oldest first.
    tasks: BTreeMap<u64, Task>,
    is_closed: bool,
    /// The threads that wait for a task.
    idle: usize,
    /// True from the notification of one of them until it runs.
    is_waking: bool,
}

struct Task {
    job: ScriptJob,
    frontend: Arc<frontend::Shared>,
    reply: oneshot::Sender<ScriptOutcome>,
    /// Gone once nobody waits for the job.
    has_started: Weak<AtomicBool>,
    _share: OwnedSemaphorePermit,
}

/// Withdraws a task when dropped. It would otherwise keep its memory for as long as all threads are stuck.
struct Ticket<'a> {
    inbox: &'a Inbox,
    id: u64,
}

impl Pool {
    pub(super) fn start(name: &str, threads: usize, policy: &Policy, global: &Arc<Global>) -> Pool {
        let inbox = Arc::new(Inbox::default());
        for _ in 0..threads {
            let inbox = inbox.clone();
            let policy = policy.clone();
            let global = global.clone();

            let thread = std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
            if let Err(error) = thread.spawn(move || inbox.serve(&Rc::new(Engine::for_thread(policy, global)))) {
                tracing::error!(%error, "cannot start a thread for scripts; raise the limit on threads and restart the peer");
            }
        }
        let heavy_ms_max = RESP_SCRIPT_STUCK_MS.max(3 * policy.allowance.time.as_millis() as u64);
        Pool { inbox, next_id: AtomicU64::new(0), heavy_ms_max }
    }

    /// Runs a job, which holds a permit of `share` until its thread is free again.
    pub(super) async fn run(
        &self,
        job: ScriptJob,
        share: Arc<Semaphore>,
        frontend: Arc<frontend::Shared>,
    ) -> Result<ScriptOutcome, HostError> {
        let running_ms_max = if job.lane == Lane::Heavy { self.heavy_ms_max } else { RESP_SCRIPT_STUCK_MS };
        let has_started = Arc::new(AtomicBool::new(false));
        let outcome = async {
            let _share = share.acquire_owned().await.map_err(|_| HostError::Busy)?;
            let (reply, outcome) = oneshot::channel();
            let _ticket = self.submit(Task { job, frontend, reply, has_started: Arc::downgrade(&has_started), _share });
            outcome.await.map_err(|_| HostError::Stuck)
        };

        tokio::select! {
            biased;
            outcome = outcome => outcome,
            error = time_out(&has_started, running_ms_max) => Err(error),
        }
    }

    fn submit(&self, task: Task) -> Ticket<'_> {
        let id = self.next_id.fetch_add(1, Relaxed);
        let mut state = self.inbox.lock();
        state.tasks.insert(id, task);
        self.inbox.wake_thread(state);
        Ticket { inbox: &self.inbox, id }
    }
}

async fn time_out(has_started: &AtomicBool, running_ms_max: u64) -> HostError {
    let mut waiting_ms = 0;
    let mut running_ms = 0;
    while running_ms < running_ms_max {
        if waiting_ms >= RESP_SCRIPT_WAIT_MS_MAX {
            return HostError::Busy;
        }

        tokio::time::sleep(Duration::from_millis(TICK_MS)).await;
        if has_started.load(Relaxed) {
            running_ms += TICK_MS;
        } else {
            waiting_ms += TICK_MS;
        }
    }
    HostError::Stuck
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.inbox.lock().is_closed = true;
        self.inbox.changed.notify_all();
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.inbox.lock().tasks.remove(&self.id);
    }
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes one thread at a time, which wakes the next if it leaves a task. A system call for each task would cost as much as a
    /// short script.
    fn wake_thread(&self, mut state: MutexGuard<'_, State>) {
        if state.idle > 0 && !state.is_waking && !state.tasks.is_empty() {
            state.is_waking = true;
            drop(state);
            self.changed.notify_one();
        }
    }

    fn next_task(&self) -> Option<Task> {
        let mut state = self.lock();
        while state.tasks.is_empty() && !state.is_closed {
            state.idle += 1;
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            state.idle -= 1;
            state.is_waking = false;
        }

        let (_, task) = state.tasks.pop_first()?;
        self.wake_thread(state);
        Some(task)
    }

    fn serve(&self, engine: &Rc<Engine>) {
        while let Some(task) = self.next_task() {
            if let Some(has_started) = task.has_started.upgrade() {
                has_started.store(true, Relaxed);
            }

            let clock = ThreadClock::new(Some(task.has_started));

            // A heavy job has reserved its room. Light ones share the clients' buffers with those on the other threads.
            let mut job = task.job;
            let is_light = job.lane == Lane::Light;
            if is_light {
                job.room_bytes = task.frontend.spare_bytes() / 2;
            }
            let mut outcome = job.run(engine, Rc::new(clock));
            if is_light {
                outcome.hold_until_committed(Arc::new(task.frontend.charge(outcome.bytes())));
            }

            // The job may have been abandoned.
            let _ = task.reply.send(outcome);
        }
    }
}

/// The processor time of this thread, so that a busy machine does not make a script fail.
pub(super) struct ThreadClock {
    /// Gone once nobody waits for the work. `None` if that cannot be abandoned.
    waiter: Option<Weak<AtomicBool>>,
    read_at: Cell<Instant>,
    time: Cell<Duration>,
}

impl ThreadClock {
    pub(super) fn new(waiter: Option<Weak<AtomicBool>>) -> ThreadClock {
        ThreadClock { waiter, read_at: Cell::new(Instant::now()), time: Cell::new(thread_time()) }
    }
}

impl Clock for ThreadClock {
    fn now(&self) -> Option<Duration> {
        // Unlike the monotonic clock, this one takes a system call.
        if self.read_at.get().elapsed() >= Duration::from_millis(1) {
            self.read_at.set(Instant::now());
            self.time.set(thread_time());
        }
        self.waiter.as_ref().is_none_or(|waiter| waiter.strong_count() > 0).then(|| self.time.get())
    }
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
