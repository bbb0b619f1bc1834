//! The time and memory that one script or block may take, and the record of those that were aborted.

use super::error::{ErrorCode, ErrorReply};
use super::grants::Grants;
use crate::limits::{RESP_SCRIPT_MEMORY_DEFAULT, RESP_SCRIPT_RUN_MS_DEFAULT};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The warning lasts this long after the latest abort. A worker that keeps retrying keeps it up.
const WARNING_MS: u64 = 600_000;
/// The least time between two aborts in the log.
const LOG_INTERVAL_MS: u64 = 10_000;

/// The limits of one script or block.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// Processor time.
    pub time: Duration,
    /// On the serial port, a script or block may take the peer's free memory instead, if that is more.
    pub memory_bytes: usize,
    /// The peer's free memory, which bounds the values outside the interpreter.
    pub(crate) free_bytes: usize,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance {
            time: Duration::from_millis(RESP_SCRIPT_RUN_MS_DEFAULT),
            memory_bytes: RESP_SCRIPT_MEMORY_DEFAULT,
            free_bytes: usize::MAX,
        }
    }
}

impl Allowance {
    /// The share of the interpreter. The other half is for the result and the changes. A full peer [grants](Grants) less.
    pub(crate) fn interpreter_bytes(self) -> usize {
        self.memory_bytes / 2
    }

    /// The share of one value outside the interpreter, such as the result.
    pub(crate) fn value_bytes(self) -> usize {
        self.memory_bytes.min(self.free_bytes) / 4
    }
}

/// The state that a peer shares with the scripts and blocks of both ports.
#[derive(Default, Debug)]
pub(crate) struct ScriptUsage {
    /// The memory that one command or script may use, or zero before the peer has said.
    working_bytes: AtomicUsize,
    pub grants: Arc<Grants>,
    aborts: Mutex<Aborts>,
}

/// Times are monotonic.
#[derive(Default, Debug)]
struct Aborts {
    /// Since the warning began.
    count: u64,
    /// The latest error, until a review has noted its time.
    unreviewed: Option<ErrorReply>,
    latest_ms: u64,
    next_log_ms: u64,
}

impl ScriptUsage {
    /// `None` if the peer's memory has no limit.
    pub fn working_bytes(&self) -> Option<usize> {
        Some(self.working_bytes.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    pub fn set_working_bytes(&self, bytes: usize) {
        self.working_bytes.store(bytes, Relaxed);
    }

    /// Records the reply to an aborted script or block. A token's lack of rights is no trouble of the peer.
    pub fn record_abort(&self, error: &ErrorReply) {
        if error.code != ErrorCode::NoPerm {
            let mut aborts = self.aborts();
            aborts.count += 1;
            aborts.unreviewed = Some(error.clone());
        }
    }

    /// Logs a new abort, and returns the warning for `henge status`. Any token may read that, so it omits the error, which can
    /// name a key.
    pub fn review(&self, now_ms: u64) -> Option<String> {
        let mut aborts = self.aborts();
        if let Some(error) = aborts.unreviewed.take() {
            aborts.latest_ms = now_ms;
            if now_ms >= aborts.next_log_ms {
                aborts.next_log_ms = now_ms + LOG_INTERVAL_MS;
                tracing::warn!(error = ?error.to_string(), "a script or block was aborted, and wrote nothing");
            }
        }

        let age_ms = now_ms.saturating_sub(aborts.latest_ms);
        if aborts.count == 0 || age_ms >= WARNING_MS {
            aborts.count = 0;
            return None;
        }
        Some(format!("aborted scripts or blocks: {}, the latest {} s ago; its log has the reason", aborts.count, age_ms / 1_000))
    }

    fn aborts(&self) -> MutexGuard<'_, Aborts> {
        self.aborts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_ends_ten_minutes_after_the_latest_abort() {
        let usage = ScriptUsage::default();
        usage.record_abort(&ErrorReply { code: ErrorCode::NoPerm, message: "denied".into(), needs_serial_address: false });
        assert_eq!(usage.review(0), None);

        for now_ms in [1_000, 5_000] {
            usage.record_abort(&ErrorReply { code: ErrorCode::Generic, message: "too slow".into(), needs_serial_address: false });
            usage.review(now_ms);
        }
        assert!(usage.review(604_000).unwrap().contains("2, the latest 599 s ago"));
        assert_eq!(usage.review(605_000), None);
    }
}
