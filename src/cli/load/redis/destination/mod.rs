//! The cluster's side of a load or a verification, at either port.

mod comparison;
mod functions;

use super::ledger::{Digest, KeyState, Ledger};
use super::listing::Lister;
use super::selection::Selection;
use super::serial::SerialPort;
use super::sharded_port::ShardedPort;
use super::summary::Summary;
use super::{Args, Batch, Exit, GlobalArgs, KeyName, Sink};
use crate::cli::clock::RemoteClock;
use crate::cli::layout::plural;
use crate::cli::load::key_set::KEYS_MAX;
use crate::cli::load::requests_in_flight;
use crate::cli::patience::Patience;
use crate::cli::serial_capacity::SerialCapacity;
use crate::message::{DatabaseId, Failure, FailureKind};
use crate::rdb::Entry;
use bytes::Bytes;
use indicatif::ProgressBar;
use std::collections::HashMap;

/// A load that stops has not seen all keys, so it cannot tell their size.
const MEMORY_ADVICE: &str = "--dry-run shows the memory that all keys need";
/// A load that can write does not wait longer for the names that henge already has, since a scan may need more peers.
const INVENTORY_PATIENCE_SECONDS: u32 = 10;
/// A load reads no larger journal into memory. A verification reads any, since it needs the values.
const JOURNAL_BYTES_MAX: u64 = 32 << 20;
/// Before Redis 7, each read of an expiry gives a slightly different time. A comparison ignores differences below this.
const EXPIRY_PRECISION_MS: u64 = 1_000;

pub(super) struct Destination {
    port: Port,
    lister: Lister,
    /// The keys of the ledger and of the summary have their databases in henge, not those of the source.
    ledger: Ledger,
    /// For each database that the load has reached, whether it is known to have had no selected key before.
    was_empty: [Option<bool>; DatabaseId::COUNT],
    /// Only a load that follows a server remembers what it writes.
    is_following: bool,
    pub clock: RemoteClock,
    progress: ProgressBar,
    pub summary: Summary,
    /// If set, a key that is missing or has expired is deleted.
    pub deletes: bool,
    /// Set when a comparison writes a new key or a changed value.
    has_found_changes: bool,
    /// How far an expiry may be from that of the source, in milliseconds.
    pub expiry_slack_ms: u64,
    /// Unlimited, unless the keys are written to serial databases.
    capacity: SerialCapacity,
    /// The function libraries that the source had when they were last copied.
    library_sources: Vec<Bytes>,
}

enum Port {
    Sharded(ShardedPort),
    Serial(Box<SerialPort>),
}

impl Destination {
    /// Connects to the cluster. The clock of a server stands in if the peers do not tell their time.
    pub async fn connect(
        args: &Args,
        global: &GlobalArgs,
        progress: &ProgressBar,
        selection: &Selection,
    ) -> Result<Destination, Exit> {
        let client = global.connect().await?;
        let patience = Patience::new(args.patience, progress);
        let mut summary = Summary::new(args.verify);
        let mut capacity = SerialCapacity::default();

        let clock = RemoteClock::of_cluster(&client).await?;

        let lister = Lister {
            client: client.clone(),
            clock,
            patience: patience.clone(),
            selection: selection.clone(),
            is_serial: args.redis.serial,
            r: args.r,
            journal_bytes_max: if args.verify { u64::MAX } else { JOURNAL_BYTES_MAX },
        };
        let port = if !args.redis.serial {
            let in_flight = requests_in_flight(&client, args, global).await;
            Port::Sharded(ShardedPort { client, clock, patience, in_flight, r: args.r, w: args.w })
        } else {
            summary.serial_memory_bytes = Some(0);
            if !args.verify {
                capacity = SerialCapacity::fetch(&client).await;
            }
            Port::Serial(Box::new(SerialPort::new(client, clock, patience)))
        };

        Ok(Destination {
            port,
            lister,
            ledger: Ledger::default(),
            was_empty: Default::default(),
            is_following: args.redis.follow,
            clock,
            progress: progress.clone(),
            summary,
            deletes: false,
            has_found_changes: false,
            expiry_slack_ms: 0,
            capacity,
            library_sources: Vec::new(),
        })
    }

    /// Lists each database before the load first writes to it.
    async fn take_inventories(&mut self, entries: &[Entry], missing: &[KeyName]) {
        for database in DatabaseId::all() {
            let index = database.index();
            let mut reached = entries.iter().map(|entry| entry.database).chain(missing.iter().map(|key| key.database));
            if self.was_empty[index].is_some() || reached.all(|number| number != index as u64) {
                continue;
            }

            let result = self.take_inventory(database).await;
            if let Err(failure) = &result {
                self.summary.note(format!("replaced keys may not be counted in database {database}: {failure}"));
            }
            self.was_empty[index] = Some(result.unwrap_or(false));
        }
    }

    /// Enters the selected keys of a database in the ledger. Returns true if it has none besides those of S3 buckets.
    async fn take_inventory(&mut self, database: DatabaseId) -> Result<bool, Failure> {
        let lister = Lister { patience: Patience::new(INVENTORY_PATIENCE_SECONDS, &self.progress), ..self.lister.clone() };
        let mut listing = lister.list(database);
        let mut is_empty = true;

        while let Some(names) = listing.next_page().await.transpose()? {
            if self.ledger.has_overflowed && !names.is_empty() {
                return Ok(false);
            }
            for name in &names {
                self.ledger.set(&key_in(database, name.clone()), Some(KeyState::Preexisting));
            }
            if is_empty {
                // A token may have the right to a folder, but not to ask whether that is a bucket.
                is_empty = lister.without_buckets(database, &names).await.is_ok_and(|others| others.is_empty());
            }
        }
        Ok(is_empty)
    }

    async fn write(&mut self, mut entries: Vec<Entry>, mut missing: Vec<KeyName>) -> Result<(), Failure> {
        self.take_inventories(&entries, &missing).await;
        // A deletion at the source replaces what an earlier load has left, as any other write does.
        let had_keys = |key: &KeyName| self.was_empty.get(key.database as usize) == Some(&Some(false));
        missing.retain(|key| had_keys(key) || self.ledger.may_have_written(key));

        let mut digests = if self.is_following { self.retain_changed(&mut entries) } else { HashMap::new() };
        self.send(entries, missing, &mut digests).await?;

        // A key that no longer fits must not keep its earlier value.
        let outdated = Vec::from_iter(digests.into_keys().filter(|key| self.ledger.may_have_written(key)));
        self.send(Vec::new(), outdated, &mut HashMap::new()).await?;

        self.summary.unconfirmed = self.summary.unconfirmed.min(self.ledger.unconfirmed());
        if self.ledger.has_overflowed {
            self.summary.note(format!(
                "the load tracks only {KEYS_MAX} keys; further ones are neither counted as replaced nor deleted by a comparison"
            ));
        }
        Ok(())
    }

    /// Drops the entries that a comparison finds unchanged, and returns the digests of the others.
    fn retain_changed(&mut self, entries: &mut Vec<Entry>) -> HashMap<KeyName, Digest> {
        let precision_ms = self.expiry_slack_ms.clamp(1, EXPIRY_PRECISION_MS);
        let mut digests = HashMap::with_capacity(entries.len());
        entries.retain(|entry| {
            let key = KeyName::of(entry);
            let digest = Digest::of(entry, precision_ms);
            if self.ledger.confirm(&key, digest) {
                self.summary.unchanged += 1;
                return false;
            }
            digests.insert(key, digest);
            true
        });
        digests
    }

    /// Writes and deletes keys. The digest of each key that is written moves to the ledger.
    async fn send(
        &mut self,
        entries: Vec<Entry>,
        missing: Vec<KeyName>,
        digests: &mut HashMap<KeyName, Digest>,
    ) -> Result<(), Failure> {
        let mut done = Vec::with_capacity(entries.len() + missing.len());
        // A port adds the keys that it has written or deleted to `done`, even if it then fails.
        let result = match &mut self.port {
            Port::Sharded(port) => port.write(entries, missing, &mut self.summary, &mut done).await,
            Port::Serial(port) => port.write(entries, missing, &mut self.summary, &mut done).await,
        };

        for key in done {
            let digest = digests.remove(&key);
            let previous = self.ledger.set(&key, digest.map(KeyState::Written));
            self.has_found_changes |= match (previous, digest) {
                (_, None) => false,
                (Some(KeyState::Written(old) | KeyState::Unconfirmed(old)), Some(new)) => new.has_other_value_than(old),
                // Every comparison writes the keys for which the ledger has no room.
                _ => !self.ledger.has_overflowed,
            };
            if previous == Some(KeyState::Preexisting) {
                self.summary.replaced.add(|| key.label());
            }
        }
        result
    }

    async fn verify(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        match &mut self.port {
            Port::Sharded(port) => port.verify(entries, self.expiry_slack_ms, &mut self.summary).await,
            Port::Serial(port) => port.verify(entries, self.expiry_slack_ms, &mut self.summary).await,
        }
    }
}

impl Sink for Destination {
    async fn take(&mut self, batch: Batch) -> Result<(), Exit> {
        let Batch { mut entries, mut missing, .. } = self.lister.selection.apply(batch);
        for key in entries.iter().map(KeyName::of).chain(missing.iter().cloned()) {
            self.summary.begin(&key);
        }

        let now_ms = self.clock.earliest_ms();
        for entry in &mut entries {
            entry.remove_expired_fields(now_ms);
        }
        missing.extend(entries.extract_if(.., |entry| entry.has_expired(now_ms)).map(|entry| KeyName::of(&entry)));
        if !self.deletes {
            self.summary.expired += missing.drain(..).len() as u64;
        }

        let result = if self.summary.is_verification { self.verify(entries).await } else { self.write(entries, missing).await };
        if !self.deletes {
            self.progress.set_message(plural(self.summary.keys, "key"));
        }
        if let Err(failure) = result {
            let mut message = format!("{failure}; not all keys were processed");
            if failure.kind == FailureKind::TooLarge && matches!(self.port, Port::Serial(_)) {
                message += &format!("; {MEMORY_ADVICE}");
            }
            return Err(Failure { message, ..failure }.into());
        }

        // The peer that has taken these writes may lack the serial port, or have a higher limit than another.
        if let Some(bytes) = self.summary.serial_memory_bytes
            && let Some(refusal) = self.capacity.refusal(bytes)
        {
            return Err(Exit::new(
                Exit::REFUSED,
                format!("stopped, since {refusal}: raise it, and repeat the load; {MEMORY_ADVICE}"),
            ));
        }
        Ok(())
    }
}

fn key_in(database: DatabaseId, name: Bytes) -> KeyName {
    KeyName { database: database.index() as u64, name }
}

/// Fails unless two expiries agree. They are in Unix milliseconds.
pub(super) fn compare_expiries(expected: Option<u64>, found: Option<u64>, slack_ms: u64) -> Result<(), String> {
    let describe = |expiry: Option<u64>| expiry.map_or_else(|| "no expiry".into(), |at_ms| format!("expiry_ms {at_ms}"));
    match (expected, found) {
        (None, None) => Ok(()),
        (Some(expected), Some(found)) if expected.abs_diff(found) <= slack_ms => Ok(()),
        _ => Err(format!("expected {}, found {}", describe(expected), describe(found))),
    }
}
