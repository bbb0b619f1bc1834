//! Backs up a running cluster: one scan lists the keys, and many quorum reads at a time fetch their snapshots.

use super::pace::Pace;
use super::prefetch::{Prefetched, Prefetcher};
use super::sink::{SerialData, Sink};
use super::summary::{self, Summary, quoted};
use super::{Args, bucket};
use crate::auth::is_bucket_key;
use crate::backup::{Losses, Origin};
use crate::cli::key_filter::KeyFilter;
use crate::cli::patience::Patience;
use crate::cli::serial::{SerialSource, UsedDatabases};
use crate::cli::{Exit, GlobalArgs, libraries, output, read_ahead};
use crate::client::Client;
use crate::client::download::Download;
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{DatabaseId, Failure, KeySnapshot, Quorum};
use crate::ops::snapshot::{self, SnapshotRead};
use crate::ops::{Scan, Walk};
use crate::system::{SystemRuntime, wall_ms};
use bytes::Bytes;
use futures_util::TryStreamExt;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

const READS_IN_FLIGHT: usize = 512;
/// A larger snapshot is read again, with few others at a time. The scan gives no sizes, so this is what bounds the memory.
const SMALL_BYTES_MAX: u32 = 64 << 10;
const LARGE_READS_IN_FLIGHT: usize = 6;

struct Source {
    client: Client,
    filter: KeyFilter,
    r: Quorum,
    patience: Patience,
    pace: Pace,
    large_reads: Arc<Semaphore>,
    prefetcher: Prefetcher,
}

struct Fetched {
    key: Bytes,
    snapshot: KeySnapshot,
    packed: Bytes,
    data: Option<Prefetched>,
    _large_read: Option<OwnedSemaphorePermit>,
}

pub(super) async fn run(args: &Args, filter: KeyFilter, global: &GlobalArgs) -> Result<(Summary, u64), Exit> {
    let client = global.connect().await?;
    let ring = client.ring_table().await?;
    let origin = Origin { cluster: ring.cluster, started_ms: wall_ms(), prefix: filter.prefix() };

    let progress = summary::progress(None);
    let patience = Patience::new(args.patience, &progress);
    let large_reads = Arc::new(Semaphore::new(LARGE_READS_IN_FLIGHT));
    let pace = Pace::new(ring.members.len());
    let mut source =
        Source { client, filter: filter.clone(), r: args.r, patience, pace, large_reads, prefetcher: Prefetcher::new() };

    // A backup need not have the keys that are created after its start.
    if source.filter == KeyFilter::AllDatabases && !source.has_other_databases().await.map_err(unlisted)? {
        source.filter = KeyFilter::DEFAULT_DATABASE;
    }
    let source = Arc::new(source);

    let serial = SerialSource { client: &source.client, filter: &filter, patience: &source.patience };
    let UsedDatabases { readable: journals, denial } =
        serial.databases(args.r).await.map_err(|failure| failed("list the serial databases", failure))?;
    if denial.is_some() {
        output::eprint_line("note: any keys of serial databases are left out, unless the token covers their whole database");
    }

    let mut losses = Losses::default();
    let mut serial_data = SerialData::default();
    for database in journals {
        let read = serial.salvage(database, args.r).await;
        let (dataset, damage) = read.map_err(|failure| failed(&format!("read serial database {database}"), failure))?;
        if let Some(damage) = damage {
            let problem = format!("only a part of serial database {database} is readable: {damage}");
            if args.replaces_file() {
                let advice = "a partial backup does not replace a file, so name a new one";
                return Err(Exit::new(Exit::DAMAGED, format!("no backup was made: {problem}; {advice}")));
            }
            progress.suspend(|| output::eprint_line(format!("henge: warning: {problem}")));
            losses.damaged_keys += 1;
        }
        serial_data.databases.push((database, dataset));
    }
    if filter == KeyFilter::AllDatabases {
        let read = libraries::read_sources(&source.client, &source.patience, args.r).await;
        serial_data.libraries = read.map_err(|failure| failed("read the function libraries", failure))?;
    }

    let bucket = source.read_bucket().await?;
    let mut sink = Sink::create(&args.dest, origin, bucket, serial_data, &progress)?;

    let mut keys = pin!(read_ahead::keys(&source.client, source.walk(source.filter.scan(args.r))));
    let mut reads = JoinSet::new();
    while let Some(key) = keys.try_next().await.map_err(unlisted)? {
        if reads.len() == READS_IN_FLIGHT {
            source.write_next(&mut reads, &mut sink).await?;
        }

        if let Some(pause) = source.pace.next_pause(Instant::now()) {
            tokio::time::sleep(pause).await;
        }

        let is_bucket = is_bucket_key(&key);
        reads.spawn(source.clone().fetch(key));

        // A bucket must precede its objects in the backup, as it does in the scan.
        while is_bucket && !reads.is_empty() {
            source.write_next(&mut reads, &mut sink).await?;
        }
    }

    while !reads.is_empty() {
        source.write_next(&mut reads, &mut sink).await?;
    }

    sink.finish(losses).await
}

impl Source {
    fn walk(&self, scan: Scan) -> Walk {
        Walk::retrying(scan, self.patience.retries())
    }

    async fn has_other_databases(&self) -> Result<bool, Failure> {
        // A token with a prefix should be refused for database 0, which its user knows.
        let all = KeyFilter::AllDatabases.scan(self.r);
        self.walk(Scan { page_keys: 1, ..all.clone() }).keys(&self.client).await?;

        let mut walk = self.walk(Scan { prefix: DatabaseId::new(1).expect("there are several").key(b""), ..all });
        while let Some(keys) = walk.keys(&self.client).await? {
            if !keys.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The S3 bucket of the selected objects, if the backup includes one.
    async fn read_bucket(&self) -> Result<Option<KeySnapshot>, Exit> {
        let Some(key) = bucket_of_prefix(&self.filter.prefix()) else { return Ok(None) };

        match self.patience.retry(|| snapshot::read(&self.client, key.clone(), self.r, u32::MAX)).await {
            Ok((read, _)) => Ok(whole(read)?.and_then(|(snapshot, _)| bucket::include(snapshot))),
            // A token for the objects alone can still back up those.
            Err(failure) if failure.is_permission_denied() => {
                bucket::leave_out(&key, "since the token may not read that key; give it that prefix too");
                Ok(None)
            }
            Err(failure) => Err(unreadable(&key, failure)),
        }
    }

    /// `None` if the key was deleted or has expired since it was listed.
    async fn fetch(self: Arc<Self>, key: Bytes) -> Result<Option<Fetched>, Exit> {
        let mut read = self.read(&key, SMALL_BYTES_MAX).await?;
        let mut _large_read = None;
        if matches!(read, SnapshotRead::TooLarge) {
            _large_read = self.large_reads.clone().acquire_owned().await.ok();
            read = self.read(&key, u32::MAX).await?;
        }

        let Some((snapshot, packed)) = whole(read)? else { return Ok(None) };
        let data = self.prefetcher.download(&self.client, &key, &snapshot).await;
        Ok(Some(Fetched { key, snapshot, packed, data, _large_read }))
    }

    async fn read(&self, key: &Bytes, bytes_max: u32) -> Result<SnapshotRead, Exit> {
        let sent = Instant::now();
        let read = self.patience.retry(|| snapshot::read(&self.client, key.clone(), self.r, bytes_max)).await;
        let (read, has_clients) = read.map_err(|failure| unreadable(key, failure))?;
        self.pace.record(sent, Instant::now(), has_clients);
        Ok(read)
    }

    /// Writes the key whose read finishes next.
    async fn write_next(&self, reads: &mut JoinSet<Result<Option<Fetched>, Exit>>, sink: &mut Sink) -> Result<(), Exit> {
        let Some(read) = reads.join_next().await else { return Ok(()) };
        let Some(Fetched { key, mut snapshot, mut packed, data, _large_read }) = read.expect("no read is aborted")? else {
            return Ok(());
        };

        if let Some(data) = data {
            sink.key(&key, &snapshot, &packed).await?;
            for piece in &data.pieces {
                sink.data(piece).await?;
            }
            return Ok(());
        }

        let mut retry = self.patience.retries();
        loop {
            sink.key(&key, &snapshot, &packed).await?;
            let Err(failure) = self.write_objects(&key, &snapshot, sink).await? else { return Ok(()) };

            // Most likely an object was replaced, deleted or has expired.
            sink.cancel();
            retry.after(&SystemRuntime, failure).await.map_err(|failure| unreadable(&key, failure))?;

            let Some(newer) = whole(self.read(&key, u32::MAX).await?)? else { return Ok(()) };
            (snapshot, packed) = newer;
        }
    }

    /// Downloads a key's large objects into the sink. The outer error is the sink's, the inner one a download's.
    async fn write_objects(&self, key: &Bytes, snapshot: &KeySnapshot, sink: &mut Sink) -> Result<Result<(), Failure>, Exit> {
        for object in snapshot.objects() {
            let range = 0..object.length;
            let mut download = Download::new(&self.client, key.clone(), object, range);
            while let Some(piece) = download.next().await.transpose() {
                match piece {
                    Ok(piece) => sink.data(&piece).await?,
                    Err(failure) => return Ok(Err(failure)),
                }
            }
        }
        Ok(Ok(()))
    }
}

/// The result of a read that no size limit has cut short.
fn whole(read: SnapshotRead) -> Result<Option<(KeySnapshot, Bytes)>, Exit> {
    match read {
        SnapshotRead::Found(snapshot, packed) => Ok(Some((snapshot, packed))),
        SnapshotRead::Missing => Ok(None),
        SnapshotRead::TooLarge => Err(Exit::new(Exit::REFUSED, "a peer withheld the value of a key; no backup was made")),
    }
}

fn unlisted(failure: Failure) -> Exit {
    failed("list the keys", failure)
}

fn unreadable(key: &[u8], failure: Failure) -> Exit {
    failed(&format!("read key {}", quoted(key)), failure)
}

fn failed(action: &str, failure: Failure) -> Exit {
    let advice = if failure.is_permission_denied() { "; select the token's keys with --db or --prefix" } else { "" };
    Failure { message: format!("no backup was made: cannot {action}: {failure}{advice}"), ..failure }.into()
}
