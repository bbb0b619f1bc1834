//! Copies each key on its own: one scan lists the keys, and many reads at a time fetch their snapshots. This needs neither a
//! majority nor a proposer, and works with peers of the last release, but may tear a transaction.

use super::sink::Sink;
use super::source::{Fetched, Source, unlisted, unreadable, whole};
use crate::auth::is_bucket_key;
use crate::cli::{Exit, read_ahead};
use crate::ops::snapshot::SnapshotRead;
use crate::system::SystemRuntime;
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

/// A key that exists, and its place among the large reads.
type Read = (Fetched, Option<OwnedSemaphorePermit>);

pub(super) async fn copy(source: &Arc<Source>, sink: &mut Sink) -> Result<(), Exit> {
    let large_reads = Arc::new(Semaphore::new(LARGE_READS_IN_FLIGHT));
    let mut keys = pin!(read_ahead::keys(&source.client, source.walk(source.filter.scan(source.r))));
    let mut reads = JoinSet::new();
    while let Some(key) = keys.try_next().await.map_err(unlisted)? {
        if reads.len() == READS_IN_FLIGHT {
            write_next(source, &mut reads, sink).await?;
        }

        if let Some(pause) = source.pace.next_pause(Instant::now()) {
            tokio::time::sleep(pause).await;
        }

        let is_bucket = is_bucket_key(&key);
        reads.spawn(fetch(source.clone(), large_reads.clone(), key));

        // A bucket must precede its objects in the backup, as it does in the scan.
        while is_bucket && !reads.is_empty() {
            write_next(source, &mut reads, sink).await?;
        }
    }

    while !reads.is_empty() {
        write_next(source, &mut reads, sink).await?;
    }
    Ok(())
}

/// `None` if the key was deleted or has expired since it was listed.
async fn fetch(source: Arc<Source>, large_reads: Arc<Semaphore>, key: Bytes) -> Result<Option<Read>, Exit> {
    let mut read = source.read(&key, SMALL_BYTES_MAX).await?;
    let mut large_read = None;
    if matches!(read, SnapshotRead::TooLarge) {
        large_read = large_reads.acquire_owned().await.ok();
        read = source.read(&key, u32::MAX).await?;
    }

    let Some((snapshot, packed)) = whole(read)? else { return Ok(None) };
    Ok(Some((source.prefetch(key, snapshot, packed).await, large_read)))
}

/// Writes the key whose read finishes next.
async fn write_next(source: &Source, reads: &mut JoinSet<Result<Option<Read>, Exit>>, sink: &mut Sink) -> Result<(), Exit> {
    let Some(read) = reads.join_next().await else { return Ok(()) };
    match read.expect("no read is aborted")? {
        Some((fetched, _large_read)) => write_latest(source, fetched, sink).await,
        None => Ok(()),
    }
}

/// Writes a key, or a newer state of it if one of its objects has gone.
pub(super) async fn write_latest(source: &Source, mut fetched: Fetched, sink: &mut Sink) -> Result<(), Exit> {
    let mut retry = source.patience.retries();
    while let Err(failure) = source.write(&fetched, sink).await? {
        let key = fetched.key.clone();
        retry.after(&SystemRuntime, failure).await.map_err(|failure| unreadable(&key, failure))?;
        let Some((snapshot, packed)) = whole(source.read(&key, u32::MAX).await?)? else { break };
        fetched = Fetched::streamed(key, snapshot, packed);
    }
    Ok(())
}
