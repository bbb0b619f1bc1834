//! `henge restore`: loads a backup into a cluster, undoes a period of writes, or verifies a backup.
//!
//! Every write is a transaction that compares the key with the backup first, so that any part of a restore can be repeated.

mod bookmark;
mod input;
mod parts;
mod serial_memory;
mod source;
mod tally;
mod undo;
mod verify;
mod window;

pub(super) use input::takes_several_writes;
pub(super) use source::BackupFile;

use super::backup::summary::{self, Summary, quoted};
use super::clock::RemoteClock;
use super::directory::{Differences, Directory};
use super::follow::partition_count;
use super::key_filter::KeyFilterFlags;
use super::libraries::LibraryReport;
use super::patience::Patience;
use super::point_in_time::PointInTime;
use super::serial::SerialTarget;
use super::{Exit, GlobalArgs, round_trips};
use crate::auth::BUCKETS_ROOT;
use crate::backup::ReadError;
use crate::client::Client;
use crate::message::{DatabaseId, Failure, FailureKind, KeySnapshot, RestoreMode, Restored};
use crate::ops::journal::{KeyRestore, Replaceable};
use crate::ops::snapshot;
use crate::serial;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use input::{Batch, HeldKey, Input, Item};
use serial_memory::SerialMemory;
use source::Source;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tally::Tally;
use tokio::task::JoinSet;
use window::{BATCH_SLOTS, Window, slots_for};

/// The keys of a batch that are compared at a time, in an undo or a dry run.
const COMPARISONS_MAX: usize = 16;
/// An upload may compare the key, and then opens the object's record, writes its chunks and publishes it.
const UPLOAD_REQUESTS: u32 = 4;
/// Generous, because a batch that times out may still be written, and is then read again in vain.
const BATCH_DEADLINE_MS: u32 = 20_000;

/// The flags of `henge restore`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "After an interruption, run it again: keys that already match the backup are not written twice. Keys that are \
                  not in the backup are never changed. A TIME is like 2027-01-09T14:30:00Z, or like 10m for that long ago. Exit code 2: the backup is unreadable; 3: the cluster stayed unavailable; \
                  4: some keys were rejected, only other databases have the prefix, or the backup lacks that time; \
                  6: the backup is unfinished, damaged or partial; 7: some keys exist with other \
                  contents and were kept."
)]
pub struct Args {
    /// The backup: a file, - for standard input, or the directory of a continuous backup
    src: PathBuf,
    /// Restore the state at this time [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = PointInTime::parse, help_heading = "Continuous backup")]
    at: Option<PointInTime>,
    /// Put back the keys that changed between these times, unless they have changed again since
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"], value_parser = PointInTime::parse, conflicts_with = "at")]
    #[arg(action = clap::ArgAction::Set, help_heading = "Continuous backup")]
    undo: Vec<PointInTime>,
    /// Write nothing, and list each key that would be created, replaced, deleted or left as a conflict
    #[arg(long)]
    dry_run: bool,
    /// Only check the backup, without a cluster
    #[arg(long, conflicts_with_all = ["overwrite", "prefix", "db", "patience", "at", "undo", "dry_run"])]
    verify: bool,
    /// Replace keys that exist with other contents
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    filter: KeyFilterFlags,
    /// Give up when a request has failed for this long
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    patience: u32,
}

/// The cluster that is written to.
#[derive(Clone)]
pub(super) struct Target {
    client: Client,
    clock: RemoteClock,
    mode: RestoreMode,
    patience: Patience,
    is_dry_run: bool,
    /// Present for an undo.
    differences: Option<Arc<Differences>>,
    /// False if the latest object that was compared with the cluster was already there.
    expects_absent_keys: Arc<AtomicBool>,
}

/// A key with its result.
type KeyResult = (Bytes, Result<Restored, Failure>);

/// A finished batch or upload.
struct Done {
    results: Vec<KeyResult>,
    /// Its share of the window.
    slots: usize,
    /// The mean time of its consecutive requests.
    latency: Duration,
}

/// Restores or verifies, and prints the result.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let file = if args.src.is_dir() { None } else { Some(BackupFile::open(&args.src)?) };
    match file {
        Some(file) if args.verify => return verify::of_file(file, global.json),
        None if args.verify => return verify::of_directory(&args.src, global.json),
        Some(BackupFile { name, .. }) if args.at.is_some() || !args.undo.is_empty() => {
            let message = format!("--at and --undo need the directory of a continuous backup, and {name} is not a directory");
            return Err(Exit::new(Exit::USAGE, message));
        }
        Some(_) => {}
        None => _ = Directory::open(&args.src)?,
    }

    let filter = args.filter.parse()?;
    let started = Instant::now();
    let client = global.connect().await?;
    let partitions = partition_count(&client).await?;
    let clock = RemoteClock::of_cluster(&client).await?;

    let Source { name, input, length, cursor, differences } = match (file, &args.undo[..]) {
        (Some(file), _) => Source::of_file(file).await?,
        (None, &[from, to]) => Source::of_period(&args.src, [from, to], &filter, clock).await?,
        (None, _) => Source::of_state(&args.src, args.at.map(|time| time.resolve(clock.earliest_ms())), filter.clone()).await?,
    };
    let progress = summary::progress(length);
    let mode = if args.overwrite { RestoreMode::Replace } else { RestoreMode::Keep };
    let window = Window::new(round_trips::longest_ms(&client, &global.peer).await);
    let target = Target::new(client, clock, mode, Patience::new(args.patience, &progress));
    let target = Target { is_dry_run: args.dry_run, differences: differences.map(Arc::new), ..target };

    let input = Input::start(progress.wrap_read(input), cursor, filter.clone(), partitions);
    let mut input = input.map_err(|error| unreadable(&name, &error.into()))?;

    let mut tally = Tally::new(&progress, args.dry_run, global.json);
    let mut restored = target.restore_all(&mut input, window, &mut tally).await;
    if let (Ok(Ok(_)), Some(differences)) = (&restored, &target.differences) {
        restored = target.finish_undo(differences, &filter, &mut tally).await.and(restored);
    }
    let ended = match restored {
        Ok(read) => read.map_err(|error| append(unreadable(&name, &error), "only the keys before that were restored")),
        Err(failure) => Err(append(failure.into(), "the restore is unfinished: run it again to continue")),
    };
    progress.finish_and_clear();

    tally.print(ended.as_ref().ok(), started.elapsed())?;
    check_whole(&name, &ended?)?;
    args.filter.report_other_databases(&tally.other_databases, tally.keys())?;
    tally.check()
}

impl Target {
    pub(super) fn new(client: Client, clock: RemoteClock, mode: RestoreMode, patience: Patience) -> Target {
        let expects_absent_keys = Arc::new(AtomicBool::new(true));
        Target { client, clock, mode, patience, is_dry_run: false, differences: None, expects_absent_keys }
    }

    /// False if a key must be compared in a request of its own, before any write.
    fn writes_at_once(&self) -> bool {
        !self.is_dry_run && self.differences.is_none()
    }

    /// The digest of the contents that a key may lose without `--overwrite`. That of an absent key is 0.
    fn expected_digest(&self, key: &[u8]) -> u128 {
        self.differences.as_ref().and_then(|differences| differences.later_digests.get(key).copied()).unwrap_or(0)
    }

    /// The same for a serial key.
    fn replaceable(&self, expected: Option<serial::Item>) -> Replaceable {
        if self.mode == RestoreMode::Replace { Replaceable::Any } else { Replaceable::Only(expected) }
    }

    /// Restores every item of the input. The outer error is the cluster's, and the inner one the backup's.
    async fn restore_all(
        &self,
        input: &mut Input,
        mut window: Window,
        tally: &mut Tally,
    ) -> Result<Result<Summary, ReadError>, Failure> {
        let mut writes = JoinSet::new();
        let mut end = None;
        let mut serial_memory = SerialMemory::default();

        while end.is_none() || !writes.is_empty() {
            tokio::select! {
                biased;
                Some(done) = writes.join_next() => {
                    let done = done.map_err(|error| Failure::new(FailureKind::Unknown, error.to_string()));
                    let Done { results, slots, latency } = done??;
                    for (key, result) in results {
                        tally.add(&key, result);
                    }
                    window.release(slots, latency);
                }
                item = input.next(), if end.is_none() && window.has_room() => match item {
                    Item::Batch(batch) => {
                        window.take(BATCH_SLOTS);
                        writes.spawn(self.clone().restore_batch(batch));
                    }
                    Item::Held(held) => {
                        window.take(slots_for(held.bytes));
                        writes.spawn(self.clone().restore_held(*held));
                    }
                    // Until the bucket exists, FLUSHDB would delete the keys under it.
                    Item::Bucket(batch) => for (key, result) in self.clone().restore_batch(batch).await?.results {
                        tally.add(&key, result);
                    },
                    Item::NeededBucket(key, packed) => self.create_bucket(key, packed, tally).await?,
                    Item::Large(large) => if let Some(result) = outcome_of_key(parts::restore(self, &large, input).await)? {
                        tally.add(&large.key, result);
                    },
                    Item::Serial(database, dataset) => if serial_memory.admit(&self.client, &dataset).await {
                        let restore = |(name, item)| KeyRestore { name, item: Some(item), replaces: self.replaceable(None) };
                        match self.restore_serial(database, dataset.keys().iter().map(restore), tally).await {
                            Err(failure) if failure.kind == FailureKind::TooLarge => serial_memory.refusal = Some(failure.message),
                            result => result?,
                        }
                    },
                    Item::Libraries(sources) => self.restore_libraries(&sources, &[], tally).await?,
                    Item::OtherDatabases(databases) => tally.other_databases = databases,
                    Item::End(read) => end = Some(read),
                    Item::Data(_) | Item::Cancel => unreachable!("they are consumed with their key"),
                },
            }
        }
        serial_memory.finish()?;
        Ok(end.expect("the loop has ended"))
    }

    /// Restores a bucket that is not selected, if it is missing. Its old policy or lifecycle rules must never replace newer ones.
    async fn create_bucket(&self, key: Bytes, packed: Bytes, tally: &mut Tally) -> Result<(), Failure> {
        let name = quoted(&key[BUCKETS_ROOT.len()..]);
        let keeping = Target { mode: RestoreMode::Keep, ..self.clone() };
        let results = match keeping.restore_batch(vec![(key.clone(), packed)]).await {
            // A token for the objects alone can still restore those.
            Err(failure) if failure.is_permission_denied() => {
                let advice = "if it is missing, create it through S3";
                tally.note(format!("the bucket {name} is left out, since the token may not write {}; {advice}", quoted(&key)));
                return Ok(());
            }
            done => done?.results,
        };

        for (key, result) in results {
            match result {
                Ok(Restored::Created) if !self.is_dry_run => {
                    tally.note(format!("the bucket {name} was missing, and is restored with its settings"));
                    tally.add(&key, result);
                }
                Ok(Restored::Conflict) => {
                    tally.note(format!("the bucket {name} has changed since the backup, and keeps its settings"))
                }
                Ok(Restored::Unchanged | Restored::Expired) => {}
                _ => tally.add(&key, result),
            }
        }
        Ok(())
    }

    async fn restore_serial(
        &self,
        database: DatabaseId,
        keys: impl Iterator<Item = KeyRestore>,
        tally: &mut Tally,
    ) -> Result<(), Failure> {
        let mut target = SerialTarget::new(database, &self.patience);
        let mut report = |name: &Bytes, result| tally.add_serial(&database.key(name), result);
        if self.is_dry_run {
            let dataset = target.read(&self.client).await?;
            keys.for_each(|key| report(&key.name, key.outcome(dataset, self.clock.earliest_ms())));
            return Ok(());
        }

        // An undo has only some of the keys.
        if self.mode == RestoreMode::Replace && self.differences.is_none() {
            target.reset_if_damaged(&self.client).await?;
        }
        target.write(&self.client, keys, self.clock, report).await
    }

    async fn restore_libraries(&self, sources: &[Bytes], outdated: &[Bytes], tally: &mut Tally) -> Result<(), Failure> {
        let Target { client, patience, mode, .. } = self;
        tally.libraries = if self.is_dry_run {
            LibraryReport::preview(client, patience, sources, outdated, *mode).await?
        } else {
            LibraryReport::write(client, patience, sources, outdated, *mode).await?
        };
        Ok(())
    }

    /// Restores a batch. If it is rejected, it is split until the keys at fault are alone.
    async fn restore_batch(self, batch: Batch) -> Result<Done, Failure> {
        if !self.writes_at_once() {
            return self.restore_one_by_one(batch).await;
        }

        let mut pending = vec![&batch[..]];
        let mut results = Vec::new();
        let started = Instant::now();

        while let Some(keys) = pending.pop() {
            match (self.patience.retry(|| snapshot::restore(&self.client, keys, self.mode, BATCH_DEADLINE_MS)).await, keys) {
                (Ok(restored), _) => results.extend(keys.iter().zip(restored).map(|((key, _), result)| (key.clone(), Ok(result)))),
                (Err(failure), _) if !is_rejection(&failure) => return Err(failure),
                (Err(failure), [(key, _)]) => results.push((key.clone(), Err(failure))),
                (Err(_), _) => pending.extend(keys.chunks(keys.len().div_ceil(2))),
            }
        }
        Ok(Done { results, slots: BATCH_SLOTS, latency: started.elapsed() })
    }

    async fn restore_one_by_one(self, batch: Batch) -> Result<Done, Failure> {
        let started = Instant::now();
        let requests = 2 * batch.len().div_ceil(COMPARISONS_MAX) as u32;
        let restores = Vec::from_iter(batch.into_iter().map(|(key, packed)| self.clone().restore_key(key, packed)));
        let results: Vec<_> = stream::iter(restores).buffer_unordered(COMPARISONS_MAX).try_collect().await?;
        Ok(Done { results: results.into_iter().flatten().collect(), slots: BATCH_SLOTS, latency: started.elapsed() / requests })
    }

    async fn restore_key(self, key: Bytes, packed: Bytes) -> Result<Option<KeyResult>, Failure> {
        let snapshot = KeySnapshot::decode(&packed).expect("the reader has decoded it");
        let held = HeldKey { key: key.clone(), snapshot, objects: Vec::new(), bytes: packed.len() };
        Ok(outcome_of_key(parts::restore_held(&self, held).await)?.map(|result| (key, result)))
    }

    async fn restore_held(self, held: HeldKey) -> Result<Done, Failure> {
        let key = held.key.clone();
        let slots = slots_for(held.bytes);
        let started = Instant::now();

        let result = outcome_of_key(parts::restore_held(&self, held).await)?;
        let results = Vec::from_iter(result.map(|result| (key, result)));
        Ok(Done { results, slots, latency: started.elapsed() / UPLOAD_REQUESTS })
    }
}

/// Separates a key's own result, if it has one, from a failure that ends the restore.
fn outcome_of_key(restored: Result<Option<Restored>, Failure>) -> Result<Option<Result<Restored, Failure>>, Failure> {
    match restored {
        Err(failure) if !is_rejection(&failure) => Err(failure),
        result => Ok(result.transpose()),
    }
}

/// True if the failure concerns some keys rather than the cluster or the token.
fn is_rejection(failure: &Failure) -> bool {
    matches!(failure.kind, FailureKind::BadRequest | FailureKind::TooLarge) && !failure.is_permission_denied()
}

fn check_whole(name: &str, summary: &Summary) -> Result<(), Exit> {
    summary.losses().map_or(Ok(()), |losses| Err(Exit::new(Exit::DAMAGED, format!("{name} is a partial backup: {losses}"))))
}

pub(super) fn unreadable(name: &str, error: &ReadError) -> Exit {
    let code = if matches!(error, ReadError::Io(_) | ReadError::Newer(..)) { Exit::USAGE } else { Exit::DAMAGED };
    Exit::new(code, format!("{name} {error}"))
}

fn append(exit: Exit, consequence: &str) -> Exit {
    Exit { message: exit.message.map(|message| format!("{message}; {consequence}")), ..exit }
}
