//! Detects process pauses (SIGSTOP, a suspended machine, a disk stall that blocked everything).
//!
//! The clock advances during a pause, and clients and other peers time out. So the peer ends expired operations before it handles
//! the backlog: a request that its client has abandoned must not succeed on acks that sat in a socket buffer. It also discards its
//! latency measurements. After a very long pause it drops the backlog entirely, because a forwarded request may have outlived its
//! dedup entry and would be applied twice.
//!
//! Pauses and cuts are also recorded for `abandonment`, which tells the writes whose clients have given them up meanwhile.

use super::{Effect, Now, Origin, Peer};
use crate::abandonment::{Interruptions, SharedRequester};
use crate::limits::{PAUSE_MS, STALE_MS};
use std::sync::Arc;

impl Peer {
    /// The peer's recent pauses and cuts.
    pub fn interruptions(&self) -> Arc<Interruptions> {
        self.env.interruptions.clone()
    }

    /// Names the client that waits for a write, before the event of its call.
    #[inline]
    pub fn set_requester(&mut self, call: Origin, requester: SharedRequester) {
        self.env.outgoing.requesters.insert(call, requester);
    }

    /// Records any cut that the heartbeats show.
    pub(super) fn detect_cut(&self, now: Now) {
        let cluster = &self.env.cluster;
        if !self.env.health().has_faults() {
            return;
        }

        let members = cluster.members().len();
        let others_in_contact = cluster.count_others_in_contact();
        if 2 * (others_in_contact + 1) <= members || cluster.heartbeats.has_recent_silence(now.monotonic_ms) {
            self.env.interruptions.record_cut(now.monotonic_ms);
        }
        if members > 1 && others_in_contact == 0 {
            self.env.interruptions.record_isolation(now.monotonic_ms);
        }
    }

    /// Records the time of a step and detects a pause from overdue timers. Returns true if the backlog must be dropped.
    pub(super) fn detect_pause(&mut self, now: Now, outbox: &mut Vec<Effect>) -> bool {
        let is_long_gap = now.monotonic_ms > self.env.now.monotonic_ms + PAUSE_MS;
        // A long interval between steps is not enough: an idle peer has missed no timer.
        let late_ms = if is_long_gap { self.next_wake().map_or(0, |due| now.monotonic_ms.saturating_sub(due)) } else { 0 };
        if now.monotonic_ms != self.env.now.monotonic_ms {
            self.env.interruptions.observe(now.monotonic_ms);
        }
        self.env.now = now;
        self.env.clock.tick(now.monotonic_ms);

        if is_long_gap {
            self.env.latency.forget();
        }
        if late_ms > PAUSE_MS {
            // Other threads may have run meanwhile, but no client got an answer.
            self.env.interruptions.record_pause(now.monotonic_ms - late_ms, now.monotonic_ms);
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
