//! Exit codes and error messages.

use super::r#gen::GenError;
use crate::client::ClientError;
use crate::message::{Failure, FailureKind};

/// An early exit from a command, with an exit code and an optional message.
///
/// Codes: 0 success, 1 not found, 2 usage, 3 unavailable, 4 refused, 5 siblings, 6 corruption, 7 condition failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exit {
    /// The exit code.
    pub code: u8,
    /// The error and suggested next step, printed on stderr.
    pub message: Option<String>,
}

impl Exit {
    /// The key or path does not exist.
    pub const NOT_FOUND: u8 = 1;
    /// The command line is invalid.
    pub const USAGE: u8 = 2;
    /// The peers are unreachable or cannot serve the request now, or the outcome is unknown.
    pub const UNAVAILABLE: u8 = 3;
    /// The request was rejected.
    pub const REFUSED: u8 = 4;
    /// The read found siblings and printed them.
    pub const SIBLINGS: u8 = 5;
    /// `check` found corruption, or a backup is not whole.
    pub const DAMAGED: u8 = 6;
    /// The condition of a write was false. Nothing was written.
    pub const CONDITION_FAILED: u8 = 7;

    /// An exit with a message.
    pub fn new(code: u8, message: impl Into<String>) -> Exit {
        Exit { code, message: Some(message.into()) }
    }

    /// An exit without a message.
    pub fn silent(code: u8) -> Exit {
        Exit { code, message: None }
    }
}

impl From<Failure> for Exit {
    fn from(failure: Failure) -> Exit {
        use FailureKind::*;
        let code = match failure.kind {
            Unavailable | Unknown | Overloaded | NotFormed | Storage | OutOfMemory => Exit::UNAVAILABLE,
            BadRequest | TooLarge | BadContext | TooManySiblings => Exit::REFUSED,
        };
        Exit::new(code, failure.message)
    }
}

impl From<ClientError> for Exit {
    fn from(error: ClientError) -> Exit {
        let code = match &error {
            ClientError::NoAddress => Exit::USAGE,
            ClientError::Unreachable { .. } | ClientError::Lost { .. } => Exit::UNAVAILABLE,
            ClientError::Refused { .. } | ClientError::Protocol { .. } => Exit::REFUSED,
        };
        Exit::new(code, error.to_string())
    }
}

impl From<GenError> for Exit {
    fn from(error: GenError) -> Exit {
        let code = match &error {
            GenError::KeyFile { .. } | GenError::Keys { .. } => Exit::USAGE,
            GenError::Output { .. } | GenError::Seed(_) => Exit::REFUSED,
        };
        Exit::new(code, error.to_string())
    }
}
