//! `load --verify`: compares stored records with the input file.

use super::super::load_input::{Content, Record};
use super::super::tally::Tally;
use super::key_set::{KEYS_MAX, KeySet};
use super::sample::{PathSample, SampledPath};
use super::source::{Job, Source};
use super::{is_expired, lock};
use crate::cli::clock::RemoteClock;
use crate::cli::output::{key_label, raw_json};
use crate::cli::transfer::download_whole;
use crate::client::Client;
use crate::gateway::json::ValueJson;
use crate::limits::RESP_COMMAND_BYTES_MAX;
use crate::message::{Body, Manifest, Members, Quorum, Value};
use crate::ops::replace::leaves_of_long_text;
use crate::ops::{Lookup, Part, Read, Retry};
use crate::system::SystemRuntime;
use crate::vclock::Path;
use crate::wire::escaped;
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// State shared by the verification workers.
pub(super) struct Verify {
    pub(super) client: Client,
    clock: RemoteClock,
    pub(super) source: Arc<Source>,
    pub(super) r: Quorum,
    pub(super) equal: AtomicU64,
    /// Records skipped because their expiry has passed.
    pub(super) expired: AtomicU64,
    differences: Mutex<Differences>,
    sample: Mutex<PathSample>,
}

struct Differences {
    tally: Tally<Difference>,
    /// The keys that differ from their latest record so far.
    keys: KeySet,
}

/// A stored value that does not match the input.
struct Difference {
    key: Bytes,
    description: String,
}

/// How long a read is retried, to ride out unavailable replicas.
const PATIENCE: Duration = Duration::from_secs(5);

impl Verify {
    pub(super) fn new(client: Client, clock: RemoteClock, source: Arc<Source>, r: Quorum, paths: usize) -> Verify {
        let differences = Mutex::new(Differences { tally: Tally::default(), keys: KeySet::new(KEYS_MAX / 2) });
        let equal = AtomicU64::new(0);
        let expired = AtomicU64::new(0);
        let sample = Mutex::new(PathSample::new(paths));
        Verify { client, clock, source, r, equal, expired, differences, sample }
    }

    /// Worker loop: verifies records until the input ends.
    pub(super) async fn work(&self) {
        while let Some(job) = self.source.next().await {
            let mut next = Some(job);
            while let Some(job) = next {
                self.check_record(&job).await;
                next = self.source.finish(&job);
            }
        }
    }

    /// Verifies worker `nth`'s share of the sampled paths. Call only after all records have been processed.
    pub(super) async fn verify_paths(&self, nth: usize, workers: usize) {
        let targets: Vec<SampledPath> = lock(&self.sample).paths().skip(nth).step_by(workers).cloned().collect();
        for SampledPath { key, path, expected, .. } in targets {
            self.check(&key, &path, &Value::Json(expected), 0).await;
        }
    }

    /// Number of sampled paths.
    pub(super) fn sampled(&self) -> usize {
        lock(&self.sample).paths().count()
    }

    /// The total number of differences and the first few.
    pub(super) fn differences(&self) -> (u64, Vec<String>) {
        let tally = &lock(&self.differences).tally;
        (tally.count, tally.first.iter().map(|difference| difference.description.clone()).collect())
    }

    async fn check_record(&self, Job { record, is_repeat }: &Job) {
        let Record { key, content, expiry_ms, .. } = record;
        if is_expired(record, &self.clock) {
            self.expired.fetch_add(1, Ordering::Relaxed);
            return;
        }

        if *is_repeat {
            self.forget_earlier_record(key);
        }

        if let Content::Body(Body::Json(json)) = content {
            lock(&self.sample).offer(key, json);
        }
        self.check(key, "", &expected_value(content), *expiry_ms).await;
    }

    /// Only the last record of a key has to match.
    fn forget_earlier_record(&self, key: &Bytes) {
        lock(&self.sample).supersede(key);
        let Differences { tally, keys } = &mut *lock(&self.differences);
        if keys.remove(key) {
            tally.count -= 1;
            tally.first.retain(|difference| difference.key != *key);
        }
    }

    async fn check(&self, key: &Bytes, path: &str, expected: &Value, expiry_ms: u64) {
        let compare_expiry = |found_ms| match expiry_ms {
            // A line without an expiry says nothing about it.
            0 => Ok(()),
            _ if found_ms == expiry_ms => Ok(()),
            _ => Err(format!("expected expiry_ms {expiry_ms}, found {found_ms}")),
        };

        match compare(&self.client, self.r, key, path, expected).await.and_then(compare_expiry) {
            Ok(()) => drop(self.equal.fetch_add(1, Ordering::Relaxed)),
            Err(reason) => {
                let at = if path.is_empty() { String::new() } else { format!(" at {}", escaped(path.as_bytes())) };
                let mut differences = lock(&self.differences);
                differences.keys.insert(key);
                differences.tally.add(|| Difference { key: key.clone(), description: format!("{}{at}: {reason}", key_label(key)) });
            }
        }
    }
}

pub(super) fn expected_value(content: &Content) -> Value {
    match content {
        Content::Body(Body::Json(json)) => Value::Json(json.clone()),
        Content::Body(Body::Bytes(bytes)) => Value::Bytes(bytes.clone()),
        Content::Body(Body::Typed(typed)) => Value::Typed(typed.clone()),
        Content::Counter(amount) => Value::Counter(amount.to_string().into()),
        Content::Set(members) => Value::Set(Members::new(members)),
    }
}

/// Compares a stored value with the input, and returns its expiry, or 0 if it has none. The error describes the difference.
pub(super) async fn compare(client: &Client, r: Quorum, key: &Bytes, path: &str, expected: &Value) -> Result<u64, String> {
    let read = Read { part: Part::Path(path.into()), r, ..Read::of(key.clone()) };
    let lookup = Retry::for_up_to(PATIENCE).run(&SystemRuntime, || read.send(client)).await.map_err(|failure| failure.message)?;
    let Lookup::Found(found) = lookup else { return Err("not found".into()) };

    let mut value = match found.value {
        Some(value) if found.conflicts.is_empty() => value,
        _ => return Err(format!("{} paths are in conflict", found.conflicts.len())),
    };
    if let Some(object) = Manifest::of(&value).filter(|object| object.length <= RESP_COMMAND_BYTES_MAX as u64) {
        value = Value::Bytes(Box::pin(download_whole(client, key, object)).await.map_err(|failure| failure.message)?);
    }

    if is_same(&value, expected) {
        Ok(found.expiry_ms)
    } else {
        Err(format!("expected {}, found {}", preview(expected), preview(&value)))
    }
}

/// Ignores the order of members. Numbers must have the same spelling.
fn is_same(found: &Value, expected: &Value) -> bool {
    let sorted = |members: &Members| members.iter().collect::<std::collections::BTreeSet<_>>();
    let leaves = |json: &Bytes| leaves_of_long_text(json, &Path::ROOT).ok();
    match (found, expected) {
        _ if found == expected => true,
        (Value::Json(found), Value::Json(expected)) => leaves(expected).is_some_and(|expected| leaves(found) == Some(expected)),
        (Value::Set(found), Value::Set(expected)) => sorted(found) == sorted(expected),
        _ => false,
    }
}

fn preview(value: &Value) -> String {
    let kind = match value {
        Value::Counter(_) => "the counter ",
        Value::Set(_) => "the set ",
        Value::Json(_) | Value::Bytes(_) | Value::Typed(_) => "",
    };
    let json = raw_json(&ValueJson::new(value));
    kind.chars().chain(json.chars().take(80)).collect()
}
