//! Lists the selected names that henge has in a database, page by page and without their values.

use super::selection::Selection;
use crate::cli::clock::RemoteClock;
use crate::cli::patience::Patience;
use crate::cli::serial_keys::SerialReader;
use crate::client::Client;
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::browse::KeySearch;
use crate::message::{DatabaseId, Failure, Quorum, key_name};
use crate::ops::buckets::ExistingBuckets;
use crate::ops::journal::Journal;
use crate::ops::{Scan, Walk};
use crate::serial::Dataset;
use bytes::Bytes;
use std::time::Duration;

/// How long the peers may fail to list a serial database, before its journal is tried.
const BROWSE_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Lister {
    pub client: Client,
    pub clock: RemoteClock,
    pub patience: Patience,
    pub selection: Selection,
    pub is_serial: bool,
    pub r: Quorum,
    /// If no peer can list a serial database, a journal of up to this size is read into memory instead.
    pub journal_bytes_max: u64,
}

/// A walk through one database. It returns every name that exists throughout, and may return one twice.
pub(super) struct Listing<'a> {
    lister: &'a Lister,
    database: DatabaseId,
    /// `None` after the last page.
    cursor: Option<Cursor<'a>>,
}

enum Cursor<'a> {
    Sharded(Box<Walk>),
    SerialStart,
    /// A position in a peer's copy of a serial database.
    Peer(Box<SerialReader<'a>>, u64),
    /// An index in a copy that was read from the journal.
    Journal(Box<Dataset>, usize),
}

impl Lister {
    pub fn list(&self, database: DatabaseId) -> Listing<'_> {
        let cursor = if self.is_serial {
            Cursor::SerialStart
        } else {
            let scan = Scan { r: self.r, ..Scan::of(database.key(self.selection.prefix())) };
            Cursor::Sharded(Box::new(Walk::retrying(scan, self.patience.retries())))
        };
        Listing { lister: self, database, cursor: Some(cursor) }
    }

    /// Leaves out the names that belong to S3 buckets. That takes a read for each folder among them.
    pub async fn without_buckets(&self, database: DatabaseId, names: &[Bytes]) -> Result<Vec<Bytes>, Failure> {
        if self.is_serial || database.index() != 0 {
            return Ok(names.to_vec());
        }

        let buckets = self.patience.retry(|| ExistingBuckets::of(&self.client, names, 0)).await?;
        Ok(names.iter().filter(|name| buckets.member(name).is_none()).cloned().collect())
    }
}

impl<'a> Listing<'a> {
    /// The next page, which may be empty. `None` at the end, and after a failure.
    pub async fn next_page(&mut self) -> Option<Result<Vec<Bytes>, Failure>> {
        let mut page = match self.cursor.take()? {
            Cursor::Sharded(walk) => self.scan(walk).await,
            Cursor::SerialStart => self.start_serial().await,
            Cursor::Peer(reader, position) => self.browse(reader, position).await,
            Cursor::Journal(copy, index) => Ok(self.read_copy(copy, index)),
        };
        if let Ok(names) = &mut page {
            names.retain(|name| self.lister.selection.covers_name(name));
        }
        Some(page)
    }

    async fn scan(&mut self, mut walk: Box<Walk>) -> Result<Vec<Bytes>, Failure> {
        let keys = walk.keys(&self.lister.client).await?.unwrap_or_default();
        self.cursor = walk.rest.is_some().then_some(Cursor::Sharded(walk));
        Ok(keys.iter().map(|key| key.slice_ref(key_name(key))).collect())
    }

    async fn start_serial(&mut self) -> Result<Vec<Bytes>, Failure> {
        let lister = self.lister;
        // This also fails for a token that covers only some keys, from which a peer would silently hide the others.
        let journal = Journal::new(&lister.client, self.database);
        if lister.patience.retry(|| journal.replay_bytes()).await? == 0 {
            return Ok(Vec::new());
        }

        let mut reader = Box::new(SerialReader::new(&lister.client, self.database));
        reader.patience = BROWSE_PATIENCE;
        self.browse(reader, 0).await
    }

    async fn browse(&mut self, mut reader: Box<SerialReader<'a>>, cursor: u64) -> Result<Vec<Bytes>, Failure> {
        let prefix = Bytes::copy_from_slice(self.lister.selection.prefix());
        let result = reader.keys(KeySearch { prefix, cursor, limit: SCAN_PAGE_KEYS_MAX as u64 }).await;
        match result {
            Ok((keys, next)) => {
                self.cursor = next.map(|position| Cursor::Peer(reader, position));
                Ok(keys.into_iter().map(|key| key.name).collect())
            }
            Err(failure) => self.fall_back_to_journal(failure).await,
        }
    }

    /// The peers may have no serial port yet.
    async fn fall_back_to_journal(&mut self, failure: Failure) -> Result<Vec<Bytes>, Failure> {
        let lister = self.lister;
        let journal = Journal::new(&lister.client, self.database);
        if lister.patience.retry(|| journal.replay_bytes()).await? > lister.journal_bytes_max {
            return Err(failure);
        }

        let copy = lister.patience.retry(|| journal.load()).await?.dataset;
        Ok(self.read_copy(Box::new(copy), 0))
    }

    fn read_copy(&mut self, copy: Box<Dataset>, first: usize) -> Vec<Bytes> {
        let now_ms = self.lister.clock.latest_ms();
        let end = copy.keys().len().min(first + SCAN_PAGE_KEYS_MAX);
        let names = copy.headers(first..end).filter(|(_, header)| !header.has_expired(now_ms)).map(|(name, _)| name).collect();
        if end < copy.keys().len() {
            self.cursor = Some(Cursor::Journal(copy, end));
        }
        names
    }
}
