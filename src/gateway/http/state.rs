//! State shared by all HTTP handlers.

use super::problem::{Kind, Problem};
use crate::gateway::Token;
use crate::limits::{HTTP_BODIES_BYTES_MAX, HTTP_BODY_BYTES_STEP};
use crate::message::{Reply, Request};
use crate::server::Door;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The handle to the coordinator, and limits shared by all connections.
#[derive(Clone, Debug)]
pub(super) struct Serving {
    door: Door,
    token: Option<Token>,
    /// Memory budget for request bodies, in units of `HTTP_BODY_BYTES_STEP`.
    room: Arc<Semaphore>,
}

impl Serving {
    pub(super) fn new(door: Door, token: Option<Token>) -> Serving {
        let steps = HTTP_BODIES_BYTES_MAX.min(door.bytes_max()) / HTTP_BODY_BYTES_STEP;
        Serving { door, token, room: Arc::new(Semaphore::new(steps)) }
    }

    /// Sends a request to the peer, converting a failure into a `Problem`.
    pub(super) async fn ask(&self, request: Request) -> Result<Reply, Problem> {
        match self.door.ask(request).await {
            Reply::Failed(failure) => Err(Problem::from(failure)),
            reply => Ok(reply),
        }
    }

    /// The peer's metrics in text format.
    pub(super) async fn figures(&self) -> Option<String> {
        self.door.figures().await
    }

    /// Reserves `HTTP_BODY_BYTES_STEP` bytes until the permit is dropped. Fails with `Overloaded` if the budget is exhausted.
    pub(super) fn room_for_step(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.room.clone().try_acquire_owned().map_err(|_| {
            Problem::new(Kind::Overloaded, "too many large bodies are in flight at this peer; nothing was done").retry_after(1)
        })
    }

    pub(super) fn token(&self) -> Option<&Token> {
        self.token.as_ref()
    }

    /// True once shutdown has begun.
    pub(super) async fn is_stopping(&self) -> bool {
        tokio::select! {
            biased;
            () = self.door.stopping() => true,
            () = std::future::ready(()) => false,
        }
    }
}

/// The internal error for a response of the wrong type, which indicates a bug.
pub(super) fn unexpected() -> Problem {
    Problem::new(Kind::Internal, "unexpected response type from the coordinator")
}
