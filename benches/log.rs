//! WAL group commit throughput for 256-byte records, compared with raw writes and syncs of the same batch sizes.
//!
//! As in a peer, one thread appends, one writes and syncs, and one prepares segments. Segments are recycled, as in a store in
//! steady state. Each waiter appends one record and waits until it is durable before appending the next. The baseline runs in
//! alternating rounds: one thread writes 256 bytes per waiter and syncs, cycling through one file.
//!
//! Run with `cargo bench --bench log`. `HENGE_BENCH_DIR` selects the directory in which a scratch directory is created.

use henge::unstable::message::Lsn;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{Disk, DiskDone, DiskJob, Log, Mode, OpenFiles, OpenOptions, PrepareSegment, Record, execute, open};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// Key and value together.
const RECORD_BYTES: usize = 256;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(800);
const RAW_FILE_BYTES: u64 = 128 << 20;

fn main() {
    let root = std::env::var_os("HENGE_BENCH_DIR").map_or_else(|| PathBuf::from("target"), PathBuf::from).join("bench-log");
    println!(
        "waiters   log records/s   raw records/s   ratio   (median of {ROUNDS} alternating rounds, {RECORD_BYTES}-byte records)"
    );
    for waiters in [1, 16, 64, 256] {
        let _ = std::fs::remove_dir_all(&root);
        let disk = Arc::new(FileDisk::open(&root).expect("the data directory opens"));
        let mut threads = Threads::new(&disk);
        let opened =
            open(&*disk, &OpenOptions::new(wall_ms(), wall_ms()), &mut |_, _, _| {}).expect("an empty data directory opens");
        let mut log = opened.log;
        let mut raw = Raw::new(&disk);
        let mut rounds = Vec::new();
        for round in 0..=ROUNDS {
            let with_log = log_round(&mut log, &mut threads, waiters);
            let baseline = raw.round(&disk, waiters);
            // Round 0 is a warm-up.
            if round > 0 {
                rounds.push((with_log, baseline));
            }
        }
        let with_log = median(rounds.iter().map(|(with_log, _)| *with_log));
        let baseline = median(rounds.iter().map(|(_, baseline)| *baseline));
        let ratio = median(rounds.iter().map(|(with_log, baseline)| with_log / baseline));
        println!("{waiters:7}   {with_log:13.0}   {baseline:13.0}   {ratio:5.2}");
        drop(threads);
    }
    let _ = std::fs::remove_dir_all(&root);
}

fn wall_ms() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

fn median(samples: impl Iterator<Item = f64>) -> f64 {
    let mut samples: Vec<f64> = samples.collect();
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

/// The WAL writer and segment preparation threads, with a shared completion queue.
struct Threads {
    write: Sender<DiskJob>,
    prepare: Sender<DiskJob>,
    done: Receiver<DiskDone>,
    /// ID and size of the previous and current segments.
    last: [(u32, u64); 2],
}

impl Threads {
    fn new(disk: &Arc<FileDisk>) -> Threads {
        let (done_tx, done) = channel();
        let start = || {
            let (jobs, queue) = channel::<DiskJob>();
            let (disk, done_tx) = (disk.clone(), done_tx.clone());
            std::thread::spawn(move || {
                let mut files = OpenFiles::default();
                while let Ok(job) = queue.recv() {
                    if done_tx.send(execute(&*disk, &mut files, job)).is_err() {
                        break;
                    }
                }
            });
            jobs
        };
        Threads { write: start(), prepare: start(), done, last: [(0, 0); 2] }
    }

    fn prepare(&mut self, mut job: PrepareSegment) {
        let [(old, size), current] = self.last;
        job.of = (size == job.segment.size).then_some(old);
        self.last = [current, (job.segment.id, job.segment.size)];
        self.prepare.send(DiskJob::Prepare(job)).expect("the thread runs");
    }
}

/// Records per second.
fn log_round(log: &mut Log, threads: &mut Threads, waiters: usize) -> f64 {
    let entry = vec![7; RECORD_BYTES - 16];
    let mut number = 0u128;
    let mut append = |log: &mut Log| {
        number += 1;
        let key = number.to_be_bytes();
        let record = Record::Entry { partition: 300, epoch: 1, key: &key, entry: &entry, gone: &[], retry: None };
        log.append(&record).expect("the record fits a segment").position
    };
    let mut waiting: Vec<Lsn> = (0..waiters).map(|_| append(log)).collect();
    let started = Instant::now();
    let mut records = 0;
    while started.elapsed() < ROUND || log.is_writing() {
        if started.elapsed() < ROUND
            && let Some(write) = log.take_write(true)
        {
            threads.write.send(DiskJob::Write(write)).expect("the thread runs");
        }
        if let Some(prepare) = log.take_prepare(0, 0) {
            threads.prepare(prepare);
        }
        match threads.done.recv().expect("the threads run") {
            DiskDone::Written(done) => {
                let durable = log.on_write_done(done).expect("the disk works").durable;
                let released = waiting.iter().filter(|lsn| **lsn <= durable).count();
                records += released;
                waiting.retain(|lsn| *lsn > durable);
                if started.elapsed() < ROUND {
                    waiting.extend((0..released).map(|_| append(log)));
                }
            }
            DiskDone::Prepared(done) => log.on_prepared(done).expect("the disk works"),
            _ => unreachable!("unexpected disk completion"),
        }
    }
    records as f64 / started.elapsed().as_secs_f64()
}

/// The baseline: a zero-filled file, overwritten cyclically.
struct Raw {
    file: <FileDisk as Disk>::File,
    offset: u64,
}

impl Raw {
    fn new(disk: &FileDisk) -> Raw {
        let file = disk.open("raw", Mode::Create).expect("the file is created");
        let zeros = vec![0; 1 << 20];
        for offset in (0..RAW_FILE_BYTES).step_by(zeros.len()) {
            disk.write_at(&file, offset, &zeros).expect("the write succeeds");
        }
        disk.sync(&file).expect("fsync succeeds");
        Raw { file, offset: 0 }
    }

    /// Records per second.
    fn round(&mut self, disk: &FileDisk, waiters: usize) -> f64 {
        let batch = vec![7; waiters * RECORD_BYTES];
        let started = Instant::now();
        let mut records = 0;
        while started.elapsed() < ROUND {
            if self.offset + batch.len() as u64 > RAW_FILE_BYTES {
                self.offset = 0;
            }
            disk.write_at(&self.file, self.offset, &batch).expect("the write succeeds");
            disk.sync(&self.file).expect("fsync succeeds");
            self.offset += batch.len() as u64;
            records += waiters;
        }
        records as f64 / started.elapsed().as_secs_f64()
    }
}
