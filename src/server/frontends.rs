//! The driver's side of the in-process interface: it takes the frontends' calls and delivers the responses.

use super::access::Access;
use super::driver::{Driver, SharedDriver};
use super::lifecycle::Lifecycle;
use super::local_client::LocalClient;
use super::objects::Objects;
use super::port::{Admitted, Port, Query};
use crate::limits;
use crate::membership::PROTOCOL;
use crate::peer::Event;
use std::future::poll_fn;
use std::sync::Arc;

/// The driver's state for all frontends.
pub(super) struct Frontends {
    pub(super) port: Arc<Port>,
    lifecycle: Lifecycle,
    objects: Objects,
    access: Arc<Access>,
    /// The client from which all others are made.
    template: LocalClient,
    registered: Vec<LocalClient>,
    /// The number of times that all calls were failed.
    disconnects: u64,
}

/// The receiving end of the port. Dropping it fails all calls.
pub(super) struct Calls(Arc<Port>);

impl Drop for Calls {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Frontends {
    /// `bytes_max` is the connection memory limit per frontend, in bytes.
    pub(super) fn new(
        port: Arc<Port>,
        bytes_max: usize,
        lifecycle: Lifecycle,
        objects: Objects,
        access: Arc<Access>,
    ) -> (Calls, Frontends) {
        let template = LocalClient::new(port.clone(), lifecycle.watch(), objects.clone(), access.clone(), bytes_max);
        (Calls(port.clone()), Frontends { port, lifecycle, objects, access, template, registered: Vec::new(), disconnects: 0 })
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

    /// Signals the frontends to stop accepting clients.
    pub(super) fn begin_drain(&self) {
        self.lifecycle.stop();
    }

    /// Signals the frontends to close all connections.
    pub(super) fn disconnect_all(&mut self) {
        self.port.fail_all();
        self.disconnects += 1;
        self.lifecycle.disconnect();
    }
}

/// Passes the port's calls and queries to the driver, for as long as the server runs.
pub(super) async fn serve_port(driver: SharedDriver, calls: Calls) {
    let mut batch = Vec::new();
    loop {
        let queries = poll_fn(|context| calls.0.poll_admit(context, &mut batch, limits::INPUTS_PER_BATCH_MAX)).await;
        {
            let mut driver = driver.borrow_mut();
            let disconnects = driver.frontends.disconnects;
            queries.into_iter().for_each(|query| answer(&mut driver, query));
            for Admitted { from, frontend, call } in batch.drain(..) {
                // The peer may notice a long pause meanwhile. The calls from before it must not run then.
                if driver.frontends.disconnects == disconnects {
                    driver.admit(from, frontend, PROTOCOL, call);
                }
            }
            if let Some(unlocks) = calls.0.take_unlocks() {
                driver.enqueue(Event::Unlock(unlocks));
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
        Query::Admission(responder) => drop(responder.send(driver.check_admission())),
        Query::ObjectUsage(responder) => drop(responder.send(driver.object_usage)),
        Query::HttpAddressOfOwner(key, responder) => drop(responder.send(driver.http_address_of_owner(&key))),
        Query::PartitionsToCollect(responder) => drop(responder.send(driver.peer.partitions_to_collect())),
        Query::ListInternal(partition, after, responder) => drop(responder.send(driver.list_internal(partition, &after))),
    }
}
