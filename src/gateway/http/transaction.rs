//! The options and errors of conditional writes and linearizable reads.

use super::problem::{Kind, Problem};
use crate::message::{Failure, FailureKind, Quorum};

pub(super) const REPEAT: &str = "repeat the request with the same Idempotency-Key";

/// Rejects options that a transaction cannot honour. `parameter` is the quorum's name in the query string.
pub(super) fn check_options(parameter: &str, quorum: Quorum, context: &[u8]) -> Result<(), Problem> {
    const SUBJECT: &str = "conditional writes, appends, changes of expiry, linearizable reads, writes with return, and increments \
                           with an Idempotency-Key";
    if !matches!(quorum, Quorum::Default | Quorum::Exactly(1)) {
        let detail = format!("{SUBJECT} always use a majority of the owners");
        return Err(Problem::new(Kind::BadQuery, detail).next(format!("omit {parameter}")));
    }
    if !context.is_empty() {
        let detail = format!("{SUBJECT} act on the current value, and take no context");
        return Err(Problem::new(Kind::BadContext, detail).next("omit the Henge-Context header"));
    }
    Ok(())
}

/// The response to a transaction that failed.
pub(super) fn problem(failure: Failure) -> Problem {
    match failure.kind {
        FailureKind::Unavailable => Problem::from(failure).next("try again: this request needs a majority of the key's owners"),
        FailureKind::Unknown => Problem::from(failure)
            .next("GET the key with ?linearizable to check, or repeat the request if it has an Idempotency-Key"),
        _ => Problem::from(failure),
    }
}
