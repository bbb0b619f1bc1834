//! Peers wired together in one process: messages arrive at once and in order, unless a test holds them back.

use super::NodeIdentity;
pub(super) use super::{Call, Effect, Event, LookupHints, Now, Origin, Peer, PeerConfig, PeerMessage, Response};
use crate::membership::PROTOCOL;
use crate::message::{Apply, Part, Recipients, TransactionRequest, TransactionResult};
pub(super) use crate::message::{Body, Failure, Form, Found, Get, PatchBody, Put, Quorum, Receipt, Remove, Reply, Request, Update};
pub(super) use crate::message::{List, PlainRead, PlainWrite, Retry, SyncMode, Value, WriteExpiry};
pub(super) use crate::ring::{Change, ClusterId, MemberId, MemberInfo, PartitionId};
pub(super) use crate::storage::memory_disk::MemoryDisk;
pub(super) use crate::storage::{OpenFiles, OpenOptions, Store, StoreOptions, execute};
pub(super) use crate::vclock::Generation;
pub(super) use bytes::Bytes;
pub(super) use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(super) struct Machine {
    pub disk: MemoryDisk,
    pub files: OpenFiles<MemoryDisk>,
    pub peer: Option<Peer>,
    pub held: Vec<Effect>,
    /// The messages that pass no filter, until the next `run`.
    pub extensions: Vec<(Recipients, PeerMessage)>,
    /// The effects of ring changes, for the tests that act on them.
    pub ring_effects: Vec<Effect>,
}

pub(super) type Filter = Box<dyn Fn(usize, &PeerMessage) -> bool>;

/// An in-process test cluster.
pub(super) struct TestCluster {
    pub now: Now,
    pub machines: Vec<Machine>,
    pub network: VecDeque<(usize, (MemberId, Generation), PeerMessage)>,
    pub replies: BTreeMap<u64, Reply>,
    pub brief_replies: BTreeMap<u64, Vec<crate::message::values::BriefReply>>,
    pub update_replies: BTreeMap<u64, Vec<crate::message::update::UpdateReply>>,
    /// The request to run under each lock once it is granted, by the id of the call.
    pub after_lock: BTreeMap<u64, Request>,
    /// Called with the recipient of each message sent. Returning false drops the message.
    pub filter: Filter,
    /// If `Some`, records every message passed to the filter.
    pub sent_log: Option<Vec<(usize, PeerMessage)>>,
    /// If `Some`, the size of all messages sent, as debug text: more than their encoded size, and proportional to it.
    pub sent_bytes: Option<u64>,
    /// A peer that gets no heartbeats.
    pub without_heartbeats: Option<usize>,
    /// If true, control messages wait in [`Machine::ring_effects`].
    pub holds_control: bool,
    pub requests: u64,
    /// Peers that have asked for a restart. `None` makes such a request fail the test.
    pub restarts: Option<Vec<usize>>,
    pub options: StoreOptions,
    pub transaction_reply: Option<TransactionResult>,
}

impl TestCluster {
    pub fn new(peers: usize) -> TestCluster {
        TestCluster::with_sync(peers, SyncMode::Always)
    }

    pub fn with_sync(peers: usize, sync: SyncMode) -> TestCluster {
        let log = OpenOptions { segment_bytes_min: 1 << 16, segment_bytes_max: 1 << 20, ..OpenOptions::new(1_700_000_000_000, 0) };
        let options = StoreOptions { sync, cache_bytes: 1 << 20, log };
        let mut cluster = TestCluster {
            now: Now { monotonic_ms: 1_000, wall_ms: 1_700_000_000_000 },
            machines: (0..peers).map(|_| Machine::default()).collect(),
            network: VecDeque::new(),
            replies: BTreeMap::new(),
            brief_replies: BTreeMap::new(),
            update_replies: BTreeMap::new(),
            after_lock: BTreeMap::new(),
            filter: Box::new(|_, _| true),
            sent_log: None,
            sent_bytes: None,
            without_heartbeats: None,
            holds_control: false,
            requests: 0,
            restarts: None,
            transaction_reply: None,
            options,
        };
        (0..peers).for_each(|node| cluster.start(node));
        let founders = (0..peers).map(|node| cluster.founder(node)).collect();
        let id = ClusterId::with_protocol(7, PROTOCOL);
        let change = Change::Formed { cluster: id, secret: [9; 16], partitions: 8, replicas: 3, placement_rule: 1, founders };
        for node in 0..peers {
            assert_eq!(cluster.request(node, Request::Form(Form { change: change.clone() })), Reply::Formed);
        }
        (0..peers).for_each(|node| cluster.connect(node));
        cluster
    }

    pub fn founder(&self, node: usize) -> MemberInfo {
        MemberInfo {
            member: self.id(node),
            name: format!("p{node}"),
            address: format!("127.0.0.1:{}", 7401 + node),
            zone: String::new(),
            weight: 1,
        }
    }

    pub fn id(&self, node: usize) -> MemberId {
        self.peer(node).identity().member
    }

    pub fn peer(&self, node: usize) -> &Peer {
        self.machines[node].peer.as_ref().expect("the peer is up")
    }

    pub fn peer_mut(&mut self, node: usize) -> &mut Peer {
        self.machines[node].peer.as_mut().expect("the peer is up")
    }

    /// Sets the round trip that a peer has measured to another, until the next heartbeat.
    pub fn set_round_trip(&mut self, node: usize, other: usize, ms: u64) {
        let other = self.id(other);
        let cluster = &mut self.peer_mut(node).env.cluster;
        cluster.forget_round_trip(other);
        cluster.record_round_trip(other, ms);
    }

    pub fn start(&mut self, node: usize) {
        let seed = 1 + node as u64 + self.now.monotonic_ms * 100;
        let log = OpenOptions { wall_ms: self.now.wall_ms, seed, ..self.options.log };
        let (store, _) = Store::open(&self.machines[node].disk, &StoreOptions { log, ..self.options }).expect("the store opens");
        let config = PeerConfig {
            name: format!("p{node}"),
            address: format!("127.0.0.1:{}", 7401 + node),
            zone: String::new(),
            weight: 1,
            hedges: true,
        };
        self.machines[node].files = OpenFiles::default();
        self.machines[node].extensions.clear();
        self.machines[node].ring_effects.clear();
        self.machines[node].peer = Some(Peer::new(store, config, seed, self.now));
    }

    /// Links a peer with all others that are up.
    pub fn connect(&mut self, node: usize) {
        for other in (0..self.machines.len()).filter(|other| *other != node) {
            if self.machines[other].peer.is_some() {
                let (a, b) = (self.peer(node).identity(), self.peer(other).identity());
                assert_eq!(self.peer(node).check_identity(&b), Ok(()));
                self.step(node, linked(&b));
                self.step(other, linked(&a));
            }
        }
        self.run();
    }

    pub fn kill(&mut self, node: usize) {
        let member = self.id(node);
        self.machines[node].peer = None;
        self.machines[node].held.clear();
        self.network.retain(|(to, (from, _), _)| *to != node && *from != member);
        for other in 0..self.machines.len() {
            if self.machines[other].peer.is_some() {
                self.step(other, Event::LinkDown { member });
            }
        }
        self.run();
    }

    pub fn step(&mut self, node: usize, event: Event) {
        let Some(peer) = &mut self.machines[node].peer else { return };
        let mut outbox = Vec::new();
        step(peer, self.now, event, &mut outbox);
        self.machines[node].held.extend(outbox);
        self.flush(node);
    }

    pub fn flush(&mut self, node: usize) {
        loop {
            let machine = &mut self.machines[node];
            let Some(peer) = &mut machine.peer else { return };
            let from = (peer.identity().member, peer.identity().generation);
            let durable = peer.durable_lsn();
            let mut jobs = Vec::new();
            for effect in std::mem::take(&mut machine.held) {
                match effect {
                    Effect::Send { to, message, after } if is_filtered(&message) && after <= durable => {
                        for to in to {
                            let is_match = |other: &usize| self.machines[*other].peer.is_some() && self.id(*other) == to;
                            let Some(to) = (0..self.machines.len()).find(is_match) else { continue };
                            if let Some(sent_log) = &mut self.sent_log {
                                sent_log.push((to, message.clone()));
                            }
                            self.count(&message);
                            if (self.filter)(to, &message) {
                                self.network.push_back((to, from, message.clone()));
                            }
                        }
                    }
                    Effect::Respond { to, response: Response::Request(reply), after } if after <= durable => {
                        drop(self.replies.insert(to.request, reply))
                    }
                    Effect::Respond { to, response: Response::Values(replies), after } if after <= durable => {
                        drop(self.brief_replies.insert(to.request, replies))
                    }
                    Effect::Respond { to, response: Response::Updates(replies), .. } => {
                        drop(self.update_replies.insert(to.request, replies))
                    }
                    Effect::Respond { to, response: Response::Locked { .. }, .. } => {
                        if let Some(request) = self.after_lock.remove(&to.request) {
                            let call = Call::Locked(Box::new(crate::message::lock::LockedCall::Run(request)));
                            self.step(node, Event::Call { from: to, call });
                        }
                    }
                    Effect::Respond { response: Response::Transaction(reply), .. } => self.transaction_reply = Some(reply),
                    Effect::Send { message: PeerMessage::Control(_), .. } if self.holds_control => {
                        self.machines[node].ring_effects.push(effect)
                    }
                    Effect::Send { to, message, .. } if !is_filtered(&message) => {
                        self.machines[node].extensions.push((to, message))
                    }
                    Effect::Respond { response: Response::Admin(_), .. } | Effect::Removed => {
                        self.machines[node].ring_effects.push(effect)
                    }
                    Effect::Disk(job) => jobs.push(job),
                    Effect::MembersChanged | Effect::DisconnectAll => {}
                    Effect::Restart { reason } => self.restarts.as_mut().expect(&reason).push(node),
                    Effect::Halt { reason } | Effect::StaleCopy { reason } => panic!("{reason}"),
                    waiting => self.machines[node].held.push(waiting),
                }
            }
            let now = self.now;
            let machine = &mut self.machines[node];
            let Some(peer) = &mut machine.peer else { return };
            jobs.extend(peer.take_log_write(now));
            if jobs.is_empty() {
                return;
            }
            for job in jobs {
                let done = execute(&machine.disk, &mut machine.files, job);
                let mut outbox = Vec::new();
                step(peer, now, Event::Disk(done), &mut outbox);
                machine.held.extend(outbox);
            }
        }
    }

    /// The messages sent since the last call, including those that the filter dropped.
    pub fn take_sent(&mut self) -> Vec<(usize, PeerMessage)> {
        self.sent_log.replace(Vec::new()).unwrap_or_default()
    }

    /// Delivers all pending messages. Extensions go first: on a link, a lock message precedes the requests of its batch.
    pub fn run(&mut self) {
        loop {
            while (0..self.machines.len()).any(|node| self.deliver_extensions(node)) {}
            if self.network.is_empty() {
                return;
            }
            while let Some((to, (from, start), message)) = self.network.pop_front() {
                self.step(to, received(from, start, message));
            }
        }
    }

    fn count(&mut self, message: &dyn std::fmt::Debug) {
        self.sent_bytes = self.sent_bytes.map(|bytes| bytes + format!("{message:?}").len() as u64);
    }

    /// Delivers a peer's messages that pass no filter. Returns true if there were any.
    fn deliver_extensions(&mut self, node: usize) -> bool {
        let Some(peer) = &self.machines[node].peer else { return false };
        let (from, generation) = (peer.store().member(), peer.store().generation());
        let extensions = std::mem::take(&mut self.machines[node].extensions);
        for (to, message) in &extensions {
            for other in 0..self.machines.len() {
                let is_lost = self.without_heartbeats == Some(other) && matches!(message, PeerMessage::Heartbeat(_));
                if self.machines[other].peer.is_some() && to.contains(&self.id(other)) && !is_lost {
                    self.count(message);
                    self.step(other, Event::Message { from, generation, message: message.clone() });
                }
            }
        }
        !extensions.is_empty()
    }

    /// Sends a transaction to a peer and advances time until it responds.
    pub fn transact(&mut self, node: usize, transaction: impl Into<TransactionRequest>) -> TransactionResult {
        self.step(node, Event::Call { from: Origin { client: 1, request: 0 }, call: Call::Transaction(transaction.into()) });
        self.run();
        self.wait_for(|cluster| cluster.transaction_reply.take())
    }

    pub fn wait(&mut self, ms: u64) {
        let until = self.now.monotonic_ms + ms;
        while self.now.monotonic_ms < until {
            self.now = Now { monotonic_ms: self.now.monotonic_ms + 50, wall_ms: self.now.wall_ms + 50 };
            (0..self.machines.len()).for_each(|node| self.step(node, Event::Wake));
            self.run();
        }
    }

    pub fn begin(&mut self, node: usize, request: Request) -> u64 {
        self.requests += 1;
        let id = self.requests;
        self.step(node, requested(Origin { client: 1, request: id }, request));
        self.run();
        id
    }

    /// Sends a request to a peer and advances time until it responds.
    pub fn request(&mut self, node: usize, request: Request) -> Reply {
        let id = self.begin(node, request);
        self.wait_for(|cluster| cluster.replies.remove(&id))
    }

    fn wait_for<T>(&mut self, take_reply: impl Fn(&mut TestCluster) -> Option<T>) -> T {
        for _ in 0..200 {
            if let Some(reply) = take_reply(self) {
                return reply;
            }
            self.wait(50);
        }
        panic!("no answer in ten seconds");
    }

    /// The peers that own a key, in order, and then those that do not.
    pub fn owners(&self, key: &str) -> Vec<usize> {
        let up = (0..self.machines.len()).find(|node| self.machines[*node].peer.is_some()).expect("a peer is up");
        let peer = self.peer(up);
        let owners = peer.env.cluster.owners_of(peer.env.cluster.partition_of(key.as_bytes())).to_vec();
        let index = |member: &MemberInfo| member.name[1..].parse::<usize>().expect("a number");
        let node_of = |id: &MemberId| index(peer.members().iter().find(|known| known.member == *id).expect("a member"));
        let mut order: Vec<usize> = owners.iter().map(node_of).collect();
        order.extend((0..self.machines.len()).filter(|node| !order.contains(node)).collect::<Vec<_>>());
        order
    }

    pub fn put(&mut self, node: usize, key: &str, json: &str, context: &Bytes) -> Receipt {
        written(self.request(node, put(key, json, context)))
    }

    pub fn get(&mut self, node: usize, key: &str) -> Reply {
        self.request(node, get(key, ""))
    }

    pub fn found(&mut self, node: usize, key: &str) -> Found {
        match self.get(node, key) {
            Reply::Found(found) => found,
            other => panic!("{key}: {other:?}"),
        }
    }
}

/// True for the messages that tests can drop, record and hold back.
fn is_filtered(message: &PeerMessage) -> bool {
    use PeerMessage::{Channels, Consensus, Control, Feed, Folders, Heartbeat, Lock, PartialFetch, Query, Retired, Values};
    !matches!(
        message,
        PartialFetch(_)
            | Consensus(_)
            | Lock(_)
            | Values(_)
            | Channels(_)
            | Query(_)
            | Retired(_)
            | Feed(_)
            | Folders(_)
            | Heartbeat(_)
            | Control(_)
    )
}

impl PeerMessage {
    /// The writes that it carries.
    pub(super) fn applies(&self) -> Vec<&Apply> {
        match self {
            PeerMessage::Apply(apply) => vec![apply],
            PeerMessage::Writes(writes) => writes.iter().map(|write| &write.apply).collect(),
            _ => Vec::new(),
        }
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self, PeerMessage::Apply(_) | PeerMessage::Writes(_))
    }

    pub(super) fn is_forwarded_request(&self) -> bool {
        matches!(self, PeerMessage::Forwarding(message) if message.request().is_some())
    }
}

/// Handles an event as a batch of its own.
pub(super) fn step(peer: &mut Peer, now: Now, mut event: Event, outbox: &mut Vec<Effect>) {
    peer.handle_event(now, &mut event, &mut LookupHints::default(), outbox);
    peer.finish_batch(now, outbox);
}

pub(super) fn linked(other: &NodeIdentity) -> Event {
    Event::LinkUp { member: other.member, actor: other.actor, generation: other.generation, protocol: PROTOCOL }
}

pub(super) fn received(from: MemberId, generation: Generation, message: PeerMessage) -> Event {
    Event::Message { from, generation, message }
}

pub(super) fn requested(from: Origin, request: Request) -> Event {
    Event::Call { from, call: Call::Request(request) }
}

pub(super) fn put(key: &str, json: &str, context: &Bytes) -> Request {
    Request::from(Put {
        key: bytes(key),
        body: Body::Json(bytes(json)),
        context: context.clone(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    })
}

pub(super) fn get(key: &str, path: &str) -> Request {
    Request::from(Get {
        key: bytes(key),
        path: path.into(),
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    })
}

pub(super) fn get_snapshot(key: &str, bytes_max: u32) -> Request {
    get(key, &Part::Snapshot { bytes_max }.to_text())
}

pub(super) fn set(key: &str, path: &str, json: &str, context: &Bytes) -> Request {
    let patch = PatchBody::Set { path: path.into(), json: bytes(json) };
    Request::from(Update {
        key: bytes(key),
        patch,
        context: context.clone(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
    })
}

pub(super) fn remove(key: &str, path: &str, context: &Bytes) -> Request {
    Request::from(Remove {
        key: bytes(key),
        path: path.into(),
        context: context.clone(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
    })
}

pub(super) fn written(reply: Reply) -> Receipt {
    match reply {
        Reply::Written(receipt) => receipt,
        other => panic!("{other:?}"),
    }
}

pub(super) fn failed(reply: Reply) -> Failure {
    match reply {
        Reply::Failed(failure) => failure,
        other => panic!("{other:?}"),
    }
}

pub(super) fn json(text: &str) -> Option<Value> {
    Some(Value::Json(bytes(text)))
}

pub(super) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(super) const NONE: Bytes = Bytes::new();

/// A write with another quorum. At W = 1 a patch does not read first, and only at the default is a delete a transaction.
pub(super) fn with_w(w: Quorum, request: Request) -> Request {
    let Request::Write(write) = request else { panic!("{request:?} is not a write") };
    Request::Write(PlainWrite { w, ..write })
}

/// Submits requests to a peer as one batch and returns their ids.
pub(super) fn submit_batch<const N: usize>(cluster: &mut TestCluster, node: usize, requests: [Request; N]) -> [u64; N] {
    let ids = std::array::from_fn(|n| cluster.requests + 1 + n as u64);
    cluster.requests += N as u64;
    let events: Vec<Event> =
        ids.into_iter().zip(requests).map(|(id, request)| requested(Origin { client: 1, request: id }, request)).collect();
    submit_events(cluster, node, events);
    ids
}

/// Submits events to a peer as one batch.
pub(super) fn submit_events(cluster: &mut TestCluster, node: usize, mut events: Vec<Event>) {
    let (now, machine) = (cluster.now, &mut cluster.machines[node]);
    let peer = machine.peer.as_mut().expect("the peer is up");
    let mut lookups = peer.prefetch_batch(events.iter());
    for event in &mut events {
        peer.handle_event(now, event, &mut lookups, &mut machine.held);
    }
    peer.finish_batch(now, &mut machine.held);
    cluster.flush(node);
    cluster.run();
}

/// Advances time in 1 ms steps and fires the due timers of all peers except those in `paused`.
pub(super) fn advance(cluster: &mut TestCluster, ms: u64, paused: &[usize]) {
    for _ in 0..ms {
        cluster.now = Now { monotonic_ms: cluster.now.monotonic_ms + 1, wall_ms: cluster.now.wall_ms + 1 };
        for node in (0..cluster.machines.len()).filter(|node| !paused.contains(node)) {
            if cluster.machines[node].peer.as_ref().and_then(Peer::next_wake).is_some_and(|due| due <= cluster.now.monotonic_ms) {
                cluster.step(node, Event::Wake);
            }
        }
        cluster.run();
    }
}

pub(super) fn put_with_ttl(key: &str, json: &str, ttl_ms: u64) -> Request {
    match put(key, json, &NONE) {
        Request::Write(put) => Request::Write(PlainWrite { expiry: WriteExpiry::decode(ttl_ms), ..put }),
        other => other,
    }
}
