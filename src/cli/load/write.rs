//! Writes records, retrying until each is acknowledged.

use super::super::load_input::{Content, Record};
use super::super::tally::Tally;
use super::source::Source;
use super::{is_expired, lock};
use crate::cli::clock::RemoteClock;
use crate::client::Client;
use crate::client::upload::UploadError;
use crate::limits::{DOCUMENT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{Body, Expiry, Failure, FailureKind, Quorum};
use crate::ops::{Change, Retry, Upload, Write, WriteOptions, is_transient, replace};
use crate::system::SystemRuntime;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// State shared by the load workers.
pub(super) struct Load {
    pub(super) client: Client,
    clock: RemoteClock,
    pub(super) source: Arc<Source>,
    pub(super) w: Quorum,
    /// Retry timeout per record. The whole load aborts if no write succeeds for this long.
    pub(super) retry_timeout: Duration,
    pub(super) counts: Counts,
    /// Records rejected with a non-retryable error.
    rejected: Mutex<Tally<RejectedRecord>>,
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
    /// Records skipped because their expiry has passed.
    pub(super) expired: AtomicU64,
    /// Records abandoned while the cluster was down.
    pub(super) unacked: AtomicU64,
}

/// A rejected record and the reason.
#[derive(Clone, Debug)]
pub(super) struct RejectedRecord {
    pub(super) line: u64,
    pub(super) key: Bytes,
    pub(super) reason: String,
}

impl Load {
    pub(super) fn new(client: Client, clock: RemoteClock, source: Arc<Source>, w: Quorum, retry_timeout: Duration) -> Load {
        Load {
            client,
            clock,
            source,
            w,
            retry_timeout,
            counts: Counts::default(),
            rejected: Mutex::default(),
            last_ack: Mutex::new(Instant::now()),
            aborted: AtomicBool::new(false),
        }
    }

    /// Worker loop: writes records until the input ends or the load aborts.
    pub(super) async fn work(&self) {
        while !self.is_aborted()
            && let Some(job) = self.source.next().await
        {
            let mut next = Some(job);
            while let Some(job) = next {
                self.write(&job.record).await;
                next = self.source.finish(&job);
            }
        }
    }

    /// True once the load has aborted because no write succeeded within the timeout.
    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Relaxed)
    }

    pub(super) fn rejected(&self) -> Tally<RejectedRecord> {
        lock(&self.rejected).clone()
    }

    async fn write(&self, record: &Record) {
        if is_expired(record, &self.clock) {
            return increment(&self.counts.expired);
        }

        let started = Instant::now();
        let mut retry = Retry::for_up_to(self.retry_timeout);
        loop {
            if self.is_aborted() {
                return increment(&self.counts.unacked);
            }

            let Err(failure) = put(&self.client, record, self.w).await else {
                *lock(&self.last_ack) = Instant::now();
                return increment(&self.counts.acked);
            };
            if !is_transient(&failure) {
                let rejected = RejectedRecord { line: record.line, key: record.key.clone(), reason: failure.message };
                return lock(&self.rejected).add(|| rejected);
            }

            increment(if failure.kind == FailureKind::Unknown { &self.counts.resent } else { &self.counts.retried });
            if lock(&self.last_ack).elapsed() > self.retry_timeout {
                self.aborted.store(true, Ordering::Relaxed);
            }
            if started.elapsed() > self.retry_timeout || retry.after(&SystemRuntime, failure).await.is_err() {
                return increment(&self.counts.unacked);
            }
        }
    }
}

/// The client assigns a new id to each request, so every attempt is a new write.
pub(super) async fn put(client: &Client, record: &Record, w: Quorum) -> Result<(), Failure> {
    let expiry = (record.expiry_ms != 0).then_some(Expiry::At(record.expiry_ms));
    let key = &record.key;
    let options = WriteOptions { w, expiry, ..WriteOptions::default() };
    match &record.content {
        Content::Body(Body::Json(json)) if json.len() > DOCUMENT_BYTES_MAX => {
            Box::pin(replace::with_long_document(client, key, json, &options)).await
        }
        Content::Body(Body::Bytes(bytes)) if bytes.len() > VALUE_BYTES_MAX => Box::pin(upload(client, key, bytes, options)).await,
        Content::Body(body) => Write { key: key.clone(), change: Change::Put(body.clone()), options }.send(client).await.map(drop),
        // Boxed, so that they do not enlarge the future of every put.
        Content::Counter(amount) => Box::pin(replace::with_counter(client, key, *amount, &options)).await,
        Content::Set(members) => Box::pin(replace::with_set(client, key, members, &options)).await,
    }
}

/// Stores a string of Redis as a large object, as SET does.
async fn upload(client: &Client, key: &Bytes, mut bytes: &[u8], options: WriteOptions) -> Result<(), Failure> {
    let upload = Upload { key: key.clone(), content_type: String::new(), length: Some(bytes.len() as u64), options };
    match client.upload(&upload, None, &mut bytes).await {
        Ok(_) => Ok(()),
        Err(UploadError::Request(failure) | UploadError::Interrupted(failure)) => Err(failure),
        Err(UploadError::Source(error)) => Err(Failure::new(FailureKind::BadRequest, error.to_string())),
    }
}

fn increment(count: &AtomicU64) {
    count.fetch_add(1, Ordering::Relaxed);
}
