//! Runs commands as one conditional write, with optimistic concurrency control.
//!
//! An attempt reads the keys in one transaction, and runs the commands on a copy. It then commits their writes in a second
//! transaction, on the condition that the keys are unchanged.
//!
//! The holder of a key's lock has usually received the last holder's write. It first tries with the value at one replica, which
//! saves the first transaction.
//!
//! If the commands' writes depend only on the types of their keys, the commit checks only the types, so other writers rarely make
//! it start over. It returns the values that it found, and the commands run again on those values to compute their replies.

use super::database::{Database, Mode};
use super::staging::StagingArea;
use super::watch::Watched;
use super::workspace::Lookups;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{RESP_EXEC_ATTEMPTS_MAX, RESP_EXEC_PAUSE_MS_MAX};
use crate::message::{Condition, Detail, ETag, Failure, FailureKind, KeyResult, KeyStep, StepWrite, TransactionRequest, ValueType};
use crate::ops::attempts::Attempts;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::Response;
use crate::ops::{Backend, Part};
use bytes::Bytes;
use std::rc::Rc;
use std::time::Duration;

/// The keys of a conditional write, and how it checks them.
pub(crate) struct Plan<'a> {
    /// Distinct, and including the watched ones.
    pub keys: &'a [Bytes],
    /// The part of each key that is read and guarded.
    pub sample: Part,
    pub watched: &'a Watched<'a>,
    /// True if the writes depend only on the types of the keys, unless a command fails.
    pub may_guard_types: bool,
    pub attempts_max: u32,
}

/// Why commands have no replies. Only after `Failed` may anything have been written.
pub(crate) enum NotRun {
    /// The commands exceed the limits of a transaction, for this reason.
    TooLarge(String),
    /// A watched key has changed.
    Tripped,
    /// The keys changed during each attempt.
    Contended,
    Failed(Response),
}

impl From<Failure> for NotRun {
    fn from(failure: Failure) -> NotRun {
        if failure.kind == FailureKind::TooLarge { NotRun::TooLarge(failure.message) } else { NotRun::Failed(failure.into()) }
    }
}

impl From<Response> for NotRun {
    fn from(error: Response) -> NotRun {
        NotRun::Failed(error)
    }
}

impl From<NotRun> for Response {
    fn from(not_run: NotRun) -> Response {
        match not_run {
            NotRun::TooLarge(reason) => {
                ErrorCode::ExecAbort.reply(format!("Transaction discarded as too large for one write: {reason}"))
            }
            NotRun::Tripped => Response::NullArray,
            NotRun::Contended => ErrorCode::Retry
                .reply(format!("other clients changed the keys {RESP_EXEC_ATTEMPTS_MAX} times meanwhile; nothing was written")),
            NotRun::Failed(error) => error,
        }
    }
}

/// The value and tag of each key at one point in the order of transactions, in the order of [`Plan::keys`].
type Snapshot = Vec<(Bytes, KeyResult)>;

/// The result of running the commands on a snapshot.
struct Staged<T> {
    output: T,
    writes: Vec<(Bytes, StepWrite)>,
    has_error: bool,
    lookups: Lookups,
}

impl<T> Staged<T> {
    /// Makes this run the one whose output the client gets.
    fn finish(self, db: &Database<impl RedisBackend>) -> T {
        db.listener.reads.record(self.lookups);
        self.output
    }
}

/// Runs one command on a copy of a part of its key, and commits its writes.
pub(crate) async fn run_on_copy<B: RedisBackend, T>(
    db: &Database<B>,
    key: &Bytes,
    sample: Part,
    command: impl AsyncFn(&Database<B>) -> Result<T, Response>,
) -> Result<T, Response> {
    try_on_copy(db, key, sample, RESP_EXEC_ATTEMPTS_MAX, command).await?.ok_or_else(|| NotRun::Contended.into())
}

/// Like [`run_on_copy`], but returns `None` if that part changes during each attempt.
pub(crate) async fn try_on_copy<B: RedisBackend, T>(
    db: &Database<B>,
    key: &Bytes,
    sample: Part,
    attempts_max: u32,
    command: impl AsyncFn(&Database<B>) -> Result<T, Response>,
) -> Result<Option<T>, Response> {
    let keys = std::slice::from_ref(key);
    let watched = &Watched::new();
    let plan = Plan { keys, sample, watched, may_guard_types: false, attempts_max };
    match run(db, plan, async |copy: &Rc<Database<B>>, _: &StagingArea| command(copy).await).await {
        Err(NotRun::TooLarge(reason)) => Err(Failure::new(FailureKind::TooLarge, reason).into()),
        Err(NotRun::Contended) => Ok(None),
        result => result?.map(Some),
    }
}

/// Runs `program` on copies of the keys until its writes are committed, and returns its output for the values that they changed.
pub(crate) async fn run<B: RedisBackend, T>(
    db: &Database<B>,
    Plan { keys, sample, watched, mut may_guard_types, attempts_max }: Plan<'_>,
    program: impl AsyncFn(&Rc<Database<B>>, &StagingArea) -> T,
) -> Result<T, NotRun> {
    let mut attempts = Attempts::new(attempts_max, Duration::from_millis(RESP_EXEC_PAUSE_MS_MAX));
    let mut unconfirmed = match keys {
        [key] if db.is_exclusive() && sample == Part::whole_sample() && watched.is_empty() => read_one_replica(db, key).await,
        _ => None,
    };

    while unconfirmed.is_some() || attempts.next(db.runtime()).await {
        let is_confirmed = unless_mutant!(UnconfirmedSnapshot, unconfirmed.is_none(), true);
        let snapshot = match unconfirmed.take() {
            Some(snapshot) => snapshot,
            None => read(db, keys, &sample).await?,
        };

        let is_tripped = snapshot.iter().any(|(key, read)| watched.get(key).is_some_and(|tag| read.previous_etag != *tag));
        if unless_mutant!(WatchIgnored, is_tripped, false) {
            return Err(NotRun::Tripped);
        }

        let mut staged = match stage(db, &snapshot, &program).await {
            Ok(staged) if !staged.writes.is_empty() => staged,
            result if is_confirmed => return result.map(|staged| staged.finish(db)),
            // Without a write, no commit confirms that the snapshot is current, so read it again in a transaction.
            _ => continue,
        };

        // A command that failed on this value might succeed on another of the same type, so the value must be guarded.
        let guards_types = may_guard_types && !staged.has_error;
        match commit(db, &snapshot, &sample, std::mem::take(&mut staged.writes), guards_types).await {
            Ok(Some(found)) if found.iter().zip(&snapshot).all(|((_, now), (_, read))| now.previous_etag == read.previous_etag) => {
                return Ok(staged.finish(db));
            }
            Ok(Some(found)) => {
                let lost = |_| {
                    NotRun::Failed(ErrorCode::Unknown.reply("the block ran, but its keys are too large to compute its replies"))
                };
                let replay = async |copy: &Rc<Database<B>>, staging: &StagingArea| {
                    staging.mark_committed();
                    program(copy, staging).await
                };
                return Ok(stage(db, &found, &replay).await.map_err(lost)?.finish(db));
            }
            Ok(None) if is_confirmed => Box::pin(db.lock_again()).await,
            Ok(None) => {}
            // One command may have failed on a newer value, which must not fail the others.
            Err(failure) if guards_types && matches!(failure.kind, FailureKind::BadRequest | FailureKind::TooLarge) => {
                may_guard_types = false;
            }
            Err(failure) => return Err(failure.into()),
        }
    }

    Err(NotRun::Contended)
}

async fn read(db: &Database<impl RedisBackend>, keys: &[Bytes], sample: &Part) -> Result<Snapshot, Failure> {
    if keys.is_empty() {
        return Ok(Snapshot::new());
    }

    let steps = keys.iter().map(|key| KeyStep::on(key.clone(), sample.clone()).returning_value());
    let outcome = db.transact(TransactionRequest::new(steps)).await?;
    if let Mode::Watching(watches) = &db.mode {
        for (key, result) in keys.iter().zip(&outcome.results) {
            watches.on_read(key, result.previous_etag);
        }
    }

    Ok(keys.iter().cloned().zip(outcome.results).collect())
}

/// A snapshot that may be stale. The commit's guards then fail, as they do after any other change.
async fn read_one_replica(db: &Database<impl RedisBackend>, key: &Bytes) -> Option<Snapshot> {
    let previous = db.peek_one_replica(key, Part::whole_sample()).await.ok()?;
    let previous_etag = previous.as_ref().map(|found| ETag::of(&found.dots, true));
    Some(Snapshot::from([(key.clone(), KeyResult { previous_etag, previous, ..KeyResult::default() })]))
}

async fn stage<B: RedisBackend, T>(
    db: &Database<B>,
    snapshot: &Snapshot,
    program: &impl AsyncFn(&Rc<Database<B>>, &StagingArea) -> T,
) -> Result<Staged<T>, NotRun> {
    let values = snapshot.iter().map(|(key, result)| (key.clone(), result.previous.clone())).collect();
    let staging =
        StagingArea::new(values, db.wall_ms(), db.script_time_ms()).map_err(|failure| NotRun::TooLarge(failure.message))?;
    let staging = Rc::new(staging);

    let output = program(&Rc::new(db.in_mode(Mode::Staged(staging.clone()))), &staging).await;
    match staging.refusal() {
        Some(reason) => Err(NotRun::TooLarge(reason.clone())),
        None => {
            Ok(Staged { output, writes: staging.take_writes(), has_error: staging.has_error(), lookups: staging.lookups.get() })
        }
    }
}

/// Returns the keys as they were just before the write, with values only if it `guards_types`. `None` if a condition was false.
async fn commit(
    db: &Database<impl RedisBackend>,
    snapshot: &Snapshot,
    sample: &Part,
    writes: Vec<(Bytes, StepWrite)>,
    guards_types: bool,
) -> Result<Option<Snapshot>, Failure> {
    let mut steps = Vec::from_iter(writes.into_iter().map(|(key, write)| KeyStep::writing(key).then(write)));

    let mut guarded = Vec::new();
    for (key, read) in snapshot {
        let first = steps.iter().position(|step| step.key == *key).unwrap_or_else(|| {
            steps.push(KeyStep::writing(key.clone()));
            steps.len() - 1
        });

        let guard = &mut steps[first];
        guard.wants_value = guards_types;
        guard.part = sample.clone();

        let value = read.previous.as_ref().and_then(|found| found.value.as_ref());
        let has_type = value.filter(|value| !value.is_sorted_set()).map(ValueType::of).map(Condition::HasType);
        // The tag of a sample does not cover the type, except that of a sorted set.
        guard.conditions = match read.previous_etag {
            None => vec![Condition::Absent],
            Some(_) if guards_types && has_type.is_some() => Vec::from_iter(has_type),
            Some(tag) => has_type.into_iter().chain([Condition::Matches(vec![tag])]).collect(),
        };
        mutant!(ExecUnguarded, guard.conditions.clear());
        guarded.push(first);
    }

    let mut outcome = db.transact(TransactionRequest::new(steps).accepting_abridged().with_detail(Detail::Values)).await?;
    let guarded = snapshot.iter().zip(guarded);
    if outcome.is_abridged && guarded.clone().any(|((_, read), first)| outcome.results[first].previous_etag != read.previous_etag) {
        return Err(Failure::reply_lost(true));
    }

    let succeeded = outcome.succeeded();
    let found = guarded.map(|((key, _), first)| (key.clone(), std::mem::take(&mut outcome.results[first])));
    Ok(succeeded.then(|| found.collect()))
}
