//! The errors that the library's functions raise in a script.

use mlua::Error;

/// An error that a script may catch, and that does not by itself undo the script.
#[derive(Debug, thiserror::Error)]
pub(super) enum Raised {
    /// The error of `redis.call`, which `Invocation::call` has judged already.
    #[error("{0}")]
    Command(String),
    #[error("{0}")]
    Invalid(String),
}

/// The error for arguments that the same function refuses in Redis.
pub(super) fn invalid(message: impl ToString) -> Error {
    Error::external(Raised::Invalid(message.to_string()))
}
