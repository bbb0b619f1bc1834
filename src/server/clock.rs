//! Monotonic and wall-clock time for the peer.

use crate::abandonment::Interruptions;
use crate::limits::HEARTBEAT_INTERVAL_MS;
use crate::peer::Now;
use crate::system::wall_ms;
use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

/// A clock whose monotonic time starts at its creation.
#[derive(Clone)]
pub(super) struct Clock {
    origin: Instant,
    /// The last reading, cached so that the wall clock is read at most once per millisecond.
    last: Cell<Now>,
}

impl Clock {
    pub(super) fn start() -> Clock {
        Clock { origin: Instant::now(), last: Cell::new(Now { monotonic_ms: 0, wall_ms: wall_ms() }) }
    }

    pub(super) fn now(&self) -> Now {
        let monotonic_ms = self.origin.elapsed().as_millis() as u64;
        if monotonic_ms != self.last.get().monotonic_ms {
            // In this order, a pause between the two readings does not make the hybrid clock run ahead.
            let wall_ms = wall_ms();
            self.last.set(Now { monotonic_ms: self.origin.elapsed().as_millis() as u64, wall_ms });
        }
        self.last.get()
    }

    pub(super) fn pause_detector(&self, interruptions: Arc<Interruptions>) -> PauseDetector {
        PauseDetector { origin: self.origin, interruptions }
    }

    /// The instant from which `now` returns at least `monotonic_ms`.
    pub(super) fn instant(&self, monotonic_ms: u64) -> tokio::time::Instant {
        // A time that overflows `Instant` effectively means never.
        let instant = self.origin.checked_add(Duration::from_millis(monotonic_ms));
        instant.unwrap_or_else(|| self.origin + Duration::from_secs(86_400 * 365)).into()
    }
}

/// Finds the pauses of the process, as gaps between the times at which some thread runs.
#[derive(Clone, Debug)]
pub(super) struct PauseDetector {
    origin: Instant,
    pub(super) interruptions: Arc<Interruptions>,
}

impl PauseDetector {
    #[inline]
    pub(super) fn observe(&self) {
        self.interruptions.observe(self.origin.elapsed().as_millis() as u64);
    }

    /// Starts a thread that only notes the time, until the returned guard is dropped. The core alone could not tell a pause
    /// of the process from a long step, or from idleness.
    pub(super) fn start_thread(self) -> io::Result<Sender<()>> {
        let (guard, stopped) = mpsc::channel();
        let watch = move || {
            while stopped.recv_timeout(Duration::from_millis(HEARTBEAT_INTERVAL_MS)) == Err(RecvTimeoutError::Timeout) {
                self.observe();
            }
        };
        std::thread::Builder::new().name("henge-pauses".to_string()).spawn(watch)?;
        Ok(guard)
    }
}
