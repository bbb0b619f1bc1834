//! The recent pauses and cuts of a peer.

use crate::limits::{IDLE_HEARTBEAT_INTERVAL_MS, SILENCE_MS};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

/// A pause, or a wait during a cut, holds up a write from this length on (milliseconds). Below [`SILENCE_MS`], at which a write
/// stops waiting for its lock, and well above the interval at which the time is observed.
pub(super) const HOLD_UP_MS: u64 = 250;
/// After a pause, the time in which a peer gets to the input that has waited in its sockets (milliseconds).
const BACKLOG_MS: u64 = 500;
/// The longest that a cut goes unnoticed (milliseconds).
const DETECTION_MS: u64 = IDLE_HEARTBEAT_INTERVAL_MS + SILENCE_MS;
/// The longest interval between TCP's retransmissions (milliseconds).
const RETRANSMISSION_MS_MAX: u64 = 120_000;

/// Shared by the threads of a peer. Times are the peer's monotonic milliseconds.
///
/// An *outage* is a time in which clients got no answer from the peer at all, because it was paused or had lost every link.
#[derive(Debug)]
pub struct Interruptions {
    /// The latest time at which the process was seen to run.
    now_ms: AtomicU64,
    /// Just after the last time at which a cut could keep requests waiting.
    cut_until_ms: AtomicU64,
    outage_began_ms: AtomicU64,
    /// Just after the outage and its backlog.
    outage_until_ms: AtomicU64,
    /// Connections from before this time may have been written to during the outage.
    opened_before_ms: AtomicU64,
    /// Input that was written during the outage may arrive until this time.
    arrives_before_ms: AtomicU64,
}

impl Interruptions {
    /// The record of a peer that starts now.
    pub fn new(now_ms: u64) -> Interruptions {
        Interruptions {
            now_ms: AtomicU64::new(now_ms),
            cut_until_ms: AtomicU64::new(0),
            outage_began_ms: AtomicU64::new(0),
            outage_until_ms: AtomicU64::new(0),
            opened_before_ms: AtomicU64::new(0),
            arrives_before_ms: AtomicU64::new(0),
        }
    }

    /// Records that the process runs. Some thread must call it about every 100 ms, since a longer gap counts as a pause.
    #[inline]
    pub fn observe(&self, now_ms: u64) {
        // The pause is recorded first, or another thread could see neither the gap nor the pause.
        self.record_gap(self.now_ms(), now_ms);
        self.now_ms.fetch_max(now_ms, SeqCst);
    }

    /// Records a time in which clients were not served. It counts as a pause if it is long enough to hold up a write.
    #[inline]
    pub(crate) fn record_gap(&self, began_ms: u64, now_ms: u64) {
        if now_ms >= began_ms + HOLD_UP_MS {
            self.record_pause(began_ms, now_ms);
        }
    }

    /// Records a time in which the peer did not run.
    pub fn record_pause(&self, began_ms: u64, now_ms: u64) {
        self.extend_outage(began_ms, now_ms);

        // The kernel has accepted connections meanwhile.
        self.opened_before_ms.fetch_max(now_ms + BACKLOG_MS, SeqCst);
        self.arrives_before_ms.fetch_max(now_ms + BACKLOG_MS, SeqCst);
    }

    /// Records that requests may be waiting for members that do not answer.
    pub fn record_cut(&self, now_ms: u64) {
        self.cut_until_ms.fetch_max(now_ms + 1, SeqCst);
    }

    /// Records that the peer hears no other member, and so perhaps no client either.
    pub fn record_isolation(&self, now_ms: u64) {
        if self.extend_outage(now_ms.saturating_sub(DETECTION_MS), now_ms) {
            self.opened_before_ms.fetch_max(now_ms, SeqCst);
        }

        // TCP doubles its timeout, so what a client sent during a cut may arrive as long after it as the cut has lasted.
        let length_ms = now_ms.saturating_sub(self.outage_began_ms.load(SeqCst));
        self.arrives_before_ms.fetch_max(now_ms + length_ms.min(RETRANSMISSION_MS_MAX) + BACKLOG_MS, SeqCst);
    }

    /// Returns true if the outage is a new one. A suspended machine first notices its pause, and then the silence of its links.
    fn extend_outage(&self, began_ms: u64, now_ms: u64) -> bool {
        let is_new = self.outage_until_ms.fetch_max(now_ms + BACKLOG_MS, SeqCst) <= began_ms;
        if is_new {
            self.outage_began_ms.store(began_ms, SeqCst);
        }
        is_new
    }

    /// True during a pause's backlog or a cut, and just after that.
    pub fn is_recent(&self) -> bool {
        let now_ms = self.now_ms();
        now_ms < self.outage_until_ms.load(SeqCst) || now_ms.saturating_sub(BACKLOG_MS) < self.cut_until_ms.load(SeqCst)
    }

    /// True if the peer has been paused or isolated since this time, or just before it. Others may then have taken its locks.
    #[inline]
    pub(crate) fn has_outage_since(&self, since_ms: u64) -> bool {
        since_ms < self.opened_before_ms.load(SeqCst)
    }

    /// True while the peer hears no other member, and during the backlog of that or of a pause.
    pub(super) fn is_in_outage(&self) -> bool {
        self.now_ms() < self.outage_until_ms.load(SeqCst)
    }

    /// A time that is different for each pause and each isolation.
    pub(super) fn last_outage_ms(&self) -> u64 {
        self.opened_before_ms.load(SeqCst)
    }

    #[inline]
    pub(super) fn now_ms(&self) -> u64 {
        self.now_ms.load(SeqCst)
    }

    /// True if a pause or a cut may have held up a connection that was opened at one time, and has had no answer since the other.
    #[inline]
    pub(crate) fn have_held_up(&self, opened_ms: u64, since_ms: u64) -> bool {
        let spans_outage = since_ms < self.arrives_before_ms.load(SeqCst) && opened_ms < self.opened_before_ms.load(SeqCst);
        let waits_in_cut = since_ms < self.cut_until_ms.load(SeqCst) && self.now_ms() >= since_ms + HOLD_UP_MS;
        spans_outage || waits_in_cut
    }
}
