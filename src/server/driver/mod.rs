//! The driver's state: the peer and the destinations of its outputs. One thread owns it, and the socket tasks borrow it.

mod access;
mod batch;
mod objects;
mod ring;
mod signals;
mod transactions;

pub(super) use signals::Signals;

use super::access::{Access, Principal, TokenReplica};
use super::clock::Clock;
use super::connection::{BufferBudget, Connection, queue_for_all};
use super::disk::DiskThreads;
use super::frontends::Frontends;
use super::local_client::Usage;
use super::metrics::{self, Queues, RequestMetrics, slot_key};
use super::survey::SurveyRequests;
use crate::auth::Action;
use crate::limits;
use crate::membership::{AdminReply, PROTOCOL};
use crate::message::{Failure, FailureKind, Lsn, Message, Recipients, Reply, Request};
use crate::object::ObjectUsage;
use crate::peer::{DurabilityQueue, HandshakeVerdict, Input, NodeIdentity, Origin, Output, Peer};
use crate::ring::MemberId;
use crate::vclock::Generation;
use crate::wire::{self, ExtensionKind, WireError};
use batch::Queued;
use bytes::BytesMut;
use slotmap::{DefaultKey, Key, SlotMap};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The driver, shared by the tasks of one thread. Never borrow it across an await.
pub(super) type SharedDriver = Rc<RefCell<Driver>>;

/// Batches inputs for the peer and routes its outputs.
pub(super) struct Driver {
    pub(super) peer: Peer,
    me: MemberId,
    pub(super) clock: Clock,
    pub(super) signals: Rc<Signals>,
    /// Inputs for the next batch, in arrival order.
    inbox: Vec<Queued>,
    /// Size of the pending batch, in `Input::parts`.
    batch_size: usize,
    outbox: Vec<Output>,
    clients: SlotMap<DefaultKey, ClientState>,
    pub(super) frontends: Frontends,
    pub(super) access: Arc<Access>,
    pub(super) tokens: TokenReplica,
    pub(super) request_metrics: RequestMetrics,
    pub(super) surveys: Rc<SurveyRequests>,
    /// The garbage collector's last report.
    pub(super) object_usage: ObjectUsage,
    /// The address to which other peers redirect HTTP clients.
    pub(super) http_address: Option<String>,
    links: BTreeMap<MemberId, LinkState>,
    next_link: u64,
    /// An `Output::Members` awaits the end of its batch.
    have_members_changed: bool,
    /// Pending admin requests of the server's own tasks.
    local_admins: SlotMap<DefaultKey, oneshot::Sender<AdminReply>>,
    held_replies: DurabilityQueue<(Origin, Reply)>,
    held_messages: DurabilityQueue<(Recipients, Message)>,
    /// The LSN up to which held outputs have been released.
    released: Lsn,
    /// Connections with queued data for the flusher.
    unflushed: Vec<Rc<Connection>>,
    phase: Phase,
    /// None once the server has stopped.
    disk: Option<DiskThreads>,
    /// Hashes of the refusal reasons already logged.
    logged_refusals: BTreeSet<u64>,
    /// A link with more unsent bytes is closed.
    link_queue_bytes_max: usize,
    /// When resident memory was last measured, in monotonic milliseconds.
    measured_ms: u64,
    /// Bytes of unsent responses and of partially received frames, across all clients.
    pub(super) unsent: BufferBudget,
    pub(super) partial_frames: BufferBudget,
}

/// The server's shutdown phase.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Draining in-flight requests and rejecting new ones.
    Draining,
    /// Flushing the WAL. No other input reaches the peer.
    Stopping,
}

struct ClientState {
    connection: Rc<Connection>,
    in_flight: usize,
    /// The negotiated protocol version.
    protocol: u16,
    principal: Principal,
}

struct LinkState {
    connection: Rc<Connection>,
    link_id: u64,
    generation: Generation,
    /// The negotiated protocol version.
    protocol: u16,
    http_address: Option<String>,
    /// The digest of the token table that the member last reported as stored; 0 until then.
    stored_tokens: u64,
}

impl Driver {
    pub(super) fn new(
        peer: Peer,
        clock: Clock,
        disk: DiskThreads,
        signals: Rc<Signals>,
        frontends: Frontends,
        request_metrics: RequestMetrics,
        tokens: TokenReplica,
    ) -> Driver {
        let access = frontends.access().clone();
        if peer.topology().is_some() {
            access.dismiss_guests();
        }
        let limit = buffer_limit(peer.store().memory().bytes_max);
        Driver {
            me: peer.identity().member,
            peer,
            clock,
            signals,
            inbox: Vec::new(),
            batch_size: 0,
            outbox: Vec::new(),
            clients: SlotMap::new(),
            frontends,
            access,
            tokens,
            request_metrics,
            surveys: Rc::default(),
            object_usage: ObjectUsage::default(),
            http_address: None,
            links: BTreeMap::new(),
            next_link: 0,
            have_members_changed: false,
            local_admins: SlotMap::new(),
            held_replies: DurabilityQueue::default(),
            held_messages: DurabilityQueue::default(),
            released: Lsn::default(),
            unflushed: Vec::new(),
            phase: Phase::Serving,
            disk: Some(disk),
            logged_refusals: BTreeSet::new(),
            link_queue_bytes_max: limits::LINK_QUEUE_BYTES_MAX.min(limit.max(2 * limits::FRAME_BYTES_MAX)),
            measured_ms: 0,
            unsent: BufferBudget::with_limit(limits::UNSENT_BYTES_MAX.min(limit)),
            partial_frames: BufferBudget::with_limit(limits::PARTIAL_FRAMES_BYTES_MAX.min(limit)),
        }
    }

    /// Executes the peer's outputs and releases held ones whose LSN is now durable.
    pub(super) fn execute_outputs(&mut self) {
        self.request_metrics.refresh_clock();
        self.execute_transaction_outputs();
        let released = self.peer.durable_lsn();
        let mut outbox = std::mem::take(&mut self.outbox);
        for output in &mut outbox {
            // Most outputs are encoded in place, which avoids moving them.
            match output {
                Output::Send { to, message, after } if *after <= released => self.send(to, message),
                Output::Reply { to, reply, after } if *after <= released => self.reply(*to, reply),
                _ => self.execute_output(std::mem::replace(output, Output::Members)),
            }
        }
        outbox.clear();
        self.outbox = outbox;
        if released > self.released {
            self.released = released;
            while let Some((to, message)) = self.held_messages.pop_durable(released) {
                self.send(&to, &message);
            }
            while let Some((to, mut reply)) = self.held_replies.pop_durable(released) {
                self.reply(to, &mut reply);
            }
        }
        for (to, partial) in self.peer.take_partial_fetches() {
            // The link may have been replaced since the peer last heard of it.
            if self.links.get(&to).is_some_and(|link| wire::ExtensionKind::PartialFetch.is_in(link.protocol)) {
                self.send_frame(&[to], |out| wire::encode_partial_fetch(&partial, out));
            }
        }
        self.execute_ring_outputs();
        self.signals.request_flush();
    }

    /// Holds a message or response until its LSN is durable, or executes any other output.
    fn execute_output(&mut self, output: Output) {
        match output {
            Output::Send { to, message, after } => self.held_messages.push(after, (to, message)),
            Output::Reply { to, reply, after } => {
                self.request_metrics.mark_ready(to);
                self.held_replies.push(after, (to, reply));
            }
            Output::Disk(job) => {
                if !self.disk.as_mut().is_some_and(|disk| disk.run(job)) {
                    self.signals.halt("a disk thread exited; restart the peer".to_string());
                }
            }
            Output::HangUp => self.disconnect_all(),
            Output::Members => self.have_members_changed = true,
            Output::StartAnew { reason } => self.signals.request_restart(reason),
            Output::Halt { reason } => self.signals.halt(reason),
            Output::Refused { reason } => self.signals.halt_stale(reason),
        }
    }

    /// Runs the pending batch, submits the next WAL write and flushes the sockets. The flusher calls this after all runnable
    /// readers. Returns the peer's next wake-up time, in monotonic milliseconds.
    pub(super) fn flush(&mut self) -> Option<u64> {
        self.run_batch();
        self.signals.flush_due.set(false);
        if self.signals.halted.borrow().is_none() {
            let now = self.clock.now();
            if let Some(job) = self.peer.take_log_write(now)
                && !self.disk.as_ref().is_some_and(|disk| disk.write_log(job))
            {
                self.signals.halt("the WAL thread exited; restart the peer".to_string());
            }
        }
        for connection in self.unflushed.drain(..) {
            connection.flush();
        }
        let links: usize = self.links.values().map(|link| link.connection.queued_bytes()).sum();
        let connections = self.clients.len() * CONNECTION_BYTES + self.unsent.bytes() + self.partial_frames.bytes() + links;
        let streams = self.frontends.objects().fit_budget(self.peer.store().resources().memory_free as usize);
        self.peer.set_memory_overhead(limits::MEMORY_BYTES_BASELINE + connections + streams);
        let now_ms = self.clock.now().monotonic_ms;
        if now_ms >= self.measured_ms + MEMORY_SAMPLE_INTERVAL_MS
            && let Some(resident) = metrics::resident_bytes()
        {
            self.measured_ms = now_ms;
            self.peer.set_resident_memory(resident as usize);
        }
        self.peer.next_wake()
    }

    /// Registers a client connection; `None` at the connection limit.
    pub(super) fn add_client(&mut self, connection: Rc<Connection>, protocol: u16, principal: Principal) -> Option<u64> {
        if self.clients.len() >= limits::CLIENT_CONNECTIONS_MAX {
            return None;
        }
        Some(self.clients.insert(ClientState { connection, in_flight: 0, protocol, principal }).data().as_ffi())
    }

    /// Deregisters a client connection. Later responses to it are dropped.
    pub(super) fn remove_client(&mut self, client: u64) {
        if self.clients.remove(slot_key(client)).is_some_and(|state| state.in_flight > 0) {
            self.request_metrics.remove_client(client);
        }
    }

    pub(super) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Queues a request from a native client that has negotiated `protocol`.
    pub(super) fn on_request(&mut self, client: u64, protocol: u16, id: u64, request: Request) {
        let Some(ClientState { principal, connection, .. }) = self.clients.get(slot_key(client)) else { return };
        if let Err(failure) = principal.authorize(Action::of_request(&request)) {
            return self.fail_request(client, id, failure);
        }
        if matches!(request, Request::Form(_)) {
            tracing::info!(by = %principal.name(), address = %connection.address, "cluster formation requested");
        }
        if self.phase != Phase::Serving {
            return self.fail_request(client, id, shutdown_failure());
        }
        if let Some(failure) = self.redirection(&request, protocol) {
            return self.fail_request(client, id, failure);
        }
        if let Some(state) = self.clients.get_mut(slot_key(client)) {
            state.in_flight += 1;
            self.enqueue(Queued::Input(Input::Request { from: Origin { client, request: id }, request }, NATIVE));
        }
    }

    /// Queues a request from the HTTP or RESP frontend.
    pub(super) fn on_frontend_request(&mut self, id: u64, frontend: &'static str, request: Request) {
        let from = Origin { client: FRONTEND_CLIENT_ID, request: id };
        if self.phase != Phase::Serving {
            return self.frontends.reply(from, Reply::Failed(shutdown_failure()));
        }
        if let Some(failure) = self.redirection(&request, PROTOCOL) {
            return self.frontends.reply(from, Reply::Failed(failure));
        }
        self.enqueue(Queued::Input(Input::Request { from, request }, frontend));
    }

    /// This peer's metrics, as OpenMetrics text.
    pub(super) fn metrics(&mut self) -> String {
        let now = self.clock.now();
        let (streams, stream_bytes) = self.frontends.objects().load();
        let queues = Queues {
            streams,
            stream_bytes,
            connections: std::iter::once((NATIVE, self.clients.len())).chain(self.frontends.connections()).collect(),
            held_replies: self.held_replies.len(),
            held_messages: self.held_messages.len(),
            unsent_bytes: self.unsent.bytes(),
            links: self.links.iter().map(|(member, link)| (*member, link.connection.queued_bytes())).collect(),
        };
        metrics::render(
            &self.peer,
            now,
            &self.request_metrics,
            &queues,
            self.object_usage,
            &self.access,
            self.disk.as_ref().map(DiskThreads::metrics),
        )
    }

    pub(super) fn usage(&self) -> Usage {
        let store = self.peer.store();
        let memory = store.memory();
        let resident_bytes = metrics::resident_bytes().map_or((memory.held + memory.cached) as u64, |bytes| bytes as u64);
        Usage { resident_bytes, keys: store.keys(), expiring_keys: store.expiring_keys() }
    }

    /// Fails a client's request directly, bypassing the peer.
    pub(super) fn fail_request(&mut self, client: u64, id: u64, failure: Failure) {
        if let Some(state) = self.clients.get_mut(slot_key(client)) {
            state.in_flight += 1;
            self.deliver_reply(Origin { client, request: id }, &mut Reply::Failed(failure));
            self.signals.request_flush();
        }
    }

    /// Counts a client's request that the server answers itself, with `end_request`.
    pub(super) fn begin_request(&mut self, client: u64) {
        if let Some(state) = self.clients.get_mut(slot_key(client)) {
            state.in_flight += 1;
        }
    }

    pub(super) fn end_request(&mut self, client: u64, encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) {
        self.queue_reply(client, |out| {
            if let Err(error) = encode(out) {
                tracing::error!(%error, "dropped a reply that exceeds the frame size limit");
            }
        });
        self.signals.request_flush();
    }

    /// Backpressure: false while the client has too many requests in flight or is not reading its responses.
    pub(super) fn may_read(&self, client: u64) -> bool {
        self.clients.get(slot_key(client)).is_none_or(|state| {
            let unsent = state.connection.queued_bytes();
            let limit = if !self.unsent.is_exceeded() { limits::CLIENT_PAUSE_BYTES } else { 1 };
            state.in_flight < limits::CLIENT_IN_FLIGHT_MAX && unsent < limit
        })
    }

    /// Registers a link, replacing any existing one to that member, and returns its number for `remove_link`. Returns `None` if
    /// another generation of the member has connected, or the configuration has ruled the link out, since the handshake.
    pub(super) fn add_link(&mut self, remote: &NodeIdentity, protocol: u16, connection: Rc<Connection>) -> Option<u64> {
        let is_allowed = !self.peer.is_removed() && protocol >= self.cluster_protocol();
        if !is_allowed || self.peer.validate_handshake(remote) != HandshakeVerdict::Welcome {
            return None;
        }
        if let Some(old) = self.links.remove(&remote.member) {
            old.connection.close();
            self.step(Input::LinkDown { member: remote.member });
        }
        self.peer.accept_handshake(remote);
        self.next_link += 1;
        self.links.insert(
            remote.member,
            LinkState {
                connection,
                link_id: self.next_link,
                generation: remote.start,
                protocol,
                http_address: None,
                stored_tokens: 0,
            },
        );
        tracing::info!(member = %remote.member, name = %remote.name, protocol, "link up");
        self.announce_http_address(remote.member, protocol);
        self.offer_tokens(remote.member);
        self.peer.set_link_protocol(remote.member, protocol);
        self.step(Input::LinkUp { member: remote.member, actor: remote.actor, start: remote.start });
        Some(self.next_link)
    }

    /// Deregisters a closed link, unless it has already been replaced.
    pub(super) fn remove_link(&mut self, member: MemberId, link_id: u64) {
        if self.links.get(&member).is_some_and(|link| link.link_id == link_id) {
            self.links.remove(&member);
            tracing::info!(%member, "link down");
            self.step(Input::LinkDown { member });
            self.signals.link_down.notify_waiters();
        }
    }

    /// Closes and deregisters all links and clients, so that their buffered input is never processed.
    fn disconnect_all(&mut self) {
        self.frontends.disconnect_all();
        for (client, state) in self.clients.drain() {
            state.connection.close();
            self.request_metrics.remove_client(client.data().as_ffi());
        }
        self.request_metrics.remove_client(FRONTEND_CLIENT_ID);
        while let Some((member, link)) = self.links.pop_first() {
            link.connection.close();
            self.step(Input::LinkDown { member });
        }
        self.signals.link_down.notify_waiters();
    }

    /// True while this link has not been replaced.
    pub(super) fn is_current_link(&self, member: MemberId, link_id: u64) -> bool {
        self.links.get(&member).is_some_and(|link| link.link_id == link_id)
    }

    /// Whether `text` has not been logged recently. Records it as logged.
    pub(super) fn should_log(&mut self, text: &str) -> bool {
        if self.logged_refusals.len() >= LOGGED_REFUSALS_MAX {
            self.logged_refusals.clear();
        }
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        self.logged_refusals.insert(hasher.finish())
    }

    pub(super) fn has_link(&self, member: MemberId) -> bool {
        self.links.contains_key(&member)
    }

    /// The generation of a linked member.
    pub(super) fn link_generation(&self, member: MemberId) -> Option<Generation> {
        self.links.get(&member).map(|link| link.generation)
    }

    /// Refuses new client requests and asks the other members to stop forwarding requests here.
    pub(super) fn begin_drain(&mut self) {
        self.phase = Phase::Draining;
        self.frontends.begin_drain();
        self.peer.begin_drain();
        self.step(Input::Wake);
    }

    /// True if neither a client nor another peer is waiting for a reply.
    pub(super) fn is_idle(&self) -> bool {
        self.clients.values().all(|state| state.in_flight == 0) && self.frontends.is_empty() && self.peer.is_ready_to_stop()
    }

    /// Closes the WAL, after which only its final writes run. Also closes the links, so that other peers stop relying on this one.
    pub(super) fn stop(&mut self) {
        self.run_batch();
        self.links.values().for_each(|link| link.connection.close());
        self.phase = Phase::Stopping;
        self.peer.stop();
        self.execute_outputs();
    }

    /// Closes all connections and stops the disk threads, which releases the data directory lock. The peer handles no further
    /// input.
    pub(super) fn release(&mut self) {
        self.signals.halt("the server has stopped".to_string());
        self.disk = None;
        for (_, state) in self.clients.drain() {
            state.connection.close();
        }
        while let Some((_, link)) = self.links.pop_first() {
            link.connection.close();
        }
        self.unflushed.clear();
    }

    fn send(&mut self, to: &[MemberId], message: &Message) {
        self.send_frame(to, |out| wire::encode_message(message, out));
    }

    /// Skips members without a link: the peer has had a `LinkDown` for them and uses other replicas.
    fn send_frame(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        let links = to.iter().filter_map(|member| Some((member, &self.links.get(member)?.connection)));
        queue_for_all(
            links.clone().map(|(_, connection)| connection),
            |out| {
                if let Err(error) = encode(out) {
                    tracing::error!(%error, ?to, "dropped a message that exceeds the frame size limit");
                }
            },
            |connection| self.unflushed.push(connection.clone()),
        );
        for (member, connection) in links.filter(|(_, connection)| connection.queued_bytes() > self.link_queue_bytes_max) {
            tracing::warn!(%member, "closed a link: the peer is not reading its messages");
            connection.close();
        }
    }

    /// Sends a response. May leave a placeholder in `reply`.
    fn reply(&mut self, to: Origin, reply: &mut Reply) {
        if let Some(from) = self.request_metrics.end(to, reply) {
            self.deliver_reply(from, reply);
        }
    }

    fn deliver_reply(&mut self, to: Origin, reply: &mut Reply) {
        if matches!(to.client, FRONTEND_CLIENT_ID | Origin::OBJECTS_CLIENT) {
            return self.frontends.reply(to, std::mem::replace(reply, Reply::Formed));
        }
        let Some(state) = self.clients.get(slot_key(to.client)) else { return };
        state.principal.redact(reply);
        if let Reply::Found(found) = reply
            && !ExtensionKind::StreamRequest.is_in(state.protocol)
            && let Some(failure) = objects::refuse_manifest(found)
        {
            *reply = Reply::Failed(failure);
        }
        self.queue_reply(to.client, |out| encode_reply(to.request, reply, out));
    }

    /// Ends one of a native client's requests with the frame that `encode` writes.
    fn queue_reply(&mut self, client: u64, encode: impl FnOnce(&mut BytesMut)) {
        let Some(state) = self.clients.get_mut(slot_key(client)) else { return };
        let paused = state.in_flight >= limits::CLIENT_IN_FLIGHT_MAX;
        state.in_flight = state.in_flight.saturating_sub(1);
        let connection = &state.connection;
        if connection.queue(encode) {
            self.unflushed.push(connection.clone());
        }
        if paused {
            connection.resume();
        }
    }
}

/// The limit for each kind of connection buffer, given the process's memory limit. Buffer use shrinks the cache.
pub(super) fn buffer_limit(memory_bytes: usize) -> usize {
    memory_bytes / 8
}

/// Interval between measurements of resident memory. The allocator takes about this long to return freed memory.
const MEMORY_SAMPLE_INTERVAL_MS: u64 = 1_000;

/// Approximate upper bound on the memory of an idle client connection.
const CONNECTION_BYTES: usize = 24 << 10;

/// Metrics label of the native protocol frontend.
const NATIVE: &str = "native";

/// The client ID shared by all HTTP and RESP requests. No connection gets this ID.
const FRONTEND_CLIENT_ID: u64 = u64::MAX - 1;

fn shutdown_failure() -> Failure {
    let message = "this peer is stopping; nothing was done; try another peer".to_string();
    Failure { kind: FailureKind::Unavailable, message, retry_after_ms: 0 }
}

/// Number of refusal reasons remembered, so that repeats are not logged every second.
const LOGGED_REFUSALS_MAX: usize = 256;

/// Replaces a response that exceeds the frame limit with a `TooLarge` failure.
fn encode_reply(id: u64, reply: &Reply, out: &mut BytesMut) {
    if let Err(error) = wire::encode_reply(id, reply, out) {
        let message = format!("cannot send the response: {error}; read a path of the document, or a smaller page");
        let failed = Reply::Failed(Failure { kind: FailureKind::TooLarge, message, retry_after_ms: 0 });
        wire::encode_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}
