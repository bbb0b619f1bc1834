//! The driver's state: the peer and the destinations of its outputs. One thread owns it, and the socket tasks borrow it.

use super::clock::Clock;
use super::connection::{Connection, Total, queue_for_all};
use super::disk::DiskThreads;
use super::local_client::{Doors, Usage};
use super::metrics::{self, Queues, RequestId, Timing, place_of};
use super::pending_outputs::Held;
use crate::limits;
use crate::message::{Failure, FailureKind, Message, Position, Recipients, Reply, Request, Serves};
use crate::peer::{Found, Input, Introduction, Origin, Output, Peer, Verdict};
use crate::ring::MemberId;
use crate::storage::DiskDone;
use crate::vclock::Start;
use crate::wire;
use slotmap::{DefaultKey, Key, SlotMap};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use tokio::sync::Notify;

/// The core, shared by the tasks of one thread. Never borrow it across an await.
pub(super) type SharedCore = Rc<RefCell<Core>>;

/// Batches inputs for the peer and routes its outputs.
pub(super) struct Core {
    pub(super) peer: Peer,
    me: MemberId,
    pub(super) clock: Clock,
    pub(super) signals: Rc<Signals>,
    /// Inputs for the next batch, in arrival order, each with its frontend's name (used only for requests).
    inbox: Vec<(Input, &'static str)>,
    /// Size of the pending batch, in `Input::parts`.
    arrived: usize,
    outbox: Vec<Output>,
    clients: SlotMap<DefaultKey, ClientSide>,
    pub(super) doors: Doors,
    pub(super) timing: Timing,
    links: BTreeMap<MemberId, LinkSide>,
    next_link: u64,
    held_replies: Held<(Origin, Reply)>,
    held_messages: Held<(Recipients, Message)>,
    /// The LSN up to which held outputs have been released.
    released: Position,
    /// Connections with queued data for the flusher.
    unflushed: Vec<Rc<Connection>>,
    life: Life,
    /// None once the server has stopped.
    disk: Option<DiskThreads>,
    /// Hashes of the refusal reasons already logged.
    told: BTreeSet<u64>,
    /// A link with more unsent bytes is closed.
    link_queue_bytes_max: usize,
    /// When resident memory was last measured, in monotonic milliseconds.
    measured_ms: u64,
    /// Bytes of unsent responses and of partially received frames, across all clients.
    pub(super) unsent: Total,
    pub(super) unfinished: Total,
}

/// Notifications for the background tasks.
#[derive(Default)]
pub(super) struct Signals {
    flush: Notify,
    flush_due: Cell<bool>,
    /// The membership list has changed.
    pub(super) members: Notify,
    /// A link closed, so its dialler should reconnect.
    pub(super) link_down: Notify,
    /// The process must stop: immediately if `halted` is set, otherwise gracefully.
    pub(super) stop: Notify,
    halted: RefCell<Option<String>>,
    /// The reason for a requested restart.
    again: RefCell<Option<String>>,
    /// Whether other peers refused the data directory as stale or cloned.
    pub(super) is_copy: Cell<bool>,
}

/// The server's shutdown phase.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Life {
    Serving,
    /// Draining in-flight requests and rejecting new ones.
    Finishing,
    /// Flushing the WAL. No other input reaches the peer.
    Stopping,
}

struct ClientSide {
    connection: Rc<Connection>,
    in_flight: usize,
}

struct LinkSide {
    connection: Rc<Connection>,
    number: u64,
    start: Start,
}

impl Signals {
    /// Schedules the flusher to run after the tasks that are already runnable.
    pub(super) fn want_flush(&self) {
        if !self.flush_due.replace(true) {
            self.flush.notify_one();
        }
    }

    pub(super) async fn flush_wanted(&self) {
        self.flush.notified().await;
    }

    /// Stops the process immediately, with a message for the operator.
    pub(super) fn halt(&self, reason: String) {
        self.halted.borrow_mut().get_or_insert(reason);
        self.stop.notify_one();
    }

    /// Halts because other peers refused the data directory as stale or cloned.
    pub(super) fn halt_copy(&self, reason: String) {
        self.is_copy.set(true);
        self.halt(reason);
    }

    /// Requests a graceful restart.
    pub(super) fn start_anew(&self, reason: String) {
        if self.again.borrow().is_none() {
            tracing::warn!("{reason}: restarting this peer");
            *self.again.borrow_mut() = Some(reason);
            self.stop.notify_one();
        }
    }

    /// The reason for a requested restart, if any.
    pub(super) fn again(&self) -> Option<String> {
        self.again.borrow().clone()
    }

    pub(super) fn halted(&self) -> Option<String> {
        self.halted.borrow().clone()
    }
}

impl Core {
    pub(super) fn new(peer: Peer, clock: Clock, disk: DiskThreads, signals: Rc<Signals>, doors: Doors, timing: Timing) -> Core {
        let share = share_of_buffers(peer.store().memory().bytes_max);
        Core {
            me: peer.introduction().member,
            peer,
            clock,
            signals,
            inbox: Vec::new(),
            arrived: 0,
            outbox: Vec::new(),
            clients: SlotMap::new(),
            doors,
            timing,
            links: BTreeMap::new(),
            next_link: 0,
            held_replies: Held::new(),
            held_messages: Held::new(),
            released: Position::default(),
            unflushed: Vec::new(),
            life: Life::Serving,
            disk: Some(disk),
            told: BTreeSet::new(),
            link_queue_bytes_max: limits::LINK_QUEUE_BYTES_MAX.min(share.max(2 * limits::FRAME_BYTES_MAX)),
            measured_ms: 0,
            unsent: Total::up_to(limits::UNSENT_BYTES_MAX.min(share)),
            unfinished: Total::up_to(limits::UNFINISHED_BYTES_MAX.min(share)),
        }
    }

    /// Adds an input to the pending batch, and runs the batch if it is full.
    fn arrive(&mut self, input: Input, door: &'static str) {
        self.arrived += input.parts();
        self.inbox.push((input, door));
        match self.arrived < limits::INPUTS_PER_TURN_MAX {
            true => self.signals.want_flush(),
            false => self.turn(),
        }
    }

    /// Whether the pending batch is non-empty but small enough to be worth a brief wait for more.
    pub(super) fn has_few_inputs(&self) -> bool {
        (1..limits::INPUTS_WORTH_A_TURN).contains(&self.arrived)
    }

    /// Queues a message received on a link.
    pub(super) fn message(&mut self, from: MemberId, start: Start, message: Message) {
        self.arrive(Input::Message { from, start, message }, NATIVE);
    }

    /// Queues a disk completion.
    pub(super) fn done(&mut self, done: DiskDone) {
        self.arrive(Input::Disk(done), NATIVE);
    }

    /// Adds an input and runs the batch immediately.
    pub(super) fn step(&mut self, input: Input) {
        self.inbox.push((input, NATIVE));
        self.turn();
    }

    /// Runs one batch: the peer handles each pending input in order, then flushes their effects together.
    fn turn(&mut self) {
        let mut inbox = std::mem::take(&mut self.inbox);
        let arrived = std::mem::take(&mut self.arrived);
        if self.life == Life::Stopping {
            // Nothing may be appended after the clean-shutdown marker, so keep only the WAL's own completions.
            inbox.retain(|(input, _)| matches!(input, Input::Disk(DiskDone::Written(_) | DiskDone::Prepared(_))));
        }
        if !inbox.is_empty() && self.signals.halted.borrow().is_none() {
            let now = self.clock.now();
            self.timing.look();
            let mut found = match arrived {
                0..=1 => Found::default(),
                _ => self.peer.look_ahead(inbox.iter().map(|(input, _)| input)),
            };
            for (input, door) in &mut inbox {
                match input {
                    Input::Request { from, request } => {
                        let id = RequestId { member: self.me, operation: self.peer.upcoming_operation() };
                        *from = self.timing.begin(*from, door, request, id);
                    }
                    Input::Message { from, message, .. } => self.trace(*from, message),
                    _ => {}
                }
                let found = found.next_of(input);
                self.peer.take(now, input, found, &mut self.outbox);
                if matches!(self.outbox.last(), Some(Output::Halt { .. })) {
                    // Inputs after a halt must get no response.
                    break;
                }
            }
            self.peer.settle(now, &mut self.outbox);
            self.carry_out();
        }
        inbox.clear();
        self.inbox = inbox;
    }

    /// Logs a message that belongs to a client request, under the coordinator's request ID.
    fn trace(&self, from: MemberId, message: &Message) {
        if !tracing::enabled!(tracing::Level::DEBUG) {
            return;
        }
        let Some((what, whose, operations)) = message.serves() else { return };
        let member = if whose == Serves::Sender { from } else { self.me };
        for operation in operations {
            let request = RequestId { member, operation };
            match message {
                Message::Forward(_) => {
                    let goes_on_as = RequestId { member: self.me, operation: self.peer.upcoming_operation() };
                    tracing::debug!(%request, ?from, %goes_on_as, "forward");
                }
                _ => tracing::debug!(%request, ?from, "{what}"),
            }
        }
    }

    /// Executes the peer's outputs and releases held ones whose LSN is now durable.
    pub(super) fn carry_out(&mut self) {
        self.timing.look();
        let released = self.peer.released();
        let mut outbox = std::mem::take(&mut self.outbox);
        for output in &mut outbox {
            // Most outputs are encoded in place, which avoids moving them.
            match output {
                Output::Send { to, message, after } if *after <= released => self.send(to, message),
                Output::Reply { to, reply, after } if *after <= released => self.reply(*to, reply),
                _ => self.carry_out_one(std::mem::replace(output, Output::Members)),
            }
        }
        outbox.clear();
        self.outbox = outbox;
        if released > self.released {
            self.released = released;
            while let Some((to, message)) = self.held_messages.take(released) {
                self.send(&to, &message);
            }
            while let Some((to, mut reply)) = self.held_replies.take(released) {
                self.reply(to, &mut reply);
            }
        }
        self.signals.want_flush();
    }

    /// Holds a message or response until its LSN is durable, or executes any other output.
    fn carry_out_one(&mut self, output: Output) {
        match output {
            Output::Send { to, message, after } => self.held_messages.push(after, (to, message)),
            Output::Reply { to, reply, after } => {
                self.timing.answered(to);
                self.held_replies.push(after, (to, reply));
            }
            Output::Disk(job) => {
                if !self.disk.as_mut().is_some_and(|disk| disk.run(job)) {
                    self.signals.halt("a disk thread exited; restart the peer".to_string());
                }
            }
            Output::HangUp => self.hang_up(),
            Output::Members => self.signals.members.notify_one(),
            Output::StartAnew { reason } => self.signals.start_anew(reason),
            Output::Halt { reason } => self.signals.halt(reason),
            Output::Refused { reason } => self.signals.halt_copy(reason),
        }
    }

    /// Runs the pending batch, submits the next WAL write and flushes the sockets. The flusher calls this after all runnable
    /// readers. Returns the peer's next wake-up time, in monotonic milliseconds.
    pub(super) fn flush(&mut self) -> Option<u64> {
        self.turn();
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
        let connections = self.clients.len() * CONNECTION_BYTES + self.unsent.bytes() + self.unfinished.bytes() + links;
        self.peer.takes_beside(limits::MEMORY_BYTES_OF_PROCESS + connections);
        let now_ms = self.clock.now().monotonic_ms;
        if now_ms >= self.measured_ms + MEASURE_MS
            && let Some(resident) = metrics::resident_bytes()
        {
            self.measured_ms = now_ms;
            self.peer.takes_in_all(resident as usize);
        }
        self.peer.next_wake()
    }

    /// Registers a client connection; `None` at the connection limit.
    pub(super) fn add_client(&mut self, connection: Rc<Connection>) -> Option<u64> {
        if self.clients.len() >= limits::CLIENT_CONNECTIONS_MAX {
            return None;
        }
        Some(self.clients.insert(ClientSide { connection, in_flight: 0 }).data().as_ffi())
    }

    /// Deregisters a client connection. Later responses to it are dropped.
    pub(super) fn remove_client(&mut self, client: u64) {
        if self.clients.remove(place_of(client)).is_some_and(|side| side.in_flight > 0) {
            self.timing.forget(client);
        }
    }

    /// Queues a request from a native client.
    pub(super) fn request(&mut self, client: u64, id: u64, request: Request) {
        if self.life != Life::Serving {
            return self.answer(client, id, stopping());
        }
        if let Some(side) = self.clients.get_mut(place_of(client)) {
            side.in_flight += 1;
            self.arrive(Input::Request { from: Origin { client, request: id }, request }, NATIVE);
        }
    }

    /// Queues a request from the HTTP or RESP frontend.
    pub(super) fn request_at_door(&mut self, id: u64, door: &'static str, request: Request) {
        if self.life != Life::Serving {
            return self.doors.reply(id, Reply::Failed(stopping()));
        }
        self.arrive(Input::Request { from: Origin { client: AT_DOORS, request: id }, request }, door);
    }

    /// This peer's metrics, as OpenMetrics text.
    pub(super) fn figures(&mut self) -> String {
        let now = self.clock.now();
        let queues = Queues {
            connections: std::iter::once((NATIVE, self.clients.len())).chain(self.doors.connections()).collect(),
            held_replies: self.held_replies.len(),
            held_messages: self.held_messages.len(),
            unsent_bytes: self.unsent.bytes(),
            links: self.links.iter().map(|(member, link)| (*member, link.connection.queued_bytes())).collect(),
        };
        metrics::text(&self.peer, now, &self.timing, &queues, self.disk.as_ref().map(DiskThreads::figures))
    }

    pub(super) fn usage(&self) -> Usage {
        let store = self.peer.store();
        let memory = store.memory();
        let resident_bytes = metrics::resident_bytes().map_or((memory.held + memory.cached) as u64, |bytes| bytes as u64);
        Usage { resident_bytes, keys: store.keys(), expiring_keys: store.expiring_keys() }
    }

    /// Fails a client's request directly, bypassing the peer.
    pub(super) fn answer(&mut self, client: u64, id: u64, failure: Failure) {
        if let Some(side) = self.clients.get_mut(place_of(client)) {
            side.in_flight += 1;
            self.hand_over(Origin { client, request: id }, &mut Reply::Failed(failure));
            self.signals.want_flush();
        }
    }

    /// Backpressure: false while the client has too many requests in flight or is not reading its responses.
    pub(super) fn may_read(&self, client: u64) -> bool {
        self.clients.get(place_of(client)).is_none_or(|side| {
            let unsent = side.connection.queued_bytes();
            let share = if !self.unsent.is_over() { limits::CLIENT_PAUSE_BYTES } else { 1 };
            side.in_flight < limits::CLIENT_IN_FLIGHT_MAX && unsent < share
        })
    }

    /// Registers a link, replacing any existing one to that member, and returns its number for `remove_link`. Returns `None` if
    /// another generation of the member has connected since the handshake was validated.
    pub(super) fn add_link(&mut self, other: &Introduction, connection: Rc<Connection>) -> Option<u64> {
        if self.peer.judge(other) != Verdict::Welcome {
            return None;
        }
        if let Some(old) = self.links.remove(&other.member) {
            old.connection.close();
            self.step(Input::LinkDown { member: other.member });
        }
        self.peer.welcome(other);
        self.next_link += 1;
        self.links.insert(other.member, LinkSide { connection, number: self.next_link, start: other.start });
        tracing::info!(member = %other.member, name = %other.name, "link up");
        self.step(Input::LinkUp { member: other.member, actor: other.actor, start: other.start });
        Some(self.next_link)
    }

    /// Deregisters a closed link, unless it has already been replaced.
    pub(super) fn remove_link(&mut self, member: MemberId, number: u64) {
        if self.links.get(&member).is_some_and(|link| link.number == number) {
            self.links.remove(&member);
            tracing::info!(%member, "link down");
            self.step(Input::LinkDown { member });
            self.signals.link_down.notify_waiters();
        }
    }

    /// Closes and deregisters all links and clients, so that their buffered input is never processed.
    fn hang_up(&mut self) {
        self.doors.hang_up();
        for (client, side) in self.clients.drain() {
            side.connection.close();
            self.timing.forget(client.data().as_ffi());
        }
        self.timing.forget(AT_DOORS);
        while let Some((member, link)) = self.links.pop_first() {
            link.connection.close();
            self.step(Input::LinkDown { member });
        }
        self.signals.link_down.notify_waiters();
    }

    /// True while this link has not been replaced.
    pub(super) fn is_link(&self, member: MemberId, number: u64) -> bool {
        self.links.get(&member).is_some_and(|link| link.number == number)
    }

    /// Whether `text` has not been logged recently. Records it as logged.
    pub(super) fn is_news(&mut self, text: &str) -> bool {
        if self.told.len() >= TOLD_MAX {
            self.told.clear();
        }
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        self.told.insert(hasher.finish())
    }

    pub(super) fn has_link(&self, member: MemberId) -> bool {
        self.links.contains_key(&member)
    }

    /// The generation of a linked member.
    pub(super) fn link_start(&self, member: MemberId) -> Option<Start> {
        self.links.get(&member).map(|link| link.start)
    }

    /// Refuses new client requests and asks the other members to stop forwarding requests here.
    pub(super) fn finish(&mut self) {
        self.life = Life::Finishing;
        self.doors.finish();
        self.peer.begin_drain();
        self.step(Input::Wake);
    }

    /// True if neither a client nor another peer is waiting for a reply.
    pub(super) fn is_quiet(&self) -> bool {
        self.clients.values().all(|side| side.in_flight == 0) && self.doors.is_empty() && self.peer.is_ready_to_stop()
    }

    /// Closes the WAL, after which only its final writes run. Also closes the links, so that other peers stop relying on this one.
    pub(super) fn stop(&mut self) {
        self.turn();
        self.links.values().for_each(|link| link.connection.close());
        self.life = Life::Stopping;
        self.peer.stop();
        self.carry_out();
    }

    /// Closes all connections and stops the disk threads, which releases the data directory lock. The peer handles no further
    /// input.
    pub(super) fn let_go(&mut self) {
        self.signals.halt("the server has stopped".to_string());
        self.disk = None;
        for (_, side) in self.clients.drain() {
            side.connection.close();
        }
        while let Some((_, link)) = self.links.pop_first() {
            link.connection.close();
        }
        self.unflushed.clear();
    }

    /// Skips members without a link: the peer has had a `LinkDown` for them and uses other replicas.
    fn send(&mut self, to: &[MemberId], message: &Message) {
        let links = to.iter().filter_map(|member| Some((member, &self.links.get(member)?.connection)));
        queue_for_all(
            links.clone().map(|(_, connection)| connection),
            |out| {
                if let Err(error) = wire::encode_message(message, out) {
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
        if let Some(from) = self.timing.end(to, reply) {
            self.hand_over(from, reply);
        }
    }

    fn hand_over(&mut self, to: Origin, reply: &mut Reply) {
        if to.client == AT_DOORS {
            return self.doors.reply(to.request, std::mem::replace(reply, Reply::Formed));
        }
        let Some(side) = self.clients.get_mut(place_of(to.client)) else { return };
        let paused = side.in_flight >= limits::CLIENT_IN_FLIGHT_MAX;
        side.in_flight = side.in_flight.saturating_sub(1);
        let connection = &side.connection;
        if connection.queue(|out| encode_reply(to.request, reply, out)) {
            self.unflushed.push(connection.clone());
        }
        if paused {
            connection.resume();
        }
    }
}

/// The limit for each kind of connection buffer, given the process's memory limit. Buffer use shrinks the cache.
pub(super) fn share_of_buffers(memory_bytes: usize) -> usize {
    memory_bytes / 8
}

/// Interval between measurements of resident memory. The allocator takes about this long to return freed memory.
const MEASURE_MS: u64 = 1_000;

/// Approximate upper bound on the memory of an idle client connection.
const CONNECTION_BYTES: usize = 24 << 10;

/// Metrics label of the native protocol frontend.
const NATIVE: &str = "native";

/// The client ID shared by all HTTP and RESP requests. No connection gets this ID.
const AT_DOORS: u64 = u64::MAX - 1;

fn stopping() -> Failure {
    let message = "this peer is stopping; nothing was done; try another peer".to_string();
    Failure { kind: FailureKind::Unavailable, message, retry_after_ms: 0 }
}

/// Number of refusal reasons remembered, so that repeats are not logged every second.
const TOLD_MAX: usize = 256;

/// Replaces a response that exceeds the frame limit with a `TooLarge` failure.
fn encode_reply(id: u64, reply: &Reply, out: &mut bytes::BytesMut) {
    if let Err(error) = wire::encode_reply(id, reply, out) {
        let message = format!("cannot send the response: {error}; read a path of the document, or a smaller page");
        let failed = Reply::Failed(Failure { kind: FailureKind::TooLarge, message, retry_after_ms: 0 });
        wire::encode_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}
