//! The cluster client: its requests, and retries of writes.

use super::channel::{CallError, Channel};
use super::endpoint::Endpoint;
use super::manifests::refuse_objects;
use super::request::{failed, is_write, key, resolve_deadline, retry_mut, set_first_attempt};
use super::ring::RingCache;
use super::routing::{Routed, Target, append_reason};
use super::{ClientError, Connector, Options, Read};
use crate::base::backoff::REDIAL;
use crate::hedging::Budget;
use crate::message::{
    Attempt, Description, Expiry, Failure, FailureKind, Form, Get, List, Listed, PatchBody, Put, Receipt, Remove, Reply, Request,
    Retry, RingTable, Status, TTL_ABSOLUTE, TTL_NEVER, Update,
};
use crate::ops::{self, Write, WriteOptions, unexpected};
use crate::ring::Change;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A handle to a cluster. It is cheap to clone and supports any number of concurrent requests.
///
/// It follows ring changes while it is in use. After an idle period, one member that it knows or one seed must still be running.
///
/// It must be used inside a tokio runtime and performs best on a single-threaded one.
///
/// A request with a key goes to the nearest reachable owner that is not stalled, then to any other peer. Other requests go to any
/// peer. A write without a `retry` token gets one from this client's session.
///
/// # Errors
/// Besides the peer's own failures, expect:
///
/// * `Unavailable` if no peer answered a read, or a write could not be sent.
/// * `Unknown` if a write may have been applied and its coordinator cannot confirm it. The caller may reissue it as a new
///   write.
/// * `Overloaded` only once there is no time left to back off and retry.
/// * `TooLarge` if a read finds a large object. Use [`Db::get_stream`](crate::Db::get_stream).
#[derive(Clone)]
pub struct Client {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    connector: Connector,
    /// The addresses passed to `connect`.
    pub(super) seeds: Vec<Arc<Endpoint>>,
    /// Peers addressed directly through `request_at`.
    by_address: Mutex<BTreeMap<String, Arc<Endpoint>>>,
    pub(super) ring: RingCache,
    session: u64,
    number: AtomicU64,
    /// Round-robin counter for choosing among non-owners.
    pub(super) rotation: AtomicU64,
    /// Limits the rate of hedged reads.
    pub(super) budget: Mutex<Budget>,
}

/// How long to redial a coordinator that was lost with a write in flight. If it restarts promptly, it can still deduplicate the
/// retry.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Extra time for a response to arrive after the peer's own deadline.
pub(super) const RESPONSE_GRACE: Duration = Duration::from_millis(1_000);

impl Client {
    /// Connects to the first reachable peer in `addresses` (each `HOST:PORT`) and fetches the ring.
    ///
    /// # Errors
    /// Fails if `addresses` is empty or no peer accepts the connection.
    pub async fn connect(addresses: &[String], options: Options) -> Result<Client, ClientError> {
        Client::connect_with(addresses, options.into()).await
    }

    /// Like [`Client::connect`], with a token or TLS.
    pub async fn connect_with(addresses: &[String], mut connector: Connector) -> Result<Client, ClientError> {
        if addresses.is_empty() {
            return Err(ClientError::NoAddress);
        }

        // `Duration::MAX` would overflow when it is added to the clock.
        connector.options.deadline = connector.options.deadline.min(Duration::from_secs(u32::MAX.into()));
        let seeds = addresses.iter().map(|address| Arc::new(Endpoint::new(address, None))).collect();
        let inner = Inner {
            connector,
            seeds,
            by_address: Mutex::default(),
            ring: RingCache::default(),
            session: rand::random(),
            number: AtomicU64::new(1),
            rotation: AtomicU64::new(0),
            budget: Mutex::default(),
        };

        let client = Client { inner: Arc::new(inner) };
        client.connect_to_any_seed().await?;
        client.fetch_ring().await;
        Ok(client)
    }

    /// Sends a request and waits for the response. Errors are returned as `Reply::Failed`.
    pub(crate) async fn request(&self, mut request: Request) -> Reply {
        refuse_objects(self.request_with_manifests(&mut request).await)
    }

    pub(super) async fn request_with_manifests(&self, request: &mut Request) -> Reply {
        let timeout = resolve_deadline(request, self.options().deadline);
        self.assign_retry_id(request);
        self.route(request, timeout).await.unwrap_or_else(Reply::Failed)
    }

    /// Writes a whole value. Fails as described for [`Client`].
    pub async fn put(&self, put: Put) -> Result<Receipt, Failure> {
        into_receipt(self.request(put.into()).await)
    }

    /// Deletes a key, or a subtree of its document. Fails as described for [`Client`].
    pub async fn remove(&self, remove: Remove) -> Result<Receipt, Failure> {
        into_receipt(self.request(remove.into()).await)
    }

    /// Changes some paths of a document, a counter or a set. Fails as described for [`Client`].
    ///
    /// An increment of an integer that is not a counter runs as a transaction, as in [`Db::increment`](crate::Db::increment). If
    /// it has a `retry` token, it is refused instead, because a transaction cannot recognize the caller's retries.
    pub async fn update(&self, update: Update) -> Result<Receipt, Failure> {
        match update {
            Update { key, patch: PatchBody::Increment { path, amount }, context, w, deadline_ms, retry: None, strict, ttl_ms }
                if ttl_ms < TTL_ABSOLUTE || ttl_ms == TTL_NEVER =>
            {
                let expiry = match ttl_ms {
                    0 => None,
                    TTL_NEVER => Some(Expiry::Never),
                    ttl_ms => Some(Expiry::After(ttl_ms)),
                };
                let options = WriteOptions { expiry, context, w, strict, deadline_ms, ..WriteOptions::default() };
                let write = Write { key, change: ops::Change::Increment { path, amount }, options };
                Ok(write.send(self).await?.into_receipt()?)
            }
            update => into_receipt(self.request(update.into()).await),
        }
    }

    /// Reads a key, or a subtree of its document. Fails as described for [`Client`].
    pub async fn get(&self, get: Get) -> Result<Read, Failure> {
        Read::of(self.request(get.into()).await)
    }

    /// Lists a page of keys. Fails as described for [`Client`].
    pub async fn list(&self, list: List) -> Result<Listed, Failure> {
        match self.request(list.into()).await {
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
            Reply::Ring(table) => Ok(self.install_ring(table)),
            other => Err(unexpected(other)),
        }
    }

    pub(crate) fn options(&self) -> &Options {
        &self.inner.connector.options
    }

    /// The addresses that were passed to `connect`.
    #[cfg(feature = "cli")]
    pub(crate) fn seed_addresses(&self) -> Vec<String> {
        self.inner.seeds.iter().map(|seed| seed.address().to_string()).collect()
    }

    /// The addresses that were passed to `connect`, followed by those of the other members.
    #[cfg(feature = "cli")]
    pub(crate) fn known_addresses(&self) -> Vec<String> {
        let mut addresses = self.seed_addresses();
        for member in self.known_ring().iter().flat_map(|ring| &ring.members) {
            if !addresses.contains(&member.address) {
                addresses.push(member.address.clone());
            }
        }
        addresses
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.inner.connector
    }

    /// Returns the cached ring; `None` until the cluster is formed.
    pub fn known_ring(&self) -> Option<Arc<RingTable>> {
        self.view().map(|view| view.table.clone())
    }

    /// Sends a request to the peer at `address`, without failover or retries. A write whose connection is lost in flight fails with
    /// `Unknown`.
    pub(crate) async fn request_at(&self, address: &str, mut request: Request) -> Reply {
        let timeout = resolve_deadline(&mut request, self.options().deadline) + RESPONSE_GRACE;
        self.assign_retry_id(&mut request);
        let endpoint = self.by_address(address);

        // A connection that was idle may turn out to be from before the peer's restart.
        let mut may_redial = endpoint.is_open();
        let result = loop {
            let channel = match endpoint.channel(self.connector()).await {
                Ok(channel) => channel,
                Err(error) => return failed(FailureKind::Unavailable, error.to_string()),
            };
            match channel.call(&request, timeout).await {
                Err(CallError::NotSent) if may_redial && channel.is_dismissed() => may_redial = false,
                result => break result,
            }
        };

        match result {
            Ok(reply) => refuse_objects(reply),
            Err(CallError::TooLarge(error)) => failed(FailureKind::TooLarge, error.to_string()),
            Err(CallError::NotSent) => failed(FailureKind::Unavailable, format!("the connection to {address} was lost; try again")),
            Err(error) if is_write(&request) => failed(FailureKind::Unknown, unknown_outcome(address, &error)),
            Err(error) => failed(FailureKind::Unavailable, describe_call_error(address, &error)),
        }
    }

    /// Returns the status of the peer at `address`.
    pub async fn status_at(&self, address: &str) -> Result<Status, Failure> {
        status(self.request_at(address, Request::Status).await)
    }

    /// Returns the identity of the peer at `address`.
    pub(crate) async fn describe_at(&self, address: &str) -> Result<Description, Failure> {
        match self.request_at(address, Request::Describe).await {
            Reply::Description(description) => Ok(description),
            other => Err(unexpected(other)),
        }
    }

    /// Installs the initial membership (change 0) on the peer at `address`. Idempotent.
    pub(crate) async fn form_at(&self, address: &str, change: Change) -> Result<(), Failure> {
        match self.request_at(address, Request::Form(Form { change })).await {
            Reply::Formed => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    /// Tries the seeds in order until one completes a handshake.
    async fn connect_to_any_seed(&self) -> Result<(), ClientError> {
        let mut tried = String::new();
        let mut refused = None;
        for endpoint in &self.inner.seeds {
            match endpoint.channel(self.connector()).await {
                Ok(_) => return Ok(()),
                Err(ClientError::Unreachable { tried: reason }) => append_reason(&mut tried, &reason),
                Err(other) => refused = Some(other),
            }
        }
        Err(refused.unwrap_or(ClientError::Unreachable { tried }))
    }

    fn by_address(&self, address: &str) -> Arc<Endpoint> {
        let seed = self.inner.seeds.iter().find(|endpoint| endpoint.address() == address);
        if let Some(endpoint) = seed {
            return endpoint.clone();
        }

        let mut by_address = self.inner.by_address.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        if !by_address.contains_key(address) {
            // Addresses change over a client's lifetime; keep only those in use.
            by_address.retain(|_, endpoint| endpoint.is_open() || Arc::strong_count(endpoint) > 1);
        }
        by_address.entry(address.to_string()).or_insert_with(|| Arc::new(Endpoint::new(address, None))).clone()
    }

    fn assign_retry_id(&self, request: &mut Request) {
        if let Some(retry @ None) = retry_mut(request) {
            let number = self.inner.number.fetch_add(1, Ordering::Relaxed);
            *retry = Some(Retry { session: self.inner.session, number, first: None });
        }
    }

    /// Makes one attempt at one peer. If a write's connection is lost, it is retried only at that peer, because only the first
    /// attempt's coordinator can deduplicate it.
    pub(super) async fn send_to(
        &self,
        endpoint: &Endpoint,
        channel: &Channel,
        request: &Request,
        owner: bool,
        deadline: Instant,
    ) -> AttemptResult {
        let first = channel.attempt();
        let started = Instant::now();
        endpoint.on_request(started);

        let error = match channel.call_until(request, call_deadline(is_write(request), started, deadline)).await {
            Ok(reply) => {
                endpoint.on_response(started.elapsed());
                // An owner that forwards a write has probably lost the partition.
                if matches!(&reply, Reply::Written(receipt) if owner && receipt.coordinator.member != first.member) {
                    self.refresh_ring();
                }
                return AttemptResult::Response(reply);
            }
            Err(error) => error,
        };

        self.refresh_ring();
        match error {
            CallError::TooLarge(error) => AttemptResult::Response(failed(FailureKind::TooLarge, error.to_string())),
            CallError::NotSent => AttemptResult::FailOver(format!("the connection to {} was lost", endpoint.address())),
            error if !is_write(request) => AttemptResult::FailOver(describe_call_error(endpoint.address(), &error)),
            CallError::Lost if owner => {
                AttemptResult::Response(Box::pin(self.retry_at(endpoint, request.clone(), first, deadline)).await)
            }
            error => AttemptResult::Response(failed(FailureKind::Unknown, unknown_outcome(endpoint.address(), &error))),
        }
    }

    /// Retries a write at its original coordinator to learn the outcome. Gives up early if that peer stays unreachable, so that a
    /// caller that can reissue the write finds out soon.
    async fn retry_at(&self, endpoint: &Endpoint, mut request: Request, first: Attempt, deadline: Instant) -> Reply {
        set_first_attempt(&mut request, first);
        let mut reconnect_deadline = deadline.min(Instant::now() + RECONNECT_TIMEOUT);

        for pause in (0..).map(|pauses| REDIAL.pause(pauses)) {
            if let Ok(channel) = endpoint.channel(self.connector()).await {
                if channel.attempt().member != first.member {
                    return failed(FailureKind::Unknown, unknown_outcome(endpoint.address(), &CallError::Lost));
                }

                reconnect_deadline = deadline;
                match channel.call_until(&request, call_deadline(true, Instant::now(), deadline)).await {
                    // This retry had no effect, but the first attempt's outcome is still unknown.
                    Ok(Reply::Failed(failure)) if is_inconclusive(failure.kind) => {}
                    Ok(reply) => return reply,
                    Err(CallError::TimedOut | CallError::TooLarge(_)) => break,
                    Err(CallError::NotSent | CallError::Lost) => {
                        reconnect_deadline = deadline.min(Instant::now() + RECONNECT_TIMEOUT)
                    }
                }
            }

            if Instant::now() + pause >= reconnect_deadline {
                break;
            }
            sleep(pause).await;
        }

        failed(FailureKind::Unknown, unknown_outcome(endpoint.address(), &CallError::Lost))
    }
}

impl Routed for Request {
    type Output = Reply;

    fn key(&self) -> Option<&[u8]> {
        key(self)
    }

    async fn attempt(&mut self, client: &Client, target: Target<'_>, deadline: Instant) -> AttemptResult<Result<Reply, Failure>> {
        let Target { endpoint, channel, owner, backup } = target;
        let outcome = match backup {
            Some(backup) if matches!(self, Request::Read(_)) => {
                client.send_hedged(endpoint, &channel, backup, self, deadline).await
            }
            _ => client.send_to(endpoint, &channel, self, owner, deadline).await,
        };

        match outcome {
            AttemptResult::Response(Reply::Failed(failure)) => AttemptResult::Response(Err(failure)),
            AttemptResult::Response(reply) => AttemptResult::Response(Ok(reply)),
            AttemptResult::FailOver(reason) => AttemptResult::FailOver(reason),
        }
    }
}

/// The deadline for one attempt. A read reserves part of its time for other peers.
pub(super) fn call_deadline(is_write: bool, now: Instant, deadline: Instant) -> Instant {
    let remaining = deadline.saturating_duration_since(now);
    now + if is_write { remaining } else { remaining / 2 } + RESPONSE_GRACE
}

/// Whether a retry can fail this way even though the first attempt was applied: the coordinator may have restarted and lack a
/// quorum, or its disk or memory may have filled up since. An invalid request would have failed the first time too.
fn is_inconclusive(kind: FailureKind) -> bool {
    use FailureKind::*;
    matches!(kind, Overloaded | Unavailable | Storage | OutOfMemory | NotFormed | TooManySiblings)
}

/// The outcome of one attempt.
pub(super) enum AttemptResult<R = Reply> {
    /// A response for the caller.
    Response(R),
    /// The attempt had no effect, so another peer may be tried. Holds a human-readable reason.
    FailOver(String),
}

impl AttemptResult {
    /// Whether the attempt succeeded.
    pub(super) fn is_success(&self) -> bool {
        !matches!(self, AttemptResult::FailOver(_) | AttemptResult::Response(Reply::Failed(_)))
    }
}

impl<T> AttemptResult<Result<T, Failure>> {
    /// The outcome of a call that has had no effect. Another peer is tried, unless the request is too large for any.
    pub(super) fn without_effect(address: &str, error: &CallError) -> Self {
        let reason = describe_call_error(address, error);
        match error {
            CallError::TooLarge(_) => AttemptResult::Response(Err(Failure::new(FailureKind::TooLarge, reason))),
            _ => AttemptResult::FailOver(reason),
        }
    }
}

pub(super) fn describe_call_error(address: &str, error: &CallError) -> String {
    match error {
        CallError::TimedOut => format!("{address} did not respond in time"),
        CallError::TooLarge(error) => error.to_string(),
        CallError::Lost | CallError::NotSent => format!("the connection to {address} was lost"),
    }
}

fn unknown_outcome(address: &str, error: &CallError) -> String {
    let cause = describe_call_error(address, error);
    format!("{cause} after the write was sent there; it may or may not take effect; read the key, or write it again")
}

fn into_receipt(reply: Reply) -> Result<Receipt, Failure> {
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
