//! Simulated clients. Each sends one request at a time, retries like the client library, and records the responses.
//!
//! An attempt that was definitely rejected may be retried at any peer. An attempt without a response is *uncertain*. Such a write
//! is retried with the same sequence number and the original coordinator's id and generation, which are known only if the attempt
//! went to an owner. If no attempt resolves it, the write is unknown.

mod responses;

use crate::history::crdt::{self, Deed, Done};
use crate::history::{Expiry, KeyId, Outcome, Scope, Values, Write, WriteId};
use crate::node::Node;
use crate::node::clock::EPOCH_MS;
use crate::plan::schedule::Kind;
use crate::rng::Dice;
use crate::workload::{Wish, Workload};
use crate::world::{Event, World};
use bytes::Bytes;
use henge::message::{Attempt, FailureKind, Put, Reply, Request, Retry, TTL_ABSOLUTE};
use henge::peer::Origin;
use std::collections::{BTreeMap, VecDeque};

/// Maximum attempts per request.
const TRIES_MAX: u32 = 6;
/// Causal contexts kept per key. Using the older ones creates conflicts.
const TOKENS_MAX: usize = 3;

/// A causal context returned to a client.
#[derive(Clone, Debug)]
struct Token {
    context: Bytes,
    /// The values that it covers.
    covers: Values,
    /// The subset of `covers` that was live in the response.
    live: Values,
    /// Whether it came from a path operation, and so covers only that response's values and not the rest of the key's history.
    of_path: bool,
    /// For a counter client, the number of its own increments that the context has seen.
    own: u64,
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
    tokens: BTreeMap<KeyId, VecDeque<Token>>,
    pending: Option<Pending>,
    /// The remaining requests; `None` generates random requests indefinitely.
    script: Option<VecDeque<Wish>>,
    workload: Workload,
    dice: Dice,
    /// RNG that picks the requests sent without a context or retry id.
    haste: Dice,
    /// If set, all requests go to this peer.
    only: Option<usize>,
    /// The latest read result for each key.
    pub found: BTreeMap<KeyId, Values>,
    /// The keys that it listed, page by page.
    pub listed: Vec<KeyId>,
}

#[derive(Debug)]
struct Pending {
    wish: Wish,
    write: Option<WriteId>,
    session: Values,
    /// Whether the context is non-empty. For counters and sets, `session` does not track its values.
    has_session: bool,
    invoked: u64,
    deadline_ms: u32,
    tries: u32,
    origin: Origin,
    target: usize,
    attempt: Option<Attempt>,
    /// The request has no retry id, so retrying an uncertain attempt could apply it twice.
    is_hasty: bool,
    /// Whether an attempt may have been applied.
    uncertain: bool,
    /// The first uncertain attempt, if its coordinator is known.
    first: Option<Attempt>,
    counts_as_healed: bool,
    /// Whether the request overlapped a corruption repair.
    met_healing: bool,
    /// The number of the client's own increments that the request's context has seen.
    own: u64,
}

impl Pending {
    /// Whether this is the final attempt of a request with a context, and no attempt was uncertain.
    fn is_last_try(&self) -> bool {
        self.tries >= TRIES_MAX && self.has_session && !self.uncertain
    }
}

impl World {
    /// Starts the plan's clients.
    pub(crate) fn start_clients(&mut self) {
        for id in 0..self.plan.clients.count {
            let strike = self.schedule.strikes(Kind::Client);
            if let Some(strike) = strike {
                self.note(strike.name, |_| format!("client {id}"));
                self.add_client(id, None);
            }
        }
        self.start_counting();
    }

    /// Starts the counter and set clients.
    fn start_counting(&mut self) {
        for digit in 0..if self.plan.tallies { crdt::CLIENTS } else { 0 } {
            let client = self.add_client(crdt::FIRST_CLIENT + digit, None);
            self.clients[client].workload.count(digit as usize);
        }
    }

    /// Adds a client and returns its index.
    pub(crate) fn add_client(&mut self, id: u64, script: Option<VecDeque<Wish>>) -> usize {
        let mut dice = Dice::of(self.plan.seed, 1_000 + id);
        let mut workload = Workload::new(Dice::of(self.plan.seed, 2_000 + id), self.plan.clients.keys);
        if self.plan.disasters.interval.is_some() {
            workload.write_with_care();
        }
        if let Some(expiry) = &self.plan.expiry {
            workload.let_expire(Dice::of(self.plan.seed, 3_000 + id), expiry.clone());
        }
        workload.begin_values_at(id << 20);
        let first = dice.below(self.plan.clients.think);
        self.clients.push(Client {
            id,
            session: dice.number(),
            number: 0,
            tries: 0,
            tokens: BTreeMap::new(),
            pending: None,
            script,
            workload,
            dice,
            haste: Dice::of(self.plan.seed, 4_000 + id),
            only: None,
            found: BTreeMap::new(),
            listed: Vec::new(),
        });
        let client = self.clients.len() - 1;
        self.after(first, Event::Next { client });
        client
    }

    /// Adds a client for a directed run. It sends only scripted requests, using the contexts that it has received.
    pub(crate) fn add_teller(&mut self) -> usize {
        let id = self.clients.len() as u64;
        self.add_client(id, Some(VecDeque::new()))
    }

    /// Adds a counter client with index `digit` for a directed run.
    pub(crate) fn add_counter(&mut self, digit: u64) -> usize {
        self.add_client(crdt::FIRST_CLIENT + digit, Some(VecDeque::new()))
    }

    /// Makes a scripted client send one request to `peer`.
    pub(crate) fn ask_for(&mut self, client: usize, peer: usize, wish: impl FnOnce(&mut Workload) -> Wish) {
        let teller = &mut self.clients[client];
        teller.only = Some(peer);
        let wish = wish(&mut teller.workload);
        teller.script = Some(VecDeque::from([wish]));
        self.on_next(client);
    }

    /// Whether all of the client's writes were acknowledged.
    pub(crate) fn has_all_acknowledged(&self, client: usize) -> bool {
        let id = self.clients[client].id;
        self.history.writes().iter().filter(|write| write.client == id).all(|write| write.is_acked())
    }

    /// Stops a client, abandoning its pending request.
    pub(crate) fn leave_client(&mut self, client: usize) {
        let teller = &mut self.clients[client];
        (teller.pending, teller.script) = (None, Some(VecDeque::new()));
    }

    /// Marks a scripted client's attempt as uncertain and suspends the client until `ask_again`.
    pub(crate) fn hold_client(&mut self, client: usize) {
        let teller = &mut self.clients[client];
        teller.tries += 1;
        if let Some(pending) = &mut teller.pending {
            pending.origin = Origin { client: teller.id, request: teller.tries };
            pending.first = pending.first.or(pending.attempt);
            pending.uncertain = true;
        }
    }

    /// Makes a scripted client retry.
    pub(crate) fn ask_again(&mut self, client: usize) {
        self.try_request(client);
    }

    /// Limits each client to `requests` more requests.
    pub(crate) fn limit_clients(&mut self, requests: u32) {
        for client in &mut self.clients {
            client.script = Some((0..requests).map(|_| client.workload.wish()).collect());
        }
        for client in 0..self.clients.len() {
            self.after(1_000, Event::Next { client });
        }
    }

    /// Whether all clients have finished.
    pub(crate) fn clients_are_done(&self) -> bool {
        self.clients.iter().all(|client| client.pending.is_none() && client.script.as_ref().is_some_and(VecDeque::is_empty))
    }

    /// The key of a pending request.
    pub(crate) fn key_of_request(&self, origin: Origin) -> Option<KeyId> {
        let pending = self.clients.iter().find(|client| client.id == origin.client)?.pending.as_ref()?;
        (pending.origin == origin).then_some(pending.wish.key)
    }

    pub(crate) fn on_next(&mut self, c: usize) {
        let client = &mut self.clients[c];
        if client.pending.is_some() {
            return;
        }
        let wish = match &mut client.script {
            Some(script) => script.pop_front(),
            None => Some(client.workload.wish()),
        };
        if let Some(wish) = wish {
            self.begin(c, wish);
        }
    }

    fn begin(&mut self, c: usize, mut wish: Wish) {
        let (plan, time) = (&self.plan, self.time);
        let client = &mut self.clients[c];
        let deadline_ms = client.dice.spread(300, 3_000) as u32;
        let is_blind = client.dice.chance(plan.clients.blind);
        let is_whole = matches!(wish.scope, Some(Scope::Whole));
        let token = client.tokens.get(&wish.key).filter(|_| !is_blind).map(|tokens| {
            let at = if client.dice.chance(0.7) { tokens.len() - 1 } else { client.dice.below(tokens.len() as u64) as usize };
            tokens[at].clone()
        });
        // Set operations use no context, since it could predate the addition of the member being removed.
        let token = token.filter(|token| !(is_whole && token.of_path) && wish.key != crdt::SET);
        let is_hasty = client.haste.chance(plan.clients.hasty) && !crdt::is_tally(wish.key) && be_hasty(&mut wish.request);
        let token = token.filter(|_| !is_hasty);
        let own = token.as_ref().map_or(0, |token| token.own);
        let context = token.as_ref().map(|token| token.context.clone()).unwrap_or_default();
        set_context(&mut wish.request, context, deadline_ms);
        let ttl_ms = wish.ttl_ms();
        // Without clock faults, this is a lower bound on the expiry at any coordinator. Setting a clock can lose up to 1 ms.
        let at_ms = if plan.process.clock_interval.is_none() { EPOCH_MS + time / 1_000 + ttl_ms - 1 } else { 0 };
        // Half of the expiring puts name that time instead, and must expire exactly then.
        let is_absolute = at_ms > 0 && ttl_ms % 2 == 1 && matches!(wish.request, Request::Put(_));
        if is_absolute && let Request::Put(Put { ttl_ms, .. }) = &mut wish.request {
            *ttl_ms = TTL_ABSOLUTE | at_ms;
        }
        let deed = crdt::deed_of(&wish.request);
        let write = wish.scope.clone().map(|scope| {
            client.number += 1;
            self.history.invoke(Write {
                client: client.id,
                key: wish.key,
                scope,
                values: wish.values.clone(),
                // Only set removals need acknowledgements from owners, like blind deletes. An empty context exempts the others.
                context: match deed {
                    Some(Deed::Add | Deed::PutIn(_)) => Some(Values::new()),
                    _ => token.as_ref().map(|token| token.covers.clone()),
                },
                expiry: Expiry { ttl_ms, at_ms: if ttl_ms > 0 { at_ms } else { 0 }, is_known: is_absolute },
                invoked: time,
                until: time,
                is_retried: false,
                outcome: Outcome::Unknown,
                covered: Values::new(),
            })
        });
        if let (Some(deed), Some(write)) = (deed, write) {
            let digit = (client.id - crdt::FIRST_CLIENT) as usize;
            self.tallies.writes.push(Done { write, digit, key: wish.key, deed });
        }
        let counts_as_healed = self.is_settled;
        match counts_as_healed {
            true => self.stats.asked_healed += 1,
            false => self.stats.asked += 1,
        }
        let is_tally = crdt::is_tally(wish.key);
        let has_session = token.as_ref().is_some_and(|token| is_tally || !token.live.is_empty());
        let session = token.map(|token| token.live).unwrap_or_default();
        let origin = Origin { client: client.id, request: 0 };
        client.pending = Some(Pending {
            wish,
            write,
            session,
            has_session,
            invoked: time,
            deadline_ms,
            tries: 0,
            origin,
            target: 0,
            attempt: None,
            is_hasty,
            uncertain: false,
            first: None,
            counts_as_healed,
            met_healing: false,
            own,
        });
        self.try_request(c);
    }

    /// Sends an attempt to the first attempt's coordinator, an owner or a random peer.
    fn try_request(&mut self, c: usize) {
        let owners = match self.clients[c].pending.as_ref().map(|pending| pending.wish.key) {
            Some(key) => self.owners(key),
            None => return,
        };
        let stray = self.plan.clients.stray;
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.as_mut() else { return };
        let anybody = client.dice.below(self.nodes.len() as u64) as usize;
        let owner = if owners.is_empty() { anybody } else { *client.dice.pick(&owners) };
        let mut target = if client.dice.chance(stray) { anybody } else { owner };
        if let Some(first) = pending.first
            && client.dice.chance(0.6)
        {
            target = self.nodes.iter().position(|node| node.member == first.member).unwrap_or(target);
        }
        target = client.only.unwrap_or(target);
        client.tries += 1;
        pending.tries += 1;
        if pending.tries > 1 {
            self.stats.retries += 1;
        }
        let node = &self.nodes[target];
        let origin = Origin { client: client.id, request: client.tries };
        pending.origin = origin;
        pending.target = target;
        // Only an owner is sure to coordinate the write itself.
        pending.attempt = owners.contains(&target).then_some(Attempt { member: node.member, start: node.start });
        let retry = Retry { session: client.session, number: client.number, first: pending.first.filter(|_| pending.uncertain) };
        let request = match pending.is_hasty {
            true => pending.wish.request.clone(),
            false => with_retry(pending.wish.request.clone(), retry),
        };
        let patience = u64::from(pending.deadline_ms) * 1_000 + 300_000;
        if let Some(write) = pending.write {
            let write = self.history.write_mut(write);
            // A peer that is paused or has a slow clock may start the write arbitrarily late.
            write.until = match self.requests_may_wait {
                true => u64::MAX,
                false => self.time + 2 * patience + 3_000_000,
            };
        }
        let is_down = node.peer.is_none() || node.stopping;
        let (name, usual) = (client.id, self.plan.network.usual_delay(&mut client.dice));
        let target_name = node.name.clone();
        let delay = self.delay(usual, |_| format!("slow: a request of client {name} to {target_name}"));
        if is_down {
            // Connection refused, so the request definitely had no effect.
            let kind = FailureKind::Unavailable;
            let failure = henge::message::Failure { kind, message: "the peer is down".into(), retry_after_ms: 0 };
            return self.send_reply(delay, origin, &Reply::Failed(failure));
        }
        self.send_request(delay, target, origin, &request);
        self.after(patience, Event::Patience { origin });
    }

    pub(crate) fn on_again(&mut self, origin: Origin) {
        if let Some(c) = self.waiting(origin) {
            self.try_request(c);
        }
    }

    pub(crate) fn on_broken(&mut self, origin: Origin) {
        self.on_no_answer(origin);
    }

    pub(crate) fn on_patience(&mut self, origin: Origin) {
        self.on_no_answer(origin);
    }

    /// Breaks the connections of all clients waiting for this peer.
    pub(crate) fn break_connections(&mut self, node: usize) {
        let broken = self.clients.iter_mut().filter_map(|client| {
            let origin = client.pending.as_ref().filter(|pending| pending.target == node)?.origin;
            Some((client.dice.spread(100, 100_000), origin))
        });
        for (delay, origin) in broken.collect::<Vec<_>>() {
            self.after(delay, Event::Broken { origin });
        }
    }

    /// The client whose current attempt is `origin`.
    fn waiting(&self, origin: Origin) -> Option<usize> {
        let is_waiting = |client: &Client| client.pending.as_ref().is_some_and(|pending| pending.origin == origin);
        self.clients.iter().position(is_waiting)
    }

    fn on_no_answer(&mut self, origin: Origin) {
        let Some(c) = self.waiting(origin) else { return };
        let Some(pending) = self.clients[c].pending.as_mut() else { return };
        if !pending.uncertain {
            pending.first = pending.attempt;
        }
        pending.uncertain = true;
        let may_retry = pending.write.is_none() || (pending.first.is_some() && !pending.is_hasty);
        self.give_up_or_retry(c, may_retry);
    }

    fn give_up_or_retry(&mut self, c: usize, may_retry: bool) {
        let waits_for_healing = self.nodes.iter().any(Node::is_healing);
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.as_mut() else { return };
        // Repairing a record that other replicas cannot fully supply blocks its owner for a while, even on a healthy network.
        pending.met_healing |= self.is_settled && self.healed_at >= pending.invoked;
        if self.is_settled && waits_for_healing {
            // Count only attempts made after the repair, since a rejection may still be in flight when it ends.
            pending.tries = 0;
        }
        if may_retry && pending.tries < TRIES_MAX {
            let delay = client.dice.spread(5_000, 300_000);
            // Change the request id, so that late responses to this attempt are ignored.
            client.tries += 1;
            pending.origin = Origin { client: client.id, request: client.tries };
            let origin = pending.origin;
            return self.after(delay, Event::Again { origin });
        }
        let (write, uncertain, met_healing) = (pending.write, pending.uncertain, pending.met_healing);
        if let Some(write) = write {
            let outcome = if uncertain { Outcome::Unknown } else { Outcome::Refused };
            self.stats.unknown += u64::from(uncertain);
            self.history.write_mut(write).outcome = outcome;
        }
        // A blind delete that a repairing owner did not acknowledge in time stays unknown, which counts as a valid response.
        self.finish(c, uncertain && met_healing);
    }

    fn finish(&mut self, c: usize, is_answered: bool) {
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.take() else { return };
        match pending.counts_as_healed {
            true => self.stats.answered_healed += u64::from(is_answered),
            false => self.stats.answered += u64::from(is_answered),
        }
        let think = client.dice.below(2 * self.plan.clients.think);
        let think = if self.time < self.idle_until { 200 * think } else { think };
        self.after(think, Event::Next { client: c });
    }

    /// N, capped at the number of peers.
    pub(crate) fn replicas(&self) -> usize {
        usize::from(self.plan.replicas).min(self.plan.peers)
    }

    /// All keys.
    pub(crate) fn keys(&self) -> impl Iterator<Item = KeyId> + use<> {
        (0..self.plan.clients.keys).map(KeyId)
    }
}

fn set_context(request: &mut Request, sealed: Bytes, deadline: u32) {
    match request {
        Request::Put(put) => (put.context, put.deadline_ms) = (sealed, deadline),
        Request::Remove(remove) => (remove.context, remove.deadline_ms) = (sealed, deadline),
        Request::Update(update) => (update.context, update.deadline_ms) = (sealed, deadline),
        Request::Get(get) => (get.session, get.deadline_ms) = (sealed, deadline),
        Request::List(list) => list.deadline_ms = deadline,
        _ => {}
    }
}

/// Makes a put or get request no context. Returns false for other requests.
fn be_hasty(request: &mut Request) -> bool {
    match request {
        Request::Put(put) => put.wants_context = false,
        Request::Get(get) => get.wants_context = false,
        _ => return false,
    }
    true
}

fn with_retry(mut request: Request, retry: Retry) -> Request {
    match &mut request {
        Request::Put(put) => put.retry = Some(retry),
        Request::Remove(remove) => remove.retry = Some(retry),
        Request::Update(update) => update.retry = Some(retry),
        _ => {}
    }
    request
}
