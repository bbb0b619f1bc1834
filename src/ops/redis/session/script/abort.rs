//! The reasons for which a script is stopped.

use super::HostError;
use crate::limits::{
    RESP_SCRIPT_DEPTH_MAX, RESP_SCRIPT_MEMORY_MAX, RESP_SCRIPT_PATTERN_STEPS_MAX, RESP_SCRIPT_RUN_MS_MAX, RESP_SCRIPT_STUCK_MS,
    RESP_SCRIPT_VALUE_BYTES_MAX, VALUE_BYTES_MAX,
};
use crate::ops::redis::commands::expiry::WRONG_CLOCK;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::Response;

/// Why a script was stopped. It cannot catch these, and its writes are undone.
#[derive(Clone, Debug, thiserror::Error)]
pub(in crate::ops::redis::session) enum Abort {
    #[error("the script ran for more than {RESP_SCRIPT_RUN_MS_MAX} ms")]
    TooSlow,
    #[error("the script or its MULTI block ran for more than {RESP_SCRIPT_STUCK_MS} ms")]
    Stuck,
    #[error("too many long scripts are running at this peer")]
    Busy,
    #[error("the script needs more than {RESP_SCRIPT_MEMORY_MAX} bytes of memory for its values and stack")]
    OutOfMemory,
    #[error("a result, command or reply of the script needs more than {RESP_SCRIPT_VALUE_BYTES_MAX} bytes of memory")]
    LargeValue,
    #[error("the script recursed too deeply or passed too many arguments (stack overflow)")]
    StackOverflow,
    #[error("a pattern in the script needs more than {RESP_SCRIPT_PATTERN_STEPS_MAX} steps")]
    SlowPattern,
    #[error("the script's result or JSON is nested more than {RESP_SCRIPT_DEPTH_MAX} deep")]
    DeepValue,
    #[error("the results of the scripts in this block exceed {0} bytes, the room that is left: send smaller blocks")]
    LargeResults(usize),
    #[error("the script accessed the undeclared key '{0}': pass every key in KEYS, or use the serial port (--resp-serial)")]
    UndeclaredKey(String),
    #[error("a script cannot read or write a string above {VALUE_BYTES_MAX} bytes")]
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
    /// True if the script has used up a resource of its lane.
    pub fn is_exhaustion(&self) -> bool {
        use Abort::{LargeResults, LargeValue, OutOfMemory, SlowPattern, StackOverflow, TooSlow};
        matches!(self, TooSlow | OutOfMemory | LargeValue | StackOverflow | SlowPattern | LargeResults(_))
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
            Abort::Busy => ErrorCode::Retry,
            Abort::Denied(_) => ErrorCode::NoPerm,
            Abort::WrongClock => ErrorCode::Unavailable,
            _ => ErrorCode::Generic,
        };
        code.reply(format!("{abort}; the script wrote nothing"))
    }
}
