//! Connects the object layer to the driver.
//!
//! The channels are unbounded so that calls start without waiting. The memory budget bounds what streams put in them.

use super::Objects;
use crate::message::{Failure, InternalKey, Reply, Request, Transaction, TransactionReply};
use crate::object::{Backend, Collector, Settings};
use crate::ring::PartitionId;
use crate::server::driver::{Driver, SharedDriver};
use crate::server::local_client::{not_submitted, unanswered};
use crate::server::port::congestion::CongestionWindow;
use bytes::Bytes;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::Instant;

type Job = Box<dyn FnOnce(&mut Driver) + Send>;
type ChunkCall = (Request, oneshot::Sender<Reply>);

/// The privileged client of the local peer.
#[derive(Clone, Debug)]
pub(super) struct PeerBackend {
    jobs: UnboundedSender<Job>,
    writes: UnboundedSender<ChunkCall>,
    reads: UnboundedSender<ChunkCall>,
    settings: Settings,
    started: Instant,
}

/// The driver's end of a [`PeerBackend`].
pub(in crate::server) struct ObjectCalls {
    jobs: UnboundedReceiver<Job>,
    writes: UnboundedReceiver<ChunkCall>,
    pub(super) reads: UnboundedReceiver<ChunkCall>,
}

impl PeerBackend {
    pub fn new(settings: Settings) -> (PeerBackend, ObjectCalls) {
        let (jobs, writes, reads) = (unbounded_channel(), unbounded_channel(), unbounded_channel());
        let backend = PeerBackend { jobs: jobs.0, writes: writes.0, reads: reads.0, settings, started: Instant::now() };
        (backend, ObjectCalls { jobs: jobs.1, writes: writes.1, reads: reads.1 })
    }

    /// Runs a function on the driver's thread. `None` once the server has stopped.
    pub async fn with_driver<T: Send + 'static>(&self, function: impl FnOnce(&mut Driver) -> T + Send + 'static) -> Option<T> {
        let (responder, result) = oneshot::channel();
        self.submit(move |driver| drop(responder.send(function(driver))));
        result.await.ok()
    }

    /// Fails if the peer takes no new work.
    pub async fn check_admission(&self) -> Result<(), Failure> {
        self.with_driver(|driver| driver.check_admission()).await.ok_or_else(not_submitted)?
    }

    /// A job that cannot run drops its responder, which fails the call.
    fn submit(&self, job: impl FnOnce(&mut Driver) + Send + 'static) {
        drop(self.jobs.send(Box::new(job)));
    }
}

impl Backend for PeerBackend {
    type Call = Pin<Box<dyn Future<Output = Reply> + Send + Sync>>;

    fn call(&self, request: Request) -> Self::Call {
        let (responder, reply) = oneshot::channel();
        let is_write = !matches!(request, Request::Get(_));
        let is_chunk = |key: &[u8]| matches!(InternalKey::parse(key), Some(InternalKey::Chunk(..)));
        match &request {
            Request::Put(put) if is_chunk(&put.key) => drop(self.writes.send((request, responder))),
            Request::Get(get) if is_chunk(&get.key) => drop(self.reads.send((request, responder))),
            _ => self.submit(move |driver| driver.on_object_request(request, responder)),
        }
        Box::pin(async move { reply.await.unwrap_or_else(|_| Reply::Failed(unanswered(is_write))) })
    }

    fn transact(&self, transaction: Transaction) -> impl Future<Output = TransactionReply> {
        let (responder, reply) = oneshot::channel();
        self.submit(move |driver| driver.on_object_transaction(transaction, responder));
        async move { reply.await.unwrap_or_else(|_| Err(unanswered(true))) }
    }

    async fn partitions_to_collect(&self) -> Vec<(PartitionId, bool)> {
        self.with_driver(|driver| driver.peer.partitions_to_collect()).await.unwrap_or_default()
    }

    async fn list_internal(&self, partition: PartitionId, after: Bytes) -> Option<Vec<(Bytes, u64)>> {
        self.with_driver(move |driver| driver.list_internal(partition, &after)).await?
    }

    fn sleep(&self, ms: u64) -> impl Future<Output = ()> {
        tokio::time::sleep(Duration::from_millis(ms))
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn random(&self) -> u128 {
        rand::random()
    }

    fn settings(&self) -> Settings {
        self.settings
    }
}

/// Serves the backend's calls and runs the garbage collector.
pub(in crate::server) async fn serve_objects(driver: SharedDriver, mut calls: ObjectCalls) {
    spawn_local(collect_garbage(driver.clone()));
    spawn_local(forward_chunks(driver.clone(), calls.writes));
    spawn_local(forward_chunks(driver.clone(), calls.reads));
    while let Some(job) = calls.jobs.recv().await {
        job(&mut driver.borrow_mut());
    }
}

async fn collect_garbage(driver: SharedDriver) {
    let Objects { backend, lifecycle, .. } = driver.borrow().frontends.objects().clone();
    tokio::select! {
        () = lifecycle.stopping() => {}
        () = Collector::run(backend, |usage| driver.borrow_mut().object_usage = usage) => {}
    }
}

/// Passes the chunk writes, or the chunk reads, of all streams to the peer.
async fn forward_chunks(driver: SharedDriver, mut calls: UnboundedReceiver<ChunkCall>) {
    let (mut in_flight, mut window) = (JoinSet::<(Duration, usize)>::new(), CongestionWindow::new());
    while let Some((request, responder)) = calls.recv().await {
        while let Some(done) =
            if in_flight.len() >= window.size() { in_flight.join_next().await } else { in_flight.try_join_next() }
        {
            done.into_iter().for_each(|(latency, ahead)| window.record(latency, ahead));
        }
        // Skips discarded prefetches and the chunks of aborted uploads.
        if !responder.is_closed() {
            let (relay, reply) = oneshot::channel();
            driver.borrow_mut().on_object_request(request, relay);
            let (sent, ahead) = (Instant::now(), in_flight.len());
            in_flight.spawn_local(async move {
                if let Ok(reply) = reply.await {
                    drop(responder.send(reply));
                }
                (sent.elapsed(), ahead)
            });
        }
    }
}
