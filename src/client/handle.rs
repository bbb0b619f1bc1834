//! The cluster client: routing, failover and retries.

use super::channel::{CallError, Channel};
use super::endpoint::Slot;
use super::request::{failed, is_write, key, name_first, retry_mut, settle_deadline};
use super::{ClientError, Options};
use crate::hedging::Budget;
use crate::limits;
use crate::message::{
    Attempt, Description, Failure, FailureKind, Form, Found, Get, List, Listed, Missing, Put, Receipt, Remove, Reply, Request,
    Retry, RingTable, Status, Update,
};
use crate::ring::{Change, partition_of};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A handle to a cluster. It is cheap to clone and supports any number of concurrent requests.
///
/// It must be used inside a tokio runtime and performs best on a single-threaded one.
#[derive(Clone)]
pub struct Client {
    pub(super) inner: Arc<Inner>,
}

/// The result of a successful read.
#[derive(Clone, PartialEq, Debug)]
pub enum Read {
    /// The key or path has a value.
    Found(Found),
    /// The key or path does not exist, according to R complete owners (owners with no unrepaired data loss).
    Missing(Missing),
}

pub(super) struct Inner {
    pub(super) options: Options,
    /// The addresses passed to `connect`.
    seeds: Vec<Arc<Slot>>,
    /// Peers addressed directly through `request_at`.
    named: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// The cached ring; `None` until the cluster is formed.
    view: RwLock<Option<Arc<View>>>,
    /// Locked during a background refresh of the ring; holds the earliest time for the next one.
    next_refresh: Arc<tokio::sync::Mutex<Instant>>,
    session: u64,
    number: AtomicU64,
    /// Round-robin counter for choosing among non-owners.
    turn: AtomicU64,
    /// Limits the rate of hedged reads.
    pub(super) budget: Mutex<Budget>,
}

/// The ring and one slot per member, in table order.
pub(super) struct View {
    table: Arc<RingTable>,
    slots: Vec<Arc<Slot>>,
}

/// How long to redial a coordinator that was lost with a write in flight. If it restarts promptly, it can still deduplicate the
/// retry.
const GONE_DEADLINE: Duration = Duration::from_millis(1_500);

/// Minimum time between ring refreshes while a member is unreachable.
const RING_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Extra time for a response to arrive after the peer's own deadline.
pub(super) const ANSWER_GRACE: Duration = Duration::from_millis(1_000);

impl Client {
    /// Connects to the first reachable peer in `addresses` (each `HOST:PORT`) and fetches the ring.
    ///
    /// The cluster need not be formed yet: [`Client::describe_at`] and [`Client::form_at`] work before that.
    ///
    /// # Errors
    /// Fails if `addresses` is empty or no peer accepts the connection.
    pub async fn connect(addresses: &[String], options: Options) -> Result<Client, ClientError> {
        if addresses.is_empty() {
            return Err(ClientError::NoAddress);
        }
        // `Duration::MAX` would overflow when it is added to the clock.
        let options = Options { deadline: options.deadline.min(Duration::from_secs(u32::MAX.into())), ..options };
        let seeds = addresses.iter().map(|address| Arc::new(Slot::new(address, None))).collect();
        let inner = Inner {
            options,
            seeds,
            named: Mutex::default(),
            view: RwLock::new(None),
            next_refresh: Arc::new(Instant::now().into()),
            session: rand::random(),
            number: AtomicU64::new(1),
            turn: AtomicU64::new(0),
            budget: Mutex::default(),
        };
        let client = Client { inner: Arc::new(inner) };
        client.reach_one_seed().await?;
        client.learn_ring().await;
        Ok(client)
    }

    /// Sends a request and waits for the response.
    ///
    /// A request with a key goes to the first reachable owner that is not stalled, then to any other peer. Other requests go to any
    /// peer. A write without a `retry` token gets one from this client's session.
    ///
    /// All errors are returned as `Reply::Failed`. Besides the peer's own failures, expect:
    ///
    /// * `Unavailable` if no peer answered a read, or a write could not be sent.
    /// * `Unknown` if a write may have been applied and its coordinator cannot confirm it. The caller may reissue it as a new
    ///   write.
    /// * `Overloaded` only once there is no time left to back off and retry.
    pub async fn request(&self, mut request: Request) -> Reply {
        let give_up = Instant::now() + settle_deadline(&mut request, self.inner.options.deadline);
        self.number(&mut request);
        let mut view = self.view();
        if view.is_none() && Box::pin(self.learn_ring()).await {
            view = self.view();
        }
        let (mut candidate, mut tried, mut renewed) = (0, String::new(), false);
        let mut turned_down: Option<Failure> = None;
        let turn = self.inner.turn.fetch_add(1, Ordering::Relaxed) as usize;
        loop {
            let Some((slot, owner)) = self.candidate(view.as_deref(), &request, candidate, turn) else {
                return turned_down.map_or_else(|| failed(FailureKind::Unavailable, unreachable(&tried)), Reply::Failed);
            };
            candidate += 1;
            let second =
                if self.inner.options.hedges && owner { self.better(view.as_deref(), &request, candidate, turn) } else { None };
            // Skip a stalled owner if another is available.
            if second.is_some() && slot.is_avoided() {
                self.try_apart(&slot);
                self.refresh_ring();
                note(&mut tried, &no_answer(slot.address(), &CallError::TimedOut));
                continue;
            }
            let channel = match self.dial(&slot, second.is_some()).await {
                Ok(channel) => channel,
                Err(why) => {
                    self.refresh_ring();
                    note(&mut tried, &why);
                    continue;
                }
            };
            let tried_at = match second {
                Some(second) if matches!(request, Request::Get(_)) => {
                    self.try_at_two((&slot, channel), &second, &request, give_up).await
                }
                _ => self.try_at(&slot, channel, &mut request, owner, give_up).await,
            };
            match tried_at {
                Tried::Answered(Reply::Failed(failure)) if failure.kind == FailureKind::Overloaded => {
                    if !pause(failure.retry_after_ms, give_up).await {
                        return Reply::Failed(failure);
                    }
                    candidate -= 1;
                }
                Tried::Answered(Reply::Failed(failure)) if failure.kind == FailureKind::NotFormed => {
                    if renewed || !Box::pin(self.learn_ring()).await {
                        return Reply::Failed(failure);
                    }
                    (view, renewed, candidate) = (self.view(), true, 0);
                }
                // The request had no effect, and the cause may be local to this peer (partitioned, shutting down, failing disk,
                // less memory than the others), so try one more.
                Tried::Answered(Reply::Failed(failure))
                    if matches!(failure.kind, FailureKind::Unavailable | FailureKind::Storage | FailureKind::OutOfMemory)
                        && turned_down.is_none()
                        && Instant::now() < give_up =>
                {
                    turned_down = Some(failure);
                }
                Tried::Answered(reply) => return reply,
                Tried::Elsewhere(why) => {
                    note(&mut tried, &why);
                    if Instant::now() >= give_up {
                        return failed(FailureKind::Unavailable, unreachable(&tried));
                    }
                }
            }
        }
    }

    /// Writes a whole value. Fails as described for [`Client::request`].
    pub async fn put(&self, put: Put) -> Result<Receipt, Failure> {
        written(self.request(Request::Put(put)).await)
    }

    /// Deletes a key, or a subtree of its document. Fails as described for [`Client::request`].
    pub async fn remove(&self, remove: Remove) -> Result<Receipt, Failure> {
        written(self.request(Request::Remove(remove)).await)
    }

    /// Changes some paths of a document. Fails as described for [`Client::request`].
    pub async fn update(&self, update: Update) -> Result<Receipt, Failure> {
        written(self.request(Request::Update(update)).await)
    }

    /// Reads a key, or a subtree of its document. Fails as described for [`Client::request`].
    pub async fn get(&self, get: Get) -> Result<Read, Failure> {
        match self.request(Request::Get(get)).await {
            Reply::Found(found) => Ok(Read::Found(found)),
            Reply::Missing(missing) => Ok(Read::Missing(missing)),
            other => Err(unexpected(other)),
        }
    }

    /// Lists a page of keys. Fails as described for [`Client::request`].
    pub async fn list(&self, list: List) -> Result<Listed, Failure> {
        match self.request(Request::List(list)).await {
            Reply::Listed(listed) => Ok(listed),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the status of any one reachable peer.
    pub async fn status(&self) -> Result<Status, Failure> {
        status(self.request(Request::Status).await)
    }

    /// Fetches the current ring and updates the cached copy.
    pub async fn ring_table(&self) -> Result<Arc<RingTable>, Failure> {
        match self.request(Request::Ring).await {
            Reply::Ring(table) => Ok(self.take_ring(table)),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the cached ring; `None` until the cluster is formed.
    pub fn known_ring(&self) -> Option<Arc<RingTable>> {
        self.view().map(|view| view.table.clone())
    }

    /// Sends a request to the peer at `address`, without failover or retries. A write whose connection is lost in flight fails with
    /// `Unknown`.
    pub async fn request_at(&self, address: &str, mut request: Request) -> Reply {
        let patience = settle_deadline(&mut request, self.inner.options.deadline) + ANSWER_GRACE;
        self.number(&mut request);
        let slot = self.named(address);
        let channel = match slot.channel(&self.inner.options).await {
            Ok(channel) => channel,
            Err(error) => return failed(FailureKind::Unavailable, error.to_string()),
        };
        match channel.call(&request, patience).await {
            Ok(reply) => reply,
            Err(CallError::TooLarge(error)) => failed(FailureKind::TooLarge, error.to_string()),
            Err(CallError::NotSent) => failed(FailureKind::Unavailable, format!("the connection to {address} was lost; try again")),
            Err(error) if is_write(&request) => failed(FailureKind::Unknown, unknown(address, &error)),
            Err(error) => failed(FailureKind::Unavailable, no_answer(address, &error)),
        }
    }

    /// Returns the status of the peer at `address`.
    pub async fn status_at(&self, address: &str) -> Result<Status, Failure> {
        status(self.request_at(address, Request::Status).await)
    }

    /// Returns the identity of the peer at `address`.
    pub async fn describe_at(&self, address: &str) -> Result<Description, Failure> {
        match self.request_at(address, Request::Describe).await {
            Reply::Description(description) => Ok(description),
            other => Err(unexpected(other)),
        }
    }

    /// Installs the initial membership (change 0) on the peer at `address`. Idempotent.
    pub async fn form_at(&self, address: &str, change: Change) -> Result<(), Failure> {
        match self.request_at(address, Request::Form(Form { change })).await {
            Reply::Formed => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    /// Tries the seeds in order until one completes a handshake.
    async fn reach_one_seed(&self) -> Result<(), ClientError> {
        let mut tried = String::new();
        let mut refused = None;
        for slot in &self.inner.seeds {
            match slot.channel(&self.inner.options).await {
                Ok(_) => return Ok(()),
                Err(ClientError::Unreachable { tried: why }) => note(&mut tried, &why),
                Err(other) => refused = Some(other),
            }
        }
        Err(refused.unwrap_or(ClientError::Unreachable { tried }))
    }

    /// Fetches the ring from the first peer that has one. Returns whether it succeeded.
    async fn learn_ring(&self) -> bool {
        let members = self.view().map(|view| view.slots.clone()).unwrap_or_default();
        for slot in self.inner.seeds.iter().chain(&members) {
            let Ok(channel) = slot.channel(&self.inner.options).await else { continue };
            if let Ok(Reply::Ring(table)) = channel.call(&Request::Ring, self.inner.options.deadline).await {
                self.take_ring(table);
                return true;
            }
        }
        false
    }

    /// Fetches the ring in the background, because an unreachable member may have moved. A long-lived client would otherwise lose
    /// the members one by one as they restart at new addresses.
    fn refresh_ring(&self) {
        let Ok(mut next) = self.inner.next_refresh.clone().try_lock_owned() else { return };
        let Some(view) = self.view().filter(|_| Instant::now() >= *next) else { return };
        let client = self.clone();
        tokio::spawn(async move {
            let Inner { options, seeds, .. } = &*client.inner;
            let mut sources: Vec<&Arc<Slot>> = view.slots.iter().chain(seeds).collect();
            // Random among equals: one peer's view may be stale.
            sources.sort_by_cached_key(|slot| (slot.is_avoided(), !slot.is_open(), rand::random::<u32>()));
            for slot in sources {
                // A seed's address may belong to another cluster by now.
                if let Ok(channel) = slot.channel(options).await
                    && let Ok(Reply::Ring(table)) =
                        channel.call(&Request::Ring, options.deadline.saturating_add(ANSWER_GRACE)).await
                    && table.cluster == view.table.cluster
                {
                    client.take_ring(table);
                    break;
                }
            }
            *next = Instant::now() + RING_REFRESH_INTERVAL;
        });
    }

    /// Installs a ring. A member whose ID and address are unchanged keeps its slot and connection.
    fn take_ring(&self, table: RingTable) -> Arc<RingTable> {
        let old = self.view();
        let slot = |founder: &crate::ring::Founder| {
            let kept = old.as_ref().and_then(|view| {
                let same = |known: &crate::ring::Founder| known.member == founder.member && known.address == founder.address;
                view.table.members.iter().position(same).map(|at| view.slots[at].clone())
            });
            kept.unwrap_or_else(|| Arc::new(Slot::new(&founder.address, Some(founder.member))))
        };
        let slots = table.members.iter().map(slot).collect();
        let table = Arc::new(table);
        let view = Arc::new(View { table: table.clone(), slots });
        *self.inner.view.write().unwrap_or_else(|poisoned| poisoned.into_inner()) = Some(view);
        table
    }

    fn view(&self) -> Option<Arc<View>> {
        self.inner.view.read().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
    }

    fn named(&self, address: &str) -> Arc<Slot> {
        let seed = self.inner.seeds.iter().find(|slot| slot.address() == address);
        if let Some(slot) = seed {
            return slot.clone();
        }
        let mut named = self.inner.named.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        if !named.contains_key(address) {
            // Addresses change over a client's lifetime; keep only those in use.
            named.retain(|_, slot| slot.is_open() || Arc::strong_count(slot) > 1);
        }
        named.entry(address.to_string()).or_insert_with(|| Arc::new(Slot::new(address, None))).clone()
    }

    fn number(&self, request: &mut Request) {
        if let Some(retry @ None) = retry_mut(request) {
            let number = self.inner.number.fetch_add(1, Ordering::Relaxed);
            *retry = Some(Retry { session: self.inner.session, number, first: None });
        }
    }

    /// The `at`-th peer to try, and whether it owns the key. The order is owners, other members, seeds.
    pub(super) fn candidate(&self, view: Option<&View>, request: &Request, at: usize, turn: usize) -> Option<(Arc<Slot>, bool)> {
        let seed = |at: usize| Some((self.inner.seeds.get(at)?.clone(), false));
        let Some(view) = view else { return seed(at) };
        let count = view.slots.len();
        if at >= count {
            // The members may have moved since the ring was fetched, so the seeds are a last resort.
            return seed(at - count);
        }
        let owners = owners(&view.table, request);
        let member = member_to_try(owners, count, at, turn)?;
        Some((view.slots.get(member)?.clone(), at < owners.len()))
    }

    /// Makes one attempt at one peer. If a write's connection is lost, it is retried only at that peer, because only the first
    /// attempt's coordinator can deduplicate it.
    pub(super) async fn try_at(
        &self,
        slot: &Slot,
        channel: Arc<Channel>,
        request: &mut Request,
        owner: bool,
        give_up: Instant,
    ) -> Tried {
        let first = channel.attempt();
        let begun = Instant::now();
        slot.on_asked();
        let called = channel.call(request, self.patience(request, give_up)).await;
        if called.is_ok() {
            slot.on_answered(begun.elapsed());
        }
        match called {
            Ok(reply) => Tried::Answered(reply),
            Err(CallError::TooLarge(error)) => Tried::Answered(failed(FailureKind::TooLarge, error.to_string())),
            Err(CallError::NotSent) => Tried::Elsewhere(format!("the connection to {} was lost", slot.address())),
            Err(error) if !is_write(request) => Tried::Elsewhere(no_answer(slot.address(), &error)),
            Err(CallError::Lost) if owner => Tried::Answered(Box::pin(self.retry_at(slot, request, first, give_up)).await),
            Err(error) => Tried::Answered(failed(FailureKind::Unknown, unknown(slot.address(), &error))),
        }
    }

    /// The timeout for one attempt. A read reserves part of its time for other peers.
    fn patience(&self, request: &Request, give_up: Instant) -> Duration {
        let left = give_up.saturating_duration_since(Instant::now());
        if is_write(request) { left + ANSWER_GRACE } else { left / 2 + ANSWER_GRACE }
    }

    /// Retries a write at its original coordinator to learn the outcome. Gives up early if that peer stays unreachable, so that a
    /// caller that can reissue the write finds out soon.
    async fn retry_at(&self, slot: &Slot, request: &mut Request, first: Attempt, give_up: Instant) -> Reply {
        name_first(request, first);
        let mut gone_at = give_up.min(Instant::now() + GONE_DEADLINE);
        let mut wait_ms = limits::REDIAL_MS_MIN;
        loop {
            if let Ok(channel) = slot.channel(&self.inner.options).await {
                if channel.attempt().member != first.member {
                    return failed(FailureKind::Unknown, unknown(slot.address(), &CallError::Lost));
                }
                gone_at = give_up;
                match channel.call(request, self.patience(request, give_up)).await {
                    // This retry had no effect, but the first attempt's outcome is still unknown.
                    Ok(Reply::Failed(failure)) if says_nothing_of_first(failure.kind) => {}
                    Ok(reply) => return reply,
                    Err(CallError::TimedOut | CallError::TooLarge(_)) => break,
                    Err(CallError::NotSent | CallError::Lost) => gone_at = give_up.min(Instant::now() + GONE_DEADLINE),
                }
            }
            if Instant::now() + Duration::from_millis(wait_ms) >= gone_at {
                break;
            }
            sleep(Duration::from_millis(wait_ms)).await;
            wait_ms = (wait_ms * 2).min(limits::REDIAL_MS_MAX);
        }
        failed(FailureKind::Unknown, unknown(slot.address(), &CallError::Lost))
    }
}

/// Whether a retry can fail this way even though the first attempt was applied: the coordinator may have restarted and lack a
/// quorum, or its disk or memory may have filled up since. An invalid request would have failed the first time too.
fn says_nothing_of_first(kind: FailureKind) -> bool {
    use FailureKind::*;
    matches!(kind, Overloaded | Unavailable | Storage | OutOfMemory | NotFormed | TooManySiblings)
}

/// The outcome of one attempt.
pub(super) enum Tried {
    /// A response for the caller.
    Answered(Reply),
    /// The attempt had no effect, so another peer may be tried. Holds a human-readable reason.
    Elsewhere(String),
}

impl Tried {
    /// Whether the attempt succeeded.
    pub(super) fn is_good(&self) -> bool {
        !matches!(self, Tried::Elsewhere(_) | Tried::Answered(Reply::Failed(_)))
    }
}

/// The owners of a request's key; none if it has no key, or the table is malformed.
fn owners<'t>(table: &'t RingTable, request: &Request) -> &'t [u16] {
    let Some(key) = key(request) else { return &[] };
    let Ok(partitions) = u16::try_from(table.owners.len()) else { return &[] };
    if !partitions.is_power_of_two() {
        return &[];
    }
    table.owners.get(usize::from(partition_of(key, partitions).0)).map_or(&[], Vec::as_slice)
}

/// The `at`-th member to try: the owners in order, then the others, rotated by `turn`.
fn member_to_try(owners: &[u16], members: usize, at: usize, turn: usize) -> Option<usize> {
    if let Some(owner) = owners.get(at) {
        return Some(usize::from(*owner));
    }
    let others = (0..members).map(|step| (turn.wrapping_add(step)) % members);
    others.filter(|member| !owners.iter().any(|owner| usize::from(*owner) == *member)).nth(at - owners.len())
}

/// Backs off as an overloaded peer requests, with jitter so that clients do not retry together. Returns false, without waiting, if
/// that would pass the deadline.
async fn pause(retry_after_ms: u32, give_up: Instant) -> bool {
    let hint = u64::from(if retry_after_ms == 0 { limits::RETRY_HINT_MS } else { retry_after_ms });
    let wait = Duration::from_millis(hint + rand::random::<u64>() % (hint / 2 + 1));
    let fits = Instant::now() + wait < give_up;
    if fits {
        sleep(wait).await;
    }
    fits
}

fn note(tried: &mut String, why: &str) {
    // The first few reasons are enough for an error message.
    if tried.len() < 500 && !tried.contains(why) {
        if !tried.is_empty() {
            tried.push_str("; ");
        }
        tried.push_str(why);
    }
}

fn unreachable(tried: &str) -> String {
    format!("no peer could be asked ({tried}); nothing was done; check that the cluster runs and try again")
}

pub(super) fn no_answer(address: &str, error: &CallError) -> String {
    match error {
        CallError::TimedOut => format!("{address} did not answer in time"),
        CallError::TooLarge(error) => error.to_string(),
        CallError::Lost | CallError::NotSent => format!("the connection to {address} was lost"),
    }
}

fn unknown(address: &str, error: &CallError) -> String {
    let what = no_answer(address, error);
    format!("{what} after the write was sent there; it may or may not take effect; read the key, or write it again")
}

fn written(reply: Reply) -> Result<Receipt, Failure> {
    match reply {
        Reply::Written(receipt) => Ok(receipt),
        other => Err(unexpected(other)),
    }
}

fn status(reply: Reply) -> Result<Status, Failure> {
    match reply {
        Reply::Status(status) => Ok(*status),
        other => Err(unexpected(other)),
    }
}

/// Extracts the failure from a response. A response of the wrong kind becomes `Unknown`.
pub(super) fn unexpected(reply: Reply) -> Failure {
    match reply {
        Reply::Failed(failure) => failure,
        _ => Failure {
            kind: FailureKind::Unknown,
            message: "the peer gave an answer of another kind than was asked for; check that both sides run the same version"
                .into(),
            retry_after_ms: 0,
        },
    }
}
