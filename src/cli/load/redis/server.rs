//! Reads the keys of a running server with SCAN and DUMP, which need no fork and no rights of an administrator.

use super::connection::{Command, Connection, command, number_in};
use super::endpoint::{Endpoint, Url, sentinel_refusal};
use super::pipelines::{Pipeline, Pipelines};
use super::reply::Reply;
use super::{Batch, Exit, KeyName};
use crate::cli::clock::RemoteClock;
use crate::rdb::{Entry, Unsupported, payload};
use crate::wire::escaped;
use bytes::Bytes;
use indicatif::ProgressBar;
use std::collections::{BTreeMap, HashSet};
use std::time::Instant;
use tokio::sync::mpsc;

/// If the clocks of the server and the cluster differ by no more, expiries are copied exactly.
const CLOCK_TOLERANCE_MS: u64 = 2_000;
/// Before Redis 7, an expiry is the sum of two replies.
const RELATIVE_EXPIRY_SLACK_MS: u64 = 1_000;

pub(super) struct Server {
    pub connection: Connection,
    pub url: Url,
    pub clock: RemoteClock,
    /// How far the clock of the cluster is ahead of the server's.
    cluster_lead_ms: i64,
    value_bytes_max: u64,
    /// True if it has PEXPIRETIME.
    has_absolute_expiries: bool,
    pipelines: Pipelines,
}

/// A field of a value such as `keys=1,expires=0`.
pub(super) fn info_number(fields: &str, name: &str) -> Option<u64> {
    fields.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

fn on_each<'a>(name: &'static str, keys: &'a [Bytes]) -> impl Iterator<Item = Command> + 'a {
    keys.iter().map(move |key| vec![name.into(), key.clone()])
}

impl Server {
    pub async fn connect(endpoint: &Endpoint, value_bytes_max: u64) -> Result<Server, Exit> {
        let mut connection = Connection::open(endpoint).await?;
        if connection.info("server").await?.iter().any(|(name, value)| name.ends_with("_mode") && value == "sentinel") {
            return Err(sentinel_refusal());
        }

        let pipelines = Pipelines::new(&mut connection).await?;

        // From Redis 7.2 on, the reads then leave the order of evictions alone.
        connection.try_call("CLIENT NO-TOUCH ON").await?;
        let has_absolute_expiries = connection.try_call("PEXPIRETIME henge").await?.integer().is_some();

        // Without this, a replica in a Redis Cluster refers every read to its master.
        connection.try_call("READONLY").await?;

        let asked = Instant::now();
        let time = connection.call("TIME").await?;
        let clock = RemoteClock::new(time_ms(&time).ok_or_else(|| connection.remote.refused("TIME", &time))?, asked);

        let url = endpoint.url.clone();
        Ok(Server { connection, url, clock, cluster_lead_ms: 0, value_bytes_max, has_absolute_expiries, pipelines })
    }

    /// Fails if the server has only a part of the keys of a Redis Cluster.
    pub async fn require_all_slots(&mut self) -> Result<(), Exit> {
        if number_in(&self.connection.info("cluster").await?, "cluster_enabled") != Some(1) {
            return Ok(());
        }

        // The user may lack the right to this command, and the message then names no masters.
        let nodes = self.connection.try_call("CLUSTER NODES").await?;
        let masters = Vec::from_iter(nodes.text().unwrap_or_default().lines().filter_map(slot_owner));
        if let [(_, true)] = masters[..] {
            return Ok(());
        }

        let addresses = Vec::from_iter(masters.iter().map(|(address, _)| escaped(address).to_string())).join(", ");
        let addresses = if masters.is_empty() { "CLUSTER NODES lists them" } else { &addresses };
        let problem = "that is one node of a Redis Cluster, and has only a part of its keys; nothing was read";
        Err(Exit::new(Exit::REFUSED, format!("{problem}. Run this command with --one-node for each master: {addresses}")))
    }

    /// Fails for a replica without its master, which may lack any number of keys.
    pub async fn require_current(&mut self) -> Result<(), Exit> {
        if self.connection.info("replication").await?.get("master_link_status").is_some_and(|status| status != "up") {
            let problem = "the server is a replica that has lost its master, or has yet to copy it, and so may lack keys";
            let advice = "Load from the master, or run BGSAVE at the replica and load that file";
            return Err(Exit::new(Exit::REFUSED, format!("{problem}. {advice}")));
        }
        Ok(())
    }

    /// Lets each key keep the time that it has left by the server's clock. Returns a note if that moves the expiries.
    pub fn adapt_expiries(&mut self, cluster: &RemoteClock) -> Option<String> {
        self.cluster_lead_ms = cluster.lead_ms(&self.clock);
        if self.expiry_shift_ms() == 0 {
            return None;
        }

        let seconds = self.cluster_lead_ms.unsigned_abs().div_ceil(1_000);
        let direction = if self.cluster_lead_ms > 0 { "behind" } else { "ahead of" };
        Some(format!("the server's clock is {seconds} s {direction} that of henge, so expiries are moved to keep each key's TTL"))
    }

    fn expiry_shift_ms(&self) -> i64 {
        if self.cluster_lead_ms.unsigned_abs() > CLOCK_TOLERANCE_MS { self.cluster_lead_ms } else { 0 }
    }

    /// How far an expiry may be from the one that an earlier load has read, which compared the clocks for itself.
    pub fn expiry_slack_ms(&self) -> u64 {
        let of_clocks = 2 * self.cluster_lead_ms.unsigned_abs().min(CLOCK_TOLERANCE_MS);
        if self.has_absolute_expiries { of_clocks } else { of_clocks + RELATIVE_EXPIRY_SLACK_MS }
    }

    /// The number of keys in each database that has any.
    async fn databases(&mut self) -> Result<BTreeMap<u64, u64>, Exit> {
        let parse =
            |(name, fields): (String, String)| Some((name.strip_prefix("db")?.parse().ok()?, info_number(&fields, "keys")?));
        Ok(self.connection.info("keyspace").await?.into_iter().filter_map(parse).collect())
    }

    pub async fn count_keys(&mut self) -> Result<u64, Exit> {
        Ok(self.databases().await?.into_iter().filter(|(database, _)| self.url.covers(*database)).map(|(_, keys)| keys).sum())
    }

    /// The data and settings that a load leaves behind.
    pub async fn notes(&mut self) -> Result<Vec<String>, Exit> {
        let mut notes = Vec::new();
        if self.databases().await?.into_keys().any(|database| !self.url.covers(database)) {
            notes.push("the server has keys in other databases than that of the URL, which are left out".into());
        }
        if !self.connection.try_call("FUNCTION LIST").await?.elements().is_empty() {
            notes.push("the server has Redis functions, which henge does not run".into());
        }

        let setting = self.connection.try_call("CONFIG GET notify-keyspace-events").await?;
        if let Some(letters) = setting.elements().get(1).and_then(Reply::text).filter(|letters| !letters.is_empty()) {
            notes.push(format!(
                "the server sends keyspace notifications; on the serial port, CONFIG SET notify-keyspace-events {letters}"
            ));
        }
        Ok(notes)
    }

    /// How the reading has gone.
    pub async fn final_notes(&mut self) -> Result<Vec<String>, Exit> {
        self.pipelines.notes(&mut self.connection).await
    }

    /// Reads at least the keys that exist throughout.
    pub async fn read_all(&mut self, sender: mpsc::Sender<Batch>, progress: &ProgressBar) -> Result<(), Exit> {
        for database in self.databases().await?.into_keys() {
            if self.url.covers(database) {
                self.read_database(database, &sender, progress).await?;
            }
        }
        Ok(())
    }

    async fn read_database(&mut self, database: u64, sender: &mpsc::Sender<Batch>, progress: &ProgressBar) -> Result<(), Exit> {
        self.connection.call(&format!("SELECT {database}")).await?;
        let mut batch = Batch::default();
        let mut batched_names = HashSet::new();
        let mut cursor = 0;

        loop {
            let page_keys = self.pipelines.next_page(&mut self.connection).await?;
            let reply = self.connection.call(&format!("SCAN {cursor} COUNT {page_keys}")).await?;
            let [next, names] = reply.elements() else { return Err(self.connection.remote.refused("SCAN", &reply)) };
            let next: Option<u64> = next.text().and_then(|digits| digits.parse().ok());
            cursor = next.ok_or_else(|| self.connection.remote.refused("SCAN", &reply))?;

            // A scan can return a key twice, and two concurrent writes of it would conflict.
            if batched_names.len() > batch.entries.len() + batch.missing.len() + page_keys {
                batched_names = batch.entries.iter().map(|entry| entry.name.clone()).collect();
            }
            let names = names.elements().iter().filter_map(Reply::bytes).filter(|name| batched_names.insert(Bytes::clone(name)));
            let names = Vec::from_iter(names.cloned());

            self.read_keys(database, &names, &mut batch, sender).await?;
            progress.inc(names.len() as u64);
            if cursor == 0 {
                return forward(&mut batch, sender).await;
            }
        }
    }

    /// Reads distinct keys, which are sorted by database.
    pub async fn read_named(&mut self, keys: Vec<KeyName>, sender: mpsc::Sender<Batch>) -> Result<(), Exit> {
        let mut batch = Batch::default();
        for mut keys in keys.chunk_by(|key, next| key.database == next.database) {
            let database = keys[0].database;
            self.connection.call(&format!("SELECT {database}")).await?;

            while !keys.is_empty() {
                let page_keys = self.pipelines.next_page(&mut self.connection).await?;
                let names = Vec::from_iter(keys.iter().take(page_keys).map(|key| key.name.clone()));
                self.read_keys(database, &names, &mut batch, &sender).await?;
                keys = &keys[names.len()..];
            }
        }
        forward(&mut batch, &sender).await
    }

    /// Adds a page of keys of the selected database to a batch, which is sent whenever it is full.
    async fn read_keys(
        &mut self,
        database: u64,
        names: &[Bytes],
        batch: &mut Batch,
        sender: &mpsc::Sender<Batch>,
    ) -> Result<(), Exit> {
        for pipeline in self.pipelines.divide(&mut self.connection, names).await? {
            match pipeline {
                Pipeline::Keys(names) => self.fetch(database, names, batch).await?,
                Pipeline::NoRoom(name) => {
                    batch.push(Entry { database, name: name.clone(), expiry_ms: None, contents: Err(Unsupported::NoRoomAtSource) });
                }
            }
            if batch.is_full() {
                forward(batch, sender).await?;
            }
        }
        Ok(())
    }

    async fn fetch(&mut self, database: u64, names: &[Bytes], batch: &mut Batch) -> Result<(), Exit> {
        let expiry_command = if self.has_absolute_expiries { "PEXPIRETIME" } else { "PTTL" };
        let commands = [command("TIME")].into_iter().chain(on_each(expiry_command, names)).chain(on_each("DUMP", names));
        let replies = self.connection.pipeline(commands).await?;
        let (expiries, payloads) = replies[1..].split_at(names.len());

        let remote = &self.connection.remote;
        batch.source_ms = time_ms(&replies[0]).ok_or_else(|| remote.refused("TIME", &replies[0]))?;
        let base_ms = if self.has_absolute_expiries { 0 } else { batch.source_ms };
        let in_cluster_time = |ms: u64| ms.saturating_add(base_ms).saturating_add_signed(self.expiry_shift_ms());

        for ((name, expiry), dumped) in names.iter().cloned().zip(expiries).zip(payloads) {
            match (expiry, dumped) {
                (Reply::Integer(-2), _) | (Reply::Integer(_), Reply::Null) => batch.push_missing(KeyName { database, name }),
                (Reply::Integer(expiry), Reply::Bytes(encoded)) => {
                    let expiry_ms = u64::try_from(*expiry).ok().map(in_cluster_time);
                    batch.push(Entry { database, name, expiry_ms, contents: payload::decode(encoded, self.value_bytes_max) });
                }
                (Reply::Integer(_), other) => return Err(remote.refused("DUMP", other)),
                (other, _) => {
                    return Err(remote.refused(&format!("{expiry_command} of key {}", KeyName { database, name }.label()), other));
                }
            }
        }
        Ok(())
    }

    /// Returns the names that a database lacks.
    pub async fn select_missing(&mut self, database: u64, names: Vec<Bytes>) -> Result<Vec<Bytes>, Exit> {
        if names.is_empty() || !self.databases().await?.contains_key(&database) {
            return Ok(names);
        }
        self.connection.call(&format!("SELECT {database}")).await?;

        let mut missing = Vec::new();
        for (name, reply) in names.iter().zip(self.connection.pipeline(on_each("EXISTS", &names)).await?) {
            // Another node of a Redis Cluster is responsible for that key.
            if matches!(&reply, Reply::Error(error) if error.starts_with("MOVED ")) {
                continue;
            }
            if reply.integer().ok_or_else(|| self.connection.remote.refused("EXISTS", &reply))? == 0 {
                missing.push(name.clone());
            }
        }
        Ok(missing)
    }
}

/// The address in a line of CLUSTER NODES, and whether it is that of the server itself. `None` for a node without slots.
fn slot_owner(line: &str) -> Option<(&str, bool)> {
    let fields = Vec::from_iter(line.split(' '));
    let [_id, addresses, flags, _master, _ping, _pong, _epoch, _link, _slots, ..] = fields[..] else { return None };
    Some((addresses.split('@').next()?, flags.contains("myself")))
}

/// The reply of TIME in Unix milliseconds.
fn time_ms(reply: &Reply) -> Option<u64> {
    let [seconds, microseconds] = reply.elements() else { return None };
    let number = |part: &Reply| part.text()?.parse::<u64>().ok();
    number(seconds)?.checked_mul(1_000)?.checked_add(number(microseconds)? / 1_000)
}

async fn forward(batch: &mut Batch, sender: &mpsc::Sender<Batch>) -> Result<(), Exit> {
    sender.send(std::mem::take(batch)).await.map_err(|_| Exit::silent(Exit::UNAVAILABLE))
}
