//! Parses the input file on a dedicated thread and distributes its records to the workers.
//!
//! Memory is bounded for any input: read-ahead is a few batches, each worker has one record in flight, and oversized lines are
//! discarded. Records with the same key are processed sequentially in file order, so the last one wins.

use super::super::load_lines::{Line, parse_line};
use crate::limits::DOCUMENT_BYTES_MAX;
use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Record {
    /// One-based line number.
    pub(super) number: u64,
    pub(super) line: Line,
}

/// A line that failed to parse.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct BadLine {
    pub(super) number: u64,
    pub(super) column: usize,
    pub(super) reason: String,
}

/// Progress of the reader thread.
#[derive(Default)]
pub(super) struct Progress {
    /// Bytes read.
    pub(super) bytes: AtomicU64,
    /// Lines read, including those without a record.
    pub(super) lines: AtomicU64,
}

/// The workers' shared record queue.
pub(super) struct Source {
    /// Only one worker dequeues at a time.
    batches: tokio::sync::Mutex<Incoming>,
    state: Mutex<State>,
    finished: Notify,
    pub(super) progress: Arc<Progress>,
}

struct Incoming {
    receiver: mpsc::Receiver<Batch>,
    ready: VecDeque<Record>,
}

struct Batch {
    records: Vec<Record>,
    bad: Vec<BadLine>,
    /// The error that ended the input early.
    input_error: Option<std::io::Error>,
}

#[derive(Default)]
struct State {
    /// In-flight keys and the records queued behind them.
    keys: BTreeMap<String, VecDeque<Record>>,
    waiting: usize,
    bad: Vec<BadLine>,
    bad_count: u64,
    input_error: Option<String>,
}

/// Maximum line length in bytes, with room for a heavily escaped document and its key.
const LINE_BYTES_MAX: usize = DOCUMENT_BYTES_MAX * 4;
/// Target batch size in bytes; a single record may exceed it.
const BATCH_BYTES: usize = 64 << 10;
/// Read-ahead limit, in batches.
const BATCHES_AHEAD: usize = 8;
/// Maximum records queued behind in-flight records with the same key.
const WAITING_MAX: usize = 1_024;
/// Malformed lines beyond this number are counted but not listed.
pub(super) const BAD_LINES_LISTED: usize = 20;

impl Source {
    /// Spawns the reader thread.
    pub(super) fn start(input: impl Read + Send + 'static) -> Arc<Source> {
        let (sender, receiver) = mpsc::channel(BATCHES_AHEAD);
        let progress = Arc::new(Progress::default());
        let reader_progress = progress.clone();
        std::thread::spawn(move || read_all(BufReader::with_capacity(1 << 20, input), &reader_progress, &sender));
        Arc::new(Source {
            batches: tokio::sync::Mutex::new(Incoming { receiver, ready: VecDeque::new() }),
            state: Mutex::default(),
            finished: Notify::new(),
            progress,
        })
    }

    /// The next record whose key is not in flight, or `None` at the end of input. The caller must call `finish` with its key.
    pub(super) async fn next(&self) -> Option<Record> {
        let mut incoming = self.batches.lock().await;
        loop {
            let Some(record) = incoming.ready.pop_front() else {
                let batch = incoming.receiver.recv().await?;
                self.record_errors(batch.bad, batch.input_error);
                incoming.ready = batch.records.into();
                continue;
            };
            if let Some(record) = self.claim_key(record).await {
                return Some(record);
            }
        }
    }

    /// Returns the record if its key is not in flight. Otherwise queues it, waiting if `WAITING_MAX` records are already queued.
    async fn claim_key(&self, record: Record) -> Option<Record> {
        loop {
            let finished = self.finished.notified();
            {
                let mut state = self.state();
                let waiting = state.waiting;
                match state.keys.get_mut(&record.line.key) {
                    None => {
                        state.keys.insert(record.line.key.clone(), VecDeque::new());
                        return Some(record);
                    }
                    Some(queue) if waiting < WAITING_MAX => {
                        queue.push_back(record);
                        state.waiting += 1;
                        return None;
                    }
                    Some(_) => {}
                }
            }
            finished.await;
        }
    }

    /// Completes the in-flight record for `key`. Returns the next record queued for that key, which is now in flight.
    pub(super) fn finish(&self, key: &str) -> Option<Record> {
        let mut state = self.state();
        let next = state.keys.get_mut(key).and_then(VecDeque::pop_front);
        match &next {
            Some(_) => state.waiting -= 1,
            None => drop(state.keys.remove(key)),
        }
        drop(state);
        self.finished.notify_waiters();
        next
    }

    /// The first malformed lines and the total count.
    pub(super) fn bad_lines(&self) -> (Vec<BadLine>, u64) {
        let state = self.state();
        (state.bad.clone(), state.bad_count)
    }

    /// The error that ended the input early, if any.
    pub(super) fn input_error(&self) -> Option<String> {
        self.state().input_error.clone()
    }

    fn record_errors(&self, bad: Vec<BadLine>, input_error: Option<std::io::Error>) {
        let mut state = self.state();
        state.bad_count += bad.len() as u64;
        let capacity = BAD_LINES_LISTED.saturating_sub(state.bad.len());
        state.bad.extend(bad.into_iter().take(capacity));
        if let Some(error) = input_error {
            state.input_error = Some(error.to_string());
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

fn read_all(mut input: impl BufRead, progress: &Progress, sender: &mpsc::Sender<Batch>) {
    let (mut batch, mut batch_bytes, mut text, mut number) = (empty(), 0, Vec::new(), 0_u64);
    loop {
        let mut read = read_line(&mut input, &mut text);
        if number == 0 && matches!(text[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            read = Err(std::io::Error::other("it is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`"));
        }
        let ended = match &read {
            Ok(0) | Err(_) => true,
            Ok(bytes) => {
                number += 1;
                batch_bytes += text.len();
                progress.bytes.fetch_add(*bytes, Ordering::Relaxed);
                progress.lines.store(number, Ordering::Relaxed);
                push_line(number, &text, &mut batch);
                false
            }
        };
        batch.input_error = read.err();
        if ended || batch_bytes >= BATCH_BYTES {
            if sender.blocking_send(std::mem::replace(&mut batch, empty())).is_err() || ended {
                return;
            }
            batch_bytes = 0;
        }
    }
}

fn empty() -> Batch {
    Batch { records: Vec::new(), bad: Vec::new(), input_error: None }
}

fn push_line(number: u64, text: &[u8], batch: &mut Batch) {
    if text.len() > LINE_BYTES_MAX {
        let reason = format!("the line exceeds the limit of {LINE_BYTES_MAX} bytes");
        return batch.bad.push(BadLine { number, column: 1, reason });
    }
    match parse_line(text) {
        Ok(Some(line)) => batch.records.push(Record { number, line }),
        Ok(None) => {}
        Err(error) => batch.bad.push(BadLine { number, column: error.column, reason: error.reason }),
    }
}

/// Reads through the next newline, keeping at most `LINE_BYTES_MAX + 1` bytes. Returns the bytes consumed, or 0 at the end of
/// input.
fn read_line(input: &mut impl BufRead, text: &mut Vec<u8>) -> std::io::Result<u64> {
    text.clear();
    let mut read = input.take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', text)? as u64;
    while text.len() > LINE_BYTES_MAX && !text.ends_with(b"\n") {
        let skipped = input.fill_buf()?;
        let (length, end) = match skipped.iter().position(|byte| *byte == b'\n') {
            Some(at) => (at + 1, true),
            None => (skipped.len(), skipped.is_empty()),
        };
        input.consume(length);
        read += length as u64;
        if end {
            break;
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: String) -> Arc<Source> {
        Source::start(std::io::Cursor::new(text.into_bytes()))
    }

    #[tokio::test]
    async fn malformed_lines_are_reported_and_skipped() {
        let text = format!("'a' : 1\n\n'b' 2\n# remark\n'{}\n'c' : 3", "x".repeat(LINE_BYTES_MAX));
        let source = source(text);
        assert_eq!(source.next().await.map(|record| (record.number, record.line.key)), Some((1, "a".to_string())));
        assert_eq!(source.next().await.map(|record| (record.number, record.line.json)), Some((6, "3".to_string())));
        assert_eq!(source.next().await, None);
        let (bad, count) = source.bad_lines();
        assert_eq!((bad.iter().map(|bad| bad.number).collect::<Vec<_>>(), count), (vec![3, 5], 2));
        assert_eq!(source.progress.lines.load(Ordering::Relaxed), 6);
    }

    #[tokio::test]
    async fn only_the_first_bad_lines_are_kept() {
        let source = source("bad\n".repeat(1_000));
        assert_eq!(source.next().await, None);
        let (bad, count) = source.bad_lines();
        assert_eq!((bad.len(), count), (BAD_LINES_LISTED, 1_000));
    }

    #[tokio::test]
    async fn records_with_the_same_key_run_in_file_order() {
        let source = source("'a' : 1\n'a' : 2\n'a' : 3\n'b' : 4\n".to_string());
        assert_eq!(source.next().await.unwrap().line.json, "1");
        assert_eq!(source.next().await.unwrap().line.json, "4");
        assert_eq!(source.finish("a").unwrap().line.json, "2");
        assert_eq!(source.finish("a").unwrap().line.json, "3");
        assert_eq!((source.finish("a"), source.finish("b"), source.next().await), (None, None, None));
    }
}
