//! The cluster that is backed up, and the reads that both ways of copying it share.

use super::pace::Pace;
use super::prefetch::{Prefetched, Prefetcher};
use super::sink::Sink;
use super::summary::quoted;
use crate::cli::Exit;
use crate::cli::key_filter::KeyFilter;
use crate::cli::patience::Patience;
use crate::client::Client;
use crate::client::download::Download;
use crate::message::{Failure, KeySnapshot, Quorum};
use crate::ops::snapshot::{self, SnapshotRead};
use crate::ops::{Scan, Walk};
use bytes::Bytes;
use tokio::time::Instant;

pub(super) struct Source {
    pub client: Client,
    pub filter: KeyFilter,
    pub r: Quorum,
    pub patience: Patience,
    pub pace: Pace,
    prefetcher: Prefetcher,
}

/// A key that is ready to be written.
pub(super) struct Fetched {
    pub key: Bytes,
    snapshot: KeySnapshot,
    pub packed: Bytes,
    data: Option<Prefetched>,
}

impl Fetched {
    /// A key whose large objects are downloaded while it is written.
    pub fn streamed(key: Bytes, snapshot: KeySnapshot, packed: Bytes) -> Fetched {
        Fetched { key, snapshot, packed, data: None }
    }

    /// The data of its large objects.
    pub fn objects(&self, client: &Client) -> Objects {
        match &self.data {
            Some(data) => Objects { downloads: Vec::new(), prefetched: data.pieces.clone().into_iter() },
            None => Objects::of(client, &self.key, &self.snapshot),
        }
    }
}

impl Source {
    pub fn new(client: Client, filter: KeyFilter, r: Quorum, patience: Patience, peers: usize) -> Source {
        Source { client, filter, r, patience, pace: Pace::new(peers), prefetcher: Prefetcher::new() }
    }

    pub fn walk(&self, scan: Scan) -> Walk {
        Walk::retrying(scan, self.patience.retries())
    }

    /// A token with a prefix should be refused for database 0, which its user knows.
    pub async fn check_rights(&self) -> Result<(), Exit> {
        let first_key = Scan { page_keys: 1, ..self.filter.scan(self.r) };
        self.walk(first_key).keys(&self.client).await.map(drop).map_err(unlisted)
    }

    pub async fn read(&self, key: &Bytes, bytes_max: u32) -> Result<SnapshotRead, Exit> {
        let sent = Instant::now();
        let read = self.patience.retry(|| snapshot::read(&self.client, key.clone(), self.r, bytes_max)).await;
        let (read, has_clients) = read.map_err(|failure| unreadable(key, failure))?;
        self.pace.record(sent, Instant::now(), has_clients);
        Ok(read)
    }

    /// Downloads the key's large objects now, unless they are too large for that.
    pub async fn prefetch(&self, key: Bytes, snapshot: KeySnapshot, packed: Bytes) -> Fetched {
        let data = self.prefetcher.download(&self.client, &key, &snapshot).await;
        Fetched { key, snapshot, packed, data }
    }

    /// Writes a key with its large objects. The outer error is the sink's. After the inner one, the key is withdrawn: most likely
    /// an object was replaced, deleted or has expired.
    pub async fn write(&self, fetched: &Fetched, sink: &mut Sink) -> Result<Result<(), Failure>, Exit> {
        sink.key(&fetched.key, &fetched.snapshot, &fetched.packed).await?;
        let mut objects = fetched.objects(&self.client);
        while let Some(piece) = objects.next().await.transpose() {
            match piece {
                Ok(piece) => sink.data(&piece).await?,
                Err(failure) => {
                    sink.cancel();
                    return Ok(Err(failure));
                }
            }
        }
        Ok(Ok(()))
    }
}

/// The download of a key's large objects, one after the other.
pub(in crate::cli) struct Objects {
    /// The next one is last.
    downloads: Vec<Download>,
    prefetched: std::vec::IntoIter<Bytes>,
}

impl Objects {
    pub fn of(client: &Client, key: &Bytes, snapshot: &KeySnapshot) -> Objects {
        let mut downloads = Vec::from_iter(snapshot.objects().map(|object| {
            let range = 0..object.length;
            Download::new(client, key.clone(), object, range)
        }));
        downloads.reverse();
        Objects { downloads, prefetched: Default::default() }
    }

    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        while let Some(download) = self.downloads.last_mut() {
            if let Some(piece) = download.next().await? {
                return Ok(Some(piece));
            }
            self.downloads.pop();
        }
        Ok(self.prefetched.next())
    }
}

/// The result of a read that no size limit has cut short.
pub(super) fn whole(read: SnapshotRead) -> Result<Option<(KeySnapshot, Bytes)>, Exit> {
    match read {
        SnapshotRead::Found(snapshot, packed) => Ok(Some((snapshot, packed))),
        SnapshotRead::Missing => Ok(None),
        SnapshotRead::TooLarge => Err(Exit::new(Exit::REFUSED, "a peer withheld the value of a key; no backup was made")),
    }
}

pub(super) fn unlisted(failure: Failure) -> Exit {
    failed("list the keys", failure)
}

pub(super) fn unreadable(key: &[u8], failure: Failure) -> Exit {
    failed(&format!("read key {}", quoted(key)), failure)
}

pub(super) fn failed(action: &str, failure: Failure) -> Exit {
    let advice = if failure.is_permission_denied() { "; select the token's keys with --db or --prefix" } else { "" };
    Failure { message: format!("no backup was made: cannot {action}: {failure}{advice}"), ..failure }.into()
}
