//! Connects the object layer to the driver.

use super::Objects;
use crate::abandonment::SharedRequester;
use crate::message::key_group::{KeyGroup, ObjectChanges};
use crate::message::{Failure, InternalKey, ObjectId, Reply, Request, TransactionRequest, TransactionResult};
use crate::object::{Collector, ObjectBackend, ObjectUsage, Settings};
use crate::ops::Backend;
use crate::peer::Call;
use crate::ring::PartitionId;
use crate::server::driver::{NATIVE, SharedDriver};
use crate::server::port::{Completion, LaneId, Port, Query, Ticket, Work};
use crate::server::requester::current_requester;
use crate::system::SystemRuntime;
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The privileged client of the local peer.
#[derive(Clone, Debug)]
pub struct PeerBackend {
    pub(super) port: Arc<Port>,
    settings: Settings,
}

/// A request of the object layer. Dropping it cancels a chunk that is still waiting for its window.
#[derive(Debug)]
pub struct ObjectCall {
    ticket: Ticket<Arc<Port>>,
    is_write: bool,
}

impl Future for ObjectCall {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Reply> {
        self.ticket.poll(context).map(|completion| completion.into_reply(self.is_write))
    }
}

impl PeerBackend {
    pub(super) fn new(port: Arc<Port>, settings: Settings) -> PeerBackend {
        PeerBackend { port, settings }
    }

    /// Fails if the peer takes no new work.
    pub(super) async fn check_admission(&self) -> Result<(), Failure> {
        self.port.query(Query::Admission).await.ok_or_else(|| Completion::Rejected.failure(false))?
    }
}

impl Backend for PeerBackend {
    type Runtime = SystemRuntime;

    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        self.start(request)
    }

    fn transact(&self, transaction: TransactionRequest) -> impl Future<Output = TransactionResult> {
        let mut ticket = self.port.submit(LaneId::DEFAULT, NATIVE, Work::Objects(Box::new(Call::Transaction(transaction))));
        poll_fn(move |context| ticket.poll(context).map(|completion| completion.into_transaction_reply(true)))
    }

    fn requester(&self) -> Option<SharedRequester> {
        current_requester()
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}

impl ObjectBackend for PeerBackend {
    type Call = ObjectCall;

    fn start(&self, request: Request) -> ObjectCall {
        let is_write = !matches!(request, Request::Read(_));
        let is_chunk = |key: &[u8]| matches!(InternalKey::parse(key), Some(InternalKey::Chunk(..)));
        let lane = match &request {
            Request::Write(write) if write.body().is_some() && is_chunk(&write.key) => LaneId::CHUNK_WRITES,
            Request::Read(read) if is_chunk(&read.key) => LaneId::CHUNK_READS,
            _ => LaneId::DEFAULT,
        };
        let ticket = self.port.submit(lane, NATIVE, Work::Objects(Box::new(Call::Request(request))));
        ObjectCall { ticket: ticket.into_owned(self.port.clone()), is_write }
    }

    async fn partitions_to_collect(&self) -> Vec<(PartitionId, bool)> {
        self.port.query(Query::PartitionsToCollect).await.unwrap_or_default()
    }

    async fn list_internal(&self, partition: PartitionId, after: Bytes) -> Option<Vec<(Bytes, u64)>> {
        self.port.query(|responder| Query::ListInternal(partition, after, responder)).await?
    }

    async fn list_group(&self, partition: PartitionId, group: KeyGroup) -> Option<Vec<(Bytes, u64)>> {
        self.port.query(|responder| Query::ListGroup(partition, group, responder)).await?
    }

    async fn watch_manifest(&self, key: Bytes, id: ObjectId) {
        self.port.query(|responder| Query::WatchManifest(key, id, responder)).await;
    }

    async fn exchange_changes(&self, retired: Vec<ObjectId>) -> ObjectChanges {
        self.port.query(|responder| Query::ObjectChanges(retired, responder)).await.unwrap_or_default()
    }

    fn random(&self) -> u128 {
        rand::random()
    }

    fn settings(&self) -> Settings {
        Settings { window: self.settings.window * self.port.window_factor(), ..self.settings }
    }
}

/// Runs the garbage collector until the server stops.
pub(in crate::server) async fn collect_garbage(driver: SharedDriver) {
    let Objects { backend, lifecycle, .. } = driver.borrow().frontends.objects().clone();
    let report = |usage: ObjectUsage| {
        let mut driver = driver.borrow_mut();
        driver.peer.report_pending_chunks(usage.pending_bytes);
        driver.object_usage = usage;
    };
    tokio::select! {
        () = lifecycle.stopping() => {}
        () = Collector::run(backend, report) => {}
    }
}
