//! Reads the keys of a running server with SCAN and DUMP, which need no fork and no rights of an administrator.

use super::connection::{Command, Connection, command, number_in};
use super::endpoint::{Endpoint, Url};
use super::reply::Reply;
use super::{Batch, Exit, KeyName};
use crate::rdb::{Entry, payload};
use bytes::Bytes;
use indicatif::ProgressBar;
use std::collections::{BTreeMap, HashSet};
use tokio::sync::mpsc;

/// The server builds all replies of a pipeline in its memory, so the number of keys follows the size of their values.
const PIPELINE_BYTES: usize = 1 << 20;
/// A full cache evicts keys to make room for replies, unless they fit the buffer that every connection has.
const FULL_SERVER_PIPELINE_BYTES: usize = 8 << 10;
const PIPELINE_KEYS_MAX: usize = 1_000;
/// Before Redis 7, an expiry is the sum of two replies.
const RELATIVE_EXPIRY_SLACK_MS: u64 = 1_000;

pub(super) struct Server {
    pub connection: Connection,
    pub url: Url,
    value_bytes_max: u64,
    /// True if it has PEXPIRETIME.
    has_absolute_expiries: bool,
    pipeline_bytes: usize,
    pipeline_keys: usize,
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
            return Err(Exit::new(
                Exit::USAGE,
                "that is a sentinel: give the address that SENTINEL GET-MASTER-ADDR-BY-NAME returns",
            ));
        }

        // From Redis 7.2 on, the reads then leave the order of evictions alone.
        connection.try_call("CLIENT NO-TOUCH ON").await?;
        let has_absolute_expiries = connection.try_call("PEXPIRETIME henge").await?.integer().is_some();

        // Without this, a replica in a Redis Cluster refers every read to its master.
        connection.try_call("READONLY").await?;

        let memory = connection.info("memory").await?;
        let limit = number_in(&memory, "maxmemory").filter(|limit| *limit > 0);
        let is_full =
            limit.zip(number_in(&memory, "used_memory")).is_some_and(|(limit, used)| used + 4 * PIPELINE_BYTES as u64 > limit);
        let pipeline_bytes = if is_full { FULL_SERVER_PIPELINE_BYTES } else { PIPELINE_BYTES };

        let url = endpoint.url.clone();
        Ok(Server { connection, url, value_bytes_max, has_absolute_expiries, pipeline_bytes, pipeline_keys: 1 })
    }

    pub fn expiry_slack_ms(&self) -> u64 {
        if self.has_absolute_expiries { 0 } else { RELATIVE_EXPIRY_SLACK_MS }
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
        if self.connection.info("cluster").await?.get("cluster_enabled").is_some_and(|flag| flag == "1") {
            notes.push("this is one node of a Redis Cluster; load each of the other masters too".into());
        }
        if self.connection.info("replication").await?.get("master_link_status").is_some_and(|status| status != "up") {
            notes.push("the server is a replica that has lost its master, and may lack recent writes".into());
        }
        if self.pipeline_bytes == FULL_SERVER_PIPELINE_BYTES {
            notes.push("the server is near its maxmemory, so it was read slowly, and may have evicted some keys meanwhile".into());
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
            let reply = self.connection.call(&format!("SCAN {cursor} COUNT {PIPELINE_KEYS_MAX}")).await?;
            let [next, names] = reply.elements() else { return Err(self.connection.remote.refused("SCAN", &reply)) };
            let next: Option<u64> = next.text().and_then(|digits| digits.parse().ok());
            cursor = next.ok_or_else(|| self.connection.remote.refused("SCAN", &reply))?;

            // A scan can return a key twice, and two concurrent writes of it would conflict.
            if batched_names.len() > batch.entries.len() + batch.missing.len() + PIPELINE_KEYS_MAX {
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
        for keys in keys.chunk_by(|key, next| key.database == next.database) {
            let database = keys[0].database;
            self.connection.call(&format!("SELECT {database}")).await?;
            self.read_keys(database, &Vec::from_iter(keys.iter().map(|key| key.name.clone())), &mut batch, &sender).await?;
        }
        forward(&mut batch, &sender).await
    }

    /// Adds keys of the selected database to a batch, which is sent whenever it is full.
    async fn read_keys(
        &mut self,
        database: u64,
        mut names: &[Bytes],
        batch: &mut Batch,
        sender: &mpsc::Sender<Batch>,
    ) -> Result<(), Exit> {
        while !names.is_empty() {
            let (part, rest) = names.split_at(names.len().min(self.pipeline_keys));
            let bytes = self.fetch(database, part, batch).await?;
            self.pipeline_keys =
                (part.len() * self.pipeline_bytes / bytes.max(1)).clamp(1, PIPELINE_KEYS_MAX.min(2 * self.pipeline_keys));

            if batch.is_full() {
                forward(batch, sender).await?;
            }
            names = rest;
        }
        Ok(())
    }

    /// Returns the size of the payloads.
    async fn fetch(&mut self, database: u64, names: &[Bytes], batch: &mut Batch) -> Result<usize, Exit> {
        let expiry_command = if self.has_absolute_expiries { "PEXPIRETIME" } else { "PTTL" };
        let commands = [command("TIME")].into_iter().chain(on_each(expiry_command, names)).chain(on_each("DUMP", names));
        let replies = self.connection.pipeline(commands).await?;
        let (expiries, payloads) = replies[1..].split_at(names.len());

        let remote = &self.connection.remote;
        let base_ms = if self.has_absolute_expiries { Some(0) } else { time_ms(&replies[0]) };
        let base_ms = base_ms.ok_or_else(|| remote.refused("TIME", &replies[0]))?;

        let mut bytes = 0;
        for ((name, expiry), dumped) in names.iter().cloned().zip(expiries).zip(payloads) {
            match (expiry, dumped) {
                (Reply::Integer(-2), _) | (Reply::Integer(_), Reply::Null) => batch.push_missing(KeyName { database, name }),
                (Reply::Integer(expiry), Reply::Bytes(encoded)) => {
                    let expiry_ms = u64::try_from(*expiry).ok().map(|ms| ms.saturating_add(base_ms));
                    bytes += encoded.len();
                    batch.push(Entry { database, name, expiry_ms, contents: payload::decode(encoded, self.value_bytes_max) });
                }
                (Reply::Integer(_), other) => return Err(remote.refused("DUMP", other)),
                (other, _) => {
                    return Err(remote.refused(&format!("{expiry_command} of key {}", KeyName { database, name }.label()), other));
                }
            }
        }
        Ok(bytes)
    }

    /// Those of the names that a database lacks.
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

/// The reply of TIME in Unix milliseconds.
fn time_ms(reply: &Reply) -> Option<u64> {
    let [seconds, microseconds] = reply.elements() else { return None };
    let number = |part: &Reply| part.text()?.parse::<u64>().ok();
    number(seconds)?.checked_mul(1_000)?.checked_add(number(microseconds)? / 1_000)
}

async fn forward(batch: &mut Batch, sender: &mpsc::Sender<Batch>) -> Result<(), Exit> {
    sender.send(std::mem::take(batch)).await.map_err(|_| Exit::silent(Exit::UNAVAILABLE))
}
