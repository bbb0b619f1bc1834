//! Reads the keys of a running server with SCAN and DUMP, which need no fork and no rights of an administrator.

mod inspection;
mod time;

use self::time::{read_clock, time_ms};
use super::backlog::Backlog;
use super::connection::{Command, command};
use super::continuity::{Continuity, disrupted};
use super::endpoint::{Endpoint, sentinel_refusal};
use super::feed::{Feed, Pace, Way};
use super::link::Link;
use super::pipelines::{Pipeline, Pipelines};
use super::selection::Selection;
use super::{BATCH_BYTES, Batch, Exit, KeyName, member_expiries};
use crate::cli::clock::RemoteClock;
use crate::cli::redis_reply::Reply;
use crate::rdb::{Contents, Entry, FieldExpiries, Unsupported, payload};
use bytes::Bytes;
use indicatif::ProgressBar;
use std::collections::{BTreeMap, HashSet};
use std::time::Instant;
use tokio::sync::mpsc;

/// After this many pages, a scan lets the changes at other servers be copied.
const SCAN_STEP_PAGES_MAX: usize = 32;
/// The size of a database's sample. A smaller one could consist of busy keys, which clients recreate after a flush.
const SAMPLE_KEYS: usize = 64;
/// A database that still has this many keys of its sample has not been flushed.
const SURVIVORS_MIN: usize = 48;

pub(super) struct Server {
    pub link: Link,
    pub continuity: Continuity,
    /// Only with `--follow`.
    pub feed: Option<Feed>,
    selection: Selection,
    pub clock: RemoteClock,
    time_command: &'static str,
    /// How far the clock of the cluster is ahead of the server's.
    cluster_lead_ms: i64,
    value_bytes_max: u64,
    /// True if it has PEXPIRETIME.
    has_absolute_expiries: bool,
    has_member_expiries: bool,
    pipelines: Pipelines,
    /// Random names from the first scan of each database. Empty if changes of the database were copied before that.
    samples: BTreeMap<u64, Vec<Bytes>>,
}

/// A field of a value such as `keys=1,expires=0`.
pub(super) fn info_number(fields: &str, name: &str) -> Option<u64> {
    fields.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

fn on_each<'a>(name: &'static str, keys: &'a [Bytes]) -> impl Iterator<Item = Command> + Clone + 'a {
    keys.iter().map(move |key| vec![name.into(), key.clone()])
}

impl Server {
    pub async fn connect(endpoint: &Endpoint, selection: &Selection, value_bytes_max: u64) -> Result<Server, Exit> {
        let mut link = Link::open(endpoint).await?;
        if link.is_sentinel() {
            return Err(sentinel_refusal());
        }

        let pipelines = Pipelines::new(&mut link).await?;
        let continuity = Continuity::begin(&mut link, selection).await?;
        let has_member_expiries = link.run(async |connection| member_expiries::are_possible(connection).await).await?;
        let expiry = link.try_call("PEXPIRETIME henge").await?;

        let (clock, time_command) = read_clock(&mut link).await?;

        Ok(Server {
            link,
            continuity,
            feed: None,
            selection: selection.clone(),
            clock,
            time_command,
            cluster_lead_ms: 0,
            value_bytes_max,
            has_absolute_expiries: expiry.integer().is_some() || is_moved(&expiry),
            has_member_expiries,
            pipelines,
            samples: BTreeMap::new(),
        })
    }

    /// The selected databases that had keys at the latest check.
    pub fn selected_databases(&self) -> Vec<u64> {
        self.continuity.databases().into_keys().filter(|database| self.selection.covers_database(*database)).collect()
    }

    pub async fn open_feed(&mut self, backlog_bytes_max: usize) -> Result<(), Exit> {
        let feed = Feed::open(&self.link, Backlog::new(self.selection.clone(), backlog_bytes_max)).await;
        // The new feed does not cover the time before it, and a restart would be the better explanation of a failure.
        self.check().await?;
        self.feed = Some(feed?);
        Ok(())
    }

    /// Fails if the server's keys have been replaced as a whole. Afterwards the feed has every earlier change, or a gap.
    pub async fn check(&mut self) -> Result<(), Exit> {
        let asked = Instant::now();
        let has_stream = self.feed.as_ref().is_some_and(|feed| feed.way == Way::Replication && !feed.has_gap());
        self.continuity.check(&mut self.link, has_stream).await?;

        match &mut self.feed {
            Some(feed) => feed.catch_up(&mut self.link, &self.continuity.info, asked).await,
            None => Ok(()),
        }
    }

    /// Reads some pages of a database from a cursor of SCAN. Returns the next cursor, which is 0 at the end.
    pub async fn scan(
        &mut self,
        database: u64,
        mut cursor: u64,
        sender: &mpsc::Sender<Batch>,
        progress: &ProgressBar,
    ) -> Result<u64, Exit> {
        self.link.select(database).await?;
        let mut batch = Batch::default();
        let mut seen = HashSet::new();
        let mut seen_bytes = 0;

        for _ in 0..SCAN_STEP_PAGES_MAX {
            let mut names = self.scan_page(&mut cursor).await?;
            progress.inc(names.len() as u64);
            // A scan can return a key twice, and two concurrent writes of it would conflict.
            names.retain(|name| self.selection.covers_name(name) && seen.insert(name.clone()));
            seen_bytes += names.iter().map(Bytes::len).sum::<usize>();

            self.read_keys(database, &names, &mut batch, sender).await?;
            if cursor == 0 || seen_bytes > BATCH_BYTES || self.feed.as_ref().is_some_and(Feed::is_half_full) {
                break;
            }
        }

        self.samples.entry(database).or_insert_with(|| seen.into_iter().take(SAMPLE_KEYS).collect());
        self.forward(&mut batch, sender).await?;
        Ok(cursor)
    }

    async fn scan_page(&mut self, cursor: &mut u64) -> Result<Vec<Bytes>, Exit> {
        let page_keys = self.pipelines.next_page(&mut self.link).await?;
        let mut scan = command(&format!("SCAN {cursor} COUNT {page_keys}"));
        if let Some(pattern) = self.selection.scan_pattern() {
            scan.extend([Bytes::from("MATCH"), pattern]);
        }

        let reply = self.link.pipeline([scan]).await?.swap_remove(0);
        let [next, names] = reply.elements() else { return Err(self.link.refused("SCAN", &reply)) };
        let next: Option<u64> = next.text().and_then(|digits| digits.parse().ok());
        *cursor = next.ok_or_else(|| self.link.refused("SCAN", &reply))?;
        Ok(names.elements().iter().filter_map(Reply::bytes).cloned().collect())
    }

    /// Reads the keys that the feed has named.
    pub async fn read_changes(&mut self, pace: Pace, sender: &mpsc::Sender<Batch>) -> Result<(), Exit> {
        let keys = self.feed.as_mut().map(|feed| feed.take(pace)).unwrap_or_default();
        let mut batch = Batch::default();
        for mut keys in keys.chunk_by(|key, next| key.database == next.database) {
            let database = keys[0].database;
            // A sample that is taken after these keys were copied could not rule out a flush in between.
            self.samples.entry(database).or_default();
            self.link.select(database).await?;

            while !keys.is_empty() {
                let page_keys = self.pipelines.next_page(&mut self.link).await?;
                let names = Vec::from_iter(keys.iter().take(page_keys).map(|key| key.name.clone()));
                self.read_keys(database, &names, &mut batch, sender).await?;
                keys = &keys[names.len()..];
            }
        }
        self.forward(&mut batch, sender).await
    }

    /// Adds a page of keys of the selected database to a batch, which is sent whenever it is full.
    async fn read_keys(
        &mut self,
        database: u64,
        names: &[Bytes],
        batch: &mut Batch,
        sender: &mpsc::Sender<Batch>,
    ) -> Result<(), Exit> {
        for pipeline in self.pipelines.divide(&mut self.link, names).await? {
            match pipeline {
                Pipeline::Keys(names) => self.fetch(database, names, batch).await?,
                Pipeline::NoRoom(name) => {
                    let contents = Err(Unsupported::NoRoomAtSource);
                    batch.push(Entry {
                        database,
                        name: name.clone(),
                        expiry_ms: None,
                        contents,
                        field_expiries: FieldExpiries::default(),
                    });
                }
            }
            if batch.is_full() {
                self.forward(batch, sender).await?;
            }
        }
        Ok(())
    }

    async fn fetch(&mut self, database: u64, names: &[Bytes], batch: &mut Batch) -> Result<(), Exit> {
        let expiry_command = if self.has_absolute_expiries { "PEXPIRETIME" } else { "PTTL" };
        let commands = [command(self.time_command)].into_iter().chain(on_each(expiry_command, names)).chain(on_each("DUMP", names));
        let replies = self.link.pipeline(commands).await?;
        let (expiries, payloads) = replies[1..].split_at(names.len());

        batch.source_ms = time_ms(&replies[0]).ok_or_else(|| self.link.refused(self.time_command, &replies[0]))?;
        let base_ms = if self.has_absolute_expiries { 0 } else { batch.source_ms };
        let shift_ms = self.expiry_shift_ms();
        let in_cluster_time = |ms: u64| ms.saturating_add(base_ms).saturating_add_signed(shift_ms);

        let first_new = batch.entries.len();
        for ((name, expiry), dumped) in names.iter().cloned().zip(expiries).zip(payloads) {
            let key = KeyName { database, name };
            match (expiry, dumped) {
                (Reply::Integer(-2), _) | (Reply::Integer(_), Reply::Null) => batch.push_missing(key),
                (Reply::Integer(expiry), Reply::Bytes(encoded)) => {
                    let expiry_ms = u64::try_from(*expiry).ok().map(in_cluster_time);
                    let (contents, mut field_expiries) = match payload::decode(encoded, self.value_bytes_max) {
                        Ok((contents, field_expiries)) => (Ok(contents), field_expiries),
                        Err(unsupported) => (Err(unsupported), FieldExpiries::default()),
                    };
                    field_expiries.shift(shift_ms);

                    if let Some(feed) = &mut self.feed {
                        feed.pace(&key, contents.as_ref().map_or(encoded.len(), Contents::bytes));
                    }
                    batch.push(Entry { database, name: key.name, expiry_ms, contents, field_expiries });
                }
                (Reply::Integer(_), other) => return Err(self.explain("DUMP", other).await),
                (other, _) => return Err(self.explain(&format!("{expiry_command} of key {}", key.label()), other).await),
            }
        }

        if self.has_member_expiries {
            let entries = &mut batch.entries[first_new..];
            self.link.run(async |connection| member_expiries::refuse_keys(connection, entries).await).await?;
        }
        Ok(())
    }

    /// The only way for keys to leave a server, so that nothing that was read after a flush reaches henge.
    async fn forward(&mut self, batch: &mut Batch, sender: &mpsc::Sender<Batch>) -> Result<(), Exit> {
        if batch.entries.is_empty() && batch.missing.is_empty() {
            return Ok(());
        }

        self.check().await?;
        if self.continuity.is_in_doubt
            && let Some(feed) = &self.feed
        {
            batch.missing.retain(|key| feed.explains_absence(key));
        }
        sender.send(std::mem::take(batch)).await.map_err(|_| Exit::silent(Exit::UNAVAILABLE))
    }

    /// Returns the names that a database lacks, and leaves in `names` those that belong to other nodes of a Redis Cluster.
    pub async fn select_missing(&mut self, database: u64, names: &mut Vec<Bytes>) -> Result<Vec<Bytes>, Exit> {
        let asked = std::mem::take(names);
        let replies = match self.link.select(database).await {
            Ok(()) => self.link.pipeline(on_each("EXISTS", &asked)).await?,
            // The server has fewer databases than henge.
            Err(exit) if exit.code == Exit::REFUSED && !self.continuity.databases().contains_key(&database) => {
                asked.iter().map(|_| Reply::Integer(0)).collect()
            }
            Err(exit) => return Err(exit),
        };
        self.check().await?;

        let mut missing = Vec::new();
        for (name, reply) in asked.into_iter().zip(replies) {
            if is_moved(&reply) {
                names.push(name);
            } else if reply.integer().ok_or_else(|| self.link.refused("EXISTS", &reply))? == 0 {
                missing.push(KeyName { database, name });
            }
        }

        if let Some(feed) = &self.feed {
            missing.retain(|key| !feed.has_removal_of(key));
            if self.continuity.is_in_doubt
                && let Some(key) = missing.first()
                && !self.has_kept_sample(database).await?
            {
                let event = format!("has lost keys such as {}, and its INFO commandstats cannot rule out a flush", key.label());
                return Err(disrupted(self.link.address(), &event));
            }
        }
        Ok(missing.into_iter().map(|key| key.name).collect())
    }

    /// Rules out a flush before this call, for a server whose counts of commands cannot.
    async fn has_kept_sample(&mut self, database: u64) -> Result<bool, Exit> {
        let Some(sample) = self.samples.get(&database) else { return Ok(false) };
        let replies = self.link.pipeline(on_each("EXISTS", sample)).await?;
        Ok(replies.iter().filter(|reply| reply.integer() == Some(1)).count() >= SURVIVORS_MIN)
    }

    /// The error for a refused read. It names the cause, if that is a slot that has moved.
    async fn explain(&mut self, command: &str, reply: &Reply) -> Exit {
        self.check().await.err().unwrap_or_else(|| self.link.refused(command, reply))
    }
}

/// True if another node of a Redis Cluster is responsible for the key.
fn is_moved(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.starts_with("MOVED "))
}
