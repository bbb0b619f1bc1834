//! Retries of idempotent operations, which carry a long task over a peer's restart or a ring change.

use super::{Backend, Runtime};
use crate::abandonment::SharedRequester;
use crate::base::backoff::Backoff;
use crate::limits::RETRY_AFTER_MS;
use crate::message::{Failure, FailureKind};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::from_millis(RETRY_AFTER_MS as u64, 1_000);

/// True if the same request may succeed later.
pub(crate) fn is_transient(failure: &Failure) -> bool {
    use FailureKind::{NotFormed, Overloaded, Storage, Unavailable, Unknown};
    matches!(failure.kind, Unavailable | Unknown | Overloaded | NotFormed | Storage)
}

/// Learns of each failure that is retried, and of how long its operation has been failing.
pub(crate) trait Observer: Debug + Send + Sync {
    fn on_retry(&self, failure: &Failure, failing: Duration);
}

/// The retries of one operation. The default allows none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retry {
    limit: Duration,
    is_inside_peer: bool,
    requester: Option<SharedRequester>,
    observer: Option<Arc<dyn Observer>>,
    first_failure: Option<Duration>,
    pauses: u32,
}

impl Retry {
    /// `limit` runs from the first failure, because the caller may suspend an attempt for any time.
    pub(crate) fn for_up_to(limit: Duration) -> Retry {
        Retry { limit, ..Retry::default() }
    }

    /// For work that a peer does for a client, who is better served by another peer if this one has no cluster or no disk. The
    /// retries also end when the client gives up.
    pub(crate) fn inside_peer(backend: &impl Backend, limit: Duration) -> Retry {
        Retry { limit, is_inside_peer: true, requester: backend.requester(), ..Retry::default() }
    }

    pub(crate) fn observed_by(self, observer: Arc<dyn Observer>) -> Retry {
        Retry { observer: Some(observer), ..self }
    }

    /// Pauses before the next attempt. Returns the failure if it is permanent, or has lasted too long.
    pub(crate) async fn after(&mut self, runtime: &impl Runtime, failure: Failure) -> Result<(), Failure> {
        let now = runtime.monotonic();
        let failing = now.saturating_sub(*self.first_failure.get_or_insert(now));
        let needs_other_peer = self.is_inside_peer && matches!(failure.kind, FailureKind::NotFormed | FailureKind::Storage);
        let is_abandoned = self.requester.as_ref().is_some_and(|requester| requester.has_given_up());
        if !is_transient(&failure) || needs_other_peer || is_abandoned || failing >= self.limit {
            return Err(failure);
        }

        if let Some(observer) = &self.observer {
            observer.on_retry(&failure, failing);
        }
        runtime.sleep(BACKOFF.pause(self.pauses)).await;
        self.pauses = self.pauses.saturating_add(1);
        Ok(())
    }

    /// Repeats an operation until it succeeds, or [`Retry::after`] fails.
    pub(crate) async fn run<T, F: Future<Output = Result<T, Failure>>>(
        mut self,
        runtime: &impl Runtime,
        operation: impl Fn() -> F,
    ) -> Result<T, Failure> {
        loop {
            match operation().await {
                Err(failure) => self.after(runtime, failure).await?,
                success => return success,
            }
        }
    }
}
