//! The bounded retries of optimistic concurrency control: read, then write unless another client has written in between.

use super::Runtime;
use std::time::Duration;

/// The ceiling of the random pause after a lost attempt. It doubles with each attempt.
#[derive(Clone, Copy, Debug)]
pub(super) enum Backoff {
    /// From 1 ms up to this limit.
    UpTo(Duration),
    /// From twice the time that the attempt took, since contenders collide for that long, up to this limit.
    ProportionalUpTo(Duration),
}

/// Counts the attempts of one operation. Only a false condition is retried, so a change takes effect at most once.
#[derive(Debug)]
pub(super) struct Attempts {
    started: u32,
    max: u32,
    backoff: Backoff,
    last_start: Duration,
}

impl Attempts {
    /// The first attempt is always allowed.
    pub(super) fn new(max: u32, backoff: Backoff) -> Attempts {
        Attempts { started: 0, max: max.max(1), backoff, last_start: Duration::ZERO }
    }

    /// Waits until the next attempt may start. Returns false at once if none is left.
    pub(super) async fn next(&mut self, runtime: &impl Runtime) -> bool {
        if self.started == self.max {
            return false;
        }

        if let Some(ceiling) = self.ceiling(runtime.monotonic()) {
            runtime.sleep(ceiling.mul_f64(runtime.random_fraction())).await;
        }

        self.started += 1;
        self.last_start = runtime.monotonic();
        true
    }

    fn ceiling(&self, now: Duration) -> Option<Duration> {
        let retries = self.started.checked_sub(1)?;
        match self.backoff {
            Backoff::UpTo(limit) => Some(Duration::from_millis(1 << retries.min(32)).min(limit)),
            Backoff::ProportionalUpTo(limit) => {
                Some(now.saturating_sub(self.last_start).saturating_mul(2 << retries.min(4)).min(limit))
            }
        }
    }
}
