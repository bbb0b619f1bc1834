//! Disk threads: one for ordered WAL writes, a pool for cold reads and a pool for maintenance.

use super::file_disk::FileDisk;
use super::metrics::histogram;
use crate::limits::{DISK_THREADS, READS_BEGUN_MAX, UPKEEP_THREADS};
use crate::storage::{DiskDone, DiskJob, OpenFiles, begin_read, execute, read_at_once};
use prometheus_client::metrics::histogram::Histogram;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Instant;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Handle to the disk threads, which exit when it is dropped.
///
/// The queues are unbounded: the peer has at most one WAL write in flight, and its request limit bounds the reads.
pub struct DiskThreads {
    log: Jobs,
    reads: Jobs,
    upkeep: Jobs,
    figures: DiskFigures,
    /// For page cache reads on the calling thread.
    disk: Arc<FileDisk>,
    files: OpenFiles<FileDisk>,
    luck: Luck,
    done: UnboundedSender<DiskDone>,
}

/// The producer side of a pool's queue. After it is dropped, the threads drain the queue and exit.
struct Jobs(Arc<Queue>);

/// Uses a condition variable rather than a channel behind a mutex: an idle thread would hold that mutex, so each job would wake two
/// threads.
#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    more: Condvar,
}

#[derive(Default)]
struct Waiting {
    jobs: VecDeque<DiskJob>,
    /// Number of threads waiting for a job.
    idle: usize,
    /// Whether the producer has been dropped.
    is_over: bool,
}

/// Exponential backoff for inline page cache reads. A miss costs as much as a read, because the kernel starts the I/O.
#[derive(Default)]
struct Luck {
    /// Consecutive misses.
    misses: u32,
    /// Reads to skip before the next attempt.
    skips: u32,
}

/// Latency histograms of disk jobs.
#[derive(Clone)]
pub(super) struct DiskFigures {
    /// WAL batch writes, including the sync if the mode requires one.
    pub log: Histogram,
    /// Everything else: mostly cold reads.
    pub other: Histogram,
}

impl DiskThreads {
    /// Spawns the threads. Completions arrive on the returned receiver.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(disk: Arc<FileDisk>) -> io::Result<(DiskThreads, UnboundedReceiver<DiskDone>)> {
        let (done, results) = unbounded_channel();
        let figures = DiskFigures { log: histogram(), other: histogram() };
        let log = start_some("henge-log", (1, 1), &disk, &done, &figures.log)?;
        let reads = start_some("henge-disk", (DISK_THREADS, READS_BEGUN_MAX), &disk, &done, &figures.other)?;
        let upkeep = start_some("henge-upkeep", (UPKEEP_THREADS, 1), &disk, &done, &figures.other)?;
        Ok((DiskThreads { log, reads, upkeep, figures, disk, files: OpenFiles::default(), luck: Luck::default(), done }, results))
    }

    pub(super) fn figures(&self) -> &DiskFigures {
        &self.figures
    }

    /// Submits a WAL write. Returns false if the thread has exited.
    pub fn write_log(&self, job: DiskJob) -> bool {
        self.log.add(job)
    }

    /// Submits any other job. Returns false if the threads have exited. A read that is likely to hit the page cache is first tried
    /// on the calling thread.
    pub fn run(&mut self, job: DiskJob) -> bool {
        if let DiskJob::Read(read) = &job
            && self.luck.is_worth_a_try()
        {
            let found = read_at_once(&*self.disk, &mut self.files, read);
            self.luck.note(found.is_some());
            if let Some(done) = found {
                return self.done.send(done).is_ok();
            }
        }
        let threads = if matches!(job, DiskJob::Read(_)) { &self.reads } else { &self.upkeep };
        threads.add(job)
    }
}

impl Jobs {
    /// Returns false if no worker thread is left.
    fn add(&self, job: DiskJob) -> bool {
        let mut waiting = self.0.lock();
        waiting.jobs.push_back(job);
        if waiting.idle > 0 {
            self.0.more.notify_one();
        }
        Arc::strong_count(&self.0) > 1
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.0.lock().is_over = true;
        self.0.more.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Waits for jobs and takes up to `most`; `None` once the queue is closed and empty.
    fn next(&self, most: usize) -> Option<Vec<DiskJob>> {
        let mut waiting = self.lock();
        while waiting.jobs.is_empty() && !waiting.is_over {
            waiting.idle += 1;
            waiting = self.more.wait(waiting).unwrap_or_else(|poisoned| poisoned.into_inner());
            waiting.idle -= 1;
        }
        let count = waiting.jobs.len().min(most);
        (count > 0).then(|| waiting.jobs.drain(..count).collect())
    }
}

impl Luck {
    fn is_worth_a_try(&mut self) -> bool {
        let is_due = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        is_due
    }

    /// A miss doubles the backoff and a hit resets it.
    fn note(&mut self, was_there: bool) {
        self.misses = if was_there { 0 } else { (self.misses + 1).min(MISSES_COUNTED) };
        self.skips = (1 << self.misses) - 1;
    }
}

/// Caps the backoff: if every read misses, one in `2^MISSES_COUNTED` is still tried inline.
const MISSES_COUNTED: u32 = 6;

/// Spawns a pool of `count` threads, each taking up to `most` jobs at a time.
fn start_some(
    name: &str,
    (count, most): (usize, usize),
    disk: &Arc<FileDisk>,
    done: &UnboundedSender<DiskDone>,
    took: &Histogram,
) -> io::Result<Jobs> {
    let jobs = Jobs(Arc::default());
    for _ in 0..count {
        start_one(name, disk, (jobs.0.clone(), most), done, took.clone())?;
    }
    Ok(jobs)
}

fn start_one(
    name: &str,
    disk: &Arc<FileDisk>,
    (jobs, most): (Arc<Queue>, usize),
    done: &UnboundedSender<DiskDone>,
    took: Histogram,
) -> io::Result<()> {
    let (disk, done) = (disk.clone(), done.clone());
    let work = move || {
        let mut files = OpenFiles::default();
        while let Some(some) = jobs.next(most) {
            if some.len() > 1 {
                let reads = some.iter().filter_map(|job| if let DiskJob::Read(read) = job { Some(read) } else { None });
                reads.for_each(|read| begin_read(&*disk, &mut files, read));
            }
            for job in some {
                let begun = Instant::now();
                let result = execute(&*disk, &mut files, job);
                took.observe(begun.elapsed().as_secs_f64());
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
        let mut luck = Luck::default();
        let mut tries = |was_there: bool| {
            let is_tried = |_: &i32| {
                let is_tried = luck.is_worth_a_try();
                if is_tried {
                    luck.note(was_there);
                }
                is_tried
            };
            (0..1_000).filter(is_tried).count()
        };
        let unlucky = tries(false);
        assert!((15..30).contains(&unlucky), "{unlucky}");
        let lucky = tries(true);
        assert!((937..=1_000).contains(&lucky), "{lucky}");
    }

    #[test]
    fn workers_take_each_job_once_and_exit_after_the_last() {
        const JOBS: usize = 2_000;
        let jobs = Jobs(Arc::default());
        let workers: Vec<_> = (0..4)
            .map(|_| {
                let queue = jobs.0.clone();
                thread::spawn(move || std::iter::from_fn(|| queue.next(3)).map(|some| some.len()).sum::<usize>())
            })
            .collect();
        (0..JOBS).for_each(|_| assert!(jobs.add(DiskJob::MeasureRoom)));
        let queue = jobs.0.clone();
        drop(jobs);
        let done: usize = workers.into_iter().map(|worker| worker.join().expect("it ends")).sum();
        assert_eq!(done, JOBS);
        assert!(!Jobs(queue).add(DiskJob::MeasureRoom), "nobody is left to do it");
    }
}
