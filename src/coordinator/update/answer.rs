//! The results of an update's steps.

use crate::message::{Failure, FailureKind, FallbackAck, Found, Reply, TransactionOutcome, TransactionResult};
use crate::vclock::{Contents, Dot, ExpiresAt, Outline};
use bytes::Bytes;

/// Thousands wait at the end of a batch, so the large variants are boxed.
#[derive(Debug)]
pub(crate) enum Answer {
    Found(Box<Observed>),
    /// A read or a change of expiry has found no key.
    Missing,
    Written {
        /// For a delete: true if it has superseded a version, even an expired one.
        has_replaced: bool,
        is_sloppy: bool,
    },
    Transacted(Box<TransactionOutcome>),
    Failed(Box<Failure>),
}

/// A value as an update has read it. The other fields are those of [`Found`].
#[derive(Debug)]
pub(crate) struct Observed {
    pub outline: Outline,
    pub context: Bytes,
    pub stood_in: u8,
}

impl Answer {
    /// Decodes a value that has been rendered by another coordinator.
    fn of_found(Found { value, hidden, dots, expiry_ms, context, stood_in, .. }: Found) -> Answer {
        let Some(contents) = value.as_ref().and_then(Contents::parse) else { return malformed().into() };
        Answer::Found(Box::new(Observed {
            outline: Outline { contents, hidden, dots, expires_at: ExpiresAt::from_stored(expiry_ms) },
            context,
            stood_in,
        }))
    }

    #[inline]
    pub fn of_write(superseded: &[Dot], fallbacks: &[FallbackAck]) -> Answer {
        Answer::Written { has_replaced: !superseded.is_empty(), is_sloppy: !fallbacks.is_empty() }
    }

    /// The result of a read; `None` if the value is missing.
    pub(super) fn into_observed(self) -> Result<Option<Box<Observed>>, Failure> {
        match self {
            Answer::Found(observed) => Ok(Some(observed)),
            Answer::Missing => Ok(None),
            other => Err(other.into_failure()),
        }
    }

    /// For an answer that is not the success that its step expects.
    pub(super) fn into_failure(self) -> Failure {
        if let Answer::Failed(failure) = self { *failure } else { malformed() }
    }
}

impl From<Reply> for Answer {
    #[inline]
    fn from(reply: Reply) -> Answer {
        match reply {
            Reply::Found(found) => Answer::of_found(found),
            Reply::Missing(_) => Answer::Missing,
            Reply::Written(receipt) => Answer::of_write(&receipt.covered, &receipt.stood_in),
            Reply::Failed(failure) => failure.into(),
            _ => malformed().into(),
        }
    }
}

impl From<TransactionResult> for Answer {
    fn from(reply: TransactionResult) -> Answer {
        reply.map_or_else(Answer::from, |outcome| Answer::Transacted(Box::new(outcome)))
    }
}

impl From<Failure> for Answer {
    fn from(failure: Failure) -> Answer {
        Answer::Failed(Box::new(failure))
    }
}

pub(super) fn malformed() -> Failure {
    Failure::new(FailureKind::Unknown, "an owner of the key sent a malformed response: read the key to check")
}
