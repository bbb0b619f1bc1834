//! Error replies. Decisions depend on their codes, never on their text.

use super::response::Response;
use crate::message::operation::OperationError;
use crate::message::{Failure, FailureKind};
use std::borrow::Cow;
use std::fmt;

/// An error reply, which is sent as its code, a space and its message.
#[derive(Clone, PartialEq, Debug)]
pub struct ErrorReply {
    pub(crate) code: ErrorCode,
    pub(crate) message: Cow<'static, str>,
    /// True if a limit of the sharded port may be the cause, and the message has yet to say where the serial port is.
    pub(super) needs_serial_address: bool,
}

/// The first word of an error. Clients recognize some, and display the message for all.
///
/// Codes such as `TRYAGAIN` and `LOADING` must not answer a command on keys. After those, go-redis resends a whole pipeline, whose
/// other commands have run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ErrorCode {
    Generic,
    /// Redis refuses the same command. Clients see it as `Generic`.
    Invalid,
    /// A size limit was exceeded. Clients see it as `Generic`.
    TooLarge,
    BusyGroup,
    BusyKey,
    CrossSlot,
    ExecAbort,
    InvalidObject,
    /// PING's answer at a peer that is not ready. Clients wait and try again.
    Loading,
    /// The peer's disk is failing or full.
    Misconf,
    /// A sentinel's answer while it knows no master.
    NoMaster,
    NoAuth,
    NoGroup,
    NoPerm,
    NoProto,
    NoScript,
    NotBusy,
    OutOfMemory,
    /// Nothing was written, and the command may succeed shortly.
    Retry,
    /// Nothing was written, and the command may succeed later or at another peer.
    Unavailable,
    /// A write may or may not apply.
    Unknown,
    WrongPass,
    WrongType,
    /// The message starts with a word of its own. A script chooses that, so it has no meaning here.
    Verbatim,
}

impl ErrorCode {
    pub(crate) fn reply(self, message: impl Into<Cow<'static, str>>) -> Response {
        // The core enforces the size limits of sharded keys, and its refusals arrive with only a kind and a text.
        let needs_serial_address = self == ErrorCode::TooLarge;
        Response::Error(ErrorReply { code: self, message: message.into(), needs_serial_address })
    }

    fn prefix(self) -> &'static str {
        match self {
            ErrorCode::Generic | ErrorCode::Invalid | ErrorCode::TooLarge => "ERR ",
            ErrorCode::BusyGroup => "BUSYGROUP ",
            ErrorCode::BusyKey => "BUSYKEY ",
            ErrorCode::CrossSlot => "CROSSSLOT ",
            ErrorCode::ExecAbort => "EXECABORT ",
            ErrorCode::InvalidObject => "INVALIDOBJ ",
            ErrorCode::Loading => "LOADING ",
            ErrorCode::Misconf => "MISCONF ",
            ErrorCode::NoMaster => "IDONTKNOW ",
            ErrorCode::NoAuth => "NOAUTH ",
            ErrorCode::NoGroup => "NOGROUP ",
            ErrorCode::NoPerm => "NOPERM ",
            ErrorCode::NoProto => "NOPROTO ",
            ErrorCode::NoScript => "NOSCRIPT ",
            ErrorCode::NotBusy => "NOTBUSY ",
            ErrorCode::OutOfMemory => "OOM ",
            ErrorCode::Retry => "RETRY ",
            ErrorCode::Unavailable => "UNAVAILABLE ",
            ErrorCode::Unknown => "UNKNOWN ",
            ErrorCode::WrongPass => "WRONGPASS ",
            ErrorCode::WrongType => "WRONGTYPE ",
            ErrorCode::Verbatim => "",
        }
    }
}

impl ErrorReply {
    /// The code as the client sees it.
    pub(crate) fn first_word(&self) -> &str {
        let start: &str = if self.code == ErrorCode::Verbatim { &self.message } else { self.code.prefix() };
        start.split_once(' ').map_or(start, |(word, _)| word)
    }

    /// True if Redis would have failed in the same place, so that applications are prepared for the error.
    pub(crate) fn occurs_in_redis(&self) -> bool {
        use ErrorCode::{BusyGroup, BusyKey, Invalid, InvalidObject, NoGroup, NoScript, NotBusy, Verbatim, WrongType};
        matches!(self.code, BusyGroup | BusyKey | Invalid | InvalidObject | NoGroup | NoScript | NotBusy | Verbatim | WrongType)
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.code.prefix(), self.message)
    }
}

impl Response {
    /// An `ERR` for a command that Redis refuses too. A block or script that meets it keeps its other writes, as in Redis.
    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Response {
        ErrorCode::Invalid.reply(message)
    }

    /// Any other `ERR`. It undoes a block or script that meets it.
    pub(crate) fn error(message: impl Into<Cow<'static, str>>) -> Response {
        ErrorCode::Generic.reply(message)
    }

    /// An error whose text includes its code.
    pub fn verbatim_error(text: impl Into<Cow<'static, str>>) -> Response {
        ErrorCode::Verbatim.reply(text)
    }

    /// `None` unless it is an error.
    #[inline]
    pub(crate) fn error_code(&self) -> Option<ErrorCode> {
        if let Response::Error(error) = self { Some(error.code) } else { None }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.error_code() == Some(ErrorCode::Unknown)
    }

    pub(crate) fn is_unavailable(&self) -> bool {
        self.error_code() == Some(ErrorCode::Unavailable)
    }
}

impl From<Failure> for Response {
    fn from(failure: Failure) -> Response {
        let code = match failure.kind {
            _ if failure.is_permission_denied() => ErrorCode::NoPerm,
            FailureKind::BadRequest | FailureKind::BadContext | FailureKind::TooManySiblings => ErrorCode::Generic,
            FailureKind::TooLarge => ErrorCode::TooLarge,
            FailureKind::Unavailable | FailureKind::NotFormed => ErrorCode::Unavailable,
            FailureKind::Unknown => ErrorCode::Unknown,
            FailureKind::Overloaded => ErrorCode::Retry,
            FailureKind::Storage => ErrorCode::Misconf,
            FailureKind::OutOfMemory => ErrorCode::OutOfMemory,
        };

        match failure.retry_after_ms {
            0 => code.reply(failure.message),
            after => code.reply(format!("{} (retry in {after} ms)", failure.message)),
        }
    }
}

impl From<OperationError> for Response {
    fn from(error: OperationError) -> Response {
        match error {
            OperationError::WrongType => ErrorCode::WrongType.reply(error.to_string()),
            OperationError::Failed(_) | OperationError::NeedsTransaction => Failure::from(error).into(),
            other => Response::invalid(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(failure: Failure) -> String {
        let Response::Error(error) = failure.into() else { panic!("no error") };
        error.to_string()
    }

    #[test]
    fn failures_map_to_error_codes_with_retry_delay() {
        use FailureKind::*;
        for (kind, code) in [
            (BadRequest, "ERR"),
            (TooLarge, "ERR"),
            (BadContext, "ERR"),
            (TooManySiblings, "ERR"),
            (Unavailable, "UNAVAILABLE"),
            (Unknown, "UNKNOWN"),
            (Overloaded, "RETRY"),
            (NotFormed, "UNAVAILABLE"),
            (Storage, "MISCONF"),
            (OutOfMemory, "OOM"),
        ] {
            let failure = Failure::new(kind, "too few").retry_after(50);
            assert_eq!(text_of(failure.clone()), format!("{code} too few (retry in 50 ms)"));
            assert_eq!(text_of(Failure { retry_after_ms: 0, ..failure }), format!("{code} too few"));
        }
    }

    #[test]
    fn the_text_of_a_script_decides_nothing() {
        assert!(!Response::verbatim_error("UNAVAILABLE says the script").is_unavailable());
    }
}
