//! The state that each HTTP handler gets.

use super::meter::ignore_request;
use super::problem::{Kind, Problem};
use super::room::Room;
use crate::auth::{Action, SecurityReport};
use crate::membership::RingReport;
use crate::message::{Reply, Request};
use crate::server::{Class, Ledger, LocalClient, Objects, Principal, Survey};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The handle to the coordinator, with the rights of the request's token, and limits shared by all connections.
#[derive(Clone, Debug)]
pub(super) struct AppState {
    client: Arc<LocalClient>,
    is_tls: bool,
    /// Places for the requests that wait for a change. They may take half of the connections, so that writers can still connect.
    waits: Arc<Semaphore>,
}

impl AppState {
    pub(super) fn new(client: LocalClient, connections_max: usize) -> AppState {
        AppState { client: Arc::new(client), is_tls: false, waits: Arc::new(Semaphore::new(connections_max / 2)) }
    }

    /// The state for one request.
    pub(super) fn for_request(&self, client: LocalClient, is_tls: bool) -> AppState {
        AppState { client: Arc::new(client), is_tls, waits: self.waits.clone() }
    }

    pub(super) fn ledger(&self) -> &Arc<Ledger> {
        self.client.ledger()
    }

    /// The room for a body, which is of this class if it is large.
    pub(super) fn room(&self, class: Class) -> Room<'_> {
        Room::new(self.ledger(), class)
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

    /// Lets a request wait for a change until the permit is dropped. Fails with `Overloaded` if too many do.
    pub(super) fn reserve_wait(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.waits.clone().try_acquire_owned().map_err(|_| {
            let problem = Problem::new(Kind::Overloaded, "too many requests are waiting for changes at this peer");
            problem.next("use another peer, or try again after the Retry-After delay").retry_after(1)
        })
    }
}

fn stopping() -> Problem {
    Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1)
}

/// The internal error for a response of the wrong type, which indicates a bug.
pub(super) fn unexpected_reply() -> Problem {
    Problem::new(Kind::Internal, "unexpected response type from the coordinator")
}
