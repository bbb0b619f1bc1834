//! The time at which a batch runs. Even a read deletes the keys that have expired by then, at every peer.

use super::waiters::Waiters;
use crate::broken::mutant;
use crate::message::Failure;
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::Dataset;
use crate::vclock::CheckedTime;
use std::time::Duration;

/// How long a round waits for the peer's clock to be confirmed. Two probe periods make up for a lost measurement.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time for a batch that starts now. It does not go back from one batch to the next, unless the last was far ahead.
pub(super) fn batch_time(backend: &impl RedisBackend, dataset: &Dataset) -> Result<CheckedTime, Failure> {
    let wall_ms = backend.runtime().wall_ms();
    mutant!(BatchTimeUnchecked, {
        #[cfg(henge_broken)]
        return Ok(CheckedTime::of_only_clock(wall_ms));
    });
    let time = backend.checked_time().ok_or_else(Failure::unchecked_clock)?;

    // The hybrid clock keeps the time running after a batch of a peer whose clock is a little ahead.
    Ok(time.follow([wall_ms, backend.hybrid_ms().unwrap_or(0), dataset.time_ms]))
}

/// Waits briefly while the clock is neither confirmed nor known to be wrong, as just after a start.
pub(super) async fn await_checked_time(backend: &impl RedisBackend, waiters: &mut Waiters) {
    let runtime = backend.runtime();
    let deadline = runtime.monotonic() + CHECK_TIMEOUT;
    while backend.checked_time().is_none() && backend.hybrid_ms().is_some() && runtime.monotonic() < deadline {
        waiters.time_out_during(runtime, runtime.sleep(CHECK_POLL_INTERVAL)).await;
    }
}
