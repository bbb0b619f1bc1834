//! Retries of idempotent operations, which carry a long task over a peer's restart or a ring change.

use super::Runtime;
use crate::message::{Failure, FailureKind};
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Exponential backoff for one operation.
#[derive(Debug)]
pub(crate) struct Retry {
    limit: Duration,
    first_failure: Option<Duration>,
    pause: Duration,
}

/// True if the same request may succeed later.
pub(crate) fn is_transient(failure: &Failure) -> bool {
    use FailureKind::{NotFormed, Overloaded, Storage, Unavailable, Unknown};
    matches!(failure.kind, Unavailable | Unknown | Overloaded | NotFormed | Storage)
}

impl Retry {
    /// `limit` runs from the first failure, because the caller may suspend an attempt for any time.
    pub(crate) fn for_up_to(limit: Duration) -> Retry {
        Retry { limit, first_failure: None, pause: PAUSE_MIN }
    }

    /// Pauses before the next attempt, and returns how long the operation had been failing. Returns the failure if it is permanent,
    /// or has lasted too long.
    pub(crate) async fn after(&mut self, runtime: &impl Runtime, failure: Failure) -> Result<Duration, Failure> {
        let now = runtime.monotonic();
        let failing = now.saturating_sub(*self.first_failure.get_or_insert(now));
        if !is_transient(&failure) || failing >= self.limit {
            return Err(failure);
        }

        runtime.sleep(self.pause).await;
        self.pause = (2 * self.pause).min(PAUSE_MAX);
        Ok(failing)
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
            };
        }
    }
}
