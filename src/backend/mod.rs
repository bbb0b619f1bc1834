//! The interface between the asynchronous layers, `object` and `ops`, and whatever runs them: a peer, a client or the simulator.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod retry;

pub(crate) use retry::{Observer, Retry, is_transient};

use crate::abandonment::SharedRequester;
use crate::message::{Failure, FailureKind, Reply, Request, TransactionRequest, TransactionResult};
use crate::vclock::CheckedTime;
use std::time::Duration;

/// Access to a cluster. Large objects appear as their manifests.
pub trait Backend {
    /// The backend's source of time and randomness.
    type Runtime: Runtime;

    /// Sends a request to a coordinator.
    fn call(&self, request: Request) -> impl Future<Output = Reply>;

    /// Runs a transaction.
    fn transact(&self, transaction: TransactionRequest) -> impl Future<Output = TransactionResult>;

    /// The client that waits for the running operation, if the backend can tell when that gives up.
    fn requester(&self) -> Option<SharedRequester> {
        None
    }

    /// Runs an operation whose writes are those of another requester.
    fn on_behalf_of<F: Future>(&self, _requester: SharedRequester, operation: F) -> impl Future<Output = F::Output> {
        operation
    }

    /// The current time, if the backend is a peer whose clock the other members confirm.
    fn checked_time(&self) -> Option<CheckedTime> {
        None
    }

    /// The runtime of its operations.
    fn runtime(&self) -> &Self::Runtime;
}

/// Time, scheduling and randomness.
pub trait Runtime {
    /// The local wall clock, in Unix milliseconds.
    fn wall_ms(&self) -> u64;

    /// The time since an arbitrary, fixed start.
    fn monotonic(&self) -> Duration;

    /// Waits for this long.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;

    /// Lets other tasks run.
    fn yield_now(&self) -> impl Future<Output = ()>;

    /// A uniform random number from 0 to 1.
    fn random_fraction(&self) -> f64;
}

/// The failure in a reply that is not of the expected kind.
pub(crate) fn unexpected(reply: impl Into<Reply>) -> Failure {
    match reply.into() {
        Reply::Failed(failure) => failure,
        _ => unexpected_reply(),
    }
}

/// A remote coordinator may send any kind of reply.
pub(crate) fn unexpected_reply() -> Failure {
    Failure::new(FailureKind::Unknown, "unexpected response type; check that clients and peers run the same version")
}

/// The failure of an operation that was not sent.
pub(crate) fn invalid(reason: &str) -> Failure {
    Failure::new(FailureKind::BadRequest, format!("{reason}; nothing was done"))
}
