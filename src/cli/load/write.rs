//! Writes records, retrying until each is acknowledged.

use super::source::{Record, Source};
use crate::client::Client;
use crate::message::{Body, FailureKind, Put, Quorum};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// State shared by the load workers.
pub(super) struct Load {
    pub(super) client: Client,
    pub(super) source: Arc<Source>,
    pub(super) w: Quorum,
    /// Retry timeout per record. The whole load aborts if no write succeeds for this long.
    pub(super) patience: Duration,
    pub(super) counts: Counts,
    first_refused: Mutex<Vec<Refused>>,
    last_ack: Mutex<Instant>,
    given_up: AtomicBool,
}

/// Load statistics.
#[derive(Default)]
pub(super) struct Counts {
    /// Records that were acknowledged.
    pub(super) acked: AtomicU64,
    /// Writes resent as new requests after an unknown outcome.
    pub(super) issued_again: AtomicU64,
    /// Attempts that failed because replicas were unavailable or overloaded.
    pub(super) retried: AtomicU64,
    /// Records rejected with a non-retryable error.
    pub(super) refused: AtomicU64,
    /// Records abandoned while the cluster was down.
    pub(super) unacked: AtomicU64,
}

/// A rejected record and the reason.
#[derive(Clone, Debug)]
pub(super) struct Refused {
    pub(super) number: u64,
    pub(super) key: String,
    pub(super) reason: String,
}

/// Rejected records beyond this number are counted but not listed.
const REFUSED_LISTED: usize = 20;
/// Bounds of the exponential retry backoff.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Load {
    pub(super) fn new(client: Client, source: Arc<Source>, w: Quorum, patience: Duration) -> Load {
        let (first_refused, last_ack) = (Mutex::default(), Mutex::new(Instant::now()));
        Load { client, source, w, patience, counts: Counts::default(), first_refused, last_ack, given_up: AtomicBool::new(false) }
    }

    /// Worker loop: writes records until the input ends or the load aborts.
    pub(super) async fn work(&self) {
        while !self.is_given_up()
            && let Some(record) = self.source.next().await
        {
            let mut next = Some(record);
            while let Some(record) = next {
                self.write(&record).await;
                next = self.source.finish(&record.line.key);
            }
        }
    }

    /// True once the load has aborted because no write succeeded within the timeout.
    pub(super) fn is_given_up(&self) -> bool {
        self.given_up.load(Ordering::Relaxed)
    }

    pub(super) fn refused(&self) -> Vec<Refused> {
        lock(&self.first_refused).clone()
    }

    async fn write(&self, record: &Record) {
        let put = Put {
            key: Bytes::copy_from_slice(record.line.key.as_bytes()),
            body: Body::Json(Bytes::copy_from_slice(record.line.json.as_bytes())),
            context: Bytes::new(),
            w: self.w,
            deadline_ms: 0,
            // The client assigns a new id per call, so a resend is a new write.
            retry: None,
            strict: false,
            ttl_ms: 0,
            wants_context: false,
        };
        let (begun, mut pause) = (Instant::now(), PAUSE_MIN);
        loop {
            if self.is_given_up() {
                return add(&self.counts.unacked);
            }
            let Err(failure) = self.client.put(put.clone()).await else {
                *lock(&self.last_ack) = Instant::now();
                return add(&self.counts.acked);
            };
            match failure.kind {
                FailureKind::Unknown => add(&self.counts.issued_again),
                FailureKind::Unavailable | FailureKind::Overloaded | FailureKind::Storage | FailureKind::NotFormed => {
                    add(&self.counts.retried)
                }
                FailureKind::BadRequest
                | FailureKind::TooLarge
                | FailureKind::BadContext
                | FailureKind::TooManySiblings
                | FailureKind::OutOfMemory => {
                    return self.refuse(record, failure.message);
                }
            }
            if lock(&self.last_ack).elapsed() > self.patience {
                self.given_up.store(true, Ordering::Relaxed);
            }
            if begun.elapsed() > self.patience {
                return add(&self.counts.unacked);
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn refuse(&self, record: &Record, reason: String) {
        add(&self.counts.refused);
        let mut refused = lock(&self.first_refused);
        if refused.len() < REFUSED_LISTED {
            refused.push(Refused { number: record.number, key: record.line.key.clone(), reason });
        }
    }
}

fn add(count: &AtomicU64) {
    count.fetch_add(1, Ordering::Relaxed);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
