//! The retries of long-running commands, with warnings while a failure lasts.

use super::output;
use crate::backend::Observer;
use crate::message::Failure;
use crate::ops::Retry;
use crate::system::SystemRuntime;
use indicatif::ProgressBar;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Failures that last this long are reported, at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// How long each of a command's requests may keep failing.
#[derive(Clone)]
pub(super) struct Patience(Retry);

#[derive(Debug)]
struct Warnings {
    progress: ProgressBar,
    last: Mutex<Instant>,
}

impl Patience {
    /// Warnings are printed above `progress`.
    pub(super) fn new(seconds: u32, progress: &ProgressBar) -> Patience {
        let warnings = Warnings { progress: progress.clone(), last: Mutex::new(Instant::now()) };
        Patience(Retry::for_up_to(Duration::from_secs(seconds.into())).observed_by(Arc::new(warnings)))
    }

    /// The retries of one request.
    pub(super) fn retries(&self) -> Retry {
        self.0.clone()
    }

    /// Repeats an idempotent request until it succeeds, or [`Retry::after`] fails.
    pub(super) async fn retry<T, F: Future<Output = Result<T, Failure>>>(&self, request: impl Fn() -> F) -> Result<T, Failure> {
        self.retries().run(&SystemRuntime, request).await
    }
}

impl Observer for Warnings {
    fn on_retry(&self, failure: &Failure, failing: Duration) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if failing >= WARNING_INTERVAL && last.elapsed() >= WARNING_INTERVAL {
            *last = Instant::now();
            self.progress.suspend(|| output::eprint_line(format!("henge: still retrying: {failure}")));
        }
    }
}
