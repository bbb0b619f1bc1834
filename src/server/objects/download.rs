//! Feeds an object to a client, within the memory budget.
//!
//! Each download is a task, because a frontend does not poll a response that its client is not reading. The frontend gets small
//! copies on demand and so never keeps a chunk alive.

use super::backend::PeerBackend;
use super::budget::{Budget, Reservation};
use super::schedule::Direction;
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

/// The most that a frontend buffers for a client that is not reading.
pub(crate) const FRONTEND_BYTES: usize = 3 * STREAM_PIECE_BYTES;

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

    /// A handle for the code that writes to the client.
    pub fn watch(&self) -> DownloadWatch {
        DownloadWatch(self.failure.clone())
    }
}

/// Observes a download without reading it.
#[derive(Clone, Debug)]
pub struct DownloadWatch(watch::Receiver<Option<Failure>>);

impl DownloadWatch {
    /// Completes only if the download fails, as when its client stalls or the peer stops. A frontend that is blocked on writing to
    /// the client should then close the connection, whose buffers are no longer in the budget.
    pub async fn failed(mut self) {
        if self.0.wait_for(Option::is_some).await.is_err() {
            pending::<()>().await;
        }
    }

    /// Completes when the download has released its memory, for any reason.
    pub(crate) async fn ended(mut self) {
        while self.0.changed().await.is_ok() {}
    }
}

/// Prepares a socket for a long reply. By default Linux buffers megabytes and accepts more only once a third has been sent, which
/// makes a slow client look stalled.
pub fn limit_unsent(socket: &TcpStream) {
    #[cfg(target_os = "linux")]
    drop(socket2::SockRef::from(socket).set_tcp_notsent_lowat(2 * STREAM_PIECE_BYTES as u32));
    #[cfg(not(target_os = "linux"))]
    let _ = socket;
}

pub(super) fn start(objects: &Objects, manifest: Manifest, range: Range<u64>) -> ObjectStream {
    let range = range.start..range.end.min(manifest.length).max(range.start);
    let (sender, pieces) = mpsc::channel(1);
    let (report, failure) = watch::channel(None);
    let demand = Arc::new(Notify::new());
    let stream = ObjectStream { remaining: range.end - range.start, demand: demand.clone(), has_demanded: false, pieces, failure };

    let objects = objects.clone();
    tokio::spawn(async move {
        let bytes = manifest.chunk_bytes as usize + FRONTEND_BYTES;
        let feeder = Feeder { download: Download::new(objects.backend.clone(), manifest, range), upkeep_at: Instant::now() };
        report.send_replace(tokio::select! {
            biased;
            () = sender.closed() => None,
            result = objects.unless_interrupted(feeder.run(&objects.budget, bytes, &demand, &sender)) => result.err(),
        });
    });
    stream
}

struct Feeder {
    download: Download<PeerBackend>,
    upkeep_at: Instant,
}

impl Feeder {
    async fn run(mut self, budget: &Budget, bytes: usize, demand: &Notify, pieces: &mpsc::Sender<Bytes>) -> Result<(), Failure> {
        let reservation = self.with_upkeep(None, budget.reserve(Direction::Download, bytes)).await?;
        while let Some(chunk) = self.download.next(reservation.open_window()).await? {
            self.upkeep_at = Instant::now() + UPKEEP_INTERVAL;
            for piece in chunk.chunks(STREAM_PIECE_BYTES) {
                self.with_upkeep(Some(&reservation), reservation.wait_for_client(demand.notified())).await.ok_or_else(stalled)?;
                reservation.record_progress(piece.len());
                pieces.send(Bytes::copy_from_slice(piece)).await.map_err(|_| stalled())?;
            }
        }
        Ok(())
    }

    /// Runs `wait`. Whenever upkeep is due meanwhile, it closes the window and renews the lease.
    async fn with_upkeep<T>(&mut self, reservation: Option<&Reservation>, wait: impl Future<Output = T>) -> T {
        let mut wait = pin!(wait);
        loop {
            if let Ok(result) = timeout_at(self.upkeep_at, &mut wait).await {
                return result;
            }
            self.download.discard_prefetched();
            if let Some(reservation) = reservation {
                reservation.close_window();
            }
            self.download.renew();
            self.upkeep_at = Instant::now() + UPKEEP_INTERVAL;
        }
    }
}

fn stalled() -> Failure {
    Failure::new(FailureKind::Unavailable, "the download stalled and was ended; request the remaining range")
}
