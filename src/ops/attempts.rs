//! The bounded retries of optimistic concurrency control: read, then write unless another client has written in between.

use super::Runtime;
use crate::base::backoff::Backoff;
use std::time::Duration;

/// Counts the attempts of one operation. Only a false condition is retried, so a change takes effect at most once.
#[derive(Debug)]
pub(super) struct Attempts {
    started: u32,
    max: u32,
    pause_max: Duration,
    is_proportional: bool,
    last_start: Duration,
}

impl Attempts {
    /// The first attempt is always allowed. The random pause before each further one has a ceiling, which doubles from 1 ms.
    pub(super) fn new(max: u32, pause_max: Duration) -> Attempts {
        Attempts { started: 0, max: max.max(1), pause_max, is_proportional: false, last_start: Duration::ZERO }
    }

    /// The ceiling doubles from twice the time that the lost attempt took, since contenders collide for that long.
    pub(super) fn proportional(max: u32, pause_max: Duration) -> Attempts {
        Attempts { is_proportional: true, ..Attempts::new(max, pause_max) }
    }

    /// Waits until the next attempt may start. Returns false at once if none is left.
    pub(super) async fn next(&mut self, runtime: &impl Runtime) -> bool {
        if self.started == self.max {
            return false;
        }

        if let Some(pauses) = self.started.checked_sub(1) {
            let ceiling = if self.is_proportional {
                Backoff { first: 2 * runtime.monotonic().saturating_sub(self.last_start), max: self.pause_max }.pause(pauses.min(4))
            } else {
                Backoff { first: Duration::from_millis(1), max: self.pause_max }.pause(pauses)
            };
            runtime.sleep(ceiling.mul_f64(runtime.random_fraction())).await;
        }

        self.started += 1;
        self.last_start = runtime.monotonic();
        true
    }
}
