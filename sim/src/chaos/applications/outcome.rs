//! Classifies the outcome of a write by its reply, following the error tables of docs/use/redis.md and docs/use/http.md.

use crate::chaos::cluster::name;
use std::fmt;
use std::time::Duration;

/// RESP error codes after which nothing was done.
const NOT_DONE_CODES: [&str; 5] = ["UNAVAILABLE", "RETRY", "NOPERM", "OOM", "MISCONF"];
const UNKNOWN_CODE: &str = "UNKNOWN";
/// HTTP statuses after which nothing was done, apart from those of a false condition.
const NOT_DONE_STATUSES: [u16; 2] = [503, 507];
const UNKNOWN_STATUS: u16 = 504;

/// Why a request has no result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    NotDone(String),
    /// The request may apply, once, even later.
    Unknown(String),
    /// The manual allows no such reply to a valid request. This is a violation.
    Unexpected(String),
}

impl Failure {
    pub fn of_resp(error: &str) -> Failure {
        match error.split(' ').next().unwrap_or_default() {
            UNKNOWN_CODE => Failure::Unknown(error.to_string()),
            code if NOT_DONE_CODES.contains(&code) => Failure::NotDone(error.to_string()),
            _ => Failure::Unexpected(error.to_string()),
        }
    }

    pub fn of_http(status: u16, body: &str) -> Failure {
        let message = format!("{status} {}", body.trim());
        match status {
            UNKNOWN_STATUS => Failure::Unknown(message),
            _ if NOT_DONE_STATUSES.contains(&status) => Failure::NotDone(message),
            _ => Failure::Unexpected(message),
        }
    }

    pub fn unexpected(reply: impl fmt::Debug) -> Failure {
        Failure::Unexpected(format!("{reply:?}"))
    }
}

/// The outcome of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Acknowledged,
    /// The request was refused, or its condition was false.
    NotDone,
    Unknown,
}

impl Outcome {
    /// `result` holds false if the write's condition was false.
    pub fn of(result: &Result<bool, Failure>) -> Outcome {
        match result {
            Ok(true) => Outcome::Acknowledged,
            Ok(false) | Err(Failure::NotDone(_)) => Outcome::NotDone,
            Err(Failure::Unknown(_) | Failure::Unexpected(_)) => Outcome::Unknown,
        }
    }
}

/// A completed write. Times count from the start of the round.
#[derive(Clone, Copy)]
pub(super) struct Call {
    pub peer: usize,
    pub sent: Duration,
    pub ended: Duration,
    pub outcome: Outcome,
    /// No fault was in effect, so no fallback node took part.
    pub is_calm: bool,
}

impl Call {
    pub fn is_acknowledged(&self) -> bool {
        self.outcome == Outcome::Acknowledged
    }

    pub fn may_apply(&self) -> bool {
        self.outcome != Outcome::NotDone
    }

    /// A call during a fault that takes 1 ms.
    #[cfg(test)]
    pub fn at(sent_ms: u64, outcome: Outcome) -> Call {
        Call { peer: 0, sent: Duration::from_millis(sent_ms), ended: Duration::from_millis(sent_ms + 1), outcome, is_calm: false }
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sent, ended) = (self.sent.as_secs_f64(), self.ended.as_secs_f64());
        let state = if self.is_calm { "without a fault" } else { "during a fault" };
        write!(f, "{:?} at {} from {sent:.3} to {ended:.3} s, {state}", self.outcome, name(self.peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_documented_codes_explain_a_failure() {
        assert!(matches!(Failure::of_resp("UNAVAILABLE 1 of 3 owners"), Failure::NotDone(_)));
        assert!(matches!(Failure::of_resp("UNKNOWN timed out"), Failure::Unknown(_)));
        assert!(matches!(Failure::of_http(503, ""), Failure::NotDone(_)));
        assert!(matches!(Failure::of_http(504, ""), Failure::Unknown(_)));
        for failure in [Failure::of_resp("ERR UNKNOWN"), Failure::of_resp("TRYAGAIN"), Failure::of_http(500, "")] {
            assert!(matches!(failure, Failure::Unexpected(_)), "{failure:?}");
        }
    }
}
