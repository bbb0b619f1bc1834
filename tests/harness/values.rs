//! Helpers for reading and writing through the client library.

use henge::client::{Client, Read};
use henge::message::{Body, Failure, FailureKind, Found, Get, Put, Quorum, Value};
use serde_json::Value as Json;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::JoinSet;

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

/// Writes these documents concurrently. Each must be acknowledged at its first attempt.
pub async fn write(client: &Client, numbers: Range<usize>) {
    write_concurrently(client, numbers, false, |_| ()).await;
}

/// Like `write`, while one peer is killed. The writes in flight there may have an unknown outcome, and are sent once more. Calls
/// `acknowledged` with the running total after each document.
pub async fn write_through_kill(client: &Client, numbers: Range<usize>, acknowledged: impl Fn(usize) + Send + Sync + 'static) {
    write_concurrently(client, numbers, true, acknowledged).await;
}

async fn write_concurrently(
    client: &Client,
    numbers: Range<usize>,
    expects_kill: bool,
    acknowledged: impl Fn(usize) + Send + Sync + 'static,
) {
    let next = Arc::new(AtomicUsize::new(numbers.start));
    let done = Arc::new(AtomicUsize::new(0));
    let acknowledged = Arc::new(acknowledged);
    let mut workers = JoinSet::new();
    for _ in 0..IN_FLIGHT {
        let (client, next, done, acknowledged) = (client.clone(), next.clone(), done.clone(), acknowledged.clone());
        let end = numbers.end;
        workers.spawn(async move {
            // A worker has one write in flight.
            let mut may_be_unknown = expects_kill;
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= end {
                    return;
                }

                let mut result = write_one(&client, number).await;
                if may_be_unknown && result.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unknown) {
                    may_be_unknown = false;
                    result = write_one(&client, number).await;
                }
                result.unwrap_or_else(|failure| panic!("document {number}: {failure:?}"));
                acknowledged(done.fetch_add(1, Ordering::Relaxed) + 1);
            }
        });
    }
    workers.join_all().await;
}

async fn write_one(client: &Client, number: usize) -> Result<(), Failure> {
    let receipt = client.put(put(&key(number), json(&document(number)))).await?;
    let replicas = client.known_ring().map_or(3, |ring| usize::from(ring.replicas));
    assert!(receipt.acks.len() > replicas / 2, "acknowledged by a majority: {receipt:?}");
    Ok(())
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
