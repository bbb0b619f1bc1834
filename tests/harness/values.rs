//! Helpers for reading and writing through the client library.

use henge::client::{Client, Read};
use henge::message::{Body, Failure, FailureKind, Found, Get, Put, Quorum, Value};
use serde_json::Value as Json;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// A whole-value put with the default quorum and no context.
pub fn put(key: &str, body: Body) -> Put {
    Put {
        key: key.to_string().into(),
        body,
        context: Default::default(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    }
}

/// A whole-value get with the default quorum.
pub fn get(key: &str) -> Get {
    Get {
        key: key.to_string().into(),
        path: String::new(),
        r: Quorum::Default,
        session: Default::default(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    }
}

pub fn json(value: &Json) -> Body {
    Body::Json(value.to_string().into())
}

pub fn bytes(value: &[u8]) -> Body {
    Body::Bytes(value.to_vec().into())
}

/// Unwraps a read that must have found a value.
#[track_caller]
pub fn found(read: Result<Read, Failure>) -> Found {
    match read {
        Ok(Read::Found(found)) => found,
        other => panic!("expected a value, got {other:?}"),
    }
}

/// Reads a key that must exist.
pub async fn read(client: &Client, key: &str) -> Found {
    found(client.get(get(key)).await)
}

/// The JSON value, excluding conflicting paths.
#[track_caller]
pub fn value(found: &Found) -> Json {
    match &found.value {
        Some(Value::Json(text)) => serde_json::from_slice(text).expect("JSON"),
        other => panic!("expected JSON, got {other:?}"),
    }
}

/// The siblings at a path as sorted strings; empty if there is no conflict.
pub fn conflict(found: &Found, path: &str) -> Vec<String> {
    let conflict = found.conflicts.iter().find(|conflict| conflict.path == path);
    let text = |value: &Value| match value {
        Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Typed(typed) => format!("{} {}", typed.content_type(), String::from_utf8_lossy(&typed.bytes())),
        Value::Set(members) => format!("{:?}", members.iter().collect::<Vec<_>>()),
    };
    let mut values: Vec<String> = conflict.map_or(Vec::new(), |conflict| conflict.values.iter().map(text).collect());
    values.sort();
    values
}

/// A small nested document derived from `number`.
pub fn document(number: usize) -> Json {
    serde_json::json!({
        "number": number,
        "name": { "first": format!("first-{number}"), "last": { "text": "x".repeat(number % 40) } },
        "even": number.is_multiple_of(2),
    })
}

/// The key of the document with this number.
pub fn key(number: usize) -> String {
    format!("document:{number}")
}

/// Concurrent requests.
const IN_FLIGHT: usize = 32;

/// Write counts by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WriteCounts {
    /// Acknowledged writes.
    pub acknowledged: usize,
    /// Retries after an unknown outcome.
    pub unknown: usize,
    /// Retries after a rejection.
    pub refused: usize,
}

/// Writes these documents concurrently, retrying each until it is acknowledged. Calls `acknowledged` with the running total after
/// each.
pub async fn write(client: &Client, numbers: Range<usize>, acknowledged: impl Fn(usize) + Send + Sync + 'static) -> WriteCounts {
    let next = Arc::new(AtomicUsize::new(numbers.start));
    let done = Arc::new(AtomicUsize::new(0));
    let acknowledged = Arc::new(acknowledged);
    let mut workers = JoinSet::new();
    for _ in 0..IN_FLIGHT {
        let (client, next, done, acknowledged) = (client.clone(), next.clone(), done.clone(), acknowledged.clone());
        let end = numbers.end;
        workers.spawn(async move {
            let mut written = WriteCounts::default();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= end {
                    return written;
                }
                write_one(&client, number, &mut written).await;
                acknowledged(done.fetch_add(1, Ordering::Relaxed) + 1);
            }
        });
    }
    let per_worker = workers.join_all().await;
    per_worker.iter().fold(WriteCounts::default(), |sum, worker| WriteCounts {
        acknowledged: sum.acknowledged + worker.acknowledged,
        unknown: sum.unknown + worker.unknown,
        refused: sum.refused + worker.refused,
    })
}

async fn write_one(client: &Client, number: usize, written: &mut WriteCounts) {
    let deadline = Instant::now() + super::TIMEOUT;
    loop {
        let failure = match client.put(put(&key(number), json(&document(number)))).await {
            Ok(receipt) => {
                let replicas = client.known_ring().map_or(3, |ring| usize::from(ring.replicas));
                assert!(receipt.acks.len() > replicas / 2, "acknowledged by a majority: {receipt:?}");
                written.acknowledged += 1;
                return;
            }
            Err(failure) => failure,
        };
        assert!(Instant::now() < deadline, "document {number} is still not acknowledged: {failure:?}");
        match failure.kind {
            FailureKind::Unknown => written.unknown += 1,
            FailureKind::Unavailable | FailureKind::Overloaded => written.refused += 1,
            _ => panic!("document {number}: {failure:?}"),
        }
        // Rejections are immediate, so back off before retrying.
        sleep(Duration::from_millis(failure.retry_after_ms.clamp(10, 1_000).into())).await;
    }
}

/// Asserts that these documents read back as written, without siblings.
pub async fn read_all(client: &Client, numbers: Range<usize>) {
    let mut reads = JoinSet::new();
    let next = Arc::new(AtomicUsize::new(numbers.start));
    for _ in 0..IN_FLIGHT {
        let (client, next, end) = (client.clone(), next.clone(), numbers.end);
        reads.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= end {
                    return;
                }
                let found = read(&client, &key(number)).await;
                assert_eq!(value(&found), document(number), "document {number}");
                assert_eq!(found.conflicts, [], "document {number}");
            }
        });
    }
    reads.join_all().await;
}
