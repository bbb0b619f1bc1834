//! The heartbeats of one link. They are frequent while either end has recently used it for requests, and rare otherwise.

use crate::broken::mutant;
use crate::limits::{HEARTBEAT_INTERVAL_MS, IDLE_HEARTBEAT_INTERVAL_MS, LINK_IDLE_MS, SILENCE_MS};
use crate::message::heartbeat::{Faults, Heartbeat, Pace, StageReport};

/// Times are monotonic milliseconds.
#[derive(Debug)]
pub(super) struct Pulse {
    /// When the member counts as silent, unless a message arrives.
    pub silent_ms: u64,
    /// True if the next heartbeat does not wait for its turn.
    pub is_hurried: bool,
    /// The time in the member's last heartbeat, and when that arrived.
    stamp: Option<(u64, u64)>,
    /// A lower bound on when its next message was sent, by this peer's clock. The echo in a heartbeat provides the bound.
    sent_after_ms: u64,
    sent_ms: u64,
    busy_until_ms: u64,
    /// The flags in the last heartbeat of each end.
    is_idle_here: bool,
    is_idle_there: bool,
}

impl Pulse {
    pub fn new(now_ms: u64) -> Pulse {
        Pulse {
            silent_ms: now_ms + SILENCE_MS,
            is_hurried: true,
            stamp: None,
            sent_after_ms: now_ms,
            sent_ms: now_ms,
            // Long enough to measure the round trip a few times.
            busy_until_ms: now_ms + IDLE_HEARTBEAT_INTERVAL_MS,
            is_idle_here: false,
            is_idle_there: false,
        }
    }

    pub fn has_heartbeat(&self) -> bool {
        self.stamp.is_some()
    }

    /// True if a heartbeat must precede the next request.
    #[inline]
    pub fn is_idle_here(&self) -> bool {
        self.is_idle_here
    }

    #[inline]
    pub fn is_idle(&self) -> bool {
        self.is_idle_here && self.is_idle_there
    }

    #[inline]
    fn patience_ms(&self) -> u64 {
        if self.is_idle() { IDLE_HEARTBEAT_INTERVAL_MS + SILENCE_MS } else { SILENCE_MS }
    }

    /// True if the tick at this time sends a heartbeat.
    pub fn is_due(&self, now_ms: u64) -> bool {
        !self.is_idle() || now_ms + HEARTBEAT_INTERVAL_MS > self.sent_ms + IDLE_HEARTBEAT_INTERVAL_MS
    }

    /// See [`Heartbeats::delay_ms`](super::heartbeats::Heartbeats::delay_ms).
    #[inline]
    pub fn delay_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.sent_after_ms + HEARTBEAT_INTERVAL_MS + SILENCE_MS)
    }

    #[inline]
    pub fn mark_busy(&mut self, now_ms: u64) {
        self.busy_until_ms = now_ms + LINK_IDLE_MS;
    }

    #[inline]
    pub fn on_message(&mut self, now_ms: u64) {
        self.silent_ms = now_ms + self.patience_ms();
    }

    pub fn discount_pause(&mut self, pause_ms: u64, now_ms: u64) {
        self.silent_ms = (self.silent_ms + pause_ms).min(now_ms + self.patience_ms());
    }

    /// `was_paused` is true if the heartbeat may have waited in the socket.
    pub fn on_heartbeat(&mut self, heartbeat: &Heartbeat, was_paused: bool, now_ms: u64) {
        // An echo that included that wait would make this peer look late, on an idle link for a whole interval.
        if !was_paused || self.echo_ms(now_ms) < Some(heartbeat.time_ms) {
            self.stamp = Some((heartbeat.time_ms, now_ms));
        }
        self.sent_after_ms = heartbeat.echo_ms.unwrap_or(0).max(self.sent_after_ms).min(now_ms);

        // The member now expects a message within the shorter time.
        self.is_hurried |= self.is_idle() && !heartbeat.is_idle;
        self.is_idle_there = heartbeat.is_idle;
        self.on_message(now_ms);
    }

    pub fn next_heartbeat(&mut self, faults: Faults, stages: StageReport, pace: Pace, now_ms: u64) -> Heartbeat {
        let was_idle = self.is_idle();
        self.is_idle_here = now_ms >= self.busy_until_ms;
        mutant!(LinksNeverIdle, self.is_idle_here = false);
        match (was_idle, self.is_idle()) {
            (false, true) => self.silent_ms += IDLE_HEARTBEAT_INTERVAL_MS,
            (true, false) => self.silent_ms = self.silent_ms.min(now_ms + SILENCE_MS),
            _ => {}
        }

        self.is_hurried = false;
        self.sent_ms = now_ms;
        Heartbeat { time_ms: now_ms, echo_ms: self.echo_ms(now_ms), faults, stages, is_idle: self.is_idle_here, pace }
    }

    fn echo_ms(&self, now_ms: u64) -> Option<u64> {
        self.stamp.map(|(time_ms, arrived_ms)| time_ms.saturating_add(now_ms - arrived_ms))
    }
}
