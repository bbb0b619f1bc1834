//! The failures that only henge has. No application is prepared for one, so each undoes its whole script or block.

use super::HostError;
use crate::limits::{RESP_SCRIPT_DEPTH_MAX, VALUE_BYTES_MAX};
use crate::ops::redis::commands::expiry::WRONG_CLOCK;
use crate::ops::redis::error::{ErrorCode, ErrorReply};
use crate::ops::redis::response::Response;
use std::time::Duration;

/// Why a script or block was stopped. A script cannot catch these.
#[derive(Clone, Debug, thiserror::Error)]
pub(in crate::ops::redis) enum Abort {
    /// A command or a script has ended in an error that Redis would not have given.
    #[error("{0}")]
    Failed(ErrorReply),
    #[error("the script or block ran for more than {0:?}: raise --script-time")]
    TooSlow(Duration),
    #[error("the script or its MULTI block ran for more than the real time that --script-time allows")]
    Stuck,
    #[error("too many long scripts are running at this peer")]
    Busy,
    #[error(
        "the script needs too many bytes of memory for its values and stack: raise --script-memory, or --memory if the peer is full"
    )]
    OutOfMemory,
    #[error(
        "a result, command or reply of the script needs too many bytes of memory: raise --script-memory, or --memory if the peer is full"
    )]
    LargeValue,
    #[error("the script recursed too deeply or passed too many arguments (stack overflow)")]
    StackOverflow,
    #[error("a pattern in the script needs too many steps: raise --script-time")]
    SlowPattern,
    #[error("the script's result or MessagePack is nested more than {RESP_SCRIPT_DEPTH_MAX} deep")]
    DeepValue,
    #[error("the results of the scripts in this block exceed {0} bytes, the room that is left: send smaller blocks")]
    LargeResults(usize),
    #[error("the response exceeds {0} bytes: send smaller blocks")]
    LargeReplies(usize),
    #[error("one command, block or script can change at most {0} bytes: raise --script-memory, or --memory if the peer is full")]
    LargeChange(usize),
    #[error("the script accessed the undeclared key '{0}': pass every key in KEYS, or use the serial port (--resp-serial)")]
    UndeclaredKey(String),
    #[error(
        "a script can access only the keys that it declares: run KEYS or SCAN outside of it, or on the serial port (--resp-serial)"
    )]
    Scan,
    #[error("a script cannot read or write a string above {VALUE_BYTES_MAX} bytes, except on the serial port (--resp-serial)")]
    LargeObject,
    #[error("the script is too large for one write: {0}")]
    TooLarge(String),
    #[error("{0}")]
    Denied(String),
    #[error("{WRONG_CLOCK}")]
    WrongClock,
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("the interpreter failed: {0}")]
    Interpreter(String),
}

impl Abort {
    /// Passes on the reply of a command, unless it is an error that Redis would not have given.
    pub fn screen(reply: Response) -> Result<Response, Abort> {
        match reply {
            Response::Error(error) if !error.occurs_in_redis() => Err(Abort::Failed(error)),
            reply => Ok(reply),
        }
    }

    /// True if the script has used up a resource of its lane.
    pub fn is_exhaustion(&self) -> bool {
        use Abort::{LargeResults, LargeValue, OutOfMemory, SlowPattern, StackOverflow, TooSlow};
        matches!(self, TooSlow(_) | OutOfMemory | LargeValue | StackOverflow | SlowPattern | LargeResults(_))
    }

    /// The abort that an error of the interpreter stands for. A script may catch any other error.
    pub(super) fn of(error: &mlua::Error) -> Option<Abort> {
        match cause_of(error) {
            mlua::Error::MemoryError(_) => Some(Abort::OutOfMemory),
            mlua::Error::StackError => Some(Abort::StackOverflow),
            other => other.downcast_ref().cloned(),
        }
    }
}

/// The error that a function of the library has returned, without mlua's traceback.
pub(super) fn cause_of(mut error: &mlua::Error) -> &mlua::Error {
    while let mlua::Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    error
}

impl From<mlua::Error> for Abort {
    fn from(error: mlua::Error) -> Abort {
        Abort::of(&error).unwrap_or_else(|| Abort::Interpreter(cause_of(&error).to_string()))
    }
}

impl From<Abort> for mlua::Error {
    fn from(abort: Abort) -> mlua::Error {
        mlua::Error::external(abort)
    }
}

impl From<HostError> for Abort {
    fn from(error: HostError) -> Abort {
        match error {
            HostError::Busy => Abort::Busy,
            HostError::Stuck => Abort::Stuck,
        }
    }
}

impl From<Abort> for Response {
    fn from(abort: Abort) -> Response {
        let code = match abort {
            Abort::Failed(error) => return Response::Error(error),
            Abort::Busy => ErrorCode::Retry,
            Abort::Denied(_) => ErrorCode::NoPerm,
            Abort::WrongClock => ErrorCode::Unavailable,
            _ => ErrorCode::Generic,
        };

        let reply = code.reply(format!("{abort}; nothing was written"));
        match abort {
            Abort::UndeclaredKey(_) | Abort::Scan | Abort::LargeObject | Abort::TooLarge(_) => reply.recommending_serial(),
            _ => reply,
        }
    }
}
