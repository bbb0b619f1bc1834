//! Disk threads: one for ordered WAL writes, a pool for cold reads and a pool for maintenance.

use super::file_disk::FileDisk;
use super::metrics::histogram;
use crate::limits::{DISK_QUEUE_DEPTH, DISK_THREADS, MAINTENANCE_THREADS};
use crate::storage::{DiskDone, DiskJob, OpenFiles, begin_read, execute, execute_read, try_read_inline};
use bytes::BytesMut;
use prometheus_client::metrics::histogram::Histogram;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Handle to the disk threads, which exit when it is dropped.
///
/// The queues are unbounded: the peer has at most one WAL write in flight, and its request limit bounds the reads.
pub struct DiskThreads {
    log: Pool,
    reads: Pool,
    maintenance: Pool,
    metrics: DiskMetrics,
    /// For page cache reads on the calling thread.
    disk: Arc<FileDisk>,
    files: OpenFiles<FileDisk>,
    backoff: InlineReadBackoff,
    done: UnboundedSender<DiskDone>,
}

/// The producer side of a pool's queue. After it is dropped, the threads drain the queue and exit.
struct Pool(Arc<Queue>);

/// Uses a condition variable rather than a channel behind a mutex: an idle thread would hold that mutex, so each job would wake two
/// threads.
#[derive(Default)]
struct Queue {
    state: Mutex<QueueState>,
    available: Condvar,
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<QueuedJob>,
    /// Number of threads waiting for a job.
    idle: usize,
    /// Whether the producer has been dropped.
    is_closed: bool,
}

struct QueuedJob {
    job: DiskJob,
    /// The buffer of a read, which the submitting thread allocates. The allocator keeps pages of each size class for each thread,
    /// so buffers from all workers would leave tens of megabytes resident after they are freed.
    buffer: BytesMut,
}

/// The allocator gives a larger buffer its own pages, which any thread can free (bytes).
const POOLED_BUFFER_BYTES_MAX: usize = 512 << 10;

/// Exponential backoff for inline page cache reads. A miss costs as much as a read, because the kernel starts the I/O.
#[derive(Default)]
struct InlineReadBackoff {
    /// Consecutive misses.
    misses: u32,
    /// Reads to skip before the next attempt.
    skips: u32,
}

/// Latency histograms of disk jobs.
#[derive(Clone)]
pub(super) struct DiskMetrics {
    /// WAL batch writes, including the sync if the mode requires one.
    pub log: Latency,
    /// Everything else: mostly cold reads.
    pub other: Latency,
}

/// A histogram, and its totals, which it does not reveal itself. Clones share both.
#[derive(Clone)]
pub(super) struct Latency {
    pub histogram: Histogram,
    count: Arc<AtomicU64>,
    microseconds: Arc<AtomicU64>,
}

impl Latency {
    fn new() -> Latency {
        Latency { histogram: histogram(), count: Arc::default(), microseconds: Arc::default() }
    }

    fn observe(&self, duration: Duration) {
        self.histogram.observe(duration.as_secs_f64());
        self.count.fetch_add(1, Relaxed);
        self.microseconds.fetch_add(duration.as_micros() as u64, Relaxed);
    }

    /// The number of jobs, and their duration in microseconds.
    pub(super) fn totals(&self) -> (u64, u64) {
        (self.count.load(Relaxed), self.microseconds.load(Relaxed))
    }
}

impl DiskThreads {
    /// Spawns the threads. Completions arrive on the returned receiver.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(disk: Arc<FileDisk>) -> io::Result<(DiskThreads, UnboundedReceiver<DiskDone>)> {
        let (done, results) = unbounded_channel();
        let metrics = DiskMetrics { log: Latency::new(), other: Latency::new() };

        let log = spawn_pool("henge-log", PoolSize { threads: 1, batch_max: 1 }, &disk, &done, &metrics.log)?;
        let size = PoolSize { threads: DISK_THREADS, batch_max: DISK_QUEUE_DEPTH };
        let reads = spawn_pool("henge-disk", size, &disk, &done, &metrics.other)?;
        let size = PoolSize { threads: MAINTENANCE_THREADS, batch_max: 1 };
        let maintenance = spawn_pool("henge-upkeep", size, &disk, &done, &metrics.other)?;

        Ok((
            DiskThreads {
                log,
                reads,
                maintenance,
                metrics,
                disk,
                files: OpenFiles::default(),
                backoff: InlineReadBackoff::default(),
                done,
            },
            results,
        ))
    }

    pub(super) fn metrics(&self) -> &DiskMetrics {
        &self.metrics
    }

    /// Submits a WAL write. Returns false if the thread has exited.
    pub fn write_log(&self, job: DiskJob) -> bool {
        self.log.submit(job)
    }

    /// Submits any other job. Returns false if the threads have exited. A read that is likely to hit the page cache is first tried
    /// on the calling thread.
    pub fn run(&mut self, job: DiskJob) -> bool {
        if let DiskJob::Read(read) = &job
            && self.backoff.should_try()
        {
            let cached = try_read_inline(&*self.disk, &mut self.files, read);
            self.backoff.record(cached.is_some());
            if let Some(done) = cached {
                return self.done.send(done).is_ok();
            }
        }
        let threads = if matches!(job, DiskJob::Read(_)) { &self.reads } else { &self.maintenance };
        threads.submit(job)
    }
}

impl Pool {
    /// Returns false if no worker thread is left.
    fn submit(&self, job: DiskJob) -> bool {
        let read_bytes = if let DiskJob::Read(read) = &job { read.location.bytes_max() } else { 0 };
        let buffer = if read_bytes <= POOLED_BUFFER_BYTES_MAX { BytesMut::with_capacity(read_bytes) } else { BytesMut::new() };

        let mut state = self.0.lock();
        state.jobs.push_back(QueuedJob { job, buffer });
        let has_idle_thread = state.idle > 0;

        // The thread may run at once, and would then sleep again for the lock.
        drop(state);
        if has_idle_thread {
            self.0.available.notify_one();
        }
        Arc::strong_count(&self.0) > 1
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.available.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Waits for jobs and takes up to `batch_max`; `None` once the queue is closed and empty.
    fn next_batch(&self, batch_max: usize) -> Option<Vec<QueuedJob>> {
        let mut state = self.lock();
        while state.jobs.is_empty() && !state.is_closed {
            state.idle += 1;
            state = self.available.wait(state).unwrap_or_else(|poisoned| poisoned.into_inner());
            state.idle -= 1;
        }
        let count = state.jobs.len().min(batch_max);
        (count > 0).then(|| state.jobs.drain(..count).collect())
    }
}

impl InlineReadBackoff {
    fn should_try(&mut self) -> bool {
        let is_due = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        is_due
    }

    /// A miss doubles the backoff and a hit resets it.
    fn record(&mut self, is_hit: bool) {
        self.misses = if is_hit { 0 } else { (self.misses + 1).min(BACKOFF_EXPONENT_MAX) };
        self.skips = (1 << self.misses) - 1;
    }
}

/// Caps the backoff: if every read misses, one in `2^BACKOFF_EXPONENT_MAX` is still tried inline.
const BACKOFF_EXPONENT_MAX: u32 = 6;

#[derive(Clone, Copy)]
struct PoolSize {
    threads: usize,
    /// The most jobs that a thread takes from the queue at once.
    batch_max: usize,
}

/// Spawns a pool of `count` threads, each taking up to `batch_max` jobs at a time.
fn spawn_pool(
    name: &str,
    size: PoolSize,
    disk: &Arc<FileDisk>,
    done: &UnboundedSender<DiskDone>,
    latency: &Latency,
) -> io::Result<Pool> {
    let jobs = Pool(Arc::default());
    for _ in 0..size.threads {
        spawn_worker(name, disk, jobs.0.clone(), size.batch_max, done, latency.clone())?;
    }
    Ok(jobs)
}

fn spawn_worker(
    name: &str,
    disk: &Arc<FileDisk>,
    jobs: Arc<Queue>,
    batch_max: usize,
    done: &UnboundedSender<DiskDone>,
    latency: Latency,
) -> io::Result<()> {
    let disk = disk.clone();
    let done = done.clone();
    let work = move || {
        let mut files = OpenFiles::default();
        while let Some(batch) = jobs.next_batch(batch_max) {
            if batch.len() > 1 {
                for QueuedJob { job, .. } in &batch {
                    if let DiskJob::Read(read) = job {
                        begin_read(&*disk, &mut files, read);
                    }
                }
            }

            for QueuedJob { job, buffer } in batch {
                let started = Instant::now();
                let result = match job {
                    DiskJob::Read(read) => execute_read(&*disk, &mut files, &read, buffer),
                    other => execute(&*disk, &mut files, other),
                };
                latency.observe(started.elapsed());
                if done.send(result).is_err() {
                    return;
                }
            }
        }
    };

    thread::Builder::new().name(name.to_string()).spawn(work).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_reads_back_off_on_misses_and_resume_on_a_hit() {
        let mut backoff = InlineReadBackoff::default();
        let mut tries = |is_hit: bool| {
            let is_tried = |_: &i32| {
                let is_tried = backoff.should_try();
                if is_tried {
                    backoff.record(is_hit);
                }
                is_tried
            };
            (0..1_000).filter(is_tried).count()
        };
        let on_misses = tries(false);
        assert!((15..30).contains(&on_misses), "{on_misses}");
        let on_hits = tries(true);
        assert!((937..=1_000).contains(&on_hits), "{on_hits}");
    }

    #[test]
    fn workers_take_each_job_once_and_exit_after_the_last() {
        const JOBS: usize = 2_000;
        let jobs = Pool(Arc::default());
        let workers: Vec<_> = (0..4)
            .map(|_| {
                let queue = jobs.0.clone();
                thread::spawn(move || std::iter::from_fn(|| queue.next_batch(3)).map(|batch| batch.len()).sum::<usize>())
            })
            .collect();
        (0..JOBS).for_each(|_| assert!(jobs.submit(DiskJob::MeasureRoom)));
        let queue = jobs.0.clone();
        drop(jobs);
        let done: usize = workers.into_iter().map(|worker| worker.join().expect("the worker exits")).sum();
        assert_eq!(done, JOBS);
        assert!(!Pool(queue).submit(DiskJob::MeasureRoom), "no worker is left");
    }
}
