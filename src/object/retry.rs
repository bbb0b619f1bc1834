//! Retries, which carry a stream over the failure of a peer.

use super::Backend;
use crate::limits::{OBJECT_RETRY_MS, RETRY_AFTER_MS};
use crate::message::{Failure, FailureKind};

const PAUSE_MS_MAX: u64 = 1_000;

/// Exponential backoff for one step of a stream.
#[derive(Default)]
pub(super) struct Retry {
    deadline_ms: Option<u64>,
    pause_ms: u64,
}

impl Retry {
    /// Pauses before the next attempt. Returns the failure if it is permanent or has lasted too long; it is then not `Unknown`,
    /// since only publication changes what users see.
    pub async fn after(&mut self, backend: &impl Backend, failure: Failure) -> Result<(), Failure> {
        let deadline_ms = *self.deadline_ms.get_or_insert(backend.now_ms() + OBJECT_RETRY_MS);
        let may_retry = backend.now_ms() < deadline_ms && !backend.is_abandoned();
        match failure.kind {
            FailureKind::Unavailable | FailureKind::Unknown | FailureKind::Overloaded if may_retry => {
                self.pause_ms = (2 * self.pause_ms).clamp(RETRY_AFTER_MS.into(), PAUSE_MS_MAX);
                backend.sleep(self.pause_ms).await;
                Ok(())
            }
            FailureKind::Unknown => {
                let message = format!("the upload failed and the key is unchanged (a part of it reported: {failure})");
                Err(Failure::new(FailureKind::Unavailable, message))
            }
            _ => Err(failure),
        }
    }
}
