//! The failure of a request, as the core and its frontends report it. Unlike the `Failure` of native clients, it can grow.

use super::FailureKind;
use crate::limits::RETRY_AFTER_MS;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt::Display;

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// Says whether the request may have had an effect, and whether a retry can succeed.
    pub kind: FailureKind,
    /// The description for people. Only `released` derives anything from it.
    pub message: String,
    /// The suggested delay before a retry, in milliseconds; 0 if none is suggested.
    pub retry_after_ms: u32,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "known_reason")]
    pub(crate) reason: Option<FailureReason>,
}

/// Refines a [`FailureKind`]. A peer that does not know a reason acts on the kind alone, so a new one needs no new protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(into = "u8")]
pub(crate) enum FailureReason {
    /// The client's token does not allow the request.
    Denied = 1,
    Stopping = 2,
    /// The peer is waiting for its first links.
    Starting = 3,
    /// A replica has got a deadline without the values that it governs, and needs the whole entry.
    LacksValues = 4,
    /// An increment has found an integer that is not a counter, and needs a transaction.
    PlainInteger = 5,
}

impl RequestError {
    /// The refusal of a request that may delete expired data, at a peer that has no checked time.
    pub(crate) fn unchecked_clock() -> RequestError {
        let reason = "the other members' clocks do not confirm this peer's. Correct its clock, or use another peer";
        RequestError::new(FailureKind::Unavailable, reason)
    }

    /// A failure, with a retry delay if its kind is transient.
    pub(crate) fn new(kind: FailureKind, message: impl Into<String>) -> RequestError {
        let is_transient = matches!(kind, FailureKind::Unavailable | FailureKind::Overloaded | FailureKind::Storage);
        let retry_after_ms = if is_transient { RETRY_AFTER_MS } else { 0 };
        RequestError { kind, message: message.into(), retry_after_ms, reason: None }
    }

    pub(crate) fn retry_after(self, retry_after_ms: u32) -> RequestError {
        RequestError { retry_after_ms, ..self }
    }

    pub(super) fn because(self, reason: FailureReason) -> RequestError {
        RequestError { reason: Some(reason), ..self }
    }

    pub(crate) fn is_permission_denied(&self) -> bool {
        self.reason == Some(FailureReason::Denied)
    }

    pub(crate) fn is_of_plain_integer(&self) -> bool {
        self.reason == Some(FailureReason::PlainInteger)
    }

    /// The coordinator cannot read the key's record. Waiting does not cure that.
    pub(crate) fn unreadable(cause: impl Display) -> RequestError {
        RequestError::new(FailureKind::Storage, cause.to_string()).retry_after(0)
    }

    /// Replaces a reply that was too large for a receipt.
    pub(crate) fn reply_lost(has_written: bool) -> RequestError {
        let cause = "its reply was too large to survive the failure of an owner";
        if has_written {
            // Clients repeat a request after any other kind of failure.
            RequestError::new(FailureKind::Unknown, format!("the write was applied, but {cause}; do not repeat it"))
        } else {
            RequestError::new(FailureKind::Unavailable, format!("the transaction wrote nothing, and {cause}; try again"))
        }
    }
}

impl FailureReason {
    const ALL: [FailureReason; 5] = [Self::Denied, Self::Stopping, Self::Starting, Self::LacksValues, Self::PlainInteger];
}

impl From<FailureReason> for u8 {
    fn from(reason: FailureReason) -> u8 {
        reason as u8
    }
}

fn known_reason<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<FailureReason>, D::Error> {
    let code = u8::deserialize(deserializer)?;
    Ok(FailureReason::ALL.into_iter().find(|reason| *reason as u8 == code))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::msgpack;

    fn decoded(value: impl Serialize) -> RequestError {
        msgpack::decode(&rmp_serde::to_vec(&value).unwrap()).unwrap()
    }

    #[test]
    fn a_reason_travels_whatever_the_message_says() {
        let error = RequestError::new(FailureKind::BadRequest, "permission denied: a user's text");
        assert_eq!(decoded(&error).reason, None);
        for reason in FailureReason::ALL {
            assert_eq!(decoded(error.clone().because(reason)).reason, Some(reason));
        }
    }

    #[test]
    fn the_reason_of_a_later_release_leaves_its_kind() {
        let expected = RequestError::new(FailureKind::Unknown, "why");
        assert_eq!(decoded((FailureKind::Unknown, "why", 0, 200)), expected);
    }
}
