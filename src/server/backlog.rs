//! Reads the input that a hold-up has delayed, before any of it runs.
//!
//! If the client has given up, its close comes behind that input, and so behind the part that did not fit the receive buffer.

use crate::abandonment::ConnectionWatch;
use crate::transport::Reader;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// More input may wait at the client if this much has arrived in one [`INTERVAL`]. It is less than any receive buffer.
const BYTES_MIN: usize = 32 << 10;
/// More than the round trip to a client in the same region.
const INTERVAL: Duration = Duration::from_millis(50);
/// More than the socket buffers at both ends hold together.
const BYTES_MAX: usize = 16 << 20;

/// Decides how far one connection reads ahead.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Present from the start of the read until the hold-up is over.
    interval_end: Option<Instant>,
    /// The bytes that were buffered when the interval began.
    earlier_bytes: usize,
    /// The peer's last outage before the read.
    outage_ms: u64,
}

impl Backlog {
    /// True if the connection is held up, and has not read ahead since that began.
    #[inline]
    pub(crate) fn is_due(&mut self, watch: &ConnectionWatch) -> bool {
        if !watch.is_held_up() {
            *self = Backlog::default();
            return false;
        }

        // A connection that is idle between two outages does not see the first one end.
        let outage_ms = watch.last_outage_ms();
        if outage_ms != self.outage_ms {
            *self = Backlog { outage_ms, ..Backlog::default() };
        }
        self.interval_end.is_none()
    }

    /// Waits until the socket is readable. False if all delayed input is among the `buffered_bytes`.
    pub(crate) async fn has_more(&mut self, socket: &Reader, buffered_bytes: usize) -> io::Result<bool> {
        let interval_end = self.interval_end.get_or_insert_with(Instant::now);
        if buffered_bytes >= BYTES_MAX {
            return Ok(false);
        }

        loop {
            if let Ok(ready) = timeout_at(*interval_end, socket.readable()).await {
                return ready.map(|()| true);
            }
            if buffered_bytes < self.earlier_bytes + BYTES_MIN {
                return Ok(false);
            }

            self.earlier_bytes = buffered_bytes;
            *interval_end = Instant::now() + INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abandonment::Interruptions;
    use std::sync::Arc;

    #[test]
    fn an_idle_connection_reads_ahead_once_after_each_pause() {
        let interruptions = Arc::new(Interruptions::new(0));
        let watch = ConnectionWatch::new(interruptions.clone(), || false);
        let mut backlog = Backlog::default();
        assert!(!backlog.is_due(&watch));

        for end_ms in [1_000, 9_000] {
            interruptions.observe(end_ms);
            assert!(backlog.is_due(&watch));
            backlog.interval_end = Some(Instant::now());
            assert!(!backlog.is_due(&watch));
        }
    }
}
