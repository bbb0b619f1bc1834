//! Makes a backup yield to the cluster's clients. While the peers report any, reads start in small bursts, with pauses that grow
//! with their latency. As in LEDBAT (RFC 6817), delay shows that clients are waiting too.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Reads in a burst, per peer. Few enough that a client's request hardly waits behind them.
const BURST_READS: usize = 16;
/// The number of reads over which the delay is averaged.
const AVERAGED_READS: u32 = 64;
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// Keeps 1,000 keys a second for each peer.
const PAUSE_MAX: Duration = Duration::from_millis(16);
/// How long a report of clients holds. Some peers may have none.
const REPORT_LIFETIME: Duration = Duration::from_secs(1);

pub(super) struct Pace {
    burst_reads: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    yields_until: Option<Instant>,
    /// The latency without queueing.
    fastest: Option<Duration>,
    /// The moving average of the latency above that.
    delay: Duration,
    reads: usize,
}

impl Pace {
    pub fn new(peers: usize) -> Pace {
        Pace { burst_reads: BURST_READS * peers, state: Mutex::default() }
    }

    /// Records a read that was sent at `sent`, and whether its coordinator has other clients.
    pub fn record(&self, sent: Instant, now: Instant, has_clients: bool) {
        let state = &mut *self.state();
        let latency = now - sent;
        let fastest = state.fastest.map_or(latency, |fastest| fastest.min(latency));
        state.fastest = Some(fastest);
        state.delay = (state.delay * (AVERAGED_READS - 1) + (latency - fastest).min(PAUSE_MAX)) / AVERAGED_READS;
        if has_clients {
            state.yields_until = Some(now + REPORT_LIFETIME);
        }
    }

    /// True while the peers report clients.
    pub fn is_yielding(&self, now: Instant) -> bool {
        self.state().yields_until.is_some_and(|until| now < until)
    }

    /// How long to wait before the next read, if at all.
    pub fn next_pause(&self, now: Instant) -> Option<Duration> {
        let state = &mut *self.state();
        state.reads += 1;
        let is_due = state.reads.is_multiple_of(self.burst_reads) && state.yields_until.is_some_and(|until| now < until);
        is_due.then(|| (PAUSE_MIN + 2 * state.delay).min(PAUSE_MAX))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_follow_the_delay_and_end_with_the_clients() {
        let (pace, start) = (Pace::new(1), Instant::now());
        let paused_ms = |second: u64, latency_ms: u64, has_clients: bool| {
            let sent = start + Duration::from_secs(second);
            (0..1_000).for_each(|_| pace.record(sent, sent + Duration::from_millis(latency_ms), has_clients));
            (0..10 * BURST_READS).filter_map(|_| pace.next_pause(sent)).sum::<Duration>().as_secs_f64() * 1e3
        };
        assert_eq!(paused_ms(0, 30, false), 0.0);
        assert_eq!(paused_ms(1, 30, true).round(), 20.0, "distance alone is no delay");
        assert_eq!(paused_ms(2, 33, true).round(), 80.0);
        assert_eq!(paused_ms(3, 900, true).round(), 160.0);
        assert_eq!(paused_ms(6, 900, false), 0.0);
    }
}
