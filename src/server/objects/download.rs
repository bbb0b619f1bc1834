//! Feeds an object to a client, within the memory budget.
//!
//! Each download is a task, because a frontend does not poll a response that its client is not reading. The frontend gets small
//! copies on demand and so never keeps a chunk alive. A slow client's chunk can thus be dropped, and read again later.

use super::backend::PeerBackend;
use super::budget::{Account, Stall};
use super::ledger::Direction;
use super::{Objects, UPKEEP_INTERVAL};
use crate::limits::STREAM_PIECE_BYTES;
use crate::message::{Failure, FailureKind, Manifest};
use crate::object::Download;
use bytes::Bytes;
use std::future::{pending, poll_fn};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, timeout_at};

/// The data of a download, in pieces of at most `limits::STREAM_PIECE_BYTES`. Dropping it ends the download.
#[derive(Debug)]
pub struct ObjectStream {
    remaining: u64,
    demand: Arc<Notify>,
    has_demanded: bool,
    pieces: mpsc::Receiver<Bytes>,
    failure: watch::Receiver<Option<Failure>>,
}

impl ObjectStream {
    /// The next piece, or `None` at the end and after a failure. Cancelling the call loses nothing.
    pub async fn next(&mut self) -> Option<Result<Bytes, Failure>> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// The polling form of [`ObjectStream::next`].
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Failure>>> {
        if self.remaining == 0 {
            return Poll::Ready(None);
        }
        if !std::mem::replace(&mut self.has_demanded, true) {
            self.demand.notify_one();
        }
        let piece = ready!(self.pieces.poll_recv(context));
        self.has_demanded = false;
        self.remaining -= piece.as_ref().map_or(self.remaining, |piece| piece.len() as u64);
        Poll::Ready(Some(piece.ok_or_else(|| self.failure.borrow().clone().unwrap_or_else(stalled))))
    }

    /// Completes only if the download fails, as when its client stalls or the peer stops. A frontend that is blocked on writing to
    /// the client should then close the connection.
    pub fn failed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut failure = self.failure.clone();
        async move {
            if failure.wait_for(Option::is_some).await.is_err() {
                pending::<()>().await;
            }
        }
    }
}

/// Prepares a socket for downloads. By default Linux buffers megabytes and accepts more only once a third has been sent, which
/// makes a slow client look stalled.
pub fn limit_unsent(socket: &TcpStream) {
    #[cfg(target_os = "linux")]
    drop(socket2::SockRef::from(socket).set_tcp_notsent_lowat(2 * STREAM_PIECE_BYTES as u32));
    #[cfg(not(target_os = "linux"))]
    let _ = socket;
}

pub(super) fn start(objects: &Objects, manifest: Manifest, range: Range<u64>) -> ObjectStream {
    let range = range.start..range.end.min(manifest.length).max(range.start);
    let ((sender, pieces), (report, failure), demand) = (mpsc::channel(1), watch::channel(None), Arc::new(Notify::new()));
    let stream = ObjectStream { remaining: range.end - range.start, demand: demand.clone(), has_demanded: false, pieces, failure };
    let (account, backend, interrupted) =
        (objects.budget.open(Direction::Download), objects.backend.clone(), objects.interrupted());
    tokio::spawn(async move {
        let download = Download::new(backend.clone(), manifest.clone(), range.clone());
        let mut feeder = Feeder { account: &account, backend, manifest, download, chunk: None, upkeep_at: Instant::now() };
        report.send_replace(tokio::select! {
            biased;
            () = sender.closed() => None,
            failure = interrupted => Some(failure),
            result = feeder.run(range, &demand, &sender) => result.err(),
        });
    });
    stream
}

struct Feeder<'a> {
    account: &'a Account,
    backend: PeerBackend,
    manifest: Manifest,
    download: Download<PeerBackend>,
    /// The unsent part of the current chunk, unless it was evicted.
    chunk: Option<Bytes>,
    upkeep_at: Instant,
}

impl Feeder<'_> {
    async fn run(&mut self, range: Range<u64>, demand: &Notify, pieces: &mpsc::Sender<Bytes>) -> Result<(), Failure> {
        // The unsent bytes of the current chunk.
        let mut unsent = range.start..range.start;
        while unsent.start < range.end {
            self.wait_for(demand).await?;
            let mut chunk = match self.chunk.take() {
                Some(chunk) => chunk,
                None => self.fetch(unsent.clone()).await?,
            };
            let piece = Bytes::copy_from_slice(&chunk.split_to(chunk.len().min(STREAM_PIECE_BYTES)));
            unsent.start += piece.len() as u64;
            unsent.end = unsent.start + chunk.len() as u64;
            self.account.record_progress(piece.len());
            self.chunk = Some(chunk).filter(|chunk| !chunk.is_empty());
            if self.chunk.is_none() {
                self.account.release_to(0);
            }
            pieces.send(piece).await.map_err(|_| stalled())?;
        }
        Ok(())
    }

    async fn wait_for(&mut self, demand: &Notify) -> Result<(), Failure> {
        let (account, mut demanded) = (self.account, pin!(demand.notified()));
        loop {
            match self.until_upkeep(account.wait_for_client(&mut demanded)).await {
                Some(Ok(())) => return Ok(()),
                Some(Err(Stall::TimedOut)) => return Err(stalled()),
                Some(Err(Stall::Evicted)) => {
                    self.chunk = None;
                    account.release_to(0);
                }
                None => {}
            }
        }
    }

    /// Reads the evicted bytes again or, if there are none, the next chunk.
    async fn fetch(&mut self, evicted: Range<u64>) -> Result<Bytes, Failure> {
        let account = self.account;
        let mut reserved = pin!(account.reserve(self.manifest.chunk_bytes as usize));
        while self.until_upkeep(&mut reserved).await.transpose()?.is_none() {}
        let chunk = match evicted.is_empty() {
            true => self.download.next(account.open_window()).await?,
            false => Download::new(self.backend.clone(), self.manifest.clone(), evicted).next(0).await?,
        };
        self.download.renew();
        self.upkeep_at = Instant::now() + UPKEEP_INTERVAL;
        Ok(chunk.expect("the range has not ended"))
    }

    /// Runs `wait` until upkeep is due. Upkeep closes the window and renews the lease.
    async fn until_upkeep<T>(&mut self, wait: impl Future<Output = T>) -> Option<T> {
        if Instant::now() >= self.upkeep_at {
            self.download.discard_prefetched();
            self.account.close_window();
            self.download.renew();
            self.upkeep_at = Instant::now() + UPKEEP_INTERVAL;
        }
        timeout_at(self.upkeep_at, wait).await.ok()
    }
}

fn stalled() -> Failure {
    Failure::new(FailureKind::Unavailable, "the download stalled and was ended; request the remaining range")
}
