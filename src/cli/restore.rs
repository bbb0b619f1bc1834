//! `henge restore`: loads a backup into a cluster, or verifies it.
//!
//! Every write is a transaction that compares the key with the backup first, so that any part of a restore can be repeated.

mod bookmark;
mod input;
mod parts;
mod serial_memory;
mod tally;
mod window;

use super::backup::summary::{self, Summary, quoted};
use super::clock::RemoteClock;
use super::key_filter::KeyFilterFlags;
use super::libraries::LibraryReport;
use super::output;
use super::patience::Patience;
use super::serial::SerialTarget;
use super::why::time_text;
use super::{Exit, GlobalArgs, round_trips};
use crate::auth::BUCKETS_ROOT;
use crate::backup::{ReadError, Reader, Record, check_blocks};
use crate::client::Client;
use crate::message::{DatabaseId, Failure, FailureKind, RestoreMode, Restored};
use crate::ops::snapshot;
use crate::serial::Dataset;
use bookmark::FileCursor;
use bytes::Bytes;
use input::{Batch, HeldKey, Input, Item};
use serde_json::json;
use serial_memory::SerialMemory;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tally::Tally;
use tokio::task::JoinSet;
use window::{BATCH_SLOTS, Window, slots_for};

/// An upload may compare the key, and then opens the object's record, writes its chunks and publishes it.
const UPLOAD_REQUESTS: u32 = 4;
/// Generous, because a batch that times out may still be written, and is then read again in vain.
const BATCH_DEADLINE_MS: u32 = 20_000;

/// The flags of `henge restore`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "After an interruption, run it again: keys that already match the backup are not written twice. Keys that are \
                  not in the backup are never changed. Exit code 2: the backup is unreadable; 3: the cluster stayed unavailable; \
                  4: some keys were rejected, or only other databases have the prefix; \
                  6: the backup is unfinished, damaged or partial; 7: some keys exist with other \
                  contents and were kept."
)]
pub struct Args {
    /// The backup; - reads standard input
    src: PathBuf,
    /// Only check the backup, without a cluster
    #[arg(long, conflicts_with_all = ["overwrite", "prefix", "db", "patience"])]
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
struct Target {
    client: Client,
    clock: RemoteClock,
    mode: RestoreMode,
    patience: Patience,
    /// False if the latest object that was compared with the cluster was already there.
    expects_absent_keys: Arc<AtomicBool>,
}

/// A finished batch or upload.
struct Done {
    /// Each key with its result.
    results: Vec<(Bytes, Result<Restored, Failure>)>,
    /// Its share of the window.
    slots: usize,
    /// The mean time of its consecutive requests.
    latency: Duration,
}

/// Restores or verifies, and prints the result.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let is_stdin = args.src == Path::new("-");
    if is_stdin && io::stdin().is_terminal() {
        return Err(Exit::new(Exit::USAGE, "standard input is a terminal; pipe a backup to it, or name a file"));
    }

    let name = if is_stdin { "standard input".to_string() } else { format!("{:?}", args.src) };
    let file = if is_stdin { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(&args.src) };
    let file = file.map_err(|error| unreadable(&name, &error.into()))?;
    let length = file.metadata().ok().filter(|metadata| metadata.is_file()).map(|metadata| metadata.len());

    if args.verify {
        return report_verified(&name, verify(summary::progress(length).wrap_read(file)), global.json);
    }

    let filter = args.filter.parse()?;
    let started = Instant::now();
    let client = global.connect().await?;
    let partitions = u16::try_from(client.ring_table().await?.owners.len()).ok().filter(|count| count.is_power_of_two());
    let partitions = partitions.ok_or_else(|| Exit::new(Exit::REFUSED, "the peer sent an invalid ring"))?;
    let clock = RemoteClock::of_cluster(&client).await?;

    let file = if length.is_some() && !is_stdin { check_first(file, length, &name).await? } else { file };
    let progress = summary::progress(length);
    let mode = if args.overwrite { RestoreMode::Replace } else { RestoreMode::Keep };
    let window = Window::new(round_trips::longest_ms(&client, &global.peer).await);
    let patience = Patience::new(args.patience, &progress);
    let target = Target { client, clock, mode, patience, expects_absent_keys: Arc::new(AtomicBool::new(true)) };

    let cursor =
        if length.is_some() { Some(FileCursor::new(&file).map_err(|error| unreadable(&name, &error.into()))?) } else { None };
    let mut input =
        Input::start(progress.wrap_read(file), cursor, filter, partitions).map_err(|error| unreadable(&name, &error.into()))?;

    let mut tally = Tally::new(&progress);
    let ended = match target.restore_all(&mut input, window, &mut tally).await {
        Ok(read) => read.map_err(|error| append(unreadable(&name, &error), "only the keys before that were restored")),
        Err(failure) => Err(append(failure.into(), "the restore is unfinished: run it again to continue")),
    };
    progress.finish_and_clear();

    tally.print(ended.as_ref().ok(), started.elapsed(), global.json)?;
    check_whole(&name, &ended?)?;
    args.filter.report_other_databases(&tally.other_databases, tally.keys())?;
    tally.check()
}

impl Target {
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
                        match self.restore_serial(database, &dataset, tally).await {
                            Err(failure) if failure.kind == FailureKind::TooLarge => serial_memory.refusal = Some(failure.message),
                            result => result?,
                        }
                    },
                    Item::Libraries(sources) => {
                        let Target { client, patience, mode, .. } = self;
                        tally.libraries = LibraryReport::write(client, patience, &sources, &[], *mode).await?;
                    }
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
                Ok(Restored::Created) => {
                    tally.note(format!("the bucket {name} was missing, and is restored with its settings"));
                    tally.add(&key, result);
                }
                Ok(Restored::Conflict) => {
                    tally.note(format!("the bucket {name} has changed since the backup, and keeps its settings"))
                }
                Ok(_) => {}
                Err(_) => tally.add(&key, result),
            }
        }
        Ok(())
    }

    async fn restore_serial(&self, database: DatabaseId, source: &Dataset, tally: &mut Tally) -> Result<(), Failure> {
        let mut target = SerialTarget::new(&self.client, database, &self.patience);
        if self.mode == RestoreMode::Replace {
            target.reset_if_damaged().await?;
        }
        target.write(source, self.mode, self.clock, |name, result| tally.add(&database.key(name), Ok(result))).await
    }

    /// Restores a batch. If it is rejected, it is split until the keys at fault are alone.
    async fn restore_batch(self, batch: Batch) -> Result<Done, Failure> {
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

/// Reads a file once before restoring it, so that a damaged one changes nothing.
async fn check_first(mut file: File, length: Option<u64>, name: &str) -> Result<File, Exit> {
    let progress = summary::progress(length).with_message("checking");
    let check = move || check_blocks(progress.wrap_read(&file)).and_then(|()| Ok(file.rewind()?)).map(|()| file);
    let checked = tokio::task::spawn_blocking(check).await.map_err(|error| io::Error::other(error).into()).flatten();
    checked.map_err(|error| match error {
        ReadError::Unfinished(_) | ReadError::Damaged { .. } => {
            append(unreadable(name, &error), "nothing was restored. To restore the keys before that, pipe it to `henge restore -`")
        }
        _ => unreadable(name, &error),
    })
}

fn verify(input: impl Read) -> Result<Summary, ReadError> {
    let mut reader = Reader::open(input)?;
    loop {
        match reader.read()? {
            Record::Key { key, snapshot, .. } => {
                snapshot.validate().map_err(|error| reader.damaged(format!("key {}: {error}", quoted(&key))))?
            }
            Record::Data(_) | Record::Cancel => {}
            Record::End(totals, losses) => return Ok(Summary::of(&reader, totals, losses)),
        }
    }
}

fn report_verified(name: &str, verified: Result<Summary, ReadError>, json: bool) -> Result<(), Exit> {
    let state = match &verified {
        Ok(summary) if summary.losses().is_none() => "whole",
        Ok(_) => "partial",
        Err(ReadError::Unfinished(_)) => "unfinished",
        Err(ReadError::Damaged { .. } | ReadError::NotABackup) => "damaged",
        Err(_) => "unreadable",
    };

    match &verified {
        Ok(summary) if json => output::print_line(summary.json(json!({ "state": state })))?,
        Err(error) if json => output::print_line(json!({ "state": state, "error": format!("{name} {error}"), "backup": null }))?,
        Ok(summary @ Summary { origin, .. }) => {
            let time = time_text(origin.started_ms);
            output::print_line(format!(
                "{name} is {state}: {}; taken at {time} from cluster {}",
                summary.contents(),
                origin.cluster
            ))?;
        }
        Err(_) => {}
    }
    check_whole(name, &verified.map_err(|error| unreadable(name, &error))?)
}

fn check_whole(name: &str, summary: &Summary) -> Result<(), Exit> {
    summary.losses().map_or(Ok(()), |losses| Err(Exit::new(Exit::DAMAGED, format!("{name} is a partial backup: {losses}"))))
}

fn unreadable(name: &str, error: &ReadError) -> Exit {
    let code = if matches!(error, ReadError::Io(_) | ReadError::Newer(_)) { Exit::USAGE } else { Exit::DAMAGED };
    Exit::new(code, format!("{name} {error}"))
}

fn append(exit: Exit, consequence: &str) -> Exit {
    Exit { message: exit.message.map(|message| format!("{message}; {consequence}")), ..exit }
}
