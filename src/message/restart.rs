//! The failures by which a client recognizes a restart. Their messages mark them, because `FailureKind` cannot gain a variant.

use super::{Failure, FailureKind};

/// From this version, a stopping peer dismisses its clients: it refuses each connection once no request of it is running.
pub(crate) const PROTOCOL_DISMISSAL: u16 = 6;

/// Older releases use the same prefix.
const STOPPING_PREFIX: &str = "this peer is stopping; ";
const STARTING_SUFFIX: &str = " (this peer is starting)";

impl Failure {
    pub(crate) fn stopping() -> Failure {
        Failure::new(FailureKind::Unavailable, format!("{STOPPING_PREFIX}nothing was done; try another peer"))
    }

    /// Marks a failure of a peer that is waiting for its first links, if they may cure it.
    pub(crate) fn mark_starting(&mut self) {
        if self.kind == FailureKind::Unavailable {
            self.message.push_str(STARTING_SUFFIX);
        }
    }

    pub(crate) fn is_from_stopping_peer(&self) -> bool {
        self.kind == FailureKind::Unavailable && self.message.starts_with(STOPPING_PREFIX)
    }

    /// True if nothing was done because the peer is stopping or starting.
    pub(crate) fn is_from_restarting_peer(&self) -> bool {
        self.is_from_stopping_peer() || (self.kind == FailureKind::Unavailable && self.message.ends_with(STARTING_SUFFIX))
    }
}
