//! Simulated clients. Each sends one request at a time, retries like the client library, and records the responses.
//!
//! An attempt that was definitely rejected may be retried at any peer. An attempt without a response is *uncertain*. Such a write
//! is retried with the same sequence number and the original coordinator's id and generation, which are known only if the attempt
//! went to an owner. If no attempt resolves it, the write is unknown.

mod responses;

pub(super) use responses::shown_in;

use crate::history::crdt::{self, CrdtOp, CrdtWrite};
use crate::history::{Expiry, KeyId, Outcome, Scope, Values, Write, WriteId};
use crate::node::Node;
use crate::oracle::Violation;
use crate::plan::EPOCH_MS;
use crate::plan::schedule::Kind;
use crate::request::NativeRequest;
use crate::rng::SimRng;
use crate::workload::{Operation, Workload};
use crate::world::calls::connection_failure;
use crate::world::{Event, World};
use bytes::Bytes;
use henge::message::{Attempt, FailureKind, Put, Quorum, Retry, TTL_ABSOLUTE};
use henge::unstable::limits::REQUEST_DEADLINE_MS;
use henge::unstable::message::Reply;
use henge::unstable::peer::Origin;
use std::collections::{BTreeMap, VecDeque};

/// Maximum attempts per request.
const TRIES_MAX: u32 = 6;
/// Consecutive messages of the slowest write: a round trip to its coordinator, and three from there to the owners.
const WRITE_HOPS: u64 = 8;
/// Time for that write's syncs (microseconds).
const WRITE_WORK: u64 = 100_000;
/// Causal contexts kept per key. Using the older ones creates conflicts.
const CONTEXTS_MAX: usize = 3;

/// A causal context returned to a client.
#[derive(Clone, Debug)]
struct SavedContext {
    context: Bytes,
    /// The values that it covers.
    covers: Values,
    /// The subset of `covers` that was live in the response.
    live: Values,
    /// Whether it came from a path operation, and so covers only that response's values and not the rest of the key's history.
    is_partial: bool,
    /// For a counter client, the number of its own increments that the context has seen.
    own_increments: u64,
}

/// A client.
#[derive(Debug)]
pub(crate) struct Client {
    id: u64,
    session: u64,
    /// Sequence number of the latest write.
    number: u64,
    /// Attempt counter, used as the request id.
    tries: u64,
    contexts: BTreeMap<KeyId, VecDeque<SavedContext>>,
    pending: Option<Pending>,
    /// The remaining requests; `None` generates random requests indefinitely.
    script: Option<VecDeque<Operation>>,
    workload: Workload,
    rng: SimRng,
    /// RNG that picks the requests sent without a context or retry id.
    contextless_rng: SimRng,
    /// The epoch of the ring by which it routes.
    epoch: u64,
    /// If set, all requests go to this peer.
    pinned_peer: Option<usize>,
    /// If set, the deadline of all requests.
    pub deadline_ms: Option<u32>,
    /// The latest read result for each key.
    pub found: BTreeMap<KeyId, Values>,
    /// The keys that it listed, page by page.
    pub listed: Vec<KeyId>,
}

#[derive(Debug)]
struct Pending {
    operation: Operation,
    write: Option<WriteId>,
    session: Values,
    /// Whether the context is non-empty. For counters and sets, `session` does not track its values.
    has_session: bool,
    invoked: u64,
    /// The oldest epoch in use at that time.
    epoch: u64,
    deadline_ms: u32,
    tries: u32,
    origin: Origin,
    target: usize,
    /// True if that peer has refused the connection, which therefore cannot break.
    is_refused: bool,
    attempt: Option<Attempt>,
    /// The request has no retry id, so retrying an uncertain attempt could apply it twice.
    is_contextless: bool,
    /// Whether an attempt may have been applied.
    uncertain: bool,
    /// The first uncertain attempt, if its coordinator is known.
    first: Option<Attempt>,
    counts_as_healed: bool,
    /// Whether the request overlapped a corruption repair.
    overlapped_repair: bool,
    /// The number of the client's own increments that the request's context has seen.
    own_increments: u64,
}

impl Pending {
    /// Whether a write has passed a deadline that is too short for its messages.
    fn is_outrun_by_deadline(&self, time: u64, delay_max: u64) -> bool {
        let deadline = u64::from(self.deadline_ms) * 1_000;
        self.write.is_some() && deadline < WRITE_HOPS * delay_max && time + 1_000 >= self.invoked + deadline
    }

    /// Whether this is the final attempt of a request with a context, and no attempt was uncertain.
    fn is_last_attempt(&self) -> bool {
        self.tries >= TRIES_MAX && self.has_session && !self.uncertain
    }
}

impl World {
    /// Starts the plan's clients.
    pub(crate) fn start_clients(&mut self) {
        for id in 0..self.plan.clients.count {
            let injection = self.schedule.next_injection(Kind::Client);
            if let Some(injection) = injection {
                self.record(injection.name, |_| format!("client {id}"));
                self.add_client(id, None);
            }
        }
        self.start_crdt_clients();
        self.start_transaction_clients();
        self.start_object_clients();
        self.start_collection_clients();
        self.start_redis_clients();
        self.start_s3_clients();
        self.start_site_clients();
        self.start_serial_clients();
        self.start_consumers();
    }

    /// Starts the counter and set clients.
    fn start_crdt_clients(&mut self) {
        for digit in 0..if self.plan.crdts { crdt::CLIENTS } else { 0 } {
            let client = self.add_client(crdt::FIRST_CLIENT + digit, None);
            self.clients[client].workload.use_crdts(digit as usize);
        }
    }

    /// Adds a client and returns its index.
    pub(crate) fn add_client(&mut self, id: u64, script: Option<VecDeque<Operation>>) -> usize {
        let mut rng = SimRng::new(self.plan.seed, 1_000 + id);
        let mut workload = Workload::new(SimRng::new(self.plan.seed, 2_000 + id), self.plan.clients.keys);
        if self.plan.disasters.interval.is_some() || self.plan.ring.as_ref().is_some_and(|ring| ring.loses_members()) {
            workload.require_majority_writes();
        }
        if let Some(expiry) = &self.plan.expiry {
            workload.enable_ttls(SimRng::new(self.plan.seed, 3_000 + id), expiry.clone());
        }
        workload.begin_values_at(id << 20);
        let first = rng.below(self.plan.clients.think_time);
        self.clients.push(Client {
            id,
            session: rng.next_u64(),
            number: 0,
            tries: 0,
            contexts: BTreeMap::new(),
            pending: None,
            script,
            workload,
            rng,
            contextless_rng: SimRng::new(self.plan.seed, 4_000 + id),
            epoch: 0,
            pinned_peer: None,
            deadline_ms: None,
            found: BTreeMap::new(),
            listed: Vec::new(),
        });
        let client = self.clients.len() - 1;
        self.after(first, Event::Next { client });
        client
    }

    /// Adds a client for a directed run. It sends only scripted requests, using the contexts that it has received.
    pub(crate) fn add_scripted_client(&mut self) -> usize {
        let id = self.clients.len() as u64;
        self.add_client(id, Some(VecDeque::new()))
    }

    /// Adds a counter client with index `digit` for a directed run.
    pub(crate) fn add_counter_client(&mut self, digit: u64) -> usize {
        self.add_client(crdt::FIRST_CLIENT + digit, Some(VecDeque::new()))
    }

    /// Makes a scripted client send one request to `peer`.
    pub(crate) fn submit(&mut self, client: usize, peer: usize, generate: impl FnOnce(&mut Workload) -> Operation) {
        let scripted = &mut self.clients[client];
        scripted.pinned_peer = Some(peer);
        let operation = generate(&mut scripted.workload);
        scripted.script = Some(VecDeque::from([operation]));
        self.on_next(client);
    }

    /// Whether all of the client's writes were acknowledged.
    pub(crate) fn has_all_acknowledged(&self, client: usize) -> bool {
        let id = self.clients[client].id;
        self.history.writes().iter().filter(|write| write.client == id).all(|write| write.is_acked())
    }

    /// Stops a client, abandoning its pending request.
    pub(crate) fn stop_client(&mut self, client: usize) {
        let scripted = &mut self.clients[client];
        (scripted.pending, scripted.script) = (None, Some(VecDeque::new()));
    }

    /// Marks a scripted client's attempt as uncertain and suspends the client until `retry_request`.
    pub(crate) fn suspend_client(&mut self, client: usize) {
        let scripted = &mut self.clients[client];
        scripted.tries += 1;
        if let Some(pending) = &mut scripted.pending {
            pending.origin = Origin { client: scripted.id, request: scripted.tries };
            pending.first = pending.first.or(pending.attempt);
            pending.uncertain = true;
        }
    }

    /// Makes a scripted client retry.
    pub(crate) fn retry_request(&mut self, client: usize) {
        self.try_request(client);
    }

    /// Limits each client to `requests` more requests.
    pub(crate) fn limit_clients(&mut self, requests: u32) {
        for client in &mut self.clients {
            client.script = Some((0..requests).map(|_| client.workload.next_operation()).collect());
        }
        for client in 0..self.clients.len() {
            self.after(1_000, Event::Next { client });
        }
    }

    /// Whether all clients have finished.
    pub(crate) fn clients_are_done(&self) -> bool {
        self.clients.iter().all(|client| client.pending.is_none() && client.script.as_ref().is_some_and(VecDeque::is_empty))
    }

    /// The key of a pending request, and the oldest epoch in which it may run.
    pub(crate) fn key_of_request(&self, origin: Origin) -> Option<(KeyId, u64)> {
        let pending = self.clients.iter().find(|client| client.id == origin.client)?.pending.as_ref()?;
        (pending.origin == origin).then_some((pending.operation.key, pending.epoch))
    }

    pub(crate) fn on_next(&mut self, c: usize) {
        let client = &mut self.clients[c];
        if client.pending.is_some() {
            return;
        }
        let operation = match &mut client.script {
            Some(script) => script.pop_front(),
            None => Some(client.workload.next_operation()),
        };
        if let Some(operation) = operation {
            self.begin(c, operation);
        }
    }

    fn begin(&mut self, c: usize, mut operation: Operation) {
        let (plan, time, epoch) = (&self.plan, self.time, self.oldest_epoch());
        let client = &mut self.clients[c];
        // After healing every request must succeed, so its deadline must be one that the network can meet.
        let shortest_ms = if self.is_recovered { (WRITE_HOPS * plan.longest_delay() + WRITE_WORK).div_ceil(1_000) } else { 0 };
        let deadline_ms = client.deadline_ms.unwrap_or_else(|| client.rng.log_uniform(300, 3_000).max(shortest_ms) as u32);
        let is_blind = client.rng.chance(plan.clients.blind);
        let is_whole = matches!(operation.scope, Some(Scope::Whole));
        let saved = client.contexts.get(&operation.key).filter(|_| !is_blind).map(|contexts| {
            let at = if client.rng.chance(0.7) { contexts.len() - 1 } else { client.rng.below(contexts.len() as u64) as usize };
            contexts[at].clone()
        });
        // Set operations use no context, since it could predate the addition of the member being removed.
        let saved = saved.filter(|saved| !(is_whole && saved.is_partial) && operation.key != crdt::SET);
        let is_contextless = client.contextless_rng.chance(plan.clients.contextless)
            && !crdt::is_crdt(operation.key)
            && make_contextless(&mut operation.request);
        let saved = saved.filter(|_| !is_contextless);
        let own_increments = saved.as_ref().map_or(0, |saved| saved.own_increments);
        let context = saved.as_ref().map(|saved| saved.context.clone()).unwrap_or_default();
        // A delete that is a transaction needs the deadline of one.
        let is_transaction =
            context.is_empty() && matches!(&operation.request, NativeRequest::Remove(remove) if remove.w == Quorum::Default);
        let must_succeed = client.deadline_ms.is_none() && (self.is_recovered || plan.is_fault_free());
        let deadline_ms = if is_transaction && must_succeed { REQUEST_DEADLINE_MS as u32 } else { deadline_ms };
        set_context(&mut operation.request, context, deadline_ms);
        if operation.is_opaque() {
            self.history.record_opaque(operation.values[0].1);
        }
        let ttl_ms = operation.ttl_ms();
        // Without clock faults, this is a lower bound on the expiry at any coordinator. Setting a clock can lose up to 1 ms.
        let at_ms = if plan.has_exact_clocks() { EPOCH_MS + time / 1_000 + ttl_ms - 1 } else { 0 };
        // Half of the expiring puts name that time instead, and must expire exactly then.
        let is_absolute = at_ms > 0 && ttl_ms % 2 == 1 && matches!(operation.request, NativeRequest::Put(_));
        if is_absolute && let NativeRequest::Put(Put { ttl_ms, .. }) = &mut operation.request {
            *ttl_ms = TTL_ABSOLUTE | at_ms;
        }
        let op = crdt::op_of(&operation.request);
        let write = operation.scope.clone().map(|scope| {
            client.number += 1;
            self.history.invoke(Write {
                client: client.id,
                key: operation.key,
                scope,
                values: operation.values.clone(),
                // Only set removals need acknowledgements from owners, like blind deletes. An empty context exempts the others.
                context: match op {
                    Some(CrdtOp::Increment | CrdtOp::Insert(_)) => Some(Values::new()),
                    _ => saved.as_ref().map(|saved| saved.covers.clone()),
                },
                expiry: Expiry { ttl_ms, at_ms: if ttl_ms > 0 { at_ms } else { 0 }, is_known: is_absolute },
                invoked: time,
                until: time,
                is_retried: false,
                outcome: Outcome::Unknown,
                covered: Values::new(),
            })
        });
        if let (Some(op), Some(write)) = (op, write) {
            let digit = (client.id - crdt::FIRST_CLIENT) as usize;
            self.crdts.writes.push(CrdtWrite { write, digit, key: operation.key, op });
        }
        let counts_as_healed = self.is_recovered;
        match counts_as_healed {
            true => self.stats.requests_healed += 1,
            false => self.stats.requests += 1,
        }
        let is_crdt = crdt::is_crdt(operation.key);
        let has_session = saved.as_ref().is_some_and(|saved| is_crdt || !saved.live.is_empty());
        let session = saved.map(|saved| saved.live).unwrap_or_default();
        let origin = Origin { client: client.id, request: 0 };
        client.pending = Some(Pending {
            operation,
            write,
            session,
            has_session,
            invoked: time,
            epoch,
            deadline_ms,
            tries: 0,
            origin,
            target: 0,
            is_refused: false,
            attempt: None,
            is_contextless,
            uncertain: false,
            first: None,
            counts_as_healed,
            overlapped_repair: false,
            own_increments,
        });
        self.try_request(c);
    }

    /// Sends an attempt to the first attempt's coordinator, an owner or a random peer.
    fn try_request(&mut self, c: usize) {
        self.refresh_ring(c);
        let client = &self.clients[c];
        // A lone founder raises an old level in the step that forms it, so that its epoch 0 is never recorded.
        let (Some(pending), Some(ring)) = (&client.pending, self.ring.epochs.since(client.epoch).next()) else { return };
        let owners: Vec<usize> =
            self.route_in(ring, pending.operation.key).owners().iter().filter_map(|owner| self.index_of(*owner)).collect();
        let is_known = |n: &usize| ring.config().serving().iter().any(|known| known.member == self.nodes[*n].member);
        let peers: Vec<usize> = (0..self.nodes.len()).filter(is_known).collect();
        let misrouted = self.plan.clients.misrouted;
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.as_mut() else { return };
        let random_peer = *client.rng.pick(&peers);
        let owner = *client.rng.pick(&owners);
        let mut target = if client.rng.chance(misrouted) { random_peer } else { owner };
        if let Some(first) = pending.first
            && client.rng.chance(0.6)
        {
            target = self.nodes.iter().position(|node| node.member == first.member).unwrap_or(target);
        }
        if Some(target) == self.restarting {
            target = peers.iter().copied().find(|other| *other != target).unwrap_or(target);
        }
        target = client.pinned_peer.unwrap_or(target);
        client.tries += 1;
        pending.tries += 1;
        if pending.tries > 1 {
            self.stats.retries += 1;
        }
        let node = &self.nodes[target];
        let origin = Origin { client: client.id, request: client.tries };
        pending.origin = origin;
        pending.target = target;
        // The client assumes that an owner in its ring coordinates the write itself.
        pending.attempt = owners.contains(&target).then_some(Attempt { member: node.member, generation: node.start });
        let retry = Retry { session: client.session, number: client.number, first: pending.first.filter(|_| pending.uncertain) };
        let request = match pending.is_contextless {
            true => pending.operation.request.clone(),
            false => with_retry(pending.operation.request.clone(), retry),
        };
        let timeout = u64::from(pending.deadline_ms) * 1_000 + 300_000;
        if let Some(write) = pending.write {
            let write = self.history.write_mut(write);
            // A peer that is paused or has a slow clock may start the write arbitrarily late.
            write.until = match self.requests_may_wait {
                true => u64::MAX,
                false => self.time + 2 * timeout + 3_000_000,
            };
        }
        // A client that knows no other peer is dismissed by one that restarts.
        let is_dismissed = node.is_draining && self.restarting == Some(target);
        let is_down = node.peer.is_none() || node.stopping || node.is_retired || is_dismissed;
        pending.is_refused = is_down;
        let (name, base_delay) = (client.id, self.plan.network.base_delay(&mut client.rng));
        let target_name = node.name.clone();
        let delay = self.delay(base_delay, |_| format!("slow: a request of client {name} to {target_name}"));
        if is_down {
            // Connection refused, so the request definitely had no effect.
            let failure = connection_failure(FailureKind::Unavailable, "the peer is down");
            return self.send_reply(delay, origin, Reply::Failed(failure));
        }
        self.send_request(delay, target, origin, request);
        self.after(timeout, Event::Timeout { origin });
    }

    /// A client's ring is stale until it refreshes by chance, or after a rejection.
    fn refresh_ring(&mut self, c: usize) {
        let Some(plan) = &self.plan.ring else { return };
        let (newest, client) = (self.config().epoch, &mut self.clients[c]);
        let was_rejected = client.pending.as_ref().is_some_and(|pending| pending.tries > u32::from(pending.uncertain));
        if self.is_recovered || was_rejected || client.rng.chance(plan.refreshes) {
            client.epoch = newest;
        }
    }

    pub(crate) fn on_retry(&mut self, origin: Origin) {
        if let Some(c) = self.waiting(origin) {
            self.try_request(c);
        }
    }

    pub(crate) fn on_disconnected(&mut self, origin: Origin) {
        self.on_no_response(origin);
    }

    pub(crate) fn on_timeout(&mut self, origin: Origin) {
        self.on_no_response(origin);
    }

    /// Breaks the connections of all clients waiting for this peer.
    pub(crate) fn break_connections(&mut self, node: usize) {
        self.break_calls(node);
        let broken = self.clients.iter_mut().filter_map(|client| {
            let origin = client.pending.as_ref().filter(|pending| pending.target == node && !pending.is_refused)?.origin;
            Some((client.rng.log_uniform(100, 100_000), origin))
        });
        for (delay, origin) in broken.collect::<Vec<_>>() {
            self.after(delay, Event::Disconnected { origin });
        }
    }

    pub(super) fn has_clients_at(&self, n: usize) -> bool {
        self.clients.iter().any(|client| client.pending.as_ref().is_some_and(|pending| pending.target == n))
    }

    /// The client whose current attempt is `origin`.
    fn waiting(&self, origin: Origin) -> Option<usize> {
        let is_waiting = |client: &Client| client.pending.as_ref().is_some_and(|pending| pending.origin == origin);
        self.clients.iter().position(is_waiting)
    }

    fn on_no_response(&mut self, origin: Origin) {
        let Some(c) = self.waiting(origin) else { return };
        let Some(pending) = self.clients[c].pending.as_mut() else { return };
        if !pending.uncertain {
            pending.first = pending.attempt;
        }
        pending.uncertain = true;
        let may_retry = pending.write.is_none() || (pending.first.is_some() && !pending.is_contextless);
        self.give_up_or_retry(c, may_retry);
    }

    fn give_up_or_retry(&mut self, c: usize, may_retry: bool) {
        let waits_for_repair = self.nodes.iter().any(Node::is_repairing);
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.as_mut() else { return };
        // Repairing a record that other replicas cannot fully supply blocks its owner for a while, even on a healthy network.
        pending.overlapped_repair |= self.is_recovered && self.last_repair_at >= pending.invoked;
        if self.is_recovered && waits_for_repair {
            // Count only attempts made after the repair, since a rejection may still be in flight when it ends.
            pending.tries = 0;
        }
        if may_retry && pending.tries < TRIES_MAX {
            let delay = client.rng.log_uniform(5_000, 300_000);
            // Change the request id, so that late responses to this attempt are ignored.
            client.tries += 1;
            pending.origin = Origin { client: client.id, request: client.tries };
            let origin = pending.origin;
            return self.after(delay, Event::Retry { origin });
        }
        // A blind delete that a repairing owner did not acknowledge in time stays unknown, which counts as a valid response.
        let is_answered = pending.uncertain && pending.overlapped_repair;
        self.give_up(c, is_answered);
    }

    fn give_up(&mut self, c: usize, is_answered: bool) {
        if let Some(&Pending { write: Some(write), uncertain, .. }) = self.clients[c].pending.as_ref() {
            self.stats.unknown += u64::from(uncertain);
            self.history.write_mut(write).outcome = if uncertain { Outcome::Unknown } else { Outcome::Refused };
        }
        self.finish(c, is_answered);
    }

    fn finish(&mut self, c: usize, is_answered: bool) {
        if !is_answered
            && self.plan.is_fault_free()
            && let Some(pending @ Pending { operation, origin, .. }) = &self.clients[c].pending
            && !pending.is_outrun_by_deadline(self.time, self.plan.longest_delay())
            && !(self.plan.has_rolling_restarts && operation.quorum == Quorum::All)
            && !self.restart_takes_majority()
        {
            let what = format!("a request of client {} for key {} failed in a run without faults", origin.client, operation.key.0);
            self.violations.push(Violation::new("ring", what));
        }
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.take() else { return };
        match pending.counts_as_healed {
            true => self.stats.answered_healed += u64::from(is_answered),
            false => self.stats.answered += u64::from(is_answered),
        }
        let think_time = client.rng.below(2 * self.plan.clients.think_time);
        let think_time = if self.time < self.idle_until { 200 * think_time } else { think_time };
        self.after(think_time, Event::Next { client: c });
    }

    /// The highest N of the run, capped at the number of peers. The history counts quorums out of this.
    pub(crate) fn replicas(&self) -> usize {
        let later = self.plan.ring.iter().flat_map(|ring| &ring.replication_factors);
        usize::from(later.fold(self.plan.replicas, |highest, replicas| highest.max(*replicas))).min(self.plan.peers)
    }

    /// The keys of the main workload.
    pub(crate) fn keys(&self) -> impl Iterator<Item = KeyId> + use<> {
        (0..self.plan.clients.keys).map(KeyId)
    }
}

fn set_context(request: &mut NativeRequest, context: Bytes, deadline: u32) {
    match request {
        NativeRequest::Put(put) => (put.context, put.deadline_ms) = (context, deadline),
        NativeRequest::Remove(remove) => (remove.context, remove.deadline_ms) = (context, deadline),
        NativeRequest::Update(update) => (update.context, update.deadline_ms) = (context, deadline),
        NativeRequest::Get(get) => (get.session, get.deadline_ms) = (context, deadline),
        NativeRequest::List(list) => list.deadline_ms = deadline,
        NativeRequest::Expire(expire) => (expire.context, expire.deadline_ms) = (context, deadline),
    }
}

/// Makes a put or get request no context. Returns false for other requests.
fn make_contextless(request: &mut NativeRequest) -> bool {
    match request {
        NativeRequest::Put(put) => put.wants_context = false,
        NativeRequest::Get(get) => get.wants_context = false,
        _ => return false,
    }
    true
}

fn with_retry(mut request: NativeRequest, retry: Retry) -> NativeRequest {
    match &mut request {
        NativeRequest::Put(put) => put.retry = Some(retry),
        NativeRequest::Remove(remove) => remove.retry = Some(retry),
        NativeRequest::Update(update) => update.retry = Some(retry),
        _ => {}
    }
    request
}
