//! The peer and everything that its outputs go to. One thread owns it; the tasks of the sockets borrow it in turns.

use super::clock::Clock;
use super::connection::{Connection, Total, queue_for_all};
use super::disk::DiskThreads;
use super::door::{Doors, Usage};
use super::figures::{self, Queues};
use super::held::Held;
use super::timing::{RequestId, Timing, place_of};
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

/// The core, as the tasks of one thread share it. It is borrowed for a turn and never across an await.
pub(super) type SharedCore = Rc<RefCell<Core>>;

/// The peer, and where its outputs go.
pub(super) struct Core {
    pub(super) peer: Peer,
    me: MemberId,
    pub(super) clock: Clock,
    pub(super) signals: Rc<Signals>,
    /// What has arrived since the last turn, in order, and by which door if it is a request.
    inbox: Vec<(Input, &'static str)>,
    /// How much that is.
    arrived: usize,
    outbox: Vec<Output>,
    clients: SlotMap<DefaultKey, ClientSide>,
    pub(super) doors: Doors,
    pub(super) timing: Timing,
    links: BTreeMap<MemberId, LinkSide>,
    next_link: u64,
    held_replies: Held<(Origin, Reply)>,
    held_messages: Held<(Recipients, Message)>,
    /// How far the held ones have been looked through.
    released: Position,
    /// Connections with something for the flusher.
    unflushed: Vec<Rc<Connection>>,
    life: Life,
    /// None once the server has stopped.
    disk: Option<DiskThreads>,
    /// Hashes of what was told of connections that were turned away.
    told: BTreeSet<u64>,
    /// A link with more unsent bytes is closed.
    link_queue_bytes_max: usize,
    /// When it was last asked what memory the process takes (monotonic milliseconds).
    measured_ms: u64,
    /// Of all clients: bytes of answers not yet sent, and of frames not yet complete.
    pub(super) unsent: Total,
    pub(super) unfinished: Total,
}

/// What wakes the tasks beside the sockets.
#[derive(Default)]
pub(super) struct Signals {
    flush: Notify,
    flush_due: Cell<bool>,
    /// The membership list has changed.
    pub(super) members: Notify,
    /// A link has ended: whoever keeps that one looks after it.
    pub(super) link_down: Notify,
    /// The process is to stop: gracefully, or at once with this message.
    pub(super) stop: Notify,
    halted: RefCell<Option<String>>,
    /// Another start is to follow this one, for this reason.
    again: RefCell<Option<String>>,
    /// True if others have refused the folder as a copy.
    pub(super) is_copy: Cell<bool>,
}

/// How far the server is on its way to its end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Life {
    Serving,
    /// What is under way is finished; clients begin nothing new.
    Finishing,
    /// The log is written to its end; nothing else reaches the peer.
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
    /// Wakes the flusher behind the tasks that are ready now.
    pub(super) fn want_flush(&self) {
        if !self.flush_due.replace(true) {
            self.flush.notify_one();
        }
    }

    pub(super) async fn flush_wanted(&self) {
        self.flush.notified().await;
    }

    /// Stops the process at once, with a message for people.
    pub(super) fn halt(&self, reason: String) {
        self.halted.borrow_mut().get_or_insert(reason);
        self.stop.notify_one();
    }

    /// Stops the process at once: others know that the folder is a copy.
    pub(super) fn halt_copy(&self, reason: String) {
        self.is_copy.set(true);
        self.halt(reason);
    }

    /// Stops the process gracefully, so that it starts again.
    pub(super) fn start_anew(&self, reason: String) {
        if self.again.borrow().is_none() {
            tracing::warn!("{reason}: this peer starts anew");
            *self.again.borrow_mut() = Some(reason);
            self.stop.notify_one();
        }
    }

    /// Why another start is to follow; none: it is not.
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

    /// Something has arrived: it waits for the next turn, which takes all that have come by then.
    fn arrive(&mut self, input: Input, door: &'static str) {
        self.arrived += input.parts();
        self.inbox.push((input, door));
        match self.arrived < limits::INPUTS_PER_TURN_MAX {
            true => self.signals.want_flush(),
            false => self.turn(),
        }
    }

    /// True if something has arrived, and so little that it is worth a moment to see whether there is more.
    pub(super) fn has_few_inputs(&self) -> bool {
        (1..limits::INPUTS_WORTH_A_TURN).contains(&self.arrived)
    }

    /// A message has come by a link.
    pub(super) fn message(&mut self, from: MemberId, start: Start, message: Message) {
        self.arrive(Input::Message { from, start, message }, NATIVE);
    }

    /// The disk has done something.
    pub(super) fn done(&mut self, done: DiskDone) {
        self.arrive(Input::Disk(done), NATIVE);
    }

    /// A turn at once, with this behind what has arrived before.
    pub(super) fn step(&mut self, input: Input) {
        self.inbox.push((input, NATIVE));
        self.turn();
    }

    /// The peer's turn: it takes what has arrived, in order, and settles all of it together.
    fn turn(&mut self) {
        let mut inbox = std::mem::take(&mut self.inbox);
        let arrived = std::mem::take(&mut self.arrived);
        if self.life == Life::Stopping {
            // Behind the clean mark nothing may be appended: only the log's own writes go on.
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
                    // What came behind it is not to be answered any more.
                    break;
                }
            }
            self.peer.settle(now, &mut self.outbox);
            self.carry_out();
        }
        inbox.clear();
        self.inbox = inbox;
    }

    /// Tells of a message that serves a client's request, under the name that the request has at the peer that coordinates it.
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

    /// Carries out what the peer has asked for, and lets go what has become durable.
    pub(super) fn carry_out(&mut self) {
        self.timing.look();
        let released = self.peer.released();
        let mut outbox = std::mem::take(&mut self.outbox);
        for output in &mut outbox {
            // Most is encoded where it lies, and never moved.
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

    /// Of what the peer has asked for: what has to wait for the disk, and all that is neither a message nor an answer.
    fn carry_out_one(&mut self, output: Output) {
        match output {
            Output::Send { to, message, after } => self.held_messages.push(after, (to, message)),
            Output::Reply { to, reply, after } => {
                self.timing.answered(to);
                self.held_replies.push(after, (to, reply));
            }
            Output::Disk(job) => {
                if !self.disk.as_mut().is_some_and(|disk| disk.run(job)) {
                    self.signals.halt("a disk thread has ended; start the peer again".to_string());
                }
            }
            Output::HangUp => self.hang_up(),
            Output::Members => self.signals.members.notify_one(),
            Output::StartAnew { reason } => self.signals.start_anew(reason),
            Output::Halt { reason } => self.signals.halt(reason),
            Output::Refused { reason } => self.signals.halt_copy(reason),
        }
    }

    /// The flusher's turn, behind all who had something to read: the peer takes what has arrived, the next batch goes to the log, what is queued goes
    /// to the sockets. Returns when the peer wants to be woken (monotonic milliseconds).
    pub(super) fn flush(&mut self) -> Option<u64> {
        self.turn();
        self.signals.flush_due.set(false);
        if self.signals.halted.borrow().is_none() {
            let now = self.clock.now();
            if let Some(job) = self.peer.take_log_write(now)
                && !self.disk.as_ref().is_some_and(|disk| disk.write_log(job))
            {
                self.signals.halt("the log's thread has ended; start the peer again".to_string());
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
            && let Some(resident) = figures::resident_bytes()
        {
            self.measured_ms = now_ms;
            self.peer.takes_in_all(resident as usize);
        }
        self.peer.next_wake()
    }

    /// Takes a client connection in. None if there are too many.
    pub(super) fn add_client(&mut self, connection: Rc<Connection>) -> Option<u64> {
        if self.clients.len() >= limits::CLIENT_CONNECTIONS_MAX {
            return None;
        }
        Some(self.clients.insert(ClientSide { connection, in_flight: 0 }).data().as_ffi())
    }

    /// Forgets a client connection; what is answered to it from now on is dropped.
    pub(super) fn remove_client(&mut self, client: u64) {
        if self.clients.remove(place_of(client)).is_some_and(|side| side.in_flight > 0) {
            self.timing.forget(client);
        }
    }

    /// A request of a client begins.
    pub(super) fn request(&mut self, client: u64, id: u64, request: Request) {
        if self.life != Life::Serving {
            return self.answer(client, id, stopping());
        }
        if let Some(side) = self.clients.get_mut(place_of(client)) {
            side.in_flight += 1;
            self.arrive(Input::Request { from: Origin { client, request: id }, request }, NATIVE);
        }
    }

    /// A request of somebody at a door begins.
    pub(super) fn request_at_door(&mut self, id: u64, door: &'static str, request: Request) {
        if self.life != Life::Serving {
            return self.doors.reply(id, Reply::Failed(stopping()));
        }
        self.arrive(Input::Request { from: Origin { client: AT_DOORS, request: id }, request }, door);
    }

    /// All figures of this peer, as text.
    pub(super) fn figures(&mut self) -> String {
        let now = self.clock.now();
        let queues = Queues {
            connections: std::iter::once((NATIVE, self.clients.len())).chain(self.doors.connections()).collect(),
            held_replies: self.held_replies.len(),
            held_messages: self.held_messages.len(),
            unsent_bytes: self.unsent.bytes(),
            links: self.links.iter().map(|(member, link)| (*member, link.connection.queued_bytes())).collect(),
        };
        figures::text(&self.peer, now, &self.timing, &queues, self.disk.as_ref().map(DiskThreads::figures))
    }

    pub(super) fn usage(&self) -> Usage {
        let store = self.peer.store();
        let memory = store.memory();
        let resident_bytes = figures::resident_bytes().map_or((memory.held + memory.cached) as u64, |bytes| bytes as u64);
        Usage { resident_bytes, keys: store.keys(), expiring_keys: store.expiring_keys() }
    }

    /// Answers a client out of turn: its frame was no request.
    pub(super) fn answer(&mut self, client: u64, id: u64, failure: Failure) {
        if let Some(side) = self.clients.get_mut(place_of(client)) {
            side.in_flight += 1;
            self.hand_over(Origin { client, request: id }, &mut Reply::Failed(failure));
            self.signals.want_flush();
        }
    }

    /// False while the client has to wait: too many of its requests are under way, or it does not take its answers.
    pub(super) fn may_read(&self, client: u64) -> bool {
        self.clients.get(place_of(client)).is_none_or(|side| {
            let unsent = side.connection.queued_bytes();
            let share = if !self.unsent.is_over() { limits::CLIENT_PAUSE_BYTES } else { 1 };
            side.in_flight < limits::CLIENT_IN_FLIGHT_MAX && unsent < share
        })
    }

    /// Takes a link in, in the place of an earlier one with that member; returns the number by which it is removed.
    /// None if it may not come in any more: another start of that member has come in since it was judged.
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

    /// A link's connection has ended. Nothing happens if another has taken its place.
    pub(super) fn remove_link(&mut self, member: MemberId, number: u64) {
        if self.links.get(&member).is_some_and(|link| link.number == number) {
            self.links.remove(&member);
            tracing::info!(%member, "link down");
            self.step(Input::LinkDown { member });
            self.signals.link_down.notify_waiters();
        }
    }

    /// Closes all connections. Whatever lies in them is not read: neither links nor clients are known any more.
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

    /// True if this has not been told yet, or so much has been told since that it may be told again.
    pub(super) fn is_news(&mut self, text: &str) -> bool {
        if self.told.len() >= TOLD_MAX {
            self.told.clear();
        }
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        self.told.insert(hasher.finish())
    }

    /// True while there is a link to a member.
    pub(super) fn has_link(&self, member: MemberId) -> bool {
        self.links.contains_key(&member)
    }

    /// The start of a member to which there is a link.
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

    /// Ends the log: from here on only its last writes are done. The links are closed, so that the others count on us no more.
    pub(super) fn stop(&mut self) {
        self.turn();
        self.links.values().for_each(|link| link.connection.close());
        self.life = Life::Stopping;
        self.peer.stop();
        self.carry_out();
    }

    /// Closes all connections and ends the disk's threads, and with them the hold on the folder. The peer steps no more.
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

    /// A member whose link is down gets nothing: the peer has been told of it, and asks others.
    fn send(&mut self, to: &[MemberId], message: &Message) {
        let links = to.iter().filter_map(|member| Some((member, &self.links.get(member)?.connection)));
        queue_for_all(
            links.clone().map(|(_, connection)| connection),
            |out| {
                if let Err(error) = wire::encode_message(message, out) {
                    tracing::error!(%error, ?to, "a message does not fit a frame and is dropped");
                }
            },
            |connection| self.unflushed.push(connection.clone()),
        );
        for (member, connection) in links.filter(|(_, connection)| connection.queued_bytes() > self.link_queue_bytes_max) {
            tracing::warn!(%member, "closed a link: the peer does not take its messages");
            connection.close();
        }
    }

    /// Answers a request. What is left of the answer is of no use.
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

/// The most that each kind of buffer of connections may take, of so many bytes for the whole process. What they take is taken from the cache.
pub(super) fn share_of_buffers(memory_bytes: usize) -> usize {
    memory_bytes / 8
}

/// The system is asked this often what memory the process takes (milliseconds): the allocator gives back what is free after about as long.
const MEASURE_MS: u64 = 1_000;

/// What the connection of a client takes while nothing waits in it (bytes, at most about).
const CONNECTION_BYTES: usize = 24 << 10;

/// What henge's own door is called in the figures.
const NATIVE: &str = "native";

/// The client that stands for all who come through other doors. No connection gets this number.
const AT_DOORS: u64 = u64::MAX - 1;

fn stopping() -> Failure {
    let message = "this peer is stopping; nothing was done; ask another".to_string();
    Failure { kind: FailureKind::Unavailable, message, retry_after_ms: 0 }
}

/// So many different reasons are remembered, so that none of them is told every second.
const TOLD_MAX: usize = 256;

/// An answer that does not fit a frame becomes a failure that says so.
fn encode_reply(id: u64, reply: &Reply, out: &mut bytes::BytesMut) {
    if let Err(error) = wire::encode_reply(id, reply, out) {
        let message = format!("the answer cannot be sent: {error}; read a path of the document, or a shorter page");
        let failed = Reply::Failed(Failure { kind: FailureKind::TooLarge, message, retry_after_ms: 0 });
        wire::encode_reply(id, &failed, out).expect("a short failure fits a frame");
    }
}
