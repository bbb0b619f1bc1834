//! The driver's side of the in-process interface: it takes the frontends' calls and delivers the responses.

use super::access::Access;
use super::completions::{Completions, Recipient};
use super::driver::{Driver, SharedDriver};
use super::ledger::Class;
use super::lifecycle::Lifecycle;
use super::local_client::LocalClient;
use super::mailboxes::Mailboxes;
use super::monitor::Monitor;
use super::objects::Objects;
use super::port::{Admitted, Batch, Port, Query, Work};
use super::workers::Worker;
use crate::limits::{self, LARGE_READ_COST_MIN, REPLY_BYTES_PER_COST};
use crate::message::Request;
use crate::ops::redis::SerialUsage;
use crate::peer::{Call, Event, Origin};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_local;

/// The driver's state for all frontends.
pub(super) struct Frontends {
    pub(super) completions: Completions,
    lifecycle: Lifecycle,
    objects: Objects,
    access: Arc<Access>,
    /// The client from which all others are made.
    template: LocalClient,
    registered: Vec<LocalClient>,
    /// The number of times that all calls were failed.
    disconnects: u64,
}

/// The receiving end of a port. Dropping it fails all calls.
struct Calls(Arc<Port>);

impl Drop for Calls {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Frontends {
    /// `port` is that of the core's thread.
    pub(super) fn new(
        port: Arc<Port>,
        workers: Arc<[Worker]>,
        lifecycle: Lifecycle,
        objects: Objects,
        access: Arc<Access>,
    ) -> Frontends {
        let others = workers.iter().map(|worker| worker.port.clone()).filter(|other| !Arc::ptr_eq(other, &port));
        let completions = Completions::new(std::iter::once(port.clone()).chain(others), objects.ledger().clone());
        let template = LocalClient::new(port, lifecycle.watch(), objects.clone(), access.clone(), workers);
        Frontends { completions, lifecycle, objects, access, template, registered: Vec::new(), disconnects: 0 }
    }

    /// True if no call is queued or running.
    pub(super) fn is_idle(&self) -> bool {
        self.completions.ports().all(|port| port.is_idle())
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

    pub(super) fn mailboxes(&self) -> &Mailboxes {
        self.template.mailboxes()
    }

    #[inline]
    pub(super) fn monitor(&self) -> &Arc<Monitor> {
        self.template.monitor()
    }

    pub(super) fn serial_usage(&self) -> Option<&Arc<SerialUsage>> {
        self.template.serial_usage()
    }

    /// True if there are serial databases, and they take the memory that is free instead of a fixed part.
    pub(super) fn is_serial_memory_shared(&self) -> bool {
        self.template.serial_databases().is_some_and(|databases| databases.settings.shared_peer_bytes.is_some())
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

    pub(super) fn is_draining(&self) -> bool {
        self.lifecycle.is_stopping()
    }

    pub(super) fn set_stepped_back(&self, has_stepped_back: bool) {
        self.lifecycle.set_stepped_back(has_stepped_back);
    }

    /// Signals the frontends to close all connections.
    pub(super) fn disconnect_all(&mut self) {
        // First, so that each connection has noticed by the time that its port accepts calls again.
        self.lifecycle.disconnect();
        self.completions.fail_all();
        self.disconnects += 1;
    }
}

/// Spawns the tasks that pass the calls and queries of each port to the driver.
pub(super) fn serve_ports(driver: &SharedDriver) {
    for (index, port) in (0..).zip(driver.borrow().frontends.completions.ports()) {
        spawn_local(serve_port(driver.clone(), index, Calls(port.clone())));
    }
}

async fn serve_port(driver: SharedDriver, index: u8, calls: Calls) {
    /// Smaller reads together stay within the limit of their lane.
    const PACED_COST_MIN: u32 = ((512 << 10) / REPLY_BYTES_PER_COST) as u32;

    let port = &calls.0;
    let ledger = driver.borrow().ledger.clone();
    let mut batch = Batch::default();
    let mut backlog_since = None;
    loop {
        poll_fn(|context| port.poll_batch(context, &mut batch)).await;
        let disconnects = driver.borrow().frontends.disconnects;
        for query in batch.queries.drain(..) {
            answer(&mut driver.borrow_mut(), query);
        }
        if !batch.calls.is_empty() {
            yield_to_log(&driver, &mut backlog_since).await;
        }

        let mut requests = 0;
        for call in batch.calls.drain(..) {
            // The sockets are polled between large reads, even if those need no other peer.
            if matches!(call.work, Work::LargeRead(..) | Work::LargeWrite(..)) {
                tokio::task::yield_now().await;
            }
            if matches!(call.work, Work::LargeRead(_, PACED_COST_MIN..) | Work::Listing(..)) && ledger.is_pacing() {
                spawn_local(admit_paced(driver.clone(), index, call, disconnects));
                continue;
            }
            requests += admit(&mut driver.borrow_mut(), index, call, disconnects);
            if requests >= limits::PORT_REQUESTS_PER_TURN {
                requests = 0;
                tokio::task::yield_now().await;
            }
        }
        if !batch.unlocks.is_empty() {
            driver.borrow_mut().enqueue(Event::Unlock(std::mem::take(&mut batch.unlocks)));
        }
        for subscriber in batch.departures.drain(..) {
            driver.borrow_mut().enqueue(Event::SubscriberGone(subscriber));
        }
        // Callers on other threads could otherwise keep this task from ever yielding.
        tokio::task::coop::consume_budget().await;
        yield_to_eviction(&driver).await;
    }
}

/// Admits a large read in its turn among the overdrafts. It has a task of its own, so that the port's other calls go on.
async fn admit_paced(driver: SharedDriver, port: u8, call: Admitted, disconnects: u64) {
    let ledger = driver.borrow().ledger.clone();
    ledger.pace_overdraft().await;
    admit(&mut driver.borrow_mut(), port, call, disconnects);
}

/// Backpressure: clients that write faster than a cache is evicted wait, instead of running out of memory.
pub(super) async fn yield_to_eviction(driver: &SharedDriver) {
    const PAUSE: Duration = Duration::from_millis(2);
    const PAUSES_MAX: usize = 50;

    for _ in 0..PAUSES_MAX {
        if !driver.borrow().peer.is_eviction_behind() {
            return;
        }
        Box::pin(tokio::time::sleep(PAUSE)).await;
    }
}

/// Backpressure: clients that write faster than a link carries their writes wait, instead of overflowing it.
pub(super) async fn yield_to_links(driver: &SharedDriver) {
    const PAUSE: Duration = Duration::from_millis(2);

    while driver.borrow().has_congested_link {
        Box::pin(tokio::time::sleep(PAUSE)).await;
    }
}

/// Backpressure: clients that write faster than the disk wait, instead of being refused. `since` is when the backlog became high.
///
/// A disk that has stalled delays calls only once. After that they are admitted, and get a quick refusal if the backlog is full.
async fn yield_to_log(driver: &SharedDriver, since: &mut Option<Instant>) {
    const PAUSE: Duration = Duration::from_millis(1);
    const WAIT_MAX: Duration = Duration::from_secs(2);

    while driver.borrow().peer.store().is_write_backlog_high() {
        if since.get_or_insert_with(Instant::now).elapsed() >= WAIT_MAX {
            return;
        }
        Box::pin(tokio::time::sleep(PAUSE)).await;
    }
    *since = None;
}

/// Passes work to the driver, and returns its number of requests.
#[inline]
fn admit(driver: &mut Driver, port: u8, Admitted { id, frontend, work }: Admitted, disconnects: u64) -> usize {
    let (from, call) = match work {
        // The peer may notice a long pause meanwhile. The calls from before it must not run then.
        _ if driver.frontends.disconnects != disconnects => return 0,
        // The caller of a write may hold its lock, and then must not wait.
        Work::Call(call) if !call.is_write() => match reserve(driver, Recipient(port), id, call) {
            Ok(call) => (Recipient(port).origin(id), *call),
            Err(work) => return defer(driver, port, Admitted { id, frontend, work }),
        },
        Work::LargeRead(call, cost) | Work::Listing(call, cost) => {
            let charge = driver.ledger.charge(Class::Reads, REPLY_BYTES_PER_COST * cost as usize);
            driver.frontends.completions.push_charge(Recipient(port), id, charge);
            (Recipient(port).origin(id), *call)
        }
        Work::Call(call) | Work::LargeWrite(call, _) => (Recipient(port).origin(id), *call),
        Work::Objects(call) => (Origin { client: Origin::OBJECTS_CLIENT, request: id }, *call),
        Work::Locked(call) => {
            let call = Call::Locked(call);
            if let Some(cost) = read_cost(driver, &call).filter(|cost| *cost as usize >= LARGE_READ_COST_MIN) {
                return defer(driver, port, Admitted { id, frontend, work: Work::LargeWrite(Box::new(call), cost) });
            }
            (Recipient(port).origin(id), call)
        }
    };

    let weight = call.weight();
    driver.admit(from, frontend, call);
    weight
}

/// Takes the memory of a read or a scan, until its caller has the response. The error is the work that must wait for its turn.
#[inline]
fn reserve(driver: &mut Driver, port: Recipient, id: u64, call: Box<Call>) -> Result<Box<Call>, Work> {
    let listing_bytes = call.request().and_then(Request::listing_bytes);
    let bytes = match listing_bytes {
        Some(bytes) => bytes,
        None => match read_cost(driver, &call) {
            None => return Ok(call),
            // The gate of a Redis connection then decides, since its replies may wait there for long.
            Some(cost) if cost as usize >= LARGE_READ_COST_MIN || driver.ledger.is_crowded(Class::Redis) => {
                return Err(Work::LargeRead(call, cost));
            }
            Some(cost) => REPLY_BYTES_PER_COST * cost as usize,
        },
    };

    let cost = (bytes / REPLY_BYTES_PER_COST) as u32;
    match driver.ledger.try_take(Class::Reads, bytes) {
        Some(charge) => driver.frontends.completions.push_charge(port, id, charge),
        None if listing_bytes.is_some() => return Err(Work::Listing(call, cost)),
        None => return Err(Work::LargeRead(call, cost)),
    }
    Ok(call)
}

/// Hands a call back to its port. Returns its number of requests.
#[cold]
fn defer(driver: &mut Driver, port: u8, call: Admitted) -> usize {
    driver.frontends.completions.push_deferred(Recipient(port), call);
    driver.signals.request_flush();
    1
}

/// `None` also if the call is about to be refused.
#[inline]
fn read_cost(driver: &mut Driver, call: &Call) -> Option<u32> {
    driver.check_admission().ok()?;
    driver.peer.read_cost(call).map(|cost| u32::try_from(cost).unwrap_or(u32::MAX))
}

/// The caller may have stopped waiting.
fn answer(driver: &mut Driver, query: Query) {
    match query {
        Query::Metrics(responder) => drop(responder.send(driver.metrics())),
        Query::Usage(responder) => drop(responder.send(driver.usage())),
        Query::RingReport(responder) => drop(responder.send(driver.peer.ring_report())),
        Query::Readiness(responder) => drop(responder.send(driver.readiness())),
        Query::Survey(responder) => driver.surveys.push(responder),
        Query::Activity(responder) => driver.surveys.push_with_activity(responder),
        Query::KeyCounts(responder) => driver.surveys.push_count(responder),
        Query::SampleKey(database, fraction, responder) => drop(responder.send(driver.peer.store().sample_key(database, fraction))),
        Query::Admission(responder) => drop(responder.send(driver.check_admission())),
        Query::ObjectUsage(responder) => drop(responder.send(driver.object_usage)),
        Query::HttpAddressOfOwner(key, responder) => drop(responder.send(driver.http_address_of_owner(&key))),
        Query::AnnounceRedisAddress(port, address, responder) => drop(responder.send(driver.announce_redis_address(port, address))),
        Query::RedisAddresses(port, responder) => drop(responder.send(driver.redis_addresses(port))),
        Query::ChooseMaster(port, scope, responder) => drop(responder.send(driver.choose_master(port, scope))),
        Query::HasSubstitute(port, responder) => drop(responder.send(driver.substitute(port).is_some())),
        Query::ReportDiversion(port, responder) => {
            driver.report_diversion(port);
            _ = responder.send(());
        }
        Query::ReportReferral(member, responder) => {
            driver.report_referral(member);
            _ = responder.send(());
        }
        Query::PartitionsToCollect(responder) => drop(responder.send(driver.peer.partitions_to_collect())),
        Query::ListInternal(partition, after, responder) => {
            drop(responder.send(driver.list_loading(|peer| peer.list_internal(partition, &after))))
        }
        Query::ListGroup(partition, group, responder) => {
            drop(responder.send(driver.list_loading(|peer| peer.list_group(partition, group))))
        }
        Query::WatchManifest(key, id, responder) => {
            driver.peer.watch_manifest(&key, id);
            _ = responder.send(());
        }
        Query::ObjectChanges(retired, responder) => drop(responder.send(driver.peer.exchange_object_changes(retired))),
    }
}
