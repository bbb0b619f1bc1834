//! Parses the input on a dedicated thread and distributes its records to the workers.
//!
//! Memory is bounded for any input: read-ahead is a few batches, and the records in flight have a budget. Records with the same key
//! are processed sequentially in file order, so the last one wins.

use super::super::load_input::{InputError, Malformed, Options, Reader, Record};
use super::super::tally::Tally;
use super::key_set::{KEYS_MAX, KeySet};
use super::lock;
use bytes::Bytes;
use indicatif::ProgressBar;
use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, mpsc};

/// A record for a worker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Job {
    pub(super) record: Record,
    /// True if an earlier record has the same key.
    pub(super) is_repeat: bool,
}

/// Findings about the input that the workers have reached.
#[derive(Clone, Default)]
pub(super) struct Summary {
    /// Includes lines without a record.
    pub(super) lines: u64,
    /// Includes malformed records.
    pub(super) records: u64,
    pub(super) is_line_based: bool,
    pub(super) malformed: Tally<Malformed>,
    pub(super) repeated: Tally<Repeat>,
    pub(super) notes: Vec<String>,
    /// The error that ended the input early.
    pub(super) error: Option<InputError>,
}

/// A record whose key an earlier record has too.
#[derive(Clone)]
pub(super) struct Repeat {
    pub(super) line: u64,
    pub(super) key: Bytes,
}

/// The workers' shared record queue.
pub(super) struct Source {
    /// Only one worker dequeues at a time.
    batches: tokio::sync::Mutex<Incoming>,
    state: Mutex<State>,
    finished: Notify,
}

struct Incoming {
    receiver: mpsc::Receiver<Batch>,
    ready: VecDeque<Job>,
}

struct Batch {
    jobs: Vec<Job>,
    /// Covers the input up to the end of this batch.
    summary: Summary,
}

#[derive(Default)]
struct State {
    /// In-flight keys and the records queued behind them.
    keys: BTreeMap<Bytes, VecDeque<Job>>,
    waiting: usize,
    /// Size of the records in flight and queued behind them.
    held_bytes: usize,
    summary: Summary,
}

/// Target batch size in bytes; a single record may exceed it.
const BATCH_BYTES: usize = 128 << 10;
/// Read-ahead limit, in batches.
const BATCHES_AHEAD: usize = 8;
/// Maximum records queued behind in-flight records with the same key.
const WAITING_MAX: usize = 1_024;
/// No record is dequeued while `State::held_bytes` is above this.
const HELD_BYTES_MAX: usize = 16 << 20;

impl Source {
    /// Spawns the reader thread, which reports to `progress`.
    pub(super) fn start(input: impl Read + Send + 'static, options: Options, progress: ProgressBar) -> Arc<Source> {
        let (sender, receiver) = mpsc::channel(BATCHES_AHEAD);
        std::thread::spawn(move || {
            let mut batch = Batch { jobs: Vec::new(), summary: Summary::default() };
            let reader = Reader::new(progress.wrap_read(input), &options);
            batch.summary.error = reader.and_then(|reader| read_all(reader, &mut batch, &sender, &progress)).err();
            if !options.key.is_empty() && batch.summary.repeated.count > 0 {
                batch.summary.notes.push("keys are repeated; if several fields identify a record, give --key for each".into());
            }
            // The workers may have given up.
            let _ = sender.blocking_send(batch);
        });

        Arc::new(Source {
            batches: tokio::sync::Mutex::new(Incoming { receiver, ready: VecDeque::new() }),
            state: Mutex::default(),
            finished: Notify::new(),
        })
    }

    /// The next record whose key is not in flight, or `None` at the end of input. The caller must pass it to `finish`.
    pub(super) async fn next(&self) -> Option<Job> {
        let mut incoming = self.batches.lock().await;
        loop {
            let Some(job) = incoming.ready.pop_front() else {
                let batch = incoming.receiver.recv().await?;
                lock(&self.state).summary = batch.summary;
                incoming.ready = batch.jobs.into();
                continue;
            };
            if let Some(job) = self.claim_key(job).await {
                return Some(job);
            }
        }
    }

    /// Returns the record if its key is not in flight, and otherwise queues it. Waits while either would exceed a limit.
    async fn claim_key(&self, job: Job) -> Option<Job> {
        loop {
            let finished = self.finished.notified();
            {
                let State { keys, waiting, held_bytes, .. } = &mut *lock(&self.state);
                match keys.get_mut(&job.record.key) {
                    _ if *held_bytes > HELD_BYTES_MAX => {}
                    None => {
                        *held_bytes += job.record.bytes();
                        keys.insert(job.record.key.clone(), VecDeque::new());
                        return Some(job);
                    }
                    Some(queue) if *waiting < WAITING_MAX => {
                        *held_bytes += job.record.bytes();
                        *waiting += 1;
                        queue.push_back(job);
                        return None;
                    }
                    Some(_) => {}
                }
            }
            finished.await;
        }
    }

    /// Completes an in-flight record. Returns the next record queued for its key, which is now in flight.
    pub(super) fn finish(&self, Job { record, .. }: &Job) -> Option<Job> {
        let mut state = lock(&self.state);
        state.held_bytes -= record.bytes();
        let next = state.keys.get_mut(&record.key).and_then(VecDeque::pop_front);
        match &next {
            Some(_) => state.waiting -= 1,
            None => drop(state.keys.remove(&record.key)),
        }

        drop(state);
        self.finished.notify_waiters();
        next
    }

    pub(super) fn summary(&self) -> Summary {
        lock(&self.state).summary.clone()
    }
}

/// Sends full batches, and leaves the remainder in `batch`.
fn read_all(
    mut reader: Reader<'_>,
    batch: &mut Batch,
    sender: &mpsc::Sender<Batch>,
    progress: &ProgressBar,
) -> Result<(), InputError> {
    let Batch { jobs, summary } = batch;
    let mut keys = KeySet::new(KEYS_MAX);
    let mut batch_bytes = 0;
    summary.is_line_based = reader.is_line_based();

    loop {
        let entry = reader.read();
        summary.lines = reader.lines();
        summary.notes.extend(reader.take_notes());
        let Some(entry) = entry? else { return Ok(()) };

        summary.records += 1;
        batch_bytes += entry.as_ref().map_or(size_of::<Record>(), Record::bytes);
        match entry {
            Ok(record) => {
                let had_overflowed = keys.has_overflowed;
                let is_repeat = !keys.insert(&record.key);
                if is_repeat {
                    summary.repeated.add(|| Repeat { line: record.line, key: record.key.clone() });
                }
                if keys.has_overflowed && !had_overflowed {
                    summary.notes.push(format!("only repeats of the first {KEYS_MAX} keys are reported"));
                }
                jobs.push(Job { record, is_repeat });
            }
            Err(malformed) => summary.malformed.add(|| malformed),
        }

        if batch_bytes >= BATCH_BYTES {
            batch_bytes = 0;
            progress.set_message(format!("{} records", summary.records));
            if sender.blocking_send(Batch { jobs: std::mem::take(jobs), summary: summary.clone() }).is_err() {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: String) -> Arc<Source> {
        Source::start(std::io::Cursor::new(text.into_bytes()), Options::default(), ProgressBar::hidden())
    }

    #[tokio::test]
    async fn malformed_lines_are_reported_and_skipped() {
        let source = source(format!("'a' : 1\n\n'b' 2\n# remark\n'{}\n'c' : 3", "x".repeat(4 << 20)));
        assert_eq!(source.next().await.map(|job| (job.record.line, job.record.key)), Some((1, "a".into())));
        assert_eq!(source.next().await.map(|job| (job.record.line, job.record.key)), Some((6, "c".into())));
        assert_eq!(source.next().await, None);
        let Summary { lines, malformed, .. } = source.summary();
        assert_eq!((malformed.first.iter().map(|bad| bad.line).collect::<Vec<_>>(), malformed.count, lines), (vec![3, 5], 2, 6));
    }

    #[tokio::test]
    async fn only_the_first_bad_lines_are_kept() {
        let source = source("bad\n".repeat(3_000));
        assert_eq!(source.next().await, None);
        let malformed = source.summary().malformed;
        assert_eq!((malformed.first.len(), malformed.count), (20, 3_000));
    }

    #[tokio::test]
    async fn records_with_the_same_key_run_in_file_order() {
        let source = source("'a' : 1\n'a' : 2\n'a' : 3\n'b' : 4\n".to_string());
        let (first, other) = (source.next().await.unwrap(), source.next().await.unwrap());
        let second = source.finish(&first).unwrap();
        let third = source.finish(&second).unwrap();
        let order = [&first, &other, &second, &third].map(|job| (job.record.line, job.is_repeat));
        assert_eq!(order, [(1, false), (4, false), (2, true), (3, true)]);
        assert_eq!((source.finish(&third), source.finish(&other), source.next().await), (None, None, None));
    }
}
