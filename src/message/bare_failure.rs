//! A failure as client frames and stored receipts encode it. They have no field for a reason, so a fixed part of the message stands
//! for that. No other file reads a message.

use super::{Failure, FailureKind, FailureReason};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const DENIED_PREFIX: &str = "permission denied: ";
const STOPPING_PREFIX: &str = "this peer is stopping; ";
const STARTING_SUFFIX: &str = " (this peer is starting)";
const NOT_A_DOCUMENT_SUFFIX: &str = ", not a document, and a patch would discard that; nothing was written. To store JSON as a \
                                     document, put it whole with the type application/json, or with Redis's JSON.SET";
const PLAIN_INTEGER_SUFFIX: &str =
    "; nothing was written. Add to it in a transaction, as `henge incr` and `Db::increment` do from 0.7.0 on";

/// A [`Failure`] without its reason.
#[derive(Serialize, Deserialize)]
pub(crate) struct BareFailure {
    kind: FailureKind,
    message: String,
    retry_after_ms: u32,
}

/// The failures whose wording is fixed.
impl Failure {
    pub(crate) fn permission_denied(detail: impl std::fmt::Display) -> Failure {
        Failure::new(FailureKind::BadRequest, format!("{DENIED_PREFIX}{detail}")).because(FailureReason::Denied)
    }

    pub(crate) fn stopping() -> Failure {
        let message = format!("{STOPPING_PREFIX}nothing was done; try another peer");
        Failure::new(FailureKind::Unavailable, message).because(FailureReason::Stopping)
    }

    pub(crate) fn plain_integer(detail: impl std::fmt::Display) -> Failure {
        Failure::new(FailureKind::BadRequest, format!("{detail}{PLAIN_INTEGER_SUFFIX}")).because(FailureReason::PlainInteger)
    }

    /// `found` describes the value.
    pub(crate) fn not_a_document(found: &str) -> Failure {
        Failure::new(FailureKind::BadRequest, format!("the key holds {found}{NOT_A_DOCUMENT_SUFFIX}"))
            .because(FailureReason::NotADocument)
    }

    /// Marks a failure of a peer that is waiting for its first links, if they may cure it.
    pub(crate) fn mark_starting(&mut self) {
        if self.kind == FailureKind::Unavailable && self.reason.is_none() {
            self.message.push_str(STARTING_SUFFIX);
            self.reason = Some(FailureReason::Starting);
        }
    }
}

impl BareFailure {
    fn reason(&self) -> Option<FailureReason> {
        match self.kind {
            FailureKind::BadRequest if self.message.starts_with(DENIED_PREFIX) => Some(FailureReason::Denied),
            FailureKind::BadRequest if self.message.ends_with(PLAIN_INTEGER_SUFFIX) => Some(FailureReason::PlainInteger),
            FailureKind::BadRequest if self.message.ends_with(NOT_A_DOCUMENT_SUFFIX) => Some(FailureReason::NotADocument),
            FailureKind::Unavailable if self.message.starts_with(STOPPING_PREFIX) => Some(FailureReason::Stopping),
            FailureKind::Unavailable if self.message.ends_with(STARTING_SUFFIX) => Some(FailureReason::Starting),
            _ => None,
        }
    }
}

impl From<&Failure> for BareFailure {
    fn from(failure: &Failure) -> BareFailure {
        BareFailure { kind: failure.kind, message: failure.message.clone(), retry_after_ms: failure.retry_after_ms }
    }
}

impl From<BareFailure> for Failure {
    fn from(bare: BareFailure) -> Failure {
        let reason = bare.reason();
        Failure { kind: bare.kind, message: bare.message, retry_after_ms: bare.retry_after_ms, reason }
    }
}

/// For `#[serde(with)]`.
pub(crate) fn serialize<S: Serializer>(failure: &Failure, serializer: S) -> Result<S::Ok, S::Error> {
    BareFailure::from(failure).serialize(serializer)
}

/// For `#[serde(with)]`.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Failure, D::Error> {
    BareFailure::deserialize(deserializer).map(Failure::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_that_a_client_acts_on_survives_the_bare_form() {
        let plain = Failure::new(FailureKind::Unavailable, "too few owners");
        let mut starting = plain.clone();
        starting.mark_starting();
        let denied = Failure::permission_denied("no write");

        for failure in
            [plain, starting, denied, Failure::stopping(), Failure::plain_integer("a number"), Failure::not_a_document("bytes")]
        {
            assert_eq!(Failure::from(BareFailure::from(&failure)), failure);
        }
    }
}
