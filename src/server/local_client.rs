//! The in-process interface used by the HTTP and RESP frontends.
//!
//! A frontend sends the coordinator the same requests as a native client, so all frontends have the same guarantees. It never
//! accesses the peer directly.

use super::ClientRouting;
use super::access::{Access, Principal};
use super::ledger::Ledger;
use super::lifecycle::LifecycleWatch;
use super::mailboxes::{Mailboxes, Subscriber};
use super::monitor::Monitor;
use super::objects::Objects;
use super::port::{Completion, LaneId, Port, Query, ReadGate, RedisPort, Ticket, Work};
use super::readiness::{Ability, Obstacle, Readiness};
use super::succession::MasterScope;
use super::survey::Survey;
use super::workers::Worker;
use crate::auth::Action;
use crate::limits::CHANNEL_WINDOW_BYTES;
use crate::membership::RingReport;
use crate::message::changes::{ChangesRequest, ChangesResult};
use crate::message::channel::{ChannelCall, ChannelReply};
use crate::message::lock::{LockId, LockNeed, LockRequest, LockedCall};
use crate::message::update::{Locking, UpdateCall, UpdateReply};
use crate::message::values::BriefReply;
use crate::message::{DatabaseId, Failure, Reply, Request, TransactionRequest, TransactionResult};
use crate::ops::redis::{SerialDatabases, SerialUsage};
use crate::peer::Call;
use crate::ring::MemberId;
use crate::ring::database::DatabaseSize;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::net::TcpListener;

/// The name of the frontend that serves the serial databases.
pub(crate) const SERIAL_FRONTEND: &str = "resp-serial";

/// A frontend's client for the coordinator in this process. It checks each call against the rights of its principal.
#[derive(Clone, Debug)]
pub struct LocalClient {
    name: &'static str,
    pub(super) port: Arc<Port>,
    lane: LaneId,
    /// For calls that wait for a lock. In the same lane, they could keep out the requests of its holder.
    lock_lane: LaneId,
    /// For transactions, which wait for their deadline if their proposer fails silently.
    transaction_lane: LaneId,
    /// For those of them that write.
    commit_lane: LaneId,
    /// For publishers, which wait for a slow link, and subscribers.
    channel_lane: LaneId,
    lifecycle: LifecycleWatch,
    objects: Objects,
    open: Arc<AtomicUsize>,
    common: Arc<Common>,
    read_gate: Option<Arc<dyn ReadGate>>,
}

/// The state that all local clients share.
#[derive(Debug)]
struct Common {
    access: Arc<Access>,
    workers: Arc<[Worker]>,
    mailboxes: Arc<Mailboxes>,
    monitor: Arc<Monitor>,
    last_lock_id: AtomicU64,
    serial_databases: OnceLock<Arc<SerialDatabases>>,
    /// The ability that each open frontend needs in order to take clients, by its name.
    needed_abilities: Mutex<BTreeMap<&'static str, Ability>>,
}

/// The response to a request that has been submitted.
#[derive(Debug)]
#[must_use]
pub(crate) struct PendingReply<'a>(Pending<'a>);

#[derive(Debug)]
enum Pending<'a> {
    Ready(Option<Box<Reply>>),
    Submitted { ticket: Ticket<&'a Port>, client: &'a LocalClient, is_write: bool },
}

impl From<Reply> for PendingReply<'_> {
    fn from(reply: Reply) -> Self {
        PendingReply(Pending::Ready(Some(Box::new(reply))))
    }
}

impl Future for PendingReply<'_> {
    type Output = Reply;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Reply> {
        Poll::Ready(match &mut self.0 {
            Pending::Ready(reply) => *reply.take().expect("a future is not polled after it completes"),
            Pending::Submitted { ticket, client, is_write } => {
                let mut reply = ready!(client.poll_ticket(ticket, context)).into_reply(*is_write);
                client.principal().redact(&mut reply);
                reply
            }
        })
    }
}

/// Guard that counts one open frontend connection until dropped.
#[derive(Debug)]
pub struct ConnectionGuard(Arc<AtomicUsize>);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Memory use and key counts of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Usage {
    /// Resident memory of the process in bytes, or the peer's own estimate where the system does not report it.
    pub resident_bytes: u64,
    /// Keys in this replica, including expired ones that have not been reclaimed yet.
    pub keys: u64,
    /// How many of `keys` have an expiry time.
    pub expiring_keys: u64,
    /// True if the peer syncs each write before it acknowledges it.
    pub(crate) syncs_writes: bool,
    /// See `Peer::expired_keys`.
    pub(crate) expired_keys: u64,
    /// See `Peer::evicted_keys`.
    pub(crate) evicted_keys: Option<u64>,
    pub(crate) databases: [DatabaseSize; DatabaseId::COUNT],
}

/// A frontend's name, listen address and server function.
pub struct Gateway {
    /// The frontend's name, which is also its flag: `http` or `resp`.
    pub name: &'static str,
    /// Listen address, as `HOST:PORT`. Port 0 selects a free port.
    pub listen: String,
    /// Allows a non-loopback listen address without TLS and tokens.
    pub insecure: bool,
    /// Serves clients until [`LocalClient::stopping`] completes and all pending responses are sent.
    pub serve: Serve,
}

/// Serves a listener, starting on the peer's own thread. The last argument is the maximum number of concurrent connections.
pub type Serve = Box<dyn FnOnce(TcpListener, LocalClient, usize) -> Pin<Box<dyn Future<Output = ()>>>>;

impl LocalClient {
    /// A client with the rights of the principal of `objects`.
    pub(super) fn new(
        port: Arc<Port>,
        lifecycle: LifecycleWatch,
        objects: Objects,
        access: Arc<Access>,
        workers: Arc<[Worker]>,
    ) -> LocalClient {
        let lane = LaneId::DEFAULT;
        let open = Arc::default();
        let mailboxes = Arc::new(Mailboxes::new(objects.ledger().clone()));
        let common = Arc::new(Common {
            monitor: Arc::default(),
            access,
            workers,
            mailboxes,
            last_lock_id: AtomicU64::new(0),
            serial_databases: OnceLock::new(),
            needed_abilities: Mutex::default(),
        });
        LocalClient {
            name: "",
            port,
            lane,
            lock_lane: lane,
            transaction_lane: lane,
            commit_lane: lane,
            channel_lane: lane,
            lifecycle,
            objects,
            open,
            common,
            read_gate: None,
        }
    }

    /// The threads that serve connections. There is at least one.
    pub(crate) fn workers(&self) -> &[Worker] {
        &self.common.workers
    }

    /// A client without limits, for use on a worker's thread.
    pub(crate) fn on(&self, worker: &Worker) -> LocalClient {
        let lane = LaneId::DEFAULT;
        LocalClient {
            port: worker.port.clone(),
            lane,
            lock_lane: lane,
            transaction_lane: lane,
            commit_lane: lane,
            channel_lane: lane,
            ..self.clone()
        }
    }

    /// A client for the frontend of this name, with its own count of connections.
    pub(super) fn named(&self, name: &'static str) -> LocalClient {
        LocalClient { name, open: Arc::default(), ..self.clone() }
    }

    /// A client that, with its clones, has at most `count` requests in the peer, and as many transactions and calls that request
    /// locks. Others wait, and are cancelled if they are dropped. Only such a client may request locks or subscribe.
    pub(crate) fn limited_to(self, count: usize) -> LocalClient {
        let [lane, lock_lane, transaction_lane, channel_lane] = std::array::from_fn(|_| self.port.add_lane(count));
        LocalClient { lane, lock_lane, transaction_lane, commit_lane: transaction_lane, channel_lane, ..self }
    }

    /// Exempts the transactions that write from the limit.
    pub(crate) fn with_unlimited_commits(self) -> LocalClient {
        LocalClient { commit_lane: LaneId::DEFAULT, ..self }
    }

    /// Makes each large read wait until the gate admits it.
    pub(crate) fn with_read_gate(self, gate: Arc<dyn ReadGate>) -> LocalClient {
        LocalClient { read_gate: Some(gate), ..self }
    }

    pub(crate) fn read_gate(&self) -> Option<&Arc<dyn ReadGate>> {
        self.read_gate.as_ref()
    }

    /// Waits until the gate admits replies of this many bytes. The caller must hold no lock.
    pub(crate) async fn wait_for_room(&self, bytes: usize) {
        let Some(gate) = &self.read_gate else { return };
        poll_fn(|context| if gate.admits_replies(bytes, context.waker()) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    #[inline]
    fn poll_ticket(&self, ticket: &mut Ticket<&Port>, context: &Context<'_>) -> Poll<Completion> {
        ticket.poll_read(context, self.read_gate.as_deref())
    }

    /// How many times their usual size a frontend's windows need, given the round trips between peers.
    #[inline]
    pub(crate) fn window_factor(&self) -> usize {
        self.port.window_factor()
    }

    /// See `Peer::hybrid_ms`. It is at least as recent as the last response.
    pub(crate) fn peer_hybrid_ms(&self) -> Option<u64> {
        self.port.hybrid_ms()
    }

    /// True once the peer has formed or joined a cluster.
    pub(crate) fn has_cluster(&self) -> bool {
        self.port.has_cluster()
    }

    pub(crate) fn connections(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// The most that a connection should read at once. Its buffer keeps that size, so all of them share a part of the memory.
    pub(crate) fn read_bytes_max(&self) -> usize {
        const READ_BUFFER_SHARE: usize = 32;

        let share = self.ledger().memory_bytes() / READ_BUFFER_SHARE / self.connections().max(1);
        share.clamp(super::READ_BYTES_MIN, crate::limits::SOCKET_READ_BYTES_MAX)
    }

    /// Sends a request to the local peer and waits for the response, which arrives within the request's timeout. Errors are
    /// returned as `Reply::Failed`. Dropping the future does not cancel a submitted request.
    pub async fn call(&self, request: Request) -> Reply {
        self.submit(request).await
    }

    /// Like [`LocalClient::call`], but submits the request at once, so that the future need not hold it.
    #[inline]
    pub(crate) fn submit(&self, request: Request) -> PendingReply<'_> {
        self.submit_as(request, |request| Work::Call(Box::new(Call::Request(request))))
    }

    /// Like [`LocalClient::submit`], for a read or write under a lock that the caller has.
    pub(crate) fn submit_locked(&self, request: Request) -> PendingReply<'_> {
        self.submit_as(request, |request| Work::Locked(Box::new(LockedCall::Run(request))))
    }

    /// Submits reads as one call. If one is not allowed, all fail.
    #[inline]
    pub(crate) fn submit_reads(&self, keys: Vec<Bytes>) -> impl Future<Output = Vec<BriefReply>> {
        let authorized = keys.iter().try_for_each(|key| self.principal().authorize(Action::Read(key)));
        self.submit_batch(self.lane, authorized, Call::Reads(keys), Completion::into_brief_replies)
    }

    /// Like [`LocalClient::submit_reads`], for updates. The right to write a key includes that to read it.
    #[inline]
    pub(crate) fn submit_updates(&self, call: UpdateCall) -> impl Future<Output = Vec<UpdateReply>> {
        let authorized = call.updates.iter().try_for_each(|update| self.principal().authorize(Action::Write(&update.key)));
        let lane = if call.locking == Locking::Acquire { self.lock_lane } else { self.lane };
        self.submit_batch(lane, authorized, Call::Updates(call), Completion::into_update_replies)
    }

    #[inline]
    fn submit_batch<T: Clone + From<Failure>>(
        &self,
        lane: LaneId,
        authorized: Result<(), Failure>,
        call: Call,
        into_replies: fn(Completion, usize) -> Vec<T>,
    ) -> impl Future<Output = Vec<T>> {
        let count = call.weight();
        let mut submitted = authorized.map(|()| self.port.submit(lane, self.name, Work::Call(Box::new(call))));
        poll_fn(move |context| match &mut submitted {
            Ok(ticket) => self.poll_ticket(ticket, context).map(|completion| into_replies(completion, count)),
            Err(denied) => Poll::Ready(vec![denied.clone().into(); count]),
        })
    }

    /// Waits for a lock, or until a fault makes that pointless. The caller must have the right to write its keys.
    pub(crate) async fn acquire(&self, lock: LockRequest) -> bool {
        let mut ticket = self.port.submit(self.lock_lane, self.name, Work::Locked(Box::new(LockedCall::Acquire(lock))));
        poll_fn(|context| ticket.poll(context)).await.is_ordered()
    }

    /// Runs a transaction under the shared locks of its keys.
    pub(crate) async fn submit_locked_transaction(&self, transaction: TransactionRequest, need: LockNeed) -> TransactionResult {
        self.principal().authorize_transaction(&transaction)?;

        let call = Box::new(LockedCall::Transact(transaction, need));
        let mut ticket = self.port.submit(self.lock_lane, self.name, Work::Locked(call));
        poll_fn(|context| self.poll_ticket(&mut ticket, context)).await.into_transaction_reply(true)
    }

    /// The caller must have authorized it. Calls reach the peer in the order of their first polls.
    pub(crate) async fn submit_channel_call(&self, call: ChannelCall) -> ChannelReply {
        // The holder of a lock counts receivers, and must not wait behind publishers.
        let lane = if matches!(call, ChannelCall::CountReceivers(_)) { self.lane } else { self.channel_lane };
        let publishes = matches!(call, ChannelCall::Publish(_) | ChannelCall::PublishLocally(_) | ChannelCall::PublishElsewhere(_));

        let mut ticket = self.port.submit(lane, self.name, Work::Call(Box::new(Call::Channels(call))));
        let completion = poll_fn(|context| self.poll_ticket(&mut ticket, context)).await;
        if publishes {
            self.mailboxes().catch_up().await;
        }
        completion.into_channel_reply(publishes)
    }

    /// Requests a page of the change feed. A revocation of the token ends its wait.
    pub(crate) async fn changes(&self, request: ChangesRequest) -> ChangesResult {
        self.principal().authorize(Action::of_subject(&request.subject))?;

        // In a limited lane, requests that wait would keep out all others. The peer bounds their memory.
        let mut ticket = self.port.submit(LaneId::DEFAULT, self.name, Work::Call(Box::new(Call::Changes(Box::new(request)))));
        tokio::select! {
            biased;
            denied = self.principal().revoked() => Err(denied),
            completion = poll_fn(|context| self.poll_ticket(&mut ticket, context)) => completion.into_changes(),
        }
    }

    pub(crate) fn has_message_backlog(&self) -> bool {
        self.mailboxes().bytes() as u64 > CHANNEL_WINDOW_BYTES
    }

    pub(crate) fn new_subscriber(&self) -> Subscriber {
        Subscriber::new(self.common.mailboxes.clone(), self.port.clone())
    }

    pub(super) fn mailboxes(&self) -> &Mailboxes {
        &self.common.mailboxes
    }

    #[inline]
    pub(crate) fn monitor(&self) -> &Arc<Monitor> {
        &self.common.monitor
    }

    pub(crate) fn new_lock_id(&self) -> LockId {
        LockId(self.common.last_lock_id.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Releases a lock under which this many commands have run.
    #[inline]
    pub(crate) fn release(&self, id: LockId, commands: u32) {
        self.port.unlock(id, commands);
    }

    #[inline]
    fn submit_as(&self, mut request: Request, into_work: impl FnOnce(Request) -> Work) -> PendingReply<'_> {
        if let Err(failure) = self.principal().authorize_request(&mut request) {
            return Reply::Failed(failure).into();
        }
        let is_write = matches!(request, Request::Write(_) | Request::Form(_));
        let ticket = self.port.submit(self.lane, self.name, into_work(request));
        PendingReply(Pending::Submitted { ticket, client: self, is_write })
    }

    /// Like [`LocalClient::call`], for a transaction.
    pub(crate) async fn submit_transaction(&self, transaction: TransactionRequest) -> TransactionResult {
        self.principal().authorize_transaction(&transaction)?;
        let is_write = !transaction.is_read_only();
        let lane = if is_write { self.commit_lane } else { self.transaction_lane };
        let mut ticket = self.port.submit(lane, self.name, Work::Call(Box::new(Call::Transaction(transaction))));
        poll_fn(|context| self.poll_ticket(&mut ticket, context)).await.into_transaction_reply(is_write)
    }

    /// A client with the rights of `principal`.
    pub(crate) fn acting_as(&self, principal: Principal) -> LocalClient {
        let mut client = self.clone();
        client.objects.principal = principal;
        client
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.objects.principal
    }

    pub(crate) fn access(&self) -> &Access {
        &self.common.access
    }

    /// The frontend's name.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// The service that streams values of any size.
    pub fn objects(&self) -> Objects {
        self.objects.clone()
    }

    /// This peer's metrics, as OpenMetrics text. `None` once it has stopped.
    pub async fn metrics(&self) -> Option<String> {
        self.port.query(Query::Metrics).await
    }

    /// This peer's memory use and key counts. `None` once it has stopped.
    pub async fn usage(&self) -> Option<Usage> {
        self.port.query(Query::Usage).await
    }

    /// This peer's view of the membership. `None` once it has stopped.
    pub async fn ring_report(&self) -> Option<RingReport> {
        self.port.query(Query::RingReport).await
    }

    /// This peer's current abilities. Fails only if it is stopping.
    pub(crate) async fn readiness(&self) -> Result<Readiness, Obstacle> {
        tokio::select! {
            biased;
            () = self.stopping() => Err(Obstacle::Stopping),
            readiness = self.port.query(Query::Readiness) => readiness.ok_or(Obstacle::Stopping),
        }
    }

    /// Records what this client's frontend needs in order to take clients, for the probe of its port.
    pub(crate) fn declare_needed_ability(&self, ability: Ability) {
        self.common.needed_abilities.lock().unwrap_or_else(PoisonError::into_inner).insert(self.name, ability);
    }

    /// The ability that the frontend of this name needs in order to take clients. `None` if the peer does not open it.
    pub(crate) fn ability_needed_by(&self, frontend: &str) -> Option<Ability> {
        self.common.needed_abilities.lock().unwrap_or_else(PoisonError::into_inner).get(frontend).copied()
    }

    /// See [`Readiness::can`].
    pub(crate) async fn can(&self, ability: Ability) -> Result<(), Obstacle> {
        self.readiness().await?.can(ability)
    }

    /// Tells the other members where this peer serves Redis clients. `None` once this peer has stopped.
    pub(crate) async fn announce_redis_address(&self, address: Option<String>) -> Option<Arc<ClientRouting>> {
        self.port.query(|responder| Query::AnnounceRedisAddress(self.redis_port(), address, responder)).await
    }

    /// The `HOST:PORT` that each other member has last announced for this frontend. `None` once this peer has stopped.
    pub(crate) async fn redis_addresses(&self) -> Option<BTreeMap<MemberId, String>> {
        self.port.query(|responder| Query::RedisAddresses(self.redis_port(), responder)).await
    }

    /// Updates this peer's rank, and returns the member at which this frontend's Sentinel clients gather, with its `HOST:PORT`.
    /// `None` if that is no other member. At the sharded port, there is one only while this peer has stepped back.
    pub(crate) async fn choose_master(&self, scope: MasterScope) -> Option<(MemberId, String)> {
        self.port.query(|responder| Query::ChooseMaster(self.redis_port(), scope, responder)).await.flatten()
    }

    /// True if this peer has stepped back, and a member nearby also serves this Redis frontend.
    pub(crate) async fn has_substitute(&self, frontend: &str) -> bool {
        self.port.query(|responder| Query::HasSubstitute(redis_port_of(frontend), responder)).await.unwrap_or(false)
    }

    /// Tells this Redis frontend that a load balancer now sends new connections elsewhere, so that the open ones can follow.
    pub(crate) async fn report_diversion(&self, frontend: &str) {
        self.port.query(|responder| Query::ReportDiversion(redis_port_of(frontend), responder)).await;
    }

    /// Tells a member that a Sentinel client has been sent to it: now, or when the two are linked again.
    pub(crate) async fn report_referral(&self, to: MemberId) {
        self.port.query(|responder| Query::ReportReferral(to, responder)).await;
    }

    /// A recent survey of all members. `None` once this peer has stopped.
    pub(crate) async fn survey(&self) -> Option<Arc<Survey>> {
        self.port.query(Query::Survey).await
    }

    /// Like [`LocalClient::survey`], and has the surveys of the next seconds include the members' activity.
    pub(crate) async fn survey_with_activity(&self) -> Option<Arc<Survey>> {
        self.port.query(Query::Activity).await
    }

    /// The number of keys in each database of the cluster. `None` if a partition has no reachable owner.
    pub(crate) async fn key_counts(&self) -> Option<super::survey::KeyCounts> {
        self.port.query(Query::KeyCounts).await
    }

    /// See `Store::sample_key`. The caller must not reveal it.
    pub(crate) async fn sample_local_key(&self, database: DatabaseId, fraction: f64) -> Option<Bytes> {
        self.port.query(|responder| Query::SampleKey(database, fraction, responder)).await.flatten()
    }

    /// The source of all memory that a frontend holds for its clients.
    #[inline]
    pub(crate) fn ledger(&self) -> &Arc<Ledger> {
        self.objects.ledger()
    }

    /// Lets the peer account for its serial databases.
    pub(crate) fn set_serial_databases(&self, databases: Arc<SerialDatabases>) {
        self.common.serial_databases.get_or_init(|| databases);
    }

    pub(crate) fn serial_databases(&self) -> Option<&Arc<SerialDatabases>> {
        self.common.serial_databases.get()
    }

    pub(super) fn serial_usage(&self) -> Option<&Arc<SerialUsage>> {
        Some(&self.serial_databases()?.usage)
    }

    fn redis_port(&self) -> RedisPort {
        redis_port_of(self.name)
    }

    /// Counts a new connection until the returned guard is dropped.
    pub fn track_connection(&self) -> ConnectionGuard {
        self.open.fetch_add(1, Ordering::Relaxed);
        ConnectionGuard(self.open.clone())
    }

    /// Completes when shutdown begins. New requests are rejected from then on.
    pub async fn stopping(&self) {
        self.lifecycle.stopping().await;
    }

    /// True while this peer has stepped back.
    pub(crate) fn has_stepped_back(&self) -> bool {
        self.lifecycle.has_stepped_back()
    }

    /// Completes when the peer drops all connections after a long process pause. Clients have timed out by then, so requests still
    /// buffered in their connections must not be read.
    pub fn disconnected(&self) -> impl Future<Output = ()> + use<> {
        self.lifecycle.disconnected()
    }
}

fn redis_port_of(frontend: &str) -> RedisPort {
    if frontend == SERIAL_FRONTEND { RedisPort::Serial } else { RedisPort::Sharded }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::KeyStep;
    use crate::server::Config;
    use crate::server::lifecycle::Lifecycle;
    use std::task::{Context, Waker};

    fn client(port: &Arc<Port>, lifecycle: &Lifecycle) -> LocalClient {
        let objects =
            Objects::new(port.clone(), Default::default(), Ledger::new(1 << 20), lifecycle.watch(), Principal::unrestricted());
        let access = Arc::new(Access::new(&Config::default(), Vec::new()));
        LocalClient::new(port.clone(), lifecycle.watch(), objects, access, Arc::new([]))
    }

    #[tokio::test]
    async fn stalled_transactions_leave_a_frontend_its_plain_requests() {
        let (port, lifecycle, context) = (Arc::default(), Lifecycle::default(), &mut Context::from_waker(Waker::noop()));
        let client = client(&port, &lifecycle).limited_to(2);
        let mut stalled = [(); 5].map(|()| Box::pin(client.submit_transaction(TransactionRequest::new([KeyStep::new("k")]))));
        assert!(stalled.iter_mut().all(|transaction| transaction.as_mut().poll(context).is_pending()));
        let _read = client.submit(crate::ops::Read::of("k".into()).into_request());
        let batch = port.take_batch().calls;
        let is_transaction = |work: &Work| matches!(work, Work::Call(call) if matches!(**call, Call::Transaction(_)));
        let transactions = batch.iter().filter(|admitted| is_transaction(&admitted.work)).count();
        assert_eq!((transactions, batch.len()), (2, 3));
    }
}
