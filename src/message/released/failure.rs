//! Failures as released programs know them. Those have no field for a reason, so a fixed part of the message stands for it. No
//! other file reads a message.

use crate::message::{Failure, FailureKind, FailureReason, RequestError};

/// From this version, a stopping peer dismisses its clients: it refuses each connection once no request of it is running.
pub(crate) const PROTOCOL_DISMISSAL: u16 = 6;

const DENIED_PREFIX: &str = "permission denied: ";
const STOPPING_PREFIX: &str = "this peer is stopping; ";
const STARTING_SUFFIX: &str = " (this peer is starting)";
const LACKS_VALUES: &str = "the replica lacks the values of a deadline";
const PLAIN_INTEGER_SUFFIX: &str =
    "; nothing was written. Add to it in a transaction, as `henge incr` and `Db::increment` do from 0.7.0 on";

/// The failures whose wording is fixed.
impl RequestError {
    pub(crate) fn permission_denied(detail: impl std::fmt::Display) -> RequestError {
        RequestError::new(FailureKind::BadRequest, format!("{DENIED_PREFIX}{detail}")).because(FailureReason::Denied)
    }

    pub(crate) fn stopping() -> RequestError {
        let message = format!("{STOPPING_PREFIX}nothing was done; try another peer");
        RequestError::new(FailureKind::Unavailable, message).because(FailureReason::Stopping)
    }

    pub(crate) fn lacks_values() -> RequestError {
        RequestError::new(FailureKind::Unavailable, LACKS_VALUES).because(FailureReason::LacksValues)
    }

    pub(crate) fn plain_integer(detail: impl std::fmt::Display) -> RequestError {
        RequestError::new(FailureKind::BadRequest, format!("{detail}{PLAIN_INTEGER_SUFFIX}")).because(FailureReason::PlainInteger)
    }

    /// Marks a failure of a peer that is waiting for its first links, if they may cure it.
    pub(crate) fn mark_starting(&mut self) {
        if self.kind == FailureKind::Unavailable && self.reason.is_none() {
            self.message.push_str(STARTING_SUFFIX);
            self.reason = Some(FailureReason::Starting);
        }
    }
}

impl From<RequestError> for Failure {
    fn from(RequestError { kind, message, retry_after_ms, .. }: RequestError) -> Failure {
        Failure { kind, message, retry_after_ms }
    }
}

impl From<Failure> for RequestError {
    fn from(failure: Failure) -> RequestError {
        let reason = failure.reason();
        let Failure { kind, message, retry_after_ms } = failure;
        RequestError { kind, message, retry_after_ms, reason }
    }
}

impl Failure {
    /// See [`RequestError::new`].
    pub(crate) fn new(kind: FailureKind, message: impl Into<String>) -> Failure {
        RequestError::new(kind, message).into()
    }

    /// `None` if its kind says all.
    pub(crate) fn reason(&self) -> Option<FailureReason> {
        match self.kind {
            FailureKind::BadRequest if self.message.starts_with(DENIED_PREFIX) => Some(FailureReason::Denied),
            FailureKind::BadRequest if self.message.ends_with(PLAIN_INTEGER_SUFFIX) => Some(FailureReason::PlainInteger),
            FailureKind::Unavailable if self.message.starts_with(STOPPING_PREFIX) => Some(FailureReason::Stopping),
            FailureKind::Unavailable if self.message.ends_with(STARTING_SUFFIX) => Some(FailureReason::Starting),
            FailureKind::Unavailable if self.message == LACKS_VALUES => Some(FailureReason::LacksValues),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_survives_the_released_form() {
        let plain = RequestError::new(FailureKind::Unavailable, "too few owners");
        let mut starting = plain.clone();
        starting.mark_starting();
        let denied = RequestError::permission_denied("no write");

        for error in [plain, starting, denied, RequestError::stopping(), RequestError::plain_integer("a number")] {
            assert_eq!(RequestError::from(Failure::from(error.clone())), error);
        }
    }
}
