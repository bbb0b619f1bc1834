//! The failure of a request.

use crate::limits::RETRY_AFTER_MS;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt::Display;

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// Says whether the request may have had an effect, and whether a retry can succeed.
    pub kind: FailureKind,
    /// What has failed and how to proceed, for people.
    pub message: String,
    /// The suggested delay before a retry, in milliseconds; 0 if none is suggested.
    pub retry_after_ms: u32,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "known_reason")]
    pub(crate) reason: Option<FailureReason>,
}

/// The kinds of failure. The discriminants are wire values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum FailureKind {
    /// The request is invalid. It had no effect.
    BadRequest = 1,
    /// A size limit was exceeded. The request had no effect.
    TooLarge = 2,
    /// The context was not signed by this cluster for this key. The request had no effect; read the key again.
    BadContext = 3,
    /// The leaf has too many siblings. The write had no effect; read the key and write with the returned context.
    TooManySiblings = 4,
    /// Too few replicas are reachable. A write had no effect; a read implies nothing about the key.
    Unavailable = 5,
    /// The outcome of the write is unknown: it may or may not take effect.
    Unknown = 6,
    /// The peer is overloaded. The request had no effect; retry after `retry_after_ms`.
    Overloaded = 7,
    /// The peer is not in a cluster yet, or is in a different one.
    NotFormed = 8,
    /// The peer's disk is failing or full. The request had no effect.
    Storage = 9,
    /// The peer has no memory for new keys. The request had no effect. Reads, deletes and updates of existing keys still work.
    OutOfMemory = 10,
}

impl FailureKind {
    /// True if the request had no effect and may succeed at another peer. This one may be leaving, stopping or partitioned, or have
    /// a failing disk or less memory than the others.
    pub(crate) fn may_be_local(self) -> bool {
        matches!(self, FailureKind::Unavailable | FailureKind::Storage | FailureKind::OutOfMemory)
    }
}

impl From<FailureKind> for u8 {
    fn from(kind: FailureKind) -> u8 {
        kind as u8
    }
}

impl TryFrom<u8> for FailureKind {
    type Error = String;

    fn try_from(wire: u8) -> Result<FailureKind, String> {
        use FailureKind::*;
        [BadRequest, TooLarge, BadContext, TooManySiblings, Unavailable, Unknown, Overloaded, NotFormed, Storage, OutOfMemory]
            .into_iter()
            .find(|kind| *kind as u8 == wire)
            .ok_or_else(|| format!("unknown failure kind {wire}"))
    }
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
    /// A patch has found bytes, which it would discard.
    NotADocument = 6,
}

impl Failure {
    /// The refusal of a request that may delete expired data, at a peer that has no checked time.
    pub(crate) fn unchecked_clock() -> Failure {
        let reason = "the other members' clocks do not confirm this peer's. Correct its clock, or use another peer";
        Failure::new(FailureKind::Unavailable, reason)
    }

    pub(crate) fn lacks_values() -> Failure {
        Failure::new(FailureKind::Unavailable, "the replica lacks the values of a deadline").because(FailureReason::LacksValues)
    }

    /// A failure, with a retry delay if its kind is `Unavailable`, `Overloaded` or `Storage`.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Failure {
        let suggests_delay = matches!(kind, FailureKind::Unavailable | FailureKind::Overloaded | FailureKind::Storage);
        let retry_after_ms = if suggests_delay { RETRY_AFTER_MS } else { 0 };
        Failure { kind, message: message.into(), retry_after_ms, reason: None }
    }

    /// Replaces the suggested delay, in milliseconds.
    #[must_use]
    pub fn retry_after(self, retry_after_ms: u32) -> Failure {
        Failure { retry_after_ms, ..self }
    }

    pub(super) fn because(self, reason: FailureReason) -> Failure {
        Failure { reason: Some(reason), ..self }
    }

    /// True if the client's token does not allow the request, or has been revoked. The kind is then `BadRequest`.
    pub fn is_permission_denied(&self) -> bool {
        self.reason == Some(FailureReason::Denied)
    }

    pub(crate) fn is_from_restarting_peer(&self) -> bool {
        matches!(self.reason, Some(FailureReason::Stopping | FailureReason::Starting))
    }

    pub(crate) fn is_of_plain_integer(&self) -> bool {
        self.reason == Some(FailureReason::PlainInteger)
    }

    /// The coordinator cannot read the key's record. Waiting does not cure that.
    pub(crate) fn unreadable(cause: impl Display) -> Failure {
        Failure::new(FailureKind::Storage, cause.to_string()).retry_after(0)
    }

    /// Replaces a reply that was too large for a receipt.
    pub(crate) fn reply_lost(has_written: bool) -> Failure {
        let cause = "its reply was too large to be kept for a retry";
        if has_written {
            // Clients repeat a request after any other kind of failure.
            Failure::new(FailureKind::Unknown, format!("the write was applied, but {cause}; do not repeat it"))
        } else {
            Failure::new(FailureKind::Unavailable, format!("the transaction wrote nothing, and {cause}; try again"))
        }
    }
}

impl FailureReason {
    const ALL: [FailureReason; 6] =
        [Self::Denied, Self::Stopping, Self::Starting, Self::LacksValues, Self::PlainInteger, Self::NotADocument];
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

    fn decoded(value: impl Serialize) -> Failure {
        msgpack::decode(&rmp_serde::to_vec(&value).unwrap()).unwrap()
    }

    #[test]
    fn a_reason_travels_whatever_the_message_says() {
        let error = Failure::new(FailureKind::BadRequest, "permission denied: a user's text");
        assert_eq!(decoded(&error).reason, None);
        for reason in FailureReason::ALL {
            assert_eq!(decoded(error.clone().because(reason)).reason, Some(reason));
        }
    }

    #[test]
    fn the_reason_of_a_later_release_leaves_its_kind() {
        let expected = Failure::new(FailureKind::Unknown, "why");
        assert_eq!(decoded((FailureKind::Unknown, "why", 0, 200)), expected);
    }
}
