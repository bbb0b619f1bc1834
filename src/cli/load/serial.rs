//! `load --serial`: writes the keys of a Redis snapshot to the serial databases, or compares them.

use super::super::compatibility::Compatibility;
use super::super::layout::{nonzero, plural};
use super::super::output::{bytes_text, key_label, print_line};
use super::super::patience::Patience;
use super::super::serial::SerialTarget;
use super::snapshot::{self, Misfits, SerialKey};
use super::{Args, Exit, GlobalArgs};
use crate::client::Client;
use crate::message::journal_key::needs_upgrade;
use crate::message::{DatabaseId, Failure, RestoreMode, Restored};
use crate::rdb;
use crate::serial::Dataset;
use crate::system::wall_ms;
use indicatif::ProgressBar;
use serde_json::json;
use std::io::Read;
use std::time::Instant;
use tokio::sync::mpsc;

/// The keys of one database are passed on together until they take this much memory.
const BATCH_BYTES: usize = 4 << 20;

/// The findings of the reading thread.
#[derive(Default)]
struct Input {
    keys: u64,
    expired: u64,
    misfits: Misfits,
    notes: Vec<rdb::Note>,
    error: Option<rdb::Error>,
}

#[derive(Default)]
struct Counts {
    /// Loaded or, with `--verify`, found equal.
    matching: u64,
    expired: u64,
    different: Misfits,
    /// That of the databases which the snapshot has keys for, with all their keys.
    memory_bytes: [usize; DatabaseId::COUNT],
}

pub(super) async fn run(
    input: impl Read + Send + 'static,
    progress: ProgressBar,
    args: &Args,
    global: &GlobalArgs,
) -> Result<(), Exit> {
    let reader = snapshot::open(progress.wrap_read(input))?;
    let client = global.connect().await?;
    if !Compatibility::of_cluster(global).await.may_have_serial_databases() {
        return Err(Failure::from(needs_upgrade()).into());
    }

    let started = Instant::now();
    let (sender, receiver) = mpsc::channel(1);
    let reading = std::thread::spawn(move || read(reader, &sender));
    let counts = apply(&client, receiver, args, &progress).await;
    progress.finish_and_clear();

    let counts = counts.map_err(|failure| Failure { message: format!("{failure}; not all keys were processed"), ..failure })?;
    let input = reading.join().map_err(|_| Exit::new(Exit::USAGE, "the reading of the snapshot has failed"))?;
    report(&input, &counts, args.verify, started.elapsed().as_secs_f64(), global.json)
}

/// Ends early if the receiver has gone.
fn read(mut reader: rdb::Reader<impl Read>, sender: &mpsc::Sender<(DatabaseId, Dataset)>) -> Input {
    let mut input = Input::default();
    let mut batch = Dataset::default();
    let mut batch_database = DatabaseId::DEFAULT;

    while let Some(entry) = reader.read().unwrap_or_else(|error| {
        input.error = Some(error);
        None
    }) {
        input.keys += 1;
        if entry.has_expired(wall_ms()) {
            input.expired += 1;
            continue;
        }
        let Some(SerialKey { database, name, item }) = snapshot::serial_key(entry, &mut input.misfits) else { continue };

        let ends_batch = !batch.is_empty() && (database != batch_database || batch.memory_bytes() >= BATCH_BYTES);
        if ends_batch && sender.blocking_send((batch_database, std::mem::take(&mut batch))).is_err() {
            return input;
        }
        batch_database = database;
        batch.put(&name, item);
    }

    if !batch.is_empty() {
        _ = sender.blocking_send((batch_database, batch));
    }
    Input { notes: reader.notes, ..input }
}

async fn apply(
    client: &Client,
    mut batches: mpsc::Receiver<(DatabaseId, Dataset)>,
    args: &Args,
    progress: &ProgressBar,
) -> Result<Counts, Failure> {
    let patience = Patience::new(args.patience, progress);
    let mut counts = Counts::default();
    let mut target = SerialTarget::new(client, DatabaseId::DEFAULT, &patience);

    while let Some((database, batch)) = batches.recv().await {
        if database != target.database() {
            target = SerialTarget::new(client, database, &patience);
        }

        if !args.verify {
            target.write(&batch, RestoreMode::Replace, |_, result| counts.add(result)).await?;
        }
        let stored = target.read().await?;
        if args.verify {
            counts.compare(database, &batch, stored);
        }

        counts.memory_bytes[database.index()] = stored.memory_bytes();
        progress.set_message(plural(counts.matching, "key"));
    }
    Ok(counts)
}

impl Counts {
    fn add(&mut self, result: Restored) {
        if result == Restored::Expired {
            self.expired += 1;
        } else {
            self.matching += 1;
        }
    }

    fn compare(&mut self, database: DatabaseId, expected: &Dataset, stored: &Dataset) {
        let now_ms = wall_ms();
        for (name, item) in expected.keys().iter() {
            match stored.get(name) {
                _ if item.has_expired(now_ms) => self.expired += 1,
                Some(found) if found == item => self.matching += 1,
                Some(_) => self.different.add(&key_label(&database.key(name)), "it has another value or expiry"),
                None => self.different.add(&key_label(&database.key(name)), "not found"),
            }
        }
    }
}

fn report(input: &Input, counts: &Counts, is_verification: bool, seconds: f64, is_json: bool) -> Result<(), Exit> {
    let memory_bytes: usize = counts.memory_bytes.iter().sum();
    let expired = input.expired + counts.expired;
    let failures = [(counts.different.0.count, "mismatched"), (input.misfits.0.count, "unsupported")];

    if is_json {
        print_line(json!({
            "records": input.keys, if is_verification { "equal" } else { "acked" }: counts.matching, "expired": expired,
            "mismatched": counts.different.json(), "unsupported": input.misfits.json(), "serial_memory_bytes": memory_bytes,
            "notes": snapshot::notes_json(&input.notes), "input_error": input.error.as_ref().map(ToString::to_string),
            "seconds": seconds,
        }))?;
    } else {
        snapshot::print_notes(&input.notes);
        input.misfits.print();
        counts.different.print();

        let successes = [(counts.matching, if is_verification { "matched" } else { "acknowledged" }), (expired, "expired")];
        let summary = nonzero(&[successes, failures].concat()).unwrap_or_else(|| "no records".into());
        let memory = bytes_text(memory_bytes as u64);
        print_line(format!(
            "{}: {summary}; {seconds:.1} s. Their databases take {memory} of --serial-memory",
            plural(input.keys, "key")
        ))?;
    }

    match (&input.error, nonzero(&failures)) {
        (Some(error), _) => Err(snapshot::unreadable(error, "the summary covers only the keys that were read")),
        (None, Some(failures)) if is_verification => Err(Exit::new(Exit::REFUSED, format!("verification failed: {failures}"))),
        (None, Some(_)) => Err(Exit::new(Exit::REFUSED, format!("{} not loaded", plural(input.misfits.0.count, "key")))),
        (None, None) => Ok(()),
    }
}
