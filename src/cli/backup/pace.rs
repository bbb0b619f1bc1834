//! Makes a backup yield to the cluster's clients. While the peers report any, reads start in small bursts, with pauses that grow
//! with their latency. As in LEDBAT (RFC 6817), delay shows that clients are waiting too.

use crate::limits::{BATCH_IN_FLIGHT_MAX, CHANGES_PAGE_KEYS_MAX};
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
/// The keys of a page of the change feed, while the backup yields.
const YIELDING_PAGE_KEYS: u32 = 256;

pub(super) struct Pace {
    burst_reads: usize,
    /// Its holder pauses, so that the pauses of all partitions add up.
    pause_turn: tokio::sync::Mutex<()>,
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
        Pace { burst_reads: BURST_READS * peers, pause_turn: tokio::sync::Mutex::new(()), state: Mutex::default() }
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

    /// Pauses for `keys` of the `page_keys` in a page that took this long. Returns the size for the next page.
    pub async fn after_page(&self, keys: usize, page_keys: usize, took: Duration, has_clients: bool) -> u32 {
        let now = Instant::now();
        let round_trip = took / page_keys.div_ceil(BATCH_IN_FLIGHT_MAX).max(1) as u32;
        let mut pause = Duration::ZERO;
        for _ in 0..keys {
            self.record(now - round_trip, now, has_clients);
            pause += self.next_pause(now).unwrap_or_default();
        }
        if pause.is_zero() {
            return CHANGES_PAGE_KEYS_MAX as u32;
        }

        let _turn = self.pause_turn.lock().await;
        tokio::time::sleep(pause).await;
        YIELDING_PAGE_KEYS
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
