//! `load --verify`: compares stored records with the input file.

use super::super::output;
use super::source::{Record, Source};
use crate::client::{Client, Read};
use crate::message::{Get, Quorum, Value};
use crate::vclock::Path;
use bytes::Bytes;
use serde_json::Value as Json;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

/// State shared by the verification workers.
pub(super) struct Verify {
    pub(super) client: Client,
    pub(super) source: Arc<Source>,
    pub(super) r: Quorum,
    pub(super) equal: AtomicU64,
    differences: Mutex<Differences>,
    sample: Mutex<Reservoir>,
}

#[derive(Default)]
struct Differences {
    count: u64,
    first: Vec<String>,
}

/// A fixed-size uniform sample of all document paths (reservoir sampling, Vitter 1985).
struct Reservoir {
    capacity: usize,
    seen: u64,
    targets: Vec<Expectation>,
}

/// A document path and its expected value.
#[derive(Clone, Debug)]
struct Expectation {
    key: String,
    path: String,
    expected: Json,
}

/// Differences beyond this number are counted but not listed.
const DIFFERENCES_LISTED: usize = 20;
/// Maximum attempts per read, to ride out unavailable replicas.
const ATTEMPTS_MAX: u32 = 20;

impl Verify {
    pub(super) fn new(client: Client, source: Arc<Source>, r: Quorum, paths: usize) -> Verify {
        let sample = Mutex::new(Reservoir { capacity: paths, seen: 0, targets: Vec::new() });
        Verify { client, source, r, equal: AtomicU64::new(0), differences: Mutex::default(), sample }
    }

    /// Worker loop: verifies records until the input ends.
    pub(super) async fn work(&self) {
        while let Some(record) = self.source.next().await {
            let mut next = Some(record);
            while let Some(record) = next {
                self.check_record(&record).await;
                next = self.source.finish(&record.line.key);
            }
        }
    }

    /// Verifies worker `nth`'s share of the sampled paths. Call only after all records have been processed.
    pub(super) async fn verify_paths(&self, nth: usize, workers: usize) {
        let targets: Vec<Expectation> = lock(&self.sample).targets.iter().skip(nth).step_by(workers).cloned().collect();
        for target in targets {
            self.check(&target).await;
        }
    }

    /// Number of sampled paths.
    pub(super) fn sampled(&self) -> usize {
        lock(&self.sample).targets.len()
    }

    /// The total number of differences and the first few.
    pub(super) fn differences(&self) -> (u64, Vec<String>) {
        let differences = lock(&self.differences);
        (differences.count, differences.first.clone())
    }

    async fn check_record(&self, record: &Record) {
        let expected: Json = match serde_json::from_str(&record.line.json) {
            Ok(expected) => expected,
            Err(error) => return self.record_mismatch(format!("line {}: {error}", record.number)),
        };
        let key = record.line.key.clone();
        {
            let mut sample = lock(&self.sample);
            if sample.capacity > 0 {
                sample.offer(&key, &expected, &mut Vec::new());
            }
        }
        self.check(&Expectation { key, path: String::new(), expected }).await;
    }

    async fn check(&self, target: &Expectation) {
        let read = self.read(target).await;
        let at = if target.path.is_empty() { String::new() } else { format!(" at {}", target.path) };
        let found = match read {
            Err(message) => return self.record_mismatch(format!("{}{at}: {message}", target.key)),
            Ok(Read::Missing(_)) => return self.record_mismatch(format!("{}{at}: not found", target.key)),
            Ok(Read::Found(found)) => found,
        };
        if !found.conflicts.is_empty() {
            return self.record_mismatch(format!("{}{at}: {} paths are in conflict", target.key, found.conflicts.len()));
        }
        let value = match &found.value {
            Some(Value::Json(json)) => serde_json::from_slice::<Json>(json).ok(),
            _ => None,
        };
        if value.as_ref() == Some(&target.expected) {
            self.equal.fetch_add(1, Ordering::Relaxed);
        } else {
            let preview = |value: &Json| value.to_string().chars().take(80).collect::<String>();
            let value = found.value.as_ref().map(output::value_json).unwrap_or_default();
            self.record_mismatch(format!("{}{at}: expected {}, found {}", target.key, preview(&target.expected), preview(&value)));
        }
    }

    async fn read(&self, target: &Expectation) -> Result<Read, String> {
        let mut attempts = 0;
        loop {
            let get = Get {
                key: Bytes::copy_from_slice(target.key.as_bytes()),
                path: target.path.clone(),
                r: self.r,
                session: Bytes::new(),
                last_writer_wins: false,
                deadline_ms: 0,
                wants_context: false,
            };
            attempts += 1;
            match self.client.get(get).await {
                Ok(read) => return Ok(read),
                Err(failure) if attempts == ATTEMPTS_MAX => return Err(failure.message),
                Err(_) => sleep(Duration::from_millis(250)).await,
            }
        }
    }

    fn record_mismatch(&self, message: String) {
        let mut differences = lock(&self.differences);
        differences.count += 1;
        if differences.first.len() < DIFFERENCES_LISTED {
            differences.first.push(message);
        }
    }
}

impl Reservoir {
    /// Offers every path below the root to the sample. Does not descend into arrays.
    fn offer(&mut self, key: &str, value: &Json, names: &mut Vec<String>) {
        if !names.is_empty() {
            self.seen += 1;
            let index = match self.targets.len() < self.capacity {
                true => Some(self.targets.len()),
                false => usize::try_from(rand::random::<u64>() % self.seen).ok().filter(|index| *index < self.capacity),
            };
            if let (Some(index), Ok(path)) = (index, Path::from_segments(&*names)) {
                let sampled = Expectation { key: key.to_string(), path: path.to_text(), expected: value.clone() };
                self.targets.truncate(self.capacity);
                match self.targets.get_mut(index) {
                    Some(old) => *old = sampled,
                    None => self.targets.push(sampled),
                }
            }
        }
        if let Json::Object(members) = value {
            for (name, member) in members {
                names.push(name.clone());
                self.offer(key, member, names);
                names.pop();
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_bounded_and_contains_valid_paths() {
        let value: Json = serde_json::from_str(r#"{"a":{"b.c":1,"d":[{"x":1}]},"e":{}}"#).unwrap();
        let mut sample = Reservoir { capacity: 100, seen: 0, targets: Vec::new() };
        sample.offer("k", &value, &mut Vec::new());
        let mut paths: Vec<_> = sample.targets.iter().map(|target| target.path.as_str()).collect();
        paths.sort();
        assert_eq!(paths, ["a", r"a.b\.c", "a.d", "e"]);
        let mut small = Reservoir { capacity: 2, seen: 0, targets: Vec::new() };
        (0..50).for_each(|_| small.offer("k", &value, &mut Vec::new()));
        assert_eq!((small.targets.len(), small.seen), (2, 200));
    }
}
