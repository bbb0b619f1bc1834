//! Records the changes of one partition, and downloads its large objects beside that.

use super::Session;
use crate::backup::log::{LogRecord, Position};
use crate::cli::directory::Directory;
use crate::cli::follow::{Part, Stop};
use crate::cli::output_file::OutputFile;
use crate::client::download::Download;
use crate::message::{KeySnapshot, Manifest, ObjectId};
use crate::ops::{CopiedPage, PartitionCopy, unexpected_reply};
use bytes::Bytes;
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout_at};

/// During a long download it reads the changes this often, or the peers' logs would lose its cursor.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A listing waits while this many of its downloads do.
const QUEUED_DOWNLOADS_MAX: usize = 1_000;
/// After this many objects have gone before their download, it waits for the next round.
const LOSSES_MAX: usize = 100;

pub(super) struct RecordedPartition<'a> {
    session: &'a Session<'a>,
    pub number: u16,
    copy: PartitionCopy,
    /// True if it has records after its last closing.
    is_open: bool,
    /// The keys whose objects are not all in the directory, with those that are missing.
    unsettled: BTreeMap<Bytes, Vec<ObjectId>>,
    downloads: JoinSet<Downloaded>,
    downloading: HashSet<(Bytes, ObjectId)>,
    /// Since the start of the round.
    losses: usize,
}

struct Downloaded {
    key: Bytes,
    object: ObjectId,
    result: Result<(), Stop>,
}

impl<'a> RecordedPartition<'a> {
    pub fn new(session: &'a Session<'a>, mut copy: PartitionCopy) -> RecordedPartition<'a> {
        let number = copy.partition(session.follower.source.partitions).0;
        let Position { cursor, unsettled } = session.recorder.borrow().position(number).clone();
        copy.resume(cursor);
        unsettled.iter().for_each(|key| copy.refresh(key));

        RecordedPartition {
            session,
            number,
            copy,
            is_open: true,
            unsettled: unsettled.into_iter().map(|key| (key, Vec::new())).collect(),
            downloads: JoinSet::new(),
            downloading: HashSet::new(),
            losses: 0,
        }
    }

    /// Records pages until the copy closes. Returns the time at which its turn came.
    async fn read_pages(&mut self) -> Result<u64, Stop> {
        let Session { follower, base_listings, recorder, .. } = self.session;
        let is_due = !self.copy.cursor().is_empty() && recorder.borrow().is_listing_due(self.number);
        let _turn = match is_due.then(|| base_listings.try_acquire().ok()).flatten() {
            Some(turn) => {
                self.copy.resume(Bytes::new());
                turn
            }
            None if self.copy.cursor().is_empty() => follower.listings.acquire().await.expect("it is never closed"),
            None => follower.catch_ups.acquire().await.expect("it is never closed"),
        };

        let as_of_ms = follower.now_ms();
        self.copy.reopen();
        loop {
            let sent = Instant::now();
            match self.copy.next(&follower.source.client()).await {
                Ok(Some(page)) => self.record(page, sent).await?,
                Ok(None) => return Ok(as_of_ms),
                Err(failure) => {
                    self.copy.resume(self.copy.cursor().clone());
                    return Err(failure.into());
                }
            }

            while let Some(downloaded) = self.downloads.try_join_next() {
                self.on_downloaded(downloaded)?;
            }
            while self.downloads.len() > QUEUED_DOWNLOADS_MAX {
                let downloaded = self.downloads.join_next().await.expect("there are many");
                self.on_downloaded(downloaded)?;
            }
        }
    }

    async fn record(&mut self, CopiedPage { is_reset, keys, has_clients }: CopiedPage, sent: Instant) -> Result<(), Stop> {
        let Session { follower, recorder, pace, .. } = self.session;
        if !is_reset && keys.is_empty() {
            return Ok(());
        }
        self.is_open = true;
        if is_reset {
            self.unsettled.clear();
            self.session.push(&LogRecord::Listing(self.number))?;
        }

        let page_keys = keys.len();
        let mut old_keys = 0;
        for (key, packed) in keys {
            self.unsettled.remove(&key);
            let Some(packed) = packed else {
                self.session.push(&LogRecord::Gone(key))?;
                continue;
            };

            let snapshot = KeySnapshot::decode(&packed).map_err(|_| unexpected_reply())?;
            old_keys += usize::from(snapshot.live().iter().all(|version| version.time.wall_ms() < follower.started_ms));
            snapshot.objects().for_each(|object| self.request(&key, object));
            let has_objects = snapshot.objects().next().is_some();
            self.session.push(&if has_objects { LogRecord::Objects(key, packed) } else { LogRecord::Key(key, packed) })?;
        }

        // No checkpoint may come between the records and their position.
        let position = Position { cursor: self.copy.cursor().clone(), unsettled: self.unsettled.keys().cloned().collect() };
        recorder.borrow_mut().set_position(self.number, position);
        follower.count(page_keys);

        // Only the first base yields, and only for old keys. A follower that yielded for new writes would fall behind for good.
        let old_keys = if follower.is_new() { old_keys } else { 0 };
        self.copy.set_page_keys(pace.after_page(old_keys, page_keys, sent.elapsed(), has_clients).await);
        Ok(())
    }

    /// Begins to download an object, unless the directory has it.
    fn request(&mut self, key: &Bytes, object: Manifest) {
        let path = Directory::object_path(self.session.path, &object);
        self.session.upkeep.spare(&path);
        if Directory::has_object(self.session.path, &object) {
            return;
        }

        let id = object.id;
        self.unsettled.entry(key.clone()).or_default().push(id);
        if self.downloading.insert((key.clone(), id)) {
            let (key, turns, range) = (key.clone(), self.session.downloads.clone(), 0..object.length);
            let download = Download::new(&self.session.follower.source.client(), key.clone(), object, range);
            self.downloads.spawn(async move {
                let _turn = turns.acquire().await;
                Downloaded { key, object: id, result: Box::pin(save(download, path)).await }
            });
        }
    }

    fn on_downloaded(&mut self, downloaded: Result<Downloaded, JoinError>) -> Result<(), Stop> {
        let Downloaded { key, object, result } = downloaded.map_err(io::Error::other)?;
        self.downloading.remove(&(key.clone(), object));
        let Some(missing) = self.unsettled.get_mut(&key).filter(|missing| missing.contains(&object)) else { return Ok(()) };

        match result {
            Ok(()) => {
                missing.retain(|other| *other != object);
                if missing.is_empty() {
                    self.unsettled.remove(&key);
                }
            }
            Err(Stop::Disk(error)) => return Err(error.into()),
            // Most likely the object has been replaced.
            Err(stop) => {
                self.copy.refresh(&key);
                self.losses += 1;
                if self.losses > LOSSES_MAX {
                    return Err(stop);
                }
            }
        }
        Ok(())
    }

    /// False if the copy must first catch up again.
    async fn await_downloads(&mut self) -> Result<bool, Stop> {
        let (losses, deadline) = (self.losses, Instant::now() + POLL_INTERVAL);
        while !self.unsettled.is_empty() && self.losses == losses {
            let Ok(Some(downloaded)) = timeout_at(deadline, self.downloads.join_next()).await else { break };
            self.on_downloaded(downloaded)?;
        }
        Ok(self.unsettled.is_empty())
    }
}

impl Part for RecordedPartition<'_> {
    async fn catch_up(&mut self) -> Result<u64, Stop> {
        self.losses = 0;
        let as_of_ms = self.read_pages().await?;
        while !self.await_downloads().await? {
            self.read_pages().await?;
        }

        if std::mem::take(&mut self.is_open) {
            let mut recorder = self.session.recorder.borrow_mut();
            recorder.push(&LogRecord::Closed(self.number))?;
            recorder.set_position(self.number, Position { cursor: self.copy.cursor().clone(), unsettled: Vec::new() });
        }
        Ok(as_of_ms)
    }
}

async fn save(mut download: Download, path: PathBuf) -> Result<(), Stop> {
    let mut file = OutputFile::create_private(&path)?;
    while let Some(piece) = download.next().await? {
        file.write(&piece)?;
    }
    let committed = spawn_blocking(move || file.commit_durably().map_err(io::Error::other)).await;
    Ok(committed.map_err(io::Error::other)??)
}
