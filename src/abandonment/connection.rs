//! The client at the other end of one connection.

use super::interruptions::HOLD_UP_MS;
use super::{Interruptions, Requester};
use crate::broken::mutant;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// A connection's [`Requester`]. Its frontend reports requests and replies.
pub struct ConnectionWatch {
    interruptions: Arc<Interruptions>,
    is_closed: Box<dyn Fn() -> bool + Send + Sync>,
    opened_ms: u64,
    /// Since when the client has waited without a reply.
    since_ms: AtomicU64,
    /// True if it has waited for memory since then.
    has_lacked_memory: AtomicBool,
    has_given_up: AtomicBool,
}

impl ConnectionWatch {
    /// Watches a connection that has just been accepted. `is_closed` tells whether the client has closed its sending side, even if
    /// unread input precedes that. It is called only after a hold-up, so it may be a system call.
    pub fn new(interruptions: Arc<Interruptions>, is_closed: impl Fn() -> bool + Send + Sync + 'static) -> Arc<ConnectionWatch> {
        let opened_ms = interruptions.now_ms();
        Arc::new(ConnectionWatch {
            interruptions,
            is_closed: Box::new(is_closed),
            opened_ms,
            since_ms: AtomicU64::new(opened_ms),
            has_lacked_memory: AtomicBool::new(false),
            has_given_up: AtomicBool::new(false),
        })
    }

    /// Records a request that arrives while the connection has no other. Earlier interruptions have not held it up.
    #[inline]
    pub fn on_first_request(&self) {
        self.since_ms.store(self.interruptions.now_ms(), Relaxed);
    }

    /// True if a pause, a cut or a lack of memory may have delayed the client's latest requests.
    #[inline]
    pub(crate) fn is_held_up(&self) -> bool {
        let since_ms = self.since_ms.load(Relaxed);
        self.interruptions.have_held_up(self.opened_ms, since_ms)
            || (self.has_lacked_memory.load(Relaxed) && self.interruptions.now_ms() >= since_ms + HOLD_UP_MS)
    }

    /// True if the client has closed its sending side. It may be a system call.
    pub(crate) fn is_closed(&self) -> bool {
        (self.is_closed)()
    }

    /// True while the peer is isolated, and just after that or a pause.
    pub(crate) fn is_in_outage(&self) -> bool {
        self.interruptions.is_in_outage()
    }

    /// Tells one pause or isolation of the peer from the next.
    pub(crate) fn last_outage_ms(&self) -> u64 {
        self.interruptions.last_outage_ms()
    }

    /// Records that a busy connection advances. A client that is still there has outlasted the interruptions so far.
    #[inline]
    pub fn on_progress(&self) {
        // Read the time first, so that a pause between the two steps is not skipped.
        let now_ms = self.interruptions.now_ms();
        if !self.has_given_up() {
            self.since_ms.store(now_ms, Relaxed);
            self.has_lacked_memory.store(false, Relaxed);
        }
    }
}

impl Requester for ConnectionWatch {
    #[inline]
    fn has_given_up(&self) -> bool {
        mutant!(AbandonedWriteRuns, return false);
        mutant!(CloseAloneAbandons, return (self.is_closed)());

        // The rest of a long pipeline is read only later, and was held up no less.
        if self.has_given_up.load(Relaxed) {
            return true;
        }

        let has_given_up = self.is_held_up() && (self.is_closed)();
        if has_given_up {
            self.has_given_up.store(true, Relaxed);
        }
        has_given_up
    }

    fn on_lack_of_memory(&self) {
        self.has_lacked_memory.store(true, Relaxed);
    }

    fn has_left(&self) -> bool {
        self.is_closed()
    }
}

impl fmt::Debug for ConnectionWatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ConnectionWatch").field("since_ms", &self.since_ms).finish_non_exhaustive()
    }
}
