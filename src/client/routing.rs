//! Routing and failover: the peers that a request is offered to, and in which order.

use super::channel::{CallError, Channel};
use super::distance::Distance;
use super::endpoint::Endpoint;
use super::handle::{AttemptResult, Client, describe_call_error};
use super::request::failure;
use super::ring::RingView;
use crate::limits;
use crate::message::{Failure, FailureKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often one request starts over with a new ring. Peers that are partitioned from each other may keep reporting different ones.
const REROUTES_MAX: u32 = 2;

/// The members that a request should reach first.
#[derive(Clone, Copy)]
pub(super) enum Destination<'a> {
    NearestMember,
    NearestOwner(&'a [u8]),
    /// The owners in preference order, in which they become the proposer of transactions.
    FirstOwner(&'a [u8]),
}

/// A plain request or a transaction.
pub(super) trait Routed {
    type Output;

    /// The key whose owners are tried first.
    fn key(&self) -> Option<&[u8]>;

    fn destination(&self) -> Destination<'_> {
        self.key().map_or(Destination::NearestMember, Destination::NearestOwner)
    }

    /// Makes one attempt at one peer.
    fn attempt(
        &mut self,
        client: &Client,
        target: Target<'_>,
        deadline: Instant,
    ) -> impl Future<Output = AttemptResult<Result<Self::Output, Failure>>> + Send;
}

/// A peer that a request may be offered to.
pub(super) struct Candidate<'a> {
    pub(super) endpoint: &'a Arc<Endpoint>,
    /// Whether it owns the key.
    pub(super) owner: bool,
    distance: Distance,
}

/// The peer chosen for an attempt.
pub(super) struct Target<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) channel: Arc<Channel>,
    /// Whether it owns the key.
    pub(super) owner: bool,
    /// Another owner, to which a read may be hedged.
    pub(super) backup: Option<&'a Endpoint>,
}

impl Client {
    /// Runs a request at some peer. An outage fails it at once, but around a restart it is repeated: links and redials lag behind.
    pub(super) async fn route<R: Routed>(&self, request: &mut R, timeout: Duration) -> Result<R::Output, Failure> {
        let started = Instant::now();
        let deadline = started + timeout;

        loop {
            let failure = match self.try_peers(request, started, deadline).await {
                Err(failure) if failure.kind == FailureKind::Unavailable && self.is_any_peer_restarting() => failure,
                result => return result,
            };
            if !Box::pin(back_off(failure.retry_after_ms, deadline)).await {
                return Err(failure);
            }
        }
    }

    fn is_any_peer_restarting(&self) -> bool {
        let view = self.view();
        let members = view.iter().flat_map(|view| &view.endpoints);
        members.chain(&self.inner.seeds).any(|endpoint| endpoint.is_restarting())
    }

    /// Tries peers in turn, for as long as the request has had no effect and another attempt may succeed.
    async fn try_peers<R: Routed>(&self, request: &mut R, started: Instant, deadline: Instant) -> Result<R::Output, Failure> {
        let mut view = self.view();
        if view.is_none() && Box::pin(self.fetch_ring()).await {
            view = self.view();
        } else if view.as_ref().is_some_and(|view| started >= view.expires) {
            self.refresh_ring();
        }

        let mut next_index = 0;
        let mut tried = String::new();
        let mut ring_refreshed = false;
        let mut reroutes = 0;
        let mut first_rejection: Option<Failure> = None;
        let rotation = self.inner.rotation.fetch_add(1, Ordering::Relaxed) as usize;

        loop {
            let Some(Candidate { endpoint, owner, .. }) =
                self.candidate(view.as_deref(), request.destination(), next_index, rotation)
            else {
                return Err(first_rejection.unwrap_or_else(|| unreachable(&tried)));
            };
            next_index += 1;

            let backup = if self.options().hedges && owner {
                self.next_healthy_owner(view.as_deref(), request.destination(), next_index, rotation)
            } else {
                None
            };
            // Skip a stalled peer if another is available. Requests without a key take turns, and would each wait for its dial.
            let is_avoided = if self.options().hedges && matches!(request.destination(), Destination::NearestMember) {
                endpoint.is_avoided() && self.has_substitute(view.as_deref(), request.destination(), next_index - 1, rotation)
            } else {
                backup.is_some() && endpoint.is_avoided()
            };
            if is_avoided {
                self.probe_in_background(endpoint);
                self.refresh_ring();
                append_reason(&mut tried, &describe_call_error(endpoint.address(), &CallError::TimedOut));
                continue;
            }

            // A peer that has stepped back says so itself when it returns, and so needs no probe.
            if endpoint.has_stepped_back() && self.has_substitute(view.as_deref(), request.destination(), next_index - 1, rotation)
            {
                continue;
            }

            // The futures of rare steps are boxed, because thousands of this one may be in flight.
            let dialled = match endpoint.open_channel() {
                Some(channel) => Ok(channel),
                None => Box::pin(self.dial(endpoint, backup.is_some())).await,
            };
            let channel = match dialled {
                Ok(channel) => channel,
                Err(error) => {
                    self.refresh_ring();
                    append_reason(&mut tried, &error.to_string());
                    continue;
                }
            };

            let target = Target { endpoint, channel, owner, backup: backup.map(Arc::as_ref) };
            let failure = match request.attempt(self, target, deadline).await {
                AttemptResult::Response(Ok(reply)) => return Ok(reply),
                AttemptResult::Response(Err(failure)) => failure,
                AttemptResult::FailOver(reason) => {
                    append_reason(&mut tried, &reason);
                    if Instant::now() >= deadline {
                        return Err(unreachable(&tried));
                    }
                    continue;
                }
            };

            endpoint.on_failure(&failure);
            match failure.kind {
                FailureKind::Overloaded => {
                    if !Box::pin(back_off(failure.retry_after_ms, deadline)).await {
                        return Err(failure);
                    }
                    // The same peer gets the next attempt.
                    next_index -= 1;
                }
                FailureKind::NotFormed => {
                    if ring_refreshed || !Box::pin(self.fetch_ring()).await {
                        return Err(failure);
                    }
                    view = self.view();
                    ring_refreshed = true;
                    next_index = 0;
                }
                kind if kind.may_be_local() && Instant::now() < deadline => {
                    if kind == FailureKind::Unavailable
                        && reroutes < REROUTES_MAX
                        && Box::pin(self.has_ring_changed(view.as_deref(), endpoint, deadline)).await
                    {
                        view = self.view();
                        next_index = 0;
                        first_rejection = None;
                        reroutes += 1;
                    } else if first_rejection.is_none() {
                        first_rejection = Some(failure);
                    } else {
                        return Err(failure);
                    }
                }
                _ => return Err(failure),
            }
        }
    }

    /// True if a later member than the `index`-th is healthy, not farther by measurement, and an owner if that one is.
    fn has_substitute(&self, view: Option<&RingView>, destination: Destination<'_>, index: usize, rotation: usize) -> bool {
        let count = view.map_or(0, |view| view.endpoints.len());
        let mut members = (index..count).map_while(|index| self.candidate(view, destination, index, rotation));
        let Some(current) = members.next() else { return false };

        let distance_max = current.distance.max(Distance::Unmeasured);
        members.any(|Candidate { endpoint, owner, distance }| {
            owner == current.owner && distance <= distance_max && !endpoint.is_avoided() && !endpoint.has_stepped_back()
        })
    }

    /// The `index`-th peer to try. The order is owners, other members, seeds.
    pub(super) fn candidate<'a>(
        &'a self,
        view: Option<&'a RingView>,
        destination: Destination<'_>,
        index: usize,
        rotation: usize,
    ) -> Option<Candidate<'a>> {
        let seed =
            |index: usize| Some(Candidate { endpoint: self.inner.seeds.get(index)?, owner: false, distance: Distance::Unmeasured });
        let Some(view) = view else { return seed(index) };
        let count = view.endpoints.len();
        if index >= count {
            // The members may have moved since the ring was fetched, so the seeds are a last resort.
            return seed(index - count);
        }

        let owners = match destination {
            Destination::NearestMember => &[],
            Destination::NearestOwner(key) => view.nearest_owners.of(key),
            Destination::FirstOwner(key) => view.owners.of(key),
        };
        let member = member_to_try(owners, &view.distances, index, rotation)?;
        Some(Candidate {
            endpoint: view.endpoints.get(member)?,
            owner: index < owners.len(),
            distance: *view.distances.get(member)?,
        })
    }
}

/// The `index`-th member to try: the owners in order, then the others by distance. Equals take turns, by `rotation`.
fn member_to_try(owners: &[u16], distances: &[Distance], index: usize, rotation: usize) -> Option<usize> {
    if let Some(owner) = owners.get(index) {
        return Some(usize::from(*owner));
    }

    let is_other = |member: &usize| !owners.iter().any(|owner| usize::from(*owner) == *member);
    let mut others: Vec<usize> = (0..distances.len()).filter(is_other).collect();
    others.sort_by_key(|member| distances[*member]);
    for equals in others.chunk_by_mut(|one, other| distances[*one] == distances[*other]) {
        equals.rotate_left(rotation % equals.len());
    }
    others.get(index - owners.len()).copied()
}

/// Backs off as a peer requests, with jitter so that clients do not retry together. Returns false, without waiting, if
/// that would pass the deadline.
async fn back_off(retry_after_ms: u32, deadline: Instant) -> bool {
    let hint = u64::from(if retry_after_ms == 0 { limits::RETRY_AFTER_MS } else { retry_after_ms });
    let wait = Duration::from_millis(hint + rand::random::<u64>() % (hint / 2 + 1));
    let fits = Instant::now() + wait < deadline;
    if fits {
        sleep(wait).await;
    }
    fits
}

pub(super) fn append_reason(tried: &mut String, reason: &str) {
    // The first few reasons are enough for an error message.
    if tried.len() < 500 && !tried.contains(reason) {
        if !tried.is_empty() {
            tried.push_str("; ");
        }
        tried.push_str(reason);
    }
}

fn unreachable(tried: &str) -> Failure {
    let message = format!("no peer is available ({tried}); nothing was done; check that the cluster is running and try again");
    failure(FailureKind::Unavailable, message)
}
