//! The retries of long-running commands, with warnings while a failure lasts.

use super::output;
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
pub(super) struct Patience {
    limit: Duration,
    progress: ProgressBar,
    last_warning: Arc<Mutex<Instant>>,
}

/// The retries of one request.
pub(super) struct Backoff<'a> {
    patience: &'a Patience,
    retry: Retry,
}

impl Patience {
    /// Warnings are printed above `progress`.
    pub(super) fn new(seconds: u32, progress: &ProgressBar) -> Patience {
        let last_warning = Arc::new(Mutex::new(Instant::now()));
        Patience { limit: Duration::from_secs(seconds.into()), progress: progress.clone(), last_warning }
    }

    pub(super) fn backoff(&self) -> Backoff<'_> {
        Backoff { patience: self, retry: Retry::for_up_to(self.limit) }
    }

    /// Repeats an idempotent request until it succeeds, or [`Backoff::after`] fails.
    pub(super) async fn retry<T, E: Into<Failure>, F: Future<Output = Result<T, E>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let mut backoff = self.backoff();
        loop {
            match request().await.map_err(E::into) {
                Err(failure) => backoff.after(failure).await?,
                success => return success,
            }
        }
    }

    fn warn(&self, failure: &Failure) {
        let mut last_warning = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last_warning.elapsed() >= WARNING_INTERVAL {
            *last_warning = Instant::now();
            self.progress.suspend(|| output::eprint_line(format!("henge: still retrying: {failure}")));
        }
    }
}

impl Backoff<'_> {
    /// Pauses before the next attempt. Returns the failure if it is permanent, or has lasted too long.
    pub(super) async fn after(&mut self, failure: Failure) -> Result<(), Failure> {
        if self.retry.after(&SystemRuntime, failure.clone()).await? >= WARNING_INTERVAL {
            self.patience.warn(&failure);
        }
        Ok(())
    }
}
