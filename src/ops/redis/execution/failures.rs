//! The reply to a write of several keys, some of which may fail.

use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::{CommandResult, Response};

/// The results of a write of several keys.
#[derive(Default)]
pub(crate) struct Failures {
    keys: usize,
    failed: usize,
    first: Option<Response>,
    /// True if a write succeeded or has an unknown outcome.
    may_have_written: bool,
}

impl Failures {
    /// Records one result. Always returns true, so that `for_each_concurrent` continues.
    pub(crate) fn record(&mut self, done: Result<(), Response>) -> bool {
        self.keys += 1;
        self.may_have_written |= done.as_ref().err().is_none_or(Response::is_unknown);
        if let Err(error) = done {
            self.failed += 1;
            self.first.get_or_insert(error);
        }
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.failed == 0
    }

    /// Returns `response` if no key failed. Only `-UNKNOWN` leaves open that some were written, so other codes are replaced.
    pub(crate) fn outcome(self, response: Response) -> CommandResult {
        let Failures { keys, failed, first, may_have_written } = self;
        match first {
            None => Ok(response),
            Some(Response::Error(first)) if keys > 1 && may_have_written => Err(ErrorCode::Unknown.reply(format!(
                "the command may have applied in part, so repeat it: {failed} of {keys} keys failed, the first with {first}"
            ))),
            Some(error) => Err(error),
        }
    }
}
