//! Copies the store partition by partition, with whole transactions. Each [`PartitionCopy`] fills a spool, which joins the backup
//! once that copy is closed.
//!
//! Large objects are downloaded only then, and may have gone. If another object has replaced one, that takes its place, since no
//! transaction of several keys makes an object. Otherwise the copy opens again, for that key's [`Group`] alone.

use super::by_key::write_latest;
use super::sink::Sink;
use super::source::{Fetched, Source, failed, unlisted, unreadable, whole};
use super::spool::{Entries, Entry, Group, Spool};
use crate::auth::{BUCKETS_ROOT, is_bucket_key};
use crate::cli::Exit;
use crate::cli::clock::RemoteClock;
use crate::limits::TRANSACTION_OPERATIONS_MAX;
use crate::message::{Failure, KeySnapshot};
use crate::ops::{CopiedPage, PartitionCopy, Retry, Scan, unexpected_reply};
use crate::system::SystemRuntime;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The partitions that are copied at a time. A backup that yields to clients takes fewer, so that none waits until the change logs
/// have lost its cursor.
const COPIES_MAX: usize = 16;
const YIELDING_COPIES_MAX: usize = 2;
/// This many closed partitions take turns in the backup, so that a restore finds work for several proposers at a time.
const INTERLEAVED_MAX: usize = 8;
/// The keys of one partition whose large objects are downloaded at a time.
const PREFETCHES_MAX: usize = 8;

/// The state of a running backup, for the tasks that copy its partitions.
struct Backup {
    source: Arc<Source>,
    sink: Mutex<Sink>,
    spool_directory: PathBuf,
    /// By the cluster's clock. The keys that have changed since then are read without pauses.
    started_ms: u64,
    /// The keys of the S3 buckets, which are written first.
    buckets: BTreeSet<Bytes>,
}

/// The copy of one partition.
struct Partition {
    backup: Arc<Backup>,
    copy: PartitionCopy,
    spool: Spool,
    /// The keys whose large objects have yet to be downloaded, with their snapshots in both forms.
    with_objects: BTreeMap<Bytes, (KeySnapshot, Bytes)>,
    /// Present once the copy has closed: the groups for which it has opened again. All others are final.
    reopened: Option<BTreeSet<Group>>,
    reopenings: Retry,
    listings: u32,
}

pub(super) async fn copy(
    source: Arc<Source>,
    partition_count: u16,
    spool_directory: PathBuf,
    mut sink: Sink,
) -> Result<Sink, Exit> {
    let mut waiting = PartitionCopy::of_each_partition(&source.filter.subject(), partition_count, Duration::ZERO).into_iter();
    // Otherwise the first backup to fail would be the first that is too large for its spools' memory.
    tempfile::tempfile_in(&spool_directory).map_err(|error| spool_error(&spool_directory, &error))?;
    let started_ms = RemoteClock::of_cluster(&source.client).await?.earliest_ms();
    let buckets = write_buckets(&source, &mut sink).await?;
    let sink = Mutex::new(sink);
    let backup = Arc::new(Backup { source, sink, spool_directory, started_ms, buckets });

    let mut running = JoinSet::new();
    let mut closed = VecDeque::new();
    let mut running_max = YIELDING_COPIES_MAX;
    loop {
        for copy in waiting.by_ref().take(running_max.saturating_sub(running.len())) {
            running.spawn(Partition::new(backup.clone(), copy).run());
        }

        if closed.len() < INTERLEAVED_MAX
            && let Some(entries) = running.join_next().await
        {
            closed.push_back(entries.expect("no copy is aborted")?.peekable());
            running_max = if backup.source.pace.is_yielding(Instant::now()) { YIELDING_COPIES_MAX } else { COPIES_MAX };
        } else if let Some(mut entries) = closed.pop_front() {
            backup.write_batch(&mut entries).await?;
            if entries.peek().is_some() {
                closed.push_back(entries);
            }
        } else {
            return Ok(Arc::into_inner(backup).expect("all copies have ended").sink.into_inner());
        }
    }
}

/// A bucket must precede its objects in the backup. Returns the keys that it has written.
async fn write_buckets(source: &Source, sink: &mut Sink) -> Result<BTreeSet<Bytes>, Exit> {
    let mut buckets = BTreeSet::new();
    let prefix = match source.filter.prefix() {
        prefix if prefix.starts_with(BUCKETS_ROOT.as_bytes()) => prefix,
        prefix if BUCKETS_ROOT.as_bytes().starts_with(&prefix) => BUCKETS_ROOT.into(),
        _ => return Ok(buckets),
    };

    let mut walk = source.walk(Scan::of(prefix));
    while let Some(keys) = walk.keys(&source.client).await.map_err(unlisted)? {
        for key in keys.into_iter().filter(|key| is_bucket_key(key)) {
            let Some((snapshot, packed)) = whole(source.read(&key, u32::MAX).await?)? else { continue };
            write_latest(source, Fetched::streamed(key.clone(), snapshot, packed), sink).await?;
            buckets.insert(key);
        }
    }
    Ok(buckets)
}

impl Backup {
    /// Writes as many keys as a restore sends in one transaction.
    async fn write_batch(&self, entries: &mut Peekable<Entries>) -> Result<(), Exit> {
        let mut sink = self.sink.lock().await;
        let mut keys = 0;
        while let Some(entry) =
            entries.next_if(|entry| keys < TRANSACTION_OPERATIONS_MAX || !matches!(entry, Ok(Entry::Key { .. })))
        {
            match entry.map_err(|error| self.spool_error(&error))? {
                Entry::Key { key, packed, has_objects } => {
                    keys += 1;
                    // The sink looks at a snapshot only for its objects.
                    let snapshot = if has_objects { decode(&key, &packed)? } else { KeySnapshot::default() };
                    sink.key(&key, &snapshot, &packed).await?;
                }
                Entry::Data(piece) => sink.data(&piece).await?,
            }
        }
        Ok(())
    }

    fn spool_error(&self, error: &io::Error) -> Exit {
        spool_error(&self.spool_directory, error)
    }
}

impl Partition {
    fn new(backup: Arc<Backup>, copy: PartitionCopy) -> Partition {
        Partition {
            copy: copy.retrying(backup.source.patience.retries()),
            spool: Spool::new(&backup.spool_directory),
            with_objects: BTreeMap::new(),
            reopened: None,
            reopenings: backup.source.patience.retries(),
            listings: 0,
            backup,
        }
    }

    async fn run(mut self) -> Result<Entries, Exit> {
        loop {
            let sent = Instant::now();
            match self.copy.next(&self.backup.source.client).await.map_err(uncopied)? {
                Some(page) => self.apply(page, sent.elapsed()).await?,
                None if !self.with_objects.is_empty() => self.download_objects().await?,
                None => return self.spool.into_entries().map_err(|error| self.backup.spool_error(&error)),
            }
        }
    }

    async fn apply(&mut self, CopiedPage { is_reset, keys, has_clients }: CopiedPage, took: Duration) -> Result<(), Exit> {
        if is_reset {
            match &self.reopened {
                Some(groups) => groups.iter().for_each(|group| self.spool.remove_group(group.clone())),
                None => self.spool = Spool::new(&self.backup.spool_directory),
            }
            self.with_objects.clear();
            self.listings += 1;
        }
        if keys.is_empty() {
            return Ok(());
        }

        let page_keys = keys.len();
        let mut old_keys = 0;
        for (key, packed) in keys {
            let is_final = self.reopened.as_ref().is_some_and(|groups| !groups.contains(&Group::of(&key)));
            if is_final || self.backup.buckets.contains(&key) {
                continue;
            }

            self.with_objects.remove(&key);
            let Some(packed) = packed else {
                self.spool.remove(&key);
                continue;
            };
            let snapshot = decode(&key, &packed)?;
            old_keys += usize::from(snapshot.live().iter().all(|version| version.time.wall_ms() < self.backup.started_ms));
            if snapshot.objects().next().is_some() {
                self.spool.remove(&key);
                self.with_objects.insert(key, (snapshot, packed));
            } else {
                self.push(&Entry::Key { key, packed, has_objects: false })?;
            }
        }

        // Only a first listing yields. A copy that yielded for new writes would fall behind them for good.
        let old_keys = if self.listings == 1 { old_keys } else { 0 };
        self.copy.set_page_keys(self.backup.source.pace.after_page(old_keys, page_keys, took, has_clients).await);
        Ok(())
    }

    fn push(&mut self, entry: &Entry) -> Result<(), Exit> {
        self.spool.push(entry).map_err(|error| self.backup.spool_error(&error))
    }

    /// Empties `with_objects`, and opens the copy again for the keys that have lost their objects.
    async fn download_objects(&mut self) -> Result<(), Exit> {
        let mut counts = BTreeMap::<Group, usize>::new();
        let mut prefetches = Vec::new();
        for (key, (snapshot, packed)) in std::mem::take(&mut self.with_objects) {
            *counts.entry(Group::of(&key)).or_default() += 1;
            let source = self.backup.source.clone();
            prefetches.push(async move { source.prefetch(key, snapshot, packed).await });
        }

        let mut reopened = BTreeSet::new();
        let mut last_loss = None;
        let mut prefetches = stream::iter(prefetches).buffer_unordered(PREFETCHES_MAX);
        while let Some(fetched) = prefetches.next().await {
            let key = fetched.key.clone();
            let group = Group::of(&key);
            if let Err(failure) = self.download(fetched, counts[&group] == 1).await? {
                self.copy.refresh(&key);
                reopened.insert(group);
                last_loss = Some((key, failure));
            }
        }

        self.reopened = Some(reopened);
        let Some((key, failure)) = last_loss else { return Ok(()) };
        self.reopenings.after(&SystemRuntime, failure).await.map_err(|failure| unreadable(&key, failure))
    }

    /// Saves a key, or the objects that have replaced it. The inner error says that it has something else now.
    ///
    /// The only such key of its group goes straight to the backup, since its data may be too much for a spool. One of several must
    /// stay revocable until all are saved.
    async fn download(&mut self, mut fetched: Fetched, is_alone: bool) -> Result<Result<(), Failure>, Exit> {
        let source = self.backup.source.clone();
        let mut retry = source.patience.retries();
        loop {
            let saved = if is_alone {
                source.write(&fetched, &mut *self.backup.sink.lock().await).await?
            } else {
                self.spool_objects(&fetched).await?
            };
            let Err(failure) = saved else { return Ok(Ok(())) };

            let key = fetched.key.clone();
            retry.after(&SystemRuntime, failure.clone()).await.map_err(|failure| unreadable(&key, failure))?;
            match whole(source.read(&key, u32::MAX).await?)? {
                Some((snapshot, packed)) if snapshot.objects().count() == snapshot.live().len() => {
                    fetched = Fetched::streamed(key, snapshot, packed);
                }
                _ => return Ok(Err(failure)),
            }
        }
    }

    /// Like [`Source::write`].
    async fn spool_objects(&mut self, fetched: &Fetched) -> Result<Result<(), Failure>, Exit> {
        self.push(&Entry::Key { key: fetched.key.clone(), packed: fetched.packed.clone(), has_objects: true })?;
        let mut objects = fetched.objects(&self.backup.source.client);
        while let Some(piece) = objects.next().await.transpose() {
            match piece {
                Ok(piece) => self.push(&Entry::Data(piece))?,
                Err(failure) => {
                    self.spool.remove(&fetched.key);
                    return Ok(Err(failure));
                }
            }
        }
        Ok(Ok(()))
    }
}

fn spool_error(directory: &Path, error: &io::Error) -> Exit {
    let advice = "a backup to a pipe uses TMPDIR";
    Exit::new(Exit::REFUSED, format!("cannot use a temporary file in {directory:?}: {error}; {advice}; no backup was made"))
}

fn decode(key: &[u8], packed: &Bytes) -> Result<KeySnapshot, Exit> {
    KeySnapshot::decode(packed).map_err(|_| unreadable(key, unexpected_reply()))
}

fn uncopied(failure: Failure) -> Exit {
    let advice =
        if failure.is_permission_denied() { "" } else { "; -r 2 or -r one reads each key on its own, but may tear transactions" };
    failed("copy a partition", Failure { message: format!("{}{advice}", failure.message), ..failure })
}
