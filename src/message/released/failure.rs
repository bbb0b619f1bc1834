//! The reasons for a failure that `FailureKind` lacks. Programs match that enum exhaustively, so the protocol fixes a part of the
//! message instead. No other file reads a message.

use crate::message::{Failure, FailureKind};

/// From this version, a stopping peer dismisses its clients: it refuses each connection once no request of it is running.
pub(crate) const PROTOCOL_DISMISSAL: u16 = 6;

const DENIED_PREFIX: &str = "permission denied: ";
const STOPPING_PREFIX: &str = "this peer is stopping; ";
const STARTING_SUFFIX: &str = " (this peer is starting)";

/// Why nothing was done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FailureReason {
    /// The client's token does not allow the request.
    Denied,
    Stopping,
    /// The peer is waiting for its first links.
    Starting,
}

impl Failure {
    pub(crate) fn permission_denied(detail: impl std::fmt::Display) -> Failure {
        Failure::new(FailureKind::BadRequest, format!("{DENIED_PREFIX}{detail}"))
    }

    pub(crate) fn stopping() -> Failure {
        Failure::new(FailureKind::Unavailable, format!("{STOPPING_PREFIX}nothing was done; try another peer"))
    }

    /// Marks a failure of a peer that is waiting for its first links, if they may cure it.
    pub(crate) fn mark_starting(&mut self) {
        if self.kind == FailureKind::Unavailable {
            self.message.push_str(STARTING_SUFFIX);
        }
    }

    /// `None` if its kind says all.
    pub(crate) fn reason(&self) -> Option<FailureReason> {
        match self.kind {
            FailureKind::BadRequest if self.message.starts_with(DENIED_PREFIX) => Some(FailureReason::Denied),
            FailureKind::Unavailable if self.message.starts_with(STOPPING_PREFIX) => Some(FailureReason::Stopping),
            FailureKind::Unavailable if self.message.ends_with(STARTING_SUFFIX) => Some(FailureReason::Starting),
            _ => None,
        }
    }

    /// True if the client's token does not allow the request, or has been revoked. The kind is then `BadRequest`.
    pub fn is_permission_denied(&self) -> bool {
        self.reason() == Some(FailureReason::Denied)
    }

    pub(crate) fn is_from_restarting_peer(&self) -> bool {
        matches!(self.reason(), Some(FailureReason::Stopping | FailureReason::Starting))
    }
}
