//! CLIENT REPLY.

use crate::ops::redis::{CommandResult, Response, syntax_error};

/// Which replies a connection sends. Pushes, such as messages and confirmations of subscriptions, are always sent.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ReplyMode {
    #[default]
    On,
    Off,
    /// During CLIENT REPLY SKIP itself.
    SkipRequested,
    /// Until the end of the command after it.
    Skipping,
}

impl ReplyMode {
    /// `CLIENT REPLY ON | OFF | SKIP`.
    pub fn set(&mut self, name: &[u8]) -> CommandResult {
        *self = match &name.to_ascii_uppercase()[..] {
            b"ON" => ReplyMode::On,
            b"OFF" => ReplyMode::Off,
            b"SKIP" if *self == ReplyMode::Off => ReplyMode::Off,
            b"SKIP" => ReplyMode::SkipRequested,
            _ => return Err(syntax_error()),
        };
        Ok(Response::OK)
    }

    /// The mode after a command whose reply is not sent.
    pub fn after_command(self) -> ReplyMode {
        match self {
            ReplyMode::SkipRequested => ReplyMode::Skipping,
            ReplyMode::Skipping => ReplyMode::On,
            lasting => lasting,
        }
    }
}
