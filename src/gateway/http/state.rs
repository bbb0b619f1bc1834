//! The state that each HTTP handler gets.

use super::connection::{Reserved, Streamed};
use super::meter::ignore_request;
use super::pool::{NO_ROOM, Pool};
use super::problem::{Kind, Problem};
use super::routes::HandlerResult;
use crate::auth::{Action, SecurityReport};
use crate::limits::{BATCH_RESPONSE_BYTES_MAX, HTTP_BODIES_BYTES_MAX, HTTP_BODY_BYTES_STEP};
use crate::membership::RingReport;
use crate::message::{Reply, Request};
use crate::server::{LocalClient, Objects, Principal, Survey};
use axum::body::{HttpBody, to_bytes};
use axum::response::Response;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The handle to the coordinator, with the rights of the request's token, and limits shared by all connections.
#[derive(Clone, Debug)]
pub(super) struct AppState {
    client: LocalClient,
    is_tls: bool,
    /// Memory budget for request bodies, in units of `HTTP_BODY_BYTES_STEP`.
    body_budget: Arc<Semaphore>,
    /// Memory for the responses to large batch reads. The largest fits beside one that its client is slow to take.
    pub(super) batches: Arc<Pool>,
    /// Memory for the pages of the change feed, so that slow consumers do not delay reads.
    pub(super) pages: Arc<Pool>,
    /// Memory for the responses to other reads.
    responses: Arc<Pool>,
    /// Places for the requests that wait for a change. They may take half of the connections, so that writers can still connect.
    waits: Arc<Semaphore>,
}

/// The result of [`AppState::admit`].
pub(super) enum Admission {
    Send(Response),
    /// The response has been dropped. Any number of requests may wait, so they must not hold their values.
    NoRoom {
        bytes: usize,
    },
}

impl AppState {
    pub(super) fn new(client: LocalClient, connections_max: usize) -> AppState {
        let steps = HTTP_BODIES_BYTES_MAX.min(client.bytes_max()) / HTTP_BODY_BYTES_STEP;
        let batches = Arc::new(Pool::new(2 * client.bytes_max().max(BATCH_RESPONSE_BYTES_MAX)));
        let pages = Arc::new(Pool::new(client.bytes_max()));
        let responses = Arc::new(Pool::new(client.bytes_max()));
        let waits = Arc::new(Semaphore::new(connections_max / 2));
        AppState { client, is_tls: false, body_budget: Arc::new(Semaphore::new(steps)), batches, pages, responses, waits }
    }

    /// The state for one request.
    pub(super) fn for_request(&self, client: LocalClient, is_tls: bool) -> AppState {
        AppState {
            client,
            is_tls,
            body_budget: self.body_budget.clone(),
            batches: self.batches.clone(),
            pages: self.pages.clone(),
            responses: self.responses.clone(),
            waits: self.waits.clone(),
        }
    }

    /// Runs a read, and reserves the memory of its response. If there is none, it waits and reads again.
    pub(super) async fn read_within_budget<F: Future<Output = HandlerResult>>(&self, read: impl Fn() -> F) -> HandlerResult {
        let mut awaited = None;
        loop {
            match self.admit(&self.responses, read().await?, awaited.take()).await? {
                Admission::Send(response) => return Ok(response),
                Admission::NoRoom { bytes } => awaited = Some(wait_for_room(&self.responses, bytes).await?),
            }
        }
    }

    /// Reserves the memory of a response without waiting. `awaited` is what an earlier attempt has waited for.
    pub(super) async fn admit(
        &self,
        pool: &Pool,
        response: Response,
        awaited: Option<OwnedSemaphorePermit>,
    ) -> Result<Admission, Problem> {
        let bytes = response.body().size_hint().exact().unwrap_or(0) as usize;
        let marks = response.extensions();
        if bytes <= HTTP_BODY_BYTES_STEP || marks.get::<Streamed>().is_some() || marks.get::<Reserved>().is_some() {
            return Ok(Admission::Send(response));
        }
        if let Some(permit) = awaited.or_else(|| pool.reserve(bytes)) {
            return hold(pool, response, permit).await.map(Admission::Send);
        }

        // Slow clients can hold the whole pool for minutes, which must not delay others while there is memory.
        Ok(if self.has_spare_memory() { Admission::Send(response) } else { Admission::NoRoom { bytes } })
    }

    /// A server that is embedded in another program cannot tell, and presumes so.
    fn has_spare_memory(&self) -> bool {
        let Some(gauge) = self.client.monitor().scripts.grants.gauge() else { return true };
        gauge.measure();
        gauge.has_spare_memory()
    }

    /// Fails early if the token does not allow an action. Every request to the peer is checked in any case.
    pub(super) fn authorize(&self, action: Action<'_>) -> Result<(), Problem> {
        Ok(self.principal().authorize(action)?)
    }

    pub(super) fn principal(&self) -> &Principal {
        self.client.principal()
    }

    pub(super) fn security_report(&self) -> SecurityReport {
        self.client.access().report()
    }

    /// The scheme of the request's URL.
    pub(super) fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// Queries the peer's state, converting a failure into a `Problem`.
    pub(super) async fn call(&self, request: Request) -> Result<Reply, Problem> {
        match self.client.call(request).await {
            Reply::Failed(failure) => Err(Problem::from(failure)),
            reply => Ok(reply),
        }
    }

    /// Runs operations with the rights of the request's token.
    pub(super) fn backend(&self) -> &LocalClient {
        &self.client
    }

    pub(super) fn objects(&self) -> Objects {
        self.client.objects()
    }

    /// The peer's metrics in text format.
    pub(super) async fn metrics(&self) -> Option<String> {
        self.client.metrics().await
    }

    /// The peer's view of the membership.
    pub(super) async fn ring_report(&self) -> Result<RingReport, Problem> {
        self.client.ring_report().await.ok_or_else(stopping)
    }

    /// A recent survey of all members.
    pub(super) async fn survey(&self) -> Result<Arc<Survey>, Problem> {
        ignore_request();
        self.client.survey().await.ok_or_else(stopping)
    }

    /// Like `survey`, with the members' activity.
    pub(super) async fn survey_with_activity(&self) -> Result<Arc<Survey>, Problem> {
        ignore_request();
        self.client.survey_with_activity().await.ok_or_else(stopping)
    }

    /// Reserves `HTTP_BODY_BYTES_STEP` bytes until the permit is dropped. Fails with `Overloaded` if the budget is exhausted.
    pub(super) fn reserve_body_chunk(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.body_budget.clone().try_acquire_owned().map_err(|_| {
            Problem::new(Kind::Overloaded, "too many large bodies are in flight at this peer; nothing was done").retry_after(1)
        })
    }

    /// Lets a request wait for a change until the permit is dropped. Fails with `Overloaded` if too many do.
    pub(super) fn reserve_wait(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.waits.clone().try_acquire_owned().map_err(|_| {
            let problem = Problem::new(Kind::Overloaded, "too many requests are waiting for changes at this peer");
            problem.next("use another peer, or try again after the Retry-After delay").retry_after(1)
        })
    }
}

pub(super) async fn wait_for_room(pool: &Pool, bytes: usize) -> Result<OwnedSemaphorePermit, Problem> {
    pool.wait_for_room(bytes).await.ok_or_else(|| Problem::new(Kind::Overloaded, NO_ROOM).retry_after(1))
}

/// Keeps a reservation until the response has been sent.
pub(super) async fn hold(pool: &Pool, response: Response, permit: OwnedSemaphorePermit) -> HandlerResult {
    let (mut head, body) = response.into_parts();
    head.extensions.insert(pool.reserved.clone());
    let text = to_bytes(body, usize::MAX).await.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?;
    Ok(Response::from_parts(head, pool.hold(text, permit).into()))
}

fn stopping() -> Problem {
    Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1)
}

/// The internal error for a response of the wrong type, which indicates a bug.
pub(super) fn unexpected_reply() -> Problem {
    Problem::new(Kind::Internal, "unexpected response type from the coordinator")
}
