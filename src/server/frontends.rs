//! The driver's side of the in-process interface: it takes the frontends' calls and delivers the responses.

use super::access::Access;
use super::driver::{Driver, SharedDriver};
use super::lifecycle::Lifecycle;
use super::local_client::{LocalClient, Query};
use super::objects::Objects;
use super::port::{Admitted, Completion, Port};
use crate::limits;
use crate::message::{Reply, TransactionReply};
use crate::peer::{Origin, Response};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The driver's state for all frontends, including their pending responses.
pub(super) struct Frontends {
    port: Arc<Port>,
    /// The pending calls of the object layer.
    object_replies: HashMap<u64, oneshot::Sender<Reply>>,
    object_transactions: HashMap<u64, oneshot::Sender<TransactionReply>>,
    last_id: u64,
    lifecycle: Lifecycle,
    objects: Objects,
    access: Arc<Access>,
    /// The client from which all others are made.
    template: LocalClient,
    registered: Vec<LocalClient>,
}

/// The receiving end of all frontends' clients. Dropping it fails their calls.
pub(super) struct Calls {
    port: Arc<Port>,
    queries: mpsc::Receiver<Query>,
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.port.close();
    }
}

impl Frontends {
    /// `bytes_max` is the connection memory limit per frontend, in bytes.
    pub(super) fn new(bytes_max: usize, lifecycle: Lifecycle, objects: Objects, access: Arc<Access>) -> (Calls, Frontends) {
        let (port, (sender, queries)) = (Arc::new(Port::default()), mpsc::channel(limits::FRAMES_PER_BATCH_MAX));
        let frontends = Frontends {
            template: LocalClient::new((port.clone(), sender), lifecycle.watch(), objects.clone(), access.clone(), bytes_max),
            port: port.clone(),
            object_replies: HashMap::new(),
            object_transactions: HashMap::new(),
            last_id: 0,
            lifecycle,
            objects,
            access,
            registered: Vec::new(),
        };
        (Calls { port, queries }, frontends)
    }

    /// Registers a frontend and returns its client.
    pub(super) fn register(&mut self, name: &'static str) -> LocalClient {
        let client = self.client(name);
        self.registered.push(client.clone());
        client
    }

    /// A client whose connections are not counted.
    pub(super) fn client(&self, name: &'static str) -> LocalClient {
        self.template.named(name)
    }

    pub(super) fn objects(&self) -> &Objects {
        &self.objects
    }

    pub(super) fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Open connections per frontend.
    pub(super) fn connections(&self) -> impl Iterator<Item = (&'static str, usize)> {
        self.registered.iter().map(|client| (client.name(), client.connections()))
    }

    /// Registers a request of the object layer.
    pub(super) fn add_object_request(&mut self, responder: oneshot::Sender<Reply>) -> Origin {
        self.last_id += 1;
        self.object_replies.insert(self.last_id, responder);
        Origin { client: Origin::OBJECTS_CLIENT, request: self.last_id }
    }

    /// Registers a transaction of the object layer.
    pub(super) fn add_object_transaction(&mut self, responder: oneshot::Sender<TransactionReply>) -> Origin {
        self.last_id += 1;
        self.object_transactions.insert(self.last_id, responder);
        Origin { client: Origin::OBJECTS_CLIENT, request: self.last_id }
    }

    /// Delivers a response if its caller is still waiting.
    #[inline]
    pub(super) fn respond(&mut self, to: Origin, response: Response) {
        match response {
            _ if to.client != Origin::OBJECTS_CLIENT => self.port.complete(to.request, Completion::Response(response)),
            Response::Request(reply) => drop(self.object_replies.remove(&to.request).map(|responder| responder.send(reply))),
            Response::Transaction(reply) => {
                drop(self.object_transactions.remove(&to.request).map(|responder| responder.send(reply)))
            }
            Response::Admin(_) => {}
        }
    }

    /// Whether no response is pending.
    pub(super) fn is_empty(&self) -> bool {
        self.port.is_idle() && self.object_replies.is_empty() && self.object_transactions.is_empty()
    }

    /// Signals the frontends to stop accepting clients.
    pub(super) fn begin_drain(&self) {
        self.lifecycle.stop();
    }

    /// Signals the frontends to close all connections.
    pub(super) fn disconnect_all(&mut self) {
        self.port.fail_all();
        self.object_replies.clear();
        self.object_transactions.clear();
        self.lifecycle.disconnect();
    }
}

/// Forwards the frontends' calls to the driver, for as long as the server runs.
pub(super) async fn serve_frontends(driver: SharedDriver, mut calls: Calls) {
    let mut batch = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(query) = calls.queries.recv() => answer(&mut driver.borrow_mut(), query),
            () = poll_fn(|context| calls.port.poll_admit(context, &mut batch, limits::INPUTS_PER_BATCH_MAX)) => {
                let mut driver = driver.borrow_mut();
                for Admitted { id, frontend, call } in batch.drain(..) {
                    driver.on_frontend_call(id, frontend, call);
                }
            }
        }
        // Callers on other threads could otherwise keep this task from ever yielding.
        tokio::task::coop::consume_budget().await;
    }
}

/// The caller may have stopped waiting.
fn answer(driver: &mut Driver, query: Query) {
    match query {
        Query::Metrics(responder) => drop(responder.send(driver.metrics())),
        Query::Usage(responder) => drop(responder.send(driver.usage())),
        Query::RingReport(responder) => drop(responder.send(driver.peer.ring_report())),
        Query::Survey(responder) => driver.surveys.push(responder),
    }
}
