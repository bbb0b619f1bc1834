//! Detects process pauses (SIGSTOP, a suspended machine, a disk stall that blocked everything).
//!
//! The clock advances during a pause, and clients and other peers time out. So the peer ends expired operations before it handles
//! the backlog: a request that its client has abandoned must not succeed on acks that sat in a socket buffer. It also discards its
//! latency measurements. After a very long pause it drops the backlog entirely, because a forwarded request may have outlived its
//! dedup entry and would be applied twice.

use super::{Effect, Now, Peer};
use crate::limits::{PAUSE_MS, STALE_MS};

impl Peer {
    /// Records the time of a step and detects a pause from overdue timers. Returns true if the backlog must be dropped.
    pub(super) fn detect_pause(&mut self, now: Now, outbox: &mut Vec<Effect>) -> bool {
        let is_long_gap = now.monotonic_ms > self.env.now.monotonic_ms + PAUSE_MS;
        // A long interval between steps is not enough: an idle peer has missed no timer.
        let late_ms = if is_long_gap { self.next_wake().map_or(0, |due| now.monotonic_ms.saturating_sub(due)) } else { 0 };
        self.env.now = now;
        self.env.clock.tick(now.monotonic_ms);

        if is_long_gap {
            self.env.latency.forget();
        }
        if late_ms > PAUSE_MS {
            self.requests.end_overdue_operations(&mut self.env.cx(now, outbox), &mut self.replica);
            // The backlog has old heartbeats. An echo of those would make the writes that this peer forwards next look late.
            self.wake_heartbeats(now, outbox);
        }

        let is_stale = late_ms > STALE_MS;
        if is_stale {
            tracing::warn!(ms = late_ms, "long process pause detected; reopening all connections");
            self.updates.cancel_all(&mut self.env.cx(now, outbox));
            self.transactions.cancel_waiting(&mut self.env.cx(now, outbox));
            self.locks.cancel_waiting(&mut self.env.cx(now, outbox));
            self.channels.cancel_waiting();
            outbox.push(Effect::DisconnectAll);
        }
        is_stale
    }
}
