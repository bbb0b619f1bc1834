//! The cluster's side of a load or a verification, at either port.

use super::serial::SerialPort;
use super::server::Server;
use super::sharded_port::ShardedPort;
use super::summary::Summary;
use super::{Args, Batch, Exit, GlobalArgs, KeyName, Sink};
use crate::cli::clock::RemoteClock;
use crate::cli::compatibility::Compatibility;
use crate::cli::layout::plural;
use crate::cli::load::requests_in_flight;
use crate::cli::patience::Patience;
use crate::cli::serial_capacity::SerialCapacity;
use crate::message::journal_key::needs_upgrade;
use crate::message::{DatabaseId, Failure, FailureKind};
use crate::rdb::Entry;
use bytes::Bytes;
use indicatif::ProgressBar;

/// A load that stops has not seen all keys, so it cannot tell their size.
const MEMORY_ADVICE: &str = "--dry-run shows the memory that all keys need";

pub(super) struct Destination {
    port: Port,
    clock: RemoteClock,
    progress: ProgressBar,
    pub summary: Summary,
    /// If set, a key that is missing or has expired is deleted, since henge may have an earlier version.
    pub deletes: bool,
    /// How far an expiry may be from that of the source, in milliseconds.
    expiry_slack_ms: u64,
    /// Unlimited, unless the keys are written to serial databases.
    capacity: SerialCapacity,
}

enum Port {
    Sharded(ShardedPort),
    Serial(Box<SerialPort>),
}

impl Port {
    async fn write(&mut self, entries: Vec<Entry>, missing: Vec<KeyName>, summary: &mut Summary) -> Result<(), Failure> {
        match self {
            Port::Sharded(port) => port.write(entries, missing, summary).await,
            Port::Serial(port) => port.write(entries, missing, summary).await,
        }
    }
}

impl Destination {
    /// Connects to the cluster. If the keys come from a `server`, that will give their expiries in the time of the cluster.
    pub async fn connect(
        args: &Args,
        global: &GlobalArgs,
        progress: &ProgressBar,
        server: Option<&mut Server>,
    ) -> Result<Destination, Exit> {
        let client = global.connect().await?;
        let compatibility = Compatibility::of_cluster(global).await;
        let patience = Patience::new(args.patience, progress);
        let mut summary = Summary::new(args.verify);
        let mut capacity = SerialCapacity::default();

        let mut clock = RemoteClock::of_cluster(&client).await?;
        let mut expiry_slack_ms = 0;
        if let Some(server) = server {
            if clock.is_local {
                clock = server.clock;
            }
            summary.notes.extend(server.adapt_expiries(&clock));
            expiry_slack_ms = server.expiry_slack_ms();
        }

        let port = if !args.redis.serial {
            let in_flight = requests_in_flight(&client, args, global).await;
            Port::Sharded(ShardedPort { client, clock, compatibility, patience, in_flight, r: args.r, w: args.w })
        } else if compatibility.may_have_serial_databases() {
            summary.serial_memory_bytes = Some(0);
            if !args.verify {
                capacity = SerialCapacity::fetch(&client).await;
            }
            Port::Serial(Box::new(SerialPort::new(client, clock, patience)))
        } else {
            return Err(Failure::from(needs_upgrade()).into());
        };
        Ok(Destination { port, clock, progress: progress.clone(), summary, deletes: false, expiry_slack_ms, capacity })
    }

    /// Reports the keys that henge has and the server lacks.
    pub async fn find_extra_keys(&mut self, server: &mut Server) -> Result<(), Exit> {
        let mut unlisted = Vec::new();
        for database in DatabaseId::all() {
            let number = database.index() as u64;
            if !server.url.covers(number) {
                continue;
            }

            let mismatched = &mut self.summary.mismatched;
            let check = async |names: Vec<Bytes>| {
                for name in server.select_missing(number, names).await? {
                    mismatched.add(&KeyName { database: number, name }, "only henge has it");
                }
                Ok(())
            };
            let is_listed = match &mut self.port {
                Port::Sharded(port) => port.list(database, check).await?,
                Port::Serial(port) => port.list(database, check).await?,
            };
            unlisted.extend((!is_listed).then(|| database.to_string()));
        }

        if !unlisted.is_empty() {
            let databases = unlisted.join(", ");
            self.summary.notes.push(format!(
                "keys that only henge has were not sought in the databases {databases}, which the token may not list"
            ));
        }
        Ok(())
    }
}

impl Sink for Destination {
    async fn take(&mut self, Batch { mut entries, mut missing, .. }: Batch) -> Result<(), Exit> {
        let summary = &mut self.summary;
        for key in entries.iter().map(KeyName::of).chain(missing.iter().cloned()) {
            summary.begin(&key);
        }

        let now_ms = self.clock.earliest_ms();
        missing.extend(entries.extract_if(.., |entry| entry.has_expired(now_ms)).map(|entry| KeyName::of(&entry)));
        if !self.deletes {
            summary.expired += missing.drain(..).len() as u64;
        }

        let followed = if self.deletes { entries.iter().map(KeyName::of).collect() } else { Vec::new() };
        let mut result = match &mut self.port {
            Port::Sharded(port) if summary.is_verification => port.verify(entries, self.expiry_slack_ms, summary).await,
            Port::Serial(port) if summary.is_verification => port.verify(entries, self.expiry_slack_ms, summary).await,
            port => port.write(entries, missing, summary).await,
        };

        // A key that no longer fits must not keep its earlier value.
        let stale =
            Vec::from_iter(followed.into_iter().filter(|key| summary.unsupported.contains(key) || summary.rejected.contains(key)));
        if result.is_ok() && !stale.is_empty() {
            result = self.port.write(Vec::new(), stale, summary).await;
        }

        if !self.deletes {
            self.progress.set_message(plural(summary.keys, "key"));
        }
        if let Err(failure) = result {
            let mut message = format!("{failure}; not all keys were processed");
            if failure.kind == FailureKind::TooLarge && matches!(self.port, Port::Serial(_)) {
                message += &format!("; {MEMORY_ADVICE}");
            }
            return Err(Failure { message, ..failure }.into());
        }

        // The peer that has taken these writes may lack the serial port, or have a higher limit than another.
        if let Some(bytes) = summary.serial_memory_bytes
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

/// Fails unless two expiries agree. They are in Unix milliseconds.
pub(super) fn compare_expiries(expected: Option<u64>, found: Option<u64>, slack_ms: u64) -> Result<(), String> {
    let describe = |expiry: Option<u64>| expiry.map_or_else(|| "no expiry".into(), |at_ms| format!("expiry_ms {at_ms}"));
    match (expected, found) {
        (None, None) => Ok(()),
        (Some(expected), Some(found)) if expected.abs_diff(found) <= slack_ms => Ok(()),
        _ => Err(format!("expected {}, found {}", describe(expected), describe(found))),
    }
}
