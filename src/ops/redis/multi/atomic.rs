//! Runs a block as one conditional write, with optimistic concurrency control.
//!
//! An attempt reads the keys in one transaction, and runs the commands' usual handlers on a copy. It then commits their writes in a
//! second transaction, on the condition that the keys are unchanged.
//!
//! On a busy key, such as a rate limiter's, the peers farthest from the proposer would lose every attempt. So a block whose writes
//! depend only on the types of its keys requires only those. Its commit returns the values that it found, and the commands run on
//! them again to get their replies.
//!
//! A block that only names members of one set or hash reads and guards a sample, so that its cost does not depend on the others.

use super::{Item, Replies, Stage};
use crate::broken::mutant;
use crate::coordinator::DryRun;
use crate::limits::{RESP_EXEC_ATTEMPTS_MAX, RESP_EXEC_PAUSE_MS_MAX};
use crate::message::{Condition, ETag, Failure, FailureKind, KeyOperation, KeyResult, Mutation, Transaction, ValueType};
use crate::ops::attempts::{Attempts, Backoff};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::command::Handler;
use crate::ops::redis::database::{Database, Mode, sample_of, whole_sample};
use crate::ops::redis::response::Response;
use crate::ops::{Part, Runtime};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Why a block has no replies.
pub(super) enum NotRun {
    /// It exceeds the limits of a transaction, for this reason. Nothing was written.
    TooLarge(String),
    Failed(Response),
}

impl From<Failure> for NotRun {
    fn from(failure: Failure) -> NotRun {
        if failure.kind == FailureKind::TooLarge { NotRun::TooLarge(failure.message) } else { NotRun::Failed(failure.into()) }
    }
}

/// The value and tag of each key at one point in the order of transactions.
type Snapshot = BTreeMap<Bytes, KeyResult>;

/// The result of running the commands on a snapshot.
struct Staged {
    replies: Vec<Response>,
    writes: Vec<(Bytes, Mutation)>,
}

/// An operation that reports a key's tag and expiry, with siblings resolved as in other commands.
pub(in crate::ops::redis) fn operation(key: &Bytes, sample: &Part) -> KeyOperation {
    KeyOperation { last_writer_wins: true, ..sample.of(key) }
}

/// Returns the reply of EXEC. `keys` includes the `watched` ones.
pub(super) async fn run<B: RedisBackend>(
    db: &Database<B>,
    items: &[Item<B>],
    keys: &BTreeSet<Bytes>,
    watched: &BTreeMap<&Bytes, Option<ETag>>,
) -> Result<Response, NotRun> {
    let mut may_guard_types = watched.is_empty() && items.iter().all(depends_only_on_types);
    let sample = (keys.len() == 1 && watched.is_empty()).then(|| named_members(items)).flatten().unwrap_or_else(whole_sample);
    let mut attempts = Attempts::new(RESP_EXEC_ATTEMPTS_MAX, Backoff::UpTo(Duration::from_millis(RESP_EXEC_PAUSE_MS_MAX)));
    while attempts.next(db.runtime()).await {
        let snapshot = read(db, keys, &sample).await?;
        let mut is_tripped = watched.iter().any(|(key, tag)| snapshot[*key].previous_etag != *tag);
        mutant!(WatchIgnored, is_tripped = false);
        if is_tripped {
            return Ok(Response::NullArray);
        }
        let Staged { replies, writes } = stage(db, items, &snapshot).await?;
        if writes.is_empty() {
            return Ok(Response::Array(replies));
        }
        // A command that failed on this value might write another.
        let guards_types = may_guard_types && !replies.iter().any(|reply| matches!(reply, Response::Error(_)));
        match commit(db, &snapshot, &sample, writes, guards_types).await {
            Ok(Some(found)) if found.iter().all(|(key, now)| now.previous_etag == snapshot[key].previous_etag) => {
                return Ok(Response::Array(replies));
            }
            Ok(Some(found)) => {
                let lost =
                    |_| NotRun::Failed(Response::error("UNKNOWN the block ran, but its keys are too large to compute its replies"));
                return Ok(Response::Array(stage(db, items, &found).await.map_err(lost)?.replies));
            }
            Ok(None) => {}
            // One command may have failed on a newer value, which must not fail the others.
            Err(failure) if guards_types && matches!(failure.kind, FailureKind::BadRequest | FailureKind::TooLarge) => {
                may_guard_types = false;
            }
            Err(failure) => return Err(failure.into()),
        }
    }
    Err(NotRun::Failed(Response::error(format!(
        "RETRY other clients changed the keys of the block {RESP_EXEC_ATTEMPTS_MAX} times meanwhile; nothing was written"
    ))))
}

/// True if, unless the command fails, its writes and the types that they leave are the same for all values of one type.
fn depends_only_on_types(item: &Item<impl RedisBackend>) -> bool {
    let Item::Pending(command, _, args) = item else { return true };
    let reads_value =
        |option: &Bytes| ["GET", "IFEQ", "IFNE", "KEEPTTL"].iter().any(|name| option.eq_ignore_ascii_case(name.as_bytes()));
    match command.name {
        "set" => !args[3..].iter().any(reads_value),
        "expire" | "pexpire" | "expireat" | "pexpireat" => args.len() == 3,
        "setex" | "psetex" | "setnx" | "mset" | "del" | "unlink" | "incr" | "incrby" | "decr" | "decrby" => true,
        "sadd" | "hset" | "hmset" | "hincrby" => true,
        _ => !matches!(command.handler, Handler::Write(_)),
    }
}

/// The sample on which the replies and writes of a block depend, if there is one. Commands of two types also depend on whether the
/// first removes the last member.
fn named_members(items: &[Item<impl RedisBackend>]) -> Option<Part> {
    let (mut members, mut group) = (Vec::new(), None);
    for item in items {
        let Item::Pending(command, _, args) = item else { continue };
        match command.name {
            "hset" | "hmset" => members.extend(args[2..].iter().step_by(2).cloned()),
            "hsetnx" | "hincrby" | "hget" | "hexists" | "hstrlen" => members.push(args[2].clone()),
            "hmget" | "hdel" | "sadd" | "srem" | "sismember" | "smismember" => members.extend_from_slice(&args[2..]),
            _ => return None,
        }
        if *group.get_or_insert(command.group()) != command.group() {
            return None;
        }
    }
    Some(sample_of(&members))
}

async fn read(db: &Database<impl RedisBackend>, keys: &BTreeSet<Bytes>, sample: &Part) -> Result<Snapshot, Failure> {
    if keys.is_empty() {
        return Ok(Snapshot::new());
    }
    let operations = keys.iter().map(|key| operation(key, sample).returning_value());
    let outcome = db.transact(Transaction::new(operations)).await?;
    Ok(keys.iter().cloned().zip(outcome.results).collect())
}

async fn stage<B: RedisBackend>(db: &Database<B>, items: &[Item<B>], snapshot: &Snapshot) -> Result<Staged, NotRun> {
    let values = snapshot.iter().map(|(key, result)| (key, result.previous.as_ref()));
    let wall_ms = db.wall_ms();
    let copy = DryRun::new(values, wall_ms).map_err(|failure| NotRun::TooLarge(failure.message))?;
    let stage = Rc::new(Stage::new(copy, wall_ms));
    let staged = db.in_mode(Mode::Staged(stage.clone()));
    let mut replies = Replies::default();
    for item in items {
        stage.begin_command();
        replies.push(match item {
            Item::Done(response) => response.clone(),
            Item::Pending(_, run, args) => run(staged.clone(), args.clone()).await.unwrap_or_else(|error| error),
        });
        if let Some(reason) = stage.refusal() {
            return Err(NotRun::TooLarge(reason.clone()));
        }
        // Staged commands never wait, so nothing else would share the thread.
        db.runtime().yield_now().await;
    }
    Ok(Staged { replies: replies.items, writes: stage.take_writes() })
}

/// Returns the keys as they were just before the write, with values only if it `guards_types`. `None` if a condition was false.
async fn commit(
    db: &Database<impl RedisBackend>,
    snapshot: &Snapshot,
    sample: &Part,
    writes: Vec<(Bytes, Mutation)>,
    guards_types: bool,
) -> Result<Option<Snapshot>, Failure> {
    // An operation on the root would read the whole key.
    let mut operations: Vec<KeyOperation> =
        writes.into_iter().map(|(key, mutation)| operation(&key, &Part::SUMMARY).then(mutation)).collect();
    let mut guarded = Vec::new();
    for (key, read) in snapshot {
        let first = operations.iter().position(|operation| operation.key == *key).unwrap_or_else(|| {
            operations.push(operation(key, sample));
            operations.len() - 1
        });
        let guard = &mut operations[first];
        (guard.wants_value, guard.path) = (guards_types, sample.to_wire());
        let has_type = read.previous.as_ref().and_then(|found| found.value.as_ref()).map(ValueType::of).map(Condition::HasType);
        // The tag of a sample does not cover the type.
        guard.conditions = match read.previous_etag {
            None => vec![Condition::Absent],
            Some(_) if guards_types && has_type.is_some() => Vec::from_iter(has_type),
            Some(tag) => has_type.into_iter().chain([Condition::Matches(vec![tag])]).collect(),
        };
        mutant!(ExecUnguarded, guard.conditions.clear());
        guarded.push((key, first));
    }
    let mut outcome = db.transact(Transaction::new(operations)).await?;
    let succeeded = outcome.succeeded();
    let found = guarded.into_iter().map(|(key, first)| (key.clone(), std::mem::take(&mut outcome.results[first])));
    Ok(succeeded.then(|| found.collect()))
}
