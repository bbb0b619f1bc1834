//! Open-loop scheduling: operations are due at fixed times, regardless of outstanding responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Assigns due operations to connections round-robin.
pub(super) struct Schedule {
    start: Instant,
    /// Total operations per second.
    rate: f64,
    workers: Vec<WorkerState>,
    finished: AtomicBool,
}

#[derive(Default)]
struct WorkerState {
    due: AtomicU64,
    wakeup: Notify,
}

/// Minimum timer interval: finer than the measured latencies, but coarse enough to be cheap.
const TICK: Duration = Duration::from_micros(100);

impl Schedule {
    /// Starts the schedule on a dedicated thread, because tokio timers have only millisecond resolution.
    pub(super) fn start(start: Instant, end: Instant, rate: f64, connections: usize) -> Arc<Schedule> {
        let workers = (0..connections).map(|_| WorkerState::default()).collect();
        let schedule = Arc::new(Schedule { start, rate, workers, finished: AtomicBool::new(false) });
        let ticker = schedule.clone();
        std::thread::spawn(move || ticker.run(end));
        schedule
    }

    fn run(&self, end: Instant) {
        let mut released = 0_u64;
        while Instant::now() < end {
            let due = (self.start.elapsed().as_secs_f64() * self.rate) as u64;
            for operation in released..due {
                let worker = &self.workers[(operation % self.workers.len() as u64) as usize];
                worker.due.fetch_add(1, Ordering::Release);
                worker.wakeup.notify_one();
            }
            released = due;
            std::thread::sleep(TICK.max(Duration::from_secs_f64(0.5 / self.rate).min(Duration::from_millis(10))));
        }

        self.finished.store(true, Ordering::Release);
        for worker in &self.workers {
            worker.wakeup.notify_one();
        }
    }

    /// How many operations have become due on this connection since the start.
    pub(super) fn due(&self, connection: usize) -> u64 {
        self.workers[connection].due.load(Ordering::Acquire)
    }

    /// True once the schedule has ended.
    pub(super) fn is_finished(&self) -> bool {
        self.finished.load(Ordering::Acquire)
    }

    /// Waits until another operation is due on this connection or the schedule ends.
    pub(super) async fn wait_until_due(&self, connection: usize) {
        self.workers[connection].wakeup.notified().await;
    }

    /// The scheduled send time of this connection's `nth` operation (zero-based).
    pub(super) fn scheduled_at(&self, connection: usize, nth: u64) -> Instant {
        let operation = nth * self.workers.len() as u64 + connection as u64;
        self.start + Duration::from_secs_f64((operation + 1) as f64 / self.rate)
    }
}
