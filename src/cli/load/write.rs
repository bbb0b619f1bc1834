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
    pub(super) retry_timeout: Duration,
    pub(super) counts: Counts,
    first_rejected: Mutex<Vec<RejectedRecord>>,
    last_ack: Mutex<Instant>,
    aborted: AtomicBool,
}

/// Load statistics.
#[derive(Default)]
pub(super) struct Counts {
    /// Records that were acknowledged.
    pub(super) acked: AtomicU64,
    /// Writes resent as new requests after an unknown outcome.
    pub(super) resent: AtomicU64,
    /// Attempts that failed because replicas were unavailable or overloaded.
    pub(super) retried: AtomicU64,
    /// Records rejected with a non-retryable error.
    pub(super) rejected: AtomicU64,
    /// Records abandoned while the cluster was down.
    pub(super) unacked: AtomicU64,
}

/// A rejected record and the reason.
#[derive(Clone, Debug)]
pub(super) struct RejectedRecord {
    pub(super) number: u64,
    pub(super) key: String,
    pub(super) reason: String,
}

/// Rejected records beyond this number are counted but not listed.
const REJECTED_LISTED: usize = 20;
/// Bounds of the exponential retry backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

impl Load {
    pub(super) fn new(client: Client, source: Arc<Source>, w: Quorum, retry_timeout: Duration) -> Load {
        let (first_rejected, last_ack) = (Mutex::default(), Mutex::new(Instant::now()));
        Load {
            client,
            source,
            w,
            retry_timeout,
            counts: Counts::default(),
            first_rejected,
            last_ack,
            aborted: AtomicBool::new(false),
        }
    }

    /// Worker loop: writes records until the input ends or the load aborts.
    pub(super) async fn work(&self) {
        while !self.is_aborted()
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
    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Relaxed)
    }

    pub(super) fn rejected(&self) -> Vec<RejectedRecord> {
        lock(&self.first_rejected).clone()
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
        let (started, mut backoff) = (Instant::now(), BACKOFF_MIN);
        loop {
            if self.is_aborted() {
                return increment(&self.counts.unacked);
            }
            let Err(failure) = self.client.put(put.clone()).await else {
                *lock(&self.last_ack) = Instant::now();
                return increment(&self.counts.acked);
            };
            match failure.kind {
                FailureKind::Unknown => increment(&self.counts.resent),
                FailureKind::Unavailable | FailureKind::Overloaded | FailureKind::Storage | FailureKind::NotFormed => {
                    increment(&self.counts.retried)
                }
                FailureKind::BadRequest
                | FailureKind::TooLarge
                | FailureKind::BadContext
                | FailureKind::TooManySiblings
                | FailureKind::OutOfMemory => {
                    return self.reject(record, failure.message);
                }
            }
            if lock(&self.last_ack).elapsed() > self.retry_timeout {
                self.aborted.store(true, Ordering::Relaxed);
            }
            if started.elapsed() > self.retry_timeout {
                return increment(&self.counts.unacked);
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    fn reject(&self, record: &Record, reason: String) {
        increment(&self.counts.rejected);
        let mut rejected = lock(&self.first_rejected);
        if rejected.len() < REJECTED_LISTED {
            rejected.push(RejectedRecord { number: record.number, key: record.line.key.clone(), reason });
        }
    }
}

fn increment(count: &AtomicU64) {
    count.fetch_add(1, Ordering::Relaxed);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
